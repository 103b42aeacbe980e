"""Store a module's tensors in flat buffers, so that one operation can process all of them."""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch import Tensor, nn


class FlatState(NamedTuple):
    """A module's parameters, its saved float buffers and its saved integer buffers."""

    parameters: Tensor
    buffers: Tensor
    counters: Tensor


def flatten_state(module: nn.Module) -> FlatState:
    """Move a module's tensors into flat tensors, and replace them with views."""
    saved = module.state_dict().keys()
    buffers = [buffer for name, buffer in module.named_buffers() if name in saved]
    floats = [buffer for buffer in buffers if buffer.is_floating_point()]
    counters = [buffer for buffer in buffers if not buffer.is_floating_point()]
    return FlatState(*map(_flatten, (list(module.parameters()), floats, counters)))


def _flatten(tensors: Sequence[Tensor]) -> Tensor:
    flat = torch.empty(sum(tensor.numel() for tensor in tensors), dtype=tensors[0].dtype)
    for tensor, view in zip(tensors, split_like(flat, tensors), strict=True):
        tensor.data = view.copy_(tensor.detach())
    return flat


def split_like(flat: Tensor, tensors: Sequence[Tensor]) -> list[Tensor]:
    """Return consecutive views of `flat` with the shapes and memory formats of `tensors`."""
    parts = torch.split(flat, [tensor.numel() for tensor in tensors])
    return [
        part.as_strided(tensor.shape, tensor.stride())
        for part, tensor in zip(parts, tensors, strict=True)
    ]
