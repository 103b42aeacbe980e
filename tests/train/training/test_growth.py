"""Copying a trained network into a larger one."""

import pytest
import torch

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.train.network import architecture_for, initial_network
from ringrift.train.network.layers import BoardConvolution
from ringrift.train.network.weights import load_weights
from ringrift.train.training.growth import can_copy_weights, copy_weights
from tests.support.train.outputs import assert_same_outputs, encode_positions

HEX = Config.parse("hex8_2p")
HEADS = {"owner": True, "eliminations": True}


def grow_builtin(config, **size):
    source = load_weights(builtin.get_model_path(config.name), config)[1]
    version = source.architecture.lookahead_version
    target = initial_network(config, 1, "scout", lookahead_version=version, **HEADS, **size)
    copy_weights(source, target)
    return source, target


@pytest.mark.parametrize("config", ["hex8_3p", "square8_2p"])
@pytest.mark.parametrize("old_pooling", [0, 2])
def test_heads_and_pooling_branches_grow_too(config, old_pooling):
    config = Config.parse(config)
    source = initial_network(config, 1, blocks=2, channels=8, pooling_every=old_pooling, **HEADS)
    generator = torch.Generator().manual_seed(2)
    for tensor in source.state_dict().values():
        if tensor.is_floating_point():
            tensor += 0.1 * torch.randn(tensor.shape, generator=generator)
    sizes = {"blocks": 4, "channels": 12, "value_channels": 20, "value_hidden": 70}
    target = initial_network(config, 3, pooling_every=2, **sizes, **HEADS)
    copy_weights(source, target)
    assert_same_outputs(source, target, config)


def test_new_weights_start_to_learn():
    source, target = grow_builtin(HEX, blocks=3, channels=48)
    planes = encode_positions(HEX)
    optimizer = torch.optim.SGD(target.train().parameters(), lr=0.01)
    for _ in range(3):
        optimizer.zero_grad()
        target(planes).wins[:, 0].sum().backward()
        optimizer.step()
    old_channels = source.architecture.channels
    assert target.trunk.stem.filter.weight.grad[old_channels:].any()
    assert target.trunk.blocks[2].first.filter.product.weight.grad.any()


def test_old_filters_are_no_larger_than_new_ones():
    def list_norms(network):
        layers = (it for it in network.modules() if isinstance(it, BoardConvolution))
        return [next(it.filter.parameters()).square().sum(1).mean().sqrt() for it in layers]

    source, target = grow_builtin(HEX, blocks=4, channels=32)
    assert max(list_norms(source)) > 5
    assert max(list_norms(target)) < 1.5


def test_training_steps_are_inherited():
    source, target = grow_builtin(HEX, blocks=4, channels=32)
    steps = source.trunk.stem.norm.num_batches_tracked
    assert target.trunk.stem.norm.num_batches_tracked == steps > 0


@pytest.mark.parametrize(
    ("source", "target", "expected"),
    [
        ("scout", "scout64", True),
        ("tiny", "tiny64", True),
        ("v2", "v3", True),
        ("scout64", "scout", False),
        ("scout", "tiny64", False),
        ("tiny", "v2", False),
        ("v2", "v5", False),
        ("v3", "v2", False),
    ],
)
def test_presets_that_can_be_copied(source, target, expected):
    architectures = (architecture_for(HEX, preset) for preset in (source, target))
    assert can_copy_weights(*architectures) == expected
