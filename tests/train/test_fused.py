"""The fused network answers as the network that it was made of."""

import numpy as np
import pytest
import torch
from replacing import Instead
from test_evaluator import RICH, lively_network, planes

from ringrift.engine.config import Config
from ringrift.train.evaluator import Evaluator, utilities
from ringrift.train.network import Outputs
from ringrift.train.network.folding import folded
from ringrift.train.network.fused import FusedNetwork, can_fuse


@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p", "hexagonal_4p"])
@pytest.mark.parametrize("changes", [{"squeeze": 4}, {"squeeze": 0}, {"channels": 48}])
def test_it_answers_as_the_network(config: str, changes: dict[str, int]) -> None:
    network = lively_network(Config.parse(config), **{"channels": 16} | changes)
    fused = FusedNetwork(folded(network))
    for batch in (1, 5):
        given = torch.as_tensor(planes(network, batch))
        with torch.inference_mode():
            expected = network(given)
        found = fused(given)
        np.testing.assert_allclose(found.policy, expected.policy, atol=1e-4)
        np.testing.assert_allclose(found.wins, expected.wins, atol=1e-4)
        assert (found.ranks is None) == (expected.ranks is None)
        if expected.ranks is not None and found.ranks is not None:
            np.testing.assert_allclose(found.ranks, expected.ranks, atol=1e-4)


def test_an_evaluator_of_one_thread_uses_it(
    monkeypatch: pytest.MonkeyPatch, instead: Instead
) -> None:
    used: list[int] = []

    class Watched(FusedNetwork):
        def __call__(self, planes: torch.Tensor, wanted=None) -> Outputs:
            used.append(len(planes))
            return super().__call__(planes, wanted)

    instead(FusedNetwork, Watched)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 1)
    network = lively_network(channels=48)
    batch = planes(network, 3)
    logits, values = Evaluator(network, "float32", "cpu").evaluate(batch)
    with torch.inference_mode():
        expected = network(torch.as_tensor(batch))
    np.testing.assert_allclose(logits, expected.policy, atol=1e-4)
    np.testing.assert_allclose(values, utilities(expected), atol=1e-4)
    assert used


def test_what_has_other_layers_is_left_to_torch() -> None:
    assert can_fuse(lively_network().architecture)
    assert not can_fuse(lively_network(**RICH).architecture)
    assert not can_fuse(lively_network(scalars=3).architecture)
