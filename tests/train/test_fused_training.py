"""The training shortcuts give the same losses and gradients as plain PyTorch."""

import copy

import pytest
import torch
from network_support import random_planes, randomized_network

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.network.fused_training import TrainingKernels


def compute_gradients(network, planes):
    outputs = network.train()(planes)
    (outputs.policy.square().mean() + outputs.wins.square().mean()).backward()
    return {name: p.grad for name, p in network.named_parameters() if p.grad is not None}


@pytest.mark.parametrize(
    ("config", "channels", "batch"),
    [("hex8_2p", 32, 11), ("square8_3p", 28, 7), ("square19_2p", 32, 4), ("hexagonal_4p", 32, 2)],
)
def test_fused_gradients_match_pytorch(config, channels, batch, monkeypatch):
    monkeypatch.setattr(torch, "get_num_threads", lambda: 1)
    plain = randomized_network(Config.parse(config), channels=channels, stem=1, outlook=True)
    fused, planes = copy.deepcopy(plain), torch.as_tensor(random_planes(plain, batch))
    with TrainingKernels(fused).enabled():
        assert fused.trunk.blocks[0].first.filter.convolve is not None
        found = compute_gradients(fused, planes)
    assert fused.trunk.blocks[0].first.filter.convolve is fused.stem_filter is None
    expected = compute_gradients(plain.double(), planes.double())
    for name, gradient in found.items():
        # Rounding moves a few activations across the ReLU's threshold.
        assert (gradient - expected[name]).norm() <= 0.01 * expected[name].norm(), name


@pytest.mark.parametrize("changes", [{}, {"outlook": True}])
@pytest.mark.parametrize("positions", [[2, 0], []])
def test_wanted_logits_match_the_full_policy(changes, positions):
    config = Config.parse("hex8_3p")
    network, rows = randomized_network(config, **changes), torch.tensor(positions, dtype=torch.long)
    planes = torch.as_tensor(random_planes(network, 3))
    actions = torch.arange(0, tables_for(config).actions, 7).expand(len(rows), -1)
    torch.testing.assert_close(
        network(planes, wanted=(rows, actions)).policy,
        network(planes).policy[rows].gather(1, actions),
    )
