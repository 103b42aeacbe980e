"""Fused forward and backward passes for training small networks on the CPU, without autograd.

The PyTorch modules hold the weights, gradients and batch norm statistics, and define the correct
results. `training_layers` has the layers, and `training_kernels` their passes over the cells.
"""

from typing import NamedTuple, cast

import numpy as np
import torch
from torch import Tensor, nn

from ringrift.train.network import training_kernels as kernels
from ringrift.train.network.fused import can_fuse, list_policy_terms
from ringrift.train.network.layers import BoardConvolution, ResidualBlock
from ringrift.train.network.loss_kernels import CellHead
from ringrift.train.network.network import Network
from ringrift.train.network.training_layers import (
    AllReduce,
    Convolution,
    LayerContext,
    Linear,
    LookaheadStem,
    Norm,
    Pool,
    SqueezedNorm,
    TorchStem,
    view_parameter,
)
from ringrift.train.network.vectors import Floats

_MAX_THREADS = 4
"""The kernels use one thread, so PyTorch is faster if it has more threads than this."""


def can_fuse_training(network: Network, device: torch.device) -> bool:
    """Return whether `FusedTraining` supports a network on a device and is faster than PyTorch."""
    is_plain = device.type == "cpu" and network.policy.weight.dtype == torch.float32
    return is_plain and can_fuse(network.architecture) and torch.get_num_threads() <= _MAX_THREADS


class FusedOutputs(NamedTuple):
    """The outputs of all heads. See `network.Outputs`; `ranks` has shape [B, n * n].

    Before `backward`, replace the arrays' contents with their gradients, and add to the gradients
    of each `CellHead`.
    """

    policy: CellHead
    owner: CellHead | None
    wins: Floats
    ranks: Floats | None
    eliminations: Floats | None


class FusedTraining:
    """The training passes of a channels_last network. They match PyTorch up to rounding.

    The network's tensors and their `grad` may change only in place. Use it from one thread at a
    time. `all_reduce` shares the batch norm statistics with other ranks.
    """

    def __init__(self, network: Network, all_reduce: AllReduce | None = None) -> None:
        self._network = network
        self._all_reduce = all_reduce
        self._layers: _Layers | None = None
        self.policy_terms = list_policy_terms(network)

    def forward(self, planes: Tensor) -> FusedOutputs:
        """Evaluate float32 planes [B, P, H, W]. The outputs are valid until the next call."""
        if self._layers is None or self._layers.context.batch != len(planes):
            self.release_buffers()
            context = LayerContext(self._network, len(planes), self._all_reduce)
            self._layers = _Layers(self._network, context)
        return self._layers.forward(planes)

    def backward(self) -> None:
        """Backpropagate the gradients in the last `FusedOutputs`, and add to each `grad`."""
        assert self._layers is not None
        self._layers.backward()

    def release_buffers(self) -> None:
        """Free the activations until the next `forward`."""
        self._layers = None


class _Layers:
    """A network's layers for one batch size."""

    def __init__(self, network: Network, context: LayerContext) -> None:
        a, width = network.architecture, context.width
        self.context = context
        self._stem = (
            LookaheadStem(context, network) if a.outlook and a.stem == 1 else TorchStem(network)
        )
        # Two buffers hold all gradients of the trunk: the residual stream's and a branch's.
        self._stream_grad = context.new_activations(width)
        self._branch_grad = context.new_activations(width)
        raw = context.new_activations(width)
        self._stem_norm = Norm(context, network.trunk.stem.norm, raw, self._stream_grad)
        self._chain: list[Norm | Convolution] = [self._stem_norm]
        last = self._stem_norm
        for block in cast(list[ResidualBlock], network.trunk.blocks):
            last = self._add_block(block, last)
        self._add_heads(network, last)

    def _add_block(self, block: ResidualBlock, source: Norm) -> Norm:
        context = self.context
        inner_raw, outer_raw = (context.new_activations(context.width) for _ in range(2))
        inner = Norm(context, block.first.norm, inner_raw, self._branch_grad)
        common = context, block.second.norm, outer_raw, self._stream_grad
        outer = Norm(*common) if block.squeeze is None else SqueezedNorm(*common, block.squeeze)
        first = Convolution(context, source, inner, [_get_filter(block.first)], accumulate=True)
        second = Convolution(context, inner, outer, [_get_filter(block.second)], accumulate=False)
        outer.add_residual(first.active)
        self._chain += [first, inner, second, outer]
        return outer

    def _add_heads(self, network: Network, source: Norm) -> None:
        """Add the heads. One 1 x 1 convolution computes all their outputs on the cells."""
        context, value, auxiliary = self.context, network.value, network.auxiliary
        channels = network.architecture.value_channels
        policy_offset = context.pad(channels)
        owner_offset = policy_offset + network.policy.out_features
        filters = [_get_filter(value.convolution), (policy_offset, network.policy.weight)]
        if auxiliary.owner is not None:
            filters.append((owner_offset, auxiliary.owner.weight))
        width = context.pad(filters[-1][0] + len(filters[-1][1]))
        raw, grad = context.new_activations(width), context.new_activations(width)
        norm = Norm(context, value.convolution.norm, raw, grad)
        self._chain += [Convolution(context, source, norm, filters, accumulate=False), norm]

        def view_head(module: nn.Linear, offset: int) -> CellHead:
            return CellHead(raw, grad, offset, *view_parameter(module.bias))

        self._policy = view_head(network.policy, policy_offset)
        self._owner = None if auxiliary.owner is None else view_head(auxiliary.owner, owner_offset)
        self._pool = Pool(context, norm, channels)
        self._hidden = Linear(value.hidden)
        self._wins = Linear(value.wins)
        self._ranks = None if value.ranks is None else Linear(value.ranks)
        eliminations = auxiliary.eliminations
        self._eliminations = None if eliminations is None else Linear(eliminations)

    def forward(self, planes: Tensor) -> FusedOutputs:
        norm = self._stem_norm
        self._stem.forward(planes, norm.output.first)
        norm.moments.fill(0)
        kernels.add_moments(self.context.tile, norm.output.first, norm.moments)
        for layer in self._chain:
            layer.forward()
        hidden = self._features = np.maximum(self._hidden.forward(self._pool.forward()), 0)
        self._policy.raw_grad.fill(0)
        self._outputs = FusedOutputs(
            self._policy,
            self._owner,
            self._wins.forward(hidden),
            None if self._ranks is None else self._ranks.forward(hidden),
            None if self._eliminations is None else self._eliminations.forward(hidden),
        )
        return self._outputs

    def backward(self) -> None:
        outputs = self._outputs
        grad = self._wins.backward(outputs.wins)
        for head, output in (
            (self._ranks, outputs.ranks),
            (self._eliminations, outputs.eliminations),
        ):
            if head is not None and output is not None:
                grad += head.backward(output)
        self._pool.backward(self._hidden.backward(grad * (self._features > 0)))
        for layer in reversed(self._chain):
            layer.backward()
        kernels.combine(self.context.tile, self._stem_norm.raw_grad, 0, -np.inf, self._branch_grad)
        self._stem.backward(self._branch_grad)


def _get_filter(unit: BoardConvolution) -> tuple[int, Tensor]:
    (weight,) = unit.filter.parameters()
    return 0, weight
