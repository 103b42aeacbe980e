"""Fused forward and backward passes for training small networks on the CPU, without autograd.

The PyTorch modules hold the weights, gradients and batch norm statistics, and define the correct
results. `training_buffers` lays out the arrays, and `training_passes` runs the layers of
`training_kernels`, `norm_kernels` and `linear_kernels`. `loss_kernels` computes the losses.
"""

from collections.abc import Callable

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.engine.compiler.by_address import pin
from ringrift.train.cpu.flat_state import FlatState
from ringrift.train.cpu.fused import can_fuse, is_small
from ringrift.train.cpu.loss_kernels import LOSSES, Targets, compute_losses
from ringrift.train.cpu.sparse_stem import apply_sparse_stem, build_sparse_stem
from ringrift.train.cpu.tile import MAX_LANES, aligned_zeros
from ringrift.train.cpu.training_buffers import Activations, PaddedNetwork, has_sparse_stem
from ringrift.train.cpu.training_passes import (
    backpropagate_sparse_stem,
    gather,
    run_backward,
    run_forward,
    scatter_add,
)
from ringrift.train.lookahead.features import compute_features
from ringrift.train.network.network import Network

AllReduce = Callable[[list[Tensor]], None]
"""Sums tensors in place across the ranks that share each batch."""
Doubles = NDArray[np.float64]

_MAX_THREADS = 4
"""The kernels use one thread, so PyTorch trains a large network faster with more than this."""


def can_fuse_training(network: Network, device: torch.device) -> bool:
    """Return whether `FusedTraining` supports a network on a device and is faster than PyTorch."""
    is_plain = device.type == "cpu" and network.policy.weight.dtype == torch.float32
    is_faster = is_small(network) or torch.get_num_threads() <= _MAX_THREADS
    return is_plain and can_fuse(network.architecture) and is_faster


class FusedTraining:
    """A network's losses and gradients, which match PyTorch up to rounding. Not thread-safe.

    Like PyTorch, a batch norm uses and updates the batch statistics only in training mode.

    Args:
        network: The network. Its tensors may change only in place.
        state: The result of `flatten_state` for the network.
        all_reduce: Shares the batch norm statistics with other ranks.
    """

    def __init__(
        self, network: Network, state: FlatState, all_reduce: AllReduce | None = None
    ) -> None:
        self._padded = padded = PaddedNetwork(network, state)
        self._parameters = state.parameters.numpy()
        self._counters = state.counters.numpy()
        self._all_reduce = all_reduce
        self._cells = network.cells
        self._stem = (_SparseStem if has_sparse_stem(network) else _TorchStem)(network, padded)
        self._has_eliminations = network.architecture.eliminations
        classes = 1 + network.architecture.players
        self._owner_scratch = aligned_zeros(3, classes, self._cells + -self._cells % MAX_LANES)
        self._activations: Activations | None = None

    def forward(self, planes: Tensor, targets: Targets, factors: Doubles) -> Doubles:
        """Return the summed `LOSSES` of float32 planes [B, P, H, W].

        The `factors` weight these losses in `backward`.
        """
        padded, a = self._padded, self._prepare_activations(len(planes))
        gather(self._parameters, padded.values.indices, padded.values.buffer)
        padded.grads.buffer.fill(0)
        count = np.array([len(planes) * self._cells])
        self._sum_over_ranks(count)
        is_training = np.array([norm.training for norm in padded.norms])
        np.multiply(is_training, count, out=a.counts)
        self._counters[padded.counters] += is_training
        self._stem.forward(planes, a)
        self._run_stages(run_forward, a, 1)
        sums = np.zeros(len(LOSSES))
        compute_losses(
            padded.tile,
            padded.weights,
            a,
            targets,
            self._has_eliminations,
            self._owner_scratch,
            factors,
            sums,
        )
        return sums

    def backward(self, grad: Tensor) -> None:
        """Add the gradient of the last `forward` to `grad`, of which each `.grad` is a view."""
        padded, a = self._padded, self._activations
        assert a is not None
        self._run_stages(run_backward, a, -1)
        self._stem.backward(a)
        scatter_add(padded.grads.buffer, padded.grads.indices, grad.numpy())

    def release_buffers(self) -> None:
        """Free the activations until the next `forward`."""
        self._activations = None

    def _prepare_activations(self, batch: int) -> Activations:
        if self._activations is None or len(self._activations.totals) != batch:
            self.release_buffers()
            self._activations = pin(self._padded.allocate_activations(batch))
        return self._activations

    def _run_stages(self, run: Callable[..., None], a: Activations, direction: int) -> None:
        padded = self._padded
        stages = len(padded.norms) + 1
        if self._all_reduce is None:
            run(padded.tile, padded.weights, padded.workspace, a, 0, stages)
            return
        for i, stage in enumerate(range(stages)[::direction]):
            if i > 0:
                self._sum_over_ranks(a.sums)
            run(padded.tile, padded.weights, padded.workspace, a, stage, stage + 1)

    def _sum_over_ranks(self, values: NDArray[np.generic]) -> None:
        if self._all_reduce is not None:
            self._all_reduce([torch.as_tensor(values)])


class _SparseStem:
    """Lookahead features and a 1 x 1 filter. See `sparse_stem`."""

    def __init__(self, network: Network, padded: PaddedNetwork) -> None:
        assert network.lookahead is not None
        self._padded = padded
        self._lookahead_scratch = pin(network.lookahead.new_scratch())
        weight = padded.weights.stem.mirrored[0]
        stem = build_sparse_stem(
            self._lookahead_scratch.tables, weight, aligned_zeros(padded.width)
        )
        self._stem = pin(stem._replace(weight=weight))

    def forward(self, planes: Tensor, a: Activations) -> None:
        inputs = np.ascontiguousarray(planes.numpy())
        by_cell, overall = compute_features(self._lookahead_scratch, inputs)
        self._inputs = inputs.reshape(*inputs.shape[:2], -1), by_cell, overall
        # Without a fixed width, this is the kernel that inference has already compiled.
        apply_sparse_stem(self._stem, self._padded.tile[:3], *self._inputs, a.raw[0], -np.inf)

    def backward(self, a: Activations) -> None:
        padded = self._padded
        out = padded.weights.stem.mirrored_grad[0]
        backpropagate_sparse_stem(padded.tile, self._stem, padded.workspace, a, *self._inputs, out)
        del self._inputs


class _TorchStem:
    """Any other stem's filter, which PyTorch runs."""

    def __init__(self, network: Network, _padded: PaddedNetwork) -> None:
        self._network = network
        self._channels = network.architecture.channels

    def forward(self, planes: Tensor, a: Activations) -> None:
        with torch.enable_grad():
            self._output = self._network.trunk.stem.filter(self._network.build_stem_inputs(planes))
        a.raw[0, :, :-1, : self._channels] = self._output.detach().numpy()

    def backward(self, a: Activations) -> None:
        grad, raw = (torch.as_tensor(x[0, :, :-1, : self._channels]) for x in (a.grads, a.raw))
        factors = torch.as_tensor(a.grad_factors[..., : self._channels])
        scale, slope, offset = torch.split(factors, 1, 1)
        raw_grad = torch.addcmul(offset, grad, scale).addcmul_(raw, slope)
        torch.autograd.backward(self._output, raw_grad)
        del self._output
