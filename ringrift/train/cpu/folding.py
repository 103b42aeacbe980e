"""Optimize a network for inference by folding batch norm and prepacking weights.

Packed bfloat16 layers call the oneDNN operators that `torch.compile` uses, which fuse the ReLU and
residual addition, without needing a compiler. These operators are private PyTorch APIs, so
`can_pack` checks that each one exists.
"""

import copy
import platform
from typing import Any, cast

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.utils.fusion import fuse_conv_bn_eval, fuse_linear_bn_eval

from ringrift.train.network.layers import (
    BoardConvolution,
    GridFilter,
    HexFilter,
    from_grid,
    gather_neighbours,
    to_grid,
)
from ringrift.train.network.network import Network


class FoldedConvolution(nn.Module):
    """A square-board `BoardConvolution` folded into one convolution with a bias."""

    def __init__(self, unit: BoardConvolution, filtered: GridFilter) -> None:
        super().__init__()
        self.relu, self.board = unit.relu, filtered.board
        self.convolution = fuse_conv_bn_eval(filtered.convolution, unit.norm)

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        out = from_grid(self.convolution(to_grid(x, self.board)))
        return apply_residual_and_relu(out, residual, self.relu)


class FoldedLinear(nn.Module):
    """A hexagonal or 1 x 1 `BoardConvolution` folded into one linear layer with a bias."""

    near: Tensor | None

    def __init__(self, unit: BoardConvolution, filtered: HexFilter | nn.Linear) -> None:
        super().__init__()
        self.relu = unit.relu
        near, product = None, filtered
        if isinstance(filtered, HexFilter):
            near, product = filtered.near, filtered.product
        self.register_buffer("near", near, persistent=False)
        self.product = cast(nn.Linear, cast(Any, fuse_linear_bn_eval)(product, unit.norm))

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        inputs = x if self.near is None else gather_neighbours(x, self.near)
        return apply_residual_and_relu(self.product(inputs), residual, self.relu)


def fold_batch_norm(network: Network, dtype: torch.dtype = torch.float32) -> Network:
    """Return an inference-only channels_last copy of `network` with batch norm folded."""
    out = copy.deepcopy(network).eval().requires_grad_(False)
    for parent in list(out.modules()):
        for name, child in parent.named_children():
            if isinstance(child, BoardConvolution):
                setattr(parent, name, _fold_layer(child))
    # PyTorch's type stubs lack the `memory_format` overload of `to`.
    return cast(Network, cast(Any, out).to(dtype=dtype, memory_format=torch.channels_last))


def _fold_layer(unit: BoardConvolution) -> nn.Module:
    if isinstance(unit.filter, GridFilter):
        return FoldedConvolution(unit, unit.filter)
    return FoldedLinear(unit, unit.filter)


def apply_residual_and_relu(out: Tensor, residual: Tensor | None, relu: bool) -> Tensor:
    if residual is not None:
        out = out.add_(residual)
    return functional.relu_(out) if relu else out


# Batch size that oneDNN optimizes the packed weights for. Other batch sizes still work. Without a
# hint, inference takes twice as long.
_BATCH_SIZE_HINT = 64
_ONE = (1, 1)


class PackedConvolution(nn.Module):
    """A `FoldedConvolution` with oneDNN-packed weights. Outputs match up to rounding."""

    def __init__(self, folded: FoldedConvolution) -> None:
        super().__init__()
        convolution, self._board = folded.convolution, folded.board
        self._padding = cast(tuple[int, int], convolution.padding)
        self._activation = "relu" if folded.relu else None
        self._bias = convolution.bias
        self._weight = _onednn_ops()._reorder_convolution_weight(
            convolution.weight,
            self._padding,
            _ONE,
            _ONE,
            1,
            (_BATCH_SIZE_HINT, convolution.in_channels, *self._board),
        )

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        convolve = _onednn_ops()._convolution_pointwise
        arguments = (self._weight, self._bias, self._padding, _ONE, _ONE, 1)
        grid = to_grid(x, self._board)
        if residual is None:
            out = convolve(grid, *arguments, self._activation or "none", [], "")
        else:
            other = to_grid(residual, self._board)
            out = convolve.binary(grid, other, *arguments, "add", 1.0, self._activation, [], "")
        return from_grid(out)


class PackedLinear(nn.Module):
    """A `FoldedLinear` with oneDNN-packed weights. Outputs match up to rounding."""

    def __init__(self, folded: FoldedLinear, cells: int) -> None:
        super().__init__()
        self._near, self._relu, self._bias = folded.near, folded.relu, folded.product.bias
        weight, rows = folded.product.weight, _BATCH_SIZE_HINT * cells
        self._weight = _onednn_ops()._reorder_linear_weight(weight, rows)

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        multiply = _onednn_ops()._linear_pointwise
        inputs = x if self._near is None else gather_neighbours(x, self._near)
        if residual is None:
            activation = "relu" if self._relu else "none"
            return multiply(inputs, self._weight, self._bias, activation, [], "")
        out = multiply.binary(inputs, residual, self._weight, self._bias, "add")
        return functional.relu_(out) if self._relu else out


def pack_weights(network: Network) -> Network:
    """Pack a folded bfloat16 network in place and return it. Requires `can_pack()`."""
    for parent in list(network.modules()):
        for name, child in parent.named_children():
            if isinstance(child, FoldedConvolution):
                setattr(parent, name, PackedConvolution(child))
            elif isinstance(child, FoldedLinear):
                setattr(parent, name, PackedLinear(child, network.cells))
    return network


def can_pack() -> bool:
    """Return whether this CPU and PyTorch build support the bfloat16 oneDNN operators."""
    required = (
        "_convolution_pointwise",
        "_reorder_convolution_weight",
        "_linear_pointwise",
        "_reorder_linear_weight",
        "_is_mkldnn_bf16_supported",
    )
    return (
        platform.machine() in ("x86_64", "AMD64")
        and torch.backends.mkldnn.is_available()
        and all(hasattr(_onednn_ops(), name) for name in required)
        and bool(_onednn_ops()._is_mkldnn_bf16_supported())
    )


def _onednn_ops() -> Any:
    """Return PyTorch's oneDNN operator namespace, which has no type stubs."""
    return cast(Any, torch.ops).mkldnn
