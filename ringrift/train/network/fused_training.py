"""Fused forward and backward passes for training small networks on the CPU.

The convolutions and the stem dominate a training step, and these kernels run them several times as
fast as PyTorch does on one thread. All other layers stay in PyTorch.
"""

from collections.abc import Generator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor, nn

from ringrift.engine.jit import copy, kernel
from ringrift.train.network.features import (
    CELL_FEATURES,
    LookaheadScratch,
    compute_features,
    new_lookahead_scratch,
)
from ringrift.train.network.fused import can_fuse
from ringrift.train.network.layers import GridFilter, HexFilter
from ringrift.train.network.network import Network
from ringrift.train.network.sparse_stem import (
    add_stem_gradients,
    apply_sparse_stem,
    build_sparse_stem,
)
from ringrift.train.network.tile import (
    add_outer_products,
    aligned_copy,
    aligned_empty,
    select_tile,
    split_into_strips,
    tile_width,
)
from ringrift.train.network.vectors import Floats, Integers, Tile
from ringrift.train.network.winograd import (
    build_patches,
    build_weight_transform,
    choose_chunk_size,
    convolve_patches,
    finish_convolution,
    transform_inner_cells,
    transform_inputs,
)

_MAX_THREADS = 4
"""The kernels use one thread, so PyTorch is faster if it has more threads than this."""


class _Workspace(NamedTuple):
    """Buffers for one chunk of positions, laid out as `convolve_patches` requires."""

    patches: Integers
    cells: Floats
    at_points: Floats
    inner_at_points: Floats
    zero_bias: Floats


class TrainingKernels:
    """The fused kernels and their buffers for one network. Use them from one thread at a time.

    They apply to float32 CPU inputs, and their results match PyTorch up to rounding.
    """

    def __init__(self, network: Network) -> None:
        a = network.architecture
        self._hooks = list[tuple[nn.Module, str, object]]()
        if not can_fuse(a) or torch.get_num_threads() > _MAX_THREADS:
            return
        convolution, tile = _WinogradConvolution(network), select_tile(a.channels)
        for module in network.trunk.blocks.modules():
            if isinstance(module, HexFilter | GridFilter):
                self._hooks.append((module, "convolve", convolution))
        if network.outlook is not None and a.stem == 1 and a.channels % tile_width(tile) == 0:
            look = new_lookahead_scratch(network.outlook.config)
            stem_filter = partial(cast(Any, _StemFunction).apply, look, tile)
            self._hooks.append((network, "stem_filter", stem_filter))

    @contextmanager
    def enabled(self) -> Generator[None]:
        """Use the kernels for forward passes in this context, and for their backward passes."""
        for module, name, hook in self._hooks:
            setattr(module, name, hook)
        try:
            yield
        finally:
            for module, name, _ in self._hooks:
                delattr(module, name)


class _StemFunction(torch.autograd.Function):
    """Lookahead features and a 1 x 1 filter, from planes [B, P, H, W] to [B, cells, channels]."""

    @staticmethod
    def forward(
        ctx: Any, look: LookaheadScratch, tile: Tile, planes: Tensor, weight: Tensor
    ) -> Tensor:
        t, inputs, bias = (
            look.tables,
            planes.contiguous().numpy(),
            np.zeros(len(weight), np.float32),
        )
        by_cell, overall = compute_features(look, inputs)
        flat = inputs.reshape(len(inputs), t.planes, t.height * t.width)
        stem = build_sparse_stem(t, weight.detach().numpy().T, bias, tile)
        out = aligned_empty(len(inputs), t.cells, len(weight))
        apply_sparse_stem(stem, tile, flat, by_cell, overall, out, -np.inf)
        ctx.inputs = t, tile, flat, by_cell, overall
        return torch.as_tensor(out)

    @staticmethod
    def backward(ctx: Any, *grads: Tensor) -> tuple[None, None, None, Tensor]:
        t, tile, flat, by_cell, overall = ctx.inputs
        grad = grads[0].contiguous()
        out = grad.new_zeros(t.planes + CELL_FEATURES + overall.shape[1], grad.shape[2])
        add_stem_gradients(t, tile, flat, overall, grad.numpy(), out.numpy())
        out[t.planes :][:CELL_FEATURES] = torch.as_tensor(by_cell).flatten(0, 1).T @ grad.flatten(
            0, 1
        )
        return None, None, None, out.T


