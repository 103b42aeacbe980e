"""Copy a trained network into a deeper or wider one without changing its outputs.

New channels start with random filters and feed nothing into the old ones, and new blocks start as
the identity (Chen et al., "Net2Net", 2016). Training then brings both into use.
"""

import math
from collections.abc import Iterator
from typing import cast

import torch
from msgspec.structs import asdict, replace
from torch import Tensor, nn

from ringrift.train.network import Architecture, Network
from ringrift.train.network.layers import BoardConvolution, HexFilter

_GROWING_FIELDS = (
    "blocks",
    "channels",
    "value_channels",
    "value_hidden",
    "owner",
    "eliminations",
)
_STEM = "trunk.stem.filter."
_BRANCH_OUTPUTS = ("second.norm.weight", "pooling.bias.weight")
"""With these tensors at zero, a residual block or a pooling branch adds nothing."""
_INITIAL_FILTER_NORM = math.sqrt(2)
"""The expected norm of one output channel's weights after He initialization."""


def make_room(source: Architecture, target: Architecture) -> dict[str, int] | None:
    """Return the sizes of minor layers with which `target` can copy `source`, or else None.

    `v3` has a far larger trunk than `scout`, but a narrower value head.
    """
    changes = {
        "value_channels": max(source.value_channels, target.value_channels),
        "value_hidden": max(source.value_hidden, target.value_hidden),
        "squeeze": min(target.squeeze, target.channels // max(1, _count_squeezed(source))),
    }
    return changes if can_copy_weights(source, replace(target, **changes)) else None


def can_copy_weights(source: Architecture, target: Architecture) -> bool:
    """Return whether `target` has room for every layer of `source`.

    Attention and FiLM layers are excluded, because they change the outputs from the start.
    """
    old = asdict(source)
    new = asdict(target)
    return (
        all(old[field] <= new[field] for field in _GROWING_FIELDS)
        and (source.outlook, source.lookahead_version) == (target.outlook, target.lookahead_version)
        and not any(it.attention or it.scalars for it in (source, target))
        and source.stem in (1, target.stem)
        and source.pooling_every in (0, target.pooling_every)
        and bool(source.squeeze) == bool(target.squeeze)
        and _count_squeezed(source) <= _count_squeezed(target)
    )


def _count_squeezed(architecture: Architecture) -> int:
    return architecture.channels // architecture.squeeze if architecture.squeeze else 0


@torch.no_grad()
def copy_weights(source: Network, target: Network) -> None:
    """Make a newly initialized network compute the same outputs as a trained one.

    Args:
        source: The trained network, which is not modified.
        target: A result of `initial_network`, for which `can_copy_weights` holds.
    """
    old = source.architecture
    assert can_copy_weights(old, target.architecture), (old, target.architecture)
    trained = _shrink_filters(source)
    (stem,) = (tensor for name, tensor in trained.items() if name.startswith(_STEM))
    for name, tensor in target.state_dict().items():
        if name.startswith(_STEM) and old.stem < target.architecture.stem:
            _copy_to_center(stem, tensor)
        elif name in trained:
            groups = _count_input_groups(source, name)
            _copy_corner(_split_inputs(trained[name], groups), _split_inputs(tensor, groups))
        elif name.endswith(_BRANCH_OUTPUTS):
            tensor.zero_()


def _shrink_filters(network: Network) -> dict[str, Tensor]:
    """Return a network's tensors with each filter scaled down to its initial norm.

    Batch norm cancels a filter's scale, and training multiplies that scale by ten or more. Adam's
    steps have a fixed size, so the old filters would learn that much slower than the new ones.
    """
    tensors = {name: tensor.clone() for name, tensor in network.state_dict().items()}
    for path, layer in cast(Iterator[tuple[str, nn.Module]], network.named_modules()):
        if not isinstance(layer, BoardConvolution):
            continue
        (name,) = (name for name, _ in layer.filter.named_parameters())
        weight = tensors[f"{path}.filter.{name}"]
        norm = math.sqrt(float(weight.square().sum()) / len(weight))
        scale = _INITIAL_FILTER_NORM / max(_INITIAL_FILTER_NORM, norm)
        weight *= scale
        tensors[f"{path}.norm.running_mean"] *= scale
        variance = tensors[f"{path}.norm.running_var"]
        deviation = scale * (variance + layer.norm.eps).sqrt()
        variance *= scale**2
        # The epsilon does not shrink with the variance.
        tensors[f"{path}.norm.weight"] *= (variance + layer.norm.eps).sqrt() / deviation
    return tensors


def _count_input_groups(network: Network, name: str) -> int:
    """Return how many copies of the channels a tensor's inputs concatenate."""
    if name.endswith("filter.product.weight"):
        layer = network.get_submodule(name.removesuffix(".product.weight"))
        assert isinstance(layer, HexFilter)
        return layer.near.shape[1]
    is_pooled = name.endswith(("value.hidden.weight", "pooling.bias.weight"))
    return 2 if is_pooled else 1  # the mean and the maximum


def _split_inputs(tensor: Tensor, groups: int) -> Tensor:
    return tensor if groups == 1 else tensor.view(len(tensor), groups, -1)


def _copy_to_center(source: Tensor, target: Tensor) -> None:
    """Copy a 1 x 1 filter to the center tap of a larger one, whose other taps start at zero."""
    outputs, inputs = source.shape
    is_square = target.dim() == 4
    taps = target.flatten(2).mT if is_square else target.view(len(target), -1, inputs)
    taps[:outputs] = 0
    taps[:outputs, taps.shape[1] // 2] = source


def _copy_corner(source: Tensor, target: Tensor) -> None:
    """Copy `source` to the start of each dimension, and disconnect its outputs from new inputs."""
    if source.dim() > 1:
        target[: len(source)] = 0
    target[tuple(slice(size) for size in source.shape)] = source
