"""The forward and backward passes of `fused_training`, from the stem's output to the heads.

Each pass is one kernel call. A convolution evicts the interpreter from the cache, so returning to
Python after each layer would add a tenth to a small network's step.

A pass consists of *stages*, each of which ends with the `sums` that a batch norm needs. Ranks that
share a batch run one stage at a time, and add up their `sums` in between.
"""

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import Floats, Tile
from ringrift.train.cpu import norm_kernels as norms
from ringrift.train.cpu import training_kernels as kernels
from ringrift.train.cpu.linear_kernels import apply_linear, backpropagate_linear
from ringrift.train.cpu.sparse_stem import SparseStem, add_stem_gradients
from ringrift.train.cpu.tile import LINEAR, RELU
from ringrift.train.cpu.training_buffers import Activations, Indices, Weights, Workspace


@kernel
def gather(source: Floats, indices: Indices, out: Floats) -> None:
    """Copy the indexed elements of `source` to `out`, except for padding."""
    for i in range(len(indices)):
        if indices[i] >= 0:
            out[i] = source[indices[i]]


@kernel
def scatter_add(source: Floats, indices: Indices, out: Floats) -> None:
    """Add `source` to the indexed elements of `out`, except for padding."""
    for i in range(len(indices)):
        if indices[i] >= 0:
            out[indices[i]] += source[i]


@kernel
def run_forward(
    tile: Tile, net: Weights, work: Workspace, a: Activations, first: int, stop: int
) -> None:
    """Run a range of stages. Stage k ends before batch norm k, and the last writes `seats`."""
    any_width = tile[:3]
    for k in range(first, stop):
        if k > 0:
            norms.normalize(any_width, net, a, k - 1)
        if k == len(a.raw):
            kernels.pool(tile, a, k - 1)
            apply_linear(any_width, net.hidden, 0, a.pooled, RELU, a.hidden)
            apply_linear(any_width, net.seats, 0, a.hidden, LINEAR, a.seats)
            break
        if k == 0:
            kernels.write_stem_moments(tile, a)
        else:
            kernels.convolve(tile, net.convolutions, work, a, k - 1)
        norms.sum_positions(a.moments[k], a.sums)


@kernel
def run_backward(
    tile: Tile, net: Weights, work: Workspace, a: Activations, first: int, stop: int
) -> None:
    """Run a range of stages in reverse order. Stage 0 writes the stem's `grad_factors`.

    `seats` and `grads[0]` must hold the gradients that `loss_kernels.compute_losses` writes.
    """
    any_width = tile[:3]
    for k in range(stop - 1, first - 1, -1):
        if k == len(a.raw):
            hidden_grad = a.row_grads[0]
            backpropagate_linear(any_width, net.seats, a, 0, a.hidden, a.seats, hidden_grad, True)
            backpropagate_linear(
                any_width, net.hidden, a, 0, a.pooled, hidden_grad, a.row_grads[1], False
            )
            kernels.backpropagate_pool(tile, a, k - 1)
        else:
            norms.write_grad_factors(any_width, net, a, k)
            if k == 0:
                break
            kernels.backpropagate_convolution(tile, net.convolutions, work, a, k - 1)
        norms.write_parameter_grads(any_width, net, a, k - 1)


@kernel
def backpropagate_sparse_stem(
    tile: Tile,
    stem: SparseStem,
    work: Workspace,
    a: Activations,
    planes: Floats,
    by_cell: Floats,
    overall: Floats,
    out: Floats,
) -> None:
    """Add the weight gradients of `apply_sparse_stem` to `out`, after `run_backward`."""
    for at in range(len(planes)):
        kernels.backpropagate_cell_features(tile, work, a, at, planes, by_cell, stem.scratch)
        add_stem_gradients(stem, tile[:3], planes, overall, at, work.scratch[0], out)