class _WinogradConvolution:
    """A differentiable 3 x 3 convolution with as many outputs as inputs."""

    def __init__(self, network: Network) -> None:
        channels, board = network.architecture.channels, network.board
        self._tile = select_tile(channels)
        patches = build_patches(board.xy.numpy(), board.hexagonal)
        transform = build_weight_transform(patches.shape[1]).astype(np.float32)
        self._transform = transform[:, 1:-1] if board.hexagonal else transform
        positions = choose_chunk_size(patches, self._tile)
        width = channels + -channels % tile_width(self._tile)
        at_points = np.zeros((positions * len(patches), len(transform) + 1, width))
        self._workspace = _Workspace(
            patches,
            aligned_copy(np.zeros((positions, board.cells + 1, width))),
            aligned_copy(at_points),
            aligned_copy(at_points),
            np.zeros(width, np.float32),
        )

    def __call__(self, x: Tensor, taps: Tensor) -> Tensor:
        """Convolve `x` [B, cells, C] with `taps` [outputs, 7 or 9, inputs]."""
        return cast(Any, _ConvolutionFunction).apply(x.contiguous(), taps, self)

    def forward(self, x: Floats, taps: Floats) -> Floats:
        out = np.empty_like(x)
        weight = self._transform_taps(taps.transpose(1, 2, 0))
        _convolve_batch(self._tile, self._workspace, x, weight, out)
        return out

    def backward(self, x: Floats, taps: Floats, grad: Floats) -> tuple[Floats, Floats]:
        """Return the gradients of `x` and `taps`.

        The input gradient is a convolution of `grad` with the mirrored filter. The gradient of that
        filter reuses the transformed `grad`.
        """
        channels, width = x.shape[2], len(self._workspace.zero_bias)
        mirrored = self._transform_taps(taps.transpose(1, 0, 2)[::-1])
        x_grad, sums = np.empty_like(x), aligned_copy(np.zeros((len(mirrored), width, width)))
        _backpropagate_batch(self._tile, self._workspace, x, grad, mirrored, x_grad, sums)
        by_tap = _multiply(self._transform.T, sums[:, :channels, :channels])
        return x_grad, np.ascontiguousarray(by_tap[::-1].transpose(1, 0, 2))

    def _transform_taps(self, taps: Floats) -> Floats:
        return split_into_strips(_multiply(self._transform, taps), self._tile)


def _multiply(matrix: Floats, stacked: Floats) -> Floats:
    """Multiply along the first axis. NumPy's BLAS would ignore PyTorch's thread limit."""
    rows = np.ascontiguousarray(stacked).reshape(len(stacked), -1)
    return (torch.as_tensor(matrix) @ torch.as_tensor(rows)).numpy().reshape(-1, *stacked.shape[1:])


class _ConvolutionFunction(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, x: Tensor, taps: Tensor, convolution: _WinogradConvolution) -> Tensor:
        ctx.save_for_backward(x, taps)
        ctx.convolution = convolution
        return torch.as_tensor(convolution.forward(x.detach().numpy(), taps.detach().numpy()))

    @staticmethod
    def backward(ctx: Any, *grads: Tensor) -> tuple[Tensor, Tensor, None]:
        x, taps = (each.detach().numpy() for each in ctx.saved_tensors)
        x_grad, taps_grad = ctx.convolution.backward(x, taps, grads[0].contiguous().numpy())
        return torch.as_tensor(x_grad), torch.as_tensor(taps_grad), None


@kernel
def _copy_cells(source: Floats, target: Floats) -> None:
    """Copy the cells and channels that two arrays [positions, cells, channels] have in common."""
    cells, channels = min(source.shape[1], target.shape[1]), min(source.shape[2], target.shape[2])
    for position in range(len(source)):
        if source.shape[2] == target.shape[2]:
            copy(source[position].reshape(-1), target[position, :cells].reshape(-1))
        else:
            for cell in range(cells):
                copy(source[position, cell], target[position, cell, :channels])


@kernel
def _convolve_batch(tile: Tile, work: _Workspace, x: Floats, weight: Floats, out: Floats) -> None:
    for first in range(0, len(x), len(work.cells)):
        chunk = slice(first, first + len(work.cells))
        cells = work.cells[: len(x[chunk])]
        _copy_cells(x[chunk], cells)
        convolve_patches(
            tile, work.patches, work.at_points, cells, weight, cells, work.zero_bias, -np.inf
        )
        _copy_cells(cells, out[chunk])


@kernel
def _backpropagate_batch(
    tile: Tile,
    work: _Workspace,
    x: Floats,
    grad: Floats,
    mirrored: Floats,
    x_grad: Floats,
    sums: Floats,
) -> None:
    """Write `x_grad`, and add the gradient of `mirrored` to `sums` [points, outputs, inputs]."""
    patches, at_points = work.patches, work.at_points
    for first in range(0, len(x), len(work.cells)):
        chunk = slice(first, first + len(work.cells))
        cells = work.cells[: len(x[chunk])]
        _copy_cells(x[chunk], cells)
        transform_inner_cells(tile, patches, cells, work.inner_at_points)
        _copy_cells(grad[chunk], cells)
        transform_inputs(tile, patches, cells, at_points)
        rows = len(cells) * len(patches)
        for point in range(len(sums)):
            add_outer_products(
                tile, at_points[:rows, point + 1], work.inner_at_points[:, point], sums[point]
            )
        finish_convolution(tile, patches, at_points, mirrored, cells, work.zero_bias, -np.inf)
        _copy_cells(cells, x_grad[chunk])
