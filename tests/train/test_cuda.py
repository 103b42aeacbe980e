"""A batch that is filled up to a recorded one gets the same answers."""

import torch
from torch import Tensor

from ringrift.train.base.cuda import Forward, GraphedForward, Replay


def test_batches_of_all_sizes_are_answered_alike_by_few_recordings() -> None:
    recorded: list[int] = []

    def forward(planes: Tensor) -> tuple[Tensor, Tensor]:
        return planes.sum((1, 2)), planes.amax((1, 2, 3))

    def record(forward: Forward, given: Tensor) -> Replay:
        """Like a card: computes from what the input holds, and answers in the same memory."""
        recorded.append(len(given))
        made = forward(given)

        def repeat() -> tuple[Tensor, Tensor]:
            for old, new in zip(made, forward(given), strict=True):
                old.copy_(new)
            return made

        return repeat

    planes = torch.rand(9, 2, 3, 4, generator=torch.Generator().manual_seed(0))
    network = GraphedForward(forward, record, sizes=(4, 8))
    answers = {rows: network(planes[:rows]) for rows in (3, 1, 4, 5, 9, 2)}
    for rows, answer in answers.items():
        for one, other in zip(answer, forward(planes[:rows]), strict=True):
            torch.testing.assert_close(one, other)
    assert recorded == [4, 8]
