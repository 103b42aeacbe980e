"""Batch padding for CUDA graphs, with a fake capture function."""

import pytest
import torch
from torch import Tensor

from ringrift.train.base.cuda import Forward, GraphedForward, Replay

pytestmark = pytest.mark.extended


def test_padded_batches_reuse_graphs_and_match_eager_results() -> None:
    recorded: list[int] = []

    def forward(planes: Tensor) -> tuple[Tensor, Tensor]:
        return planes.sum((1, 2)), planes.amax((1, 2, 3))

    def fake_capture(forward: Forward, inputs: Tensor) -> Replay:
        """Imitate a CUDA graph, which reuses its input and output buffers."""
        recorded.append(len(inputs))
        outputs = forward(inputs)

        def replay() -> tuple[Tensor, Tensor]:
            for old, new in zip(outputs, forward(inputs), strict=True):
                old.copy_(new)
            return outputs

        return replay

    planes = torch.rand(9, 2, 3, 4, generator=torch.Generator().manual_seed(0))
    network = GraphedForward(forward, fake_capture, sizes=(4, 8))
    results = {rows: network(planes[:rows]) for rows in (3, 1, 4, 5, 9, 2)}
    for rows, result in results.items():
        for one, other in zip(result, forward(planes[:rows]), strict=True):
            torch.testing.assert_close(one, other)
    assert recorded == [8, 4]
