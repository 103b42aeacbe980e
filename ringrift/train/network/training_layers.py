"""The layers of `fused_training`, each with a forward and a backward pass.

A layer owns its buffers for one batch size, and holds NumPy views of its module's parameters and
gradients: on a small network, allocating and converting arrays would cost as much as a convolution.
`backward` adds to the gradients.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple, cast

import numpy as np
import torch
from torch import Tensor, nn

from ringrift.train.network import training_kernels as kernels
from ringrift.train.network.features import compute_features, new_lookahead_scratch
from ringrift.train.network.layers import SqueezeExcite
from ringrift.train.network.network import Network
from ringrift.train.network.sparse_stem import (
    add_stem_gradients,
    apply_sparse_stem,
    build_sparse_stem,
)
from ringrift.train.network.tile import aligned_zeros, select_tile, tile_width
from ringrift.train.network.training_kernels import Combination, Doubles, NormArrays, Workspace
from ringrift.train.network.vectors import Floats
from ringrift.train.network.winograd import (
    build_patches,
    build_weight_transform,
    choose_chunk_size,
)

AllReduce = Callable[[list[Tensor]], None]
"""Sums tensors in place across the ranks that share each batch."""


class LayerContext:
    """The sizes, scratch buffers and process group that a network's layers share."""

    def __init__(self, network: Network, batch: int, all_reduce: AllReduce | None) -> None:
        board = network.board
        self.batch = batch
        self.cells = board.cells
        self.channels = network.architecture.channels
        self.tile = select_tile(self.channels)
        self.width = self.pad(self.channels)
        self.all_reduce = all_reduce
        patches = build_patches(board.xy.numpy(), board.hexagonal)
        transform = build_weight_transform(patches.shape[1])
        transform = transform[:, 1:-1] if board.hexagonal else transform
        self.points = len(transform)
        self.to_points = _pad_columns(transform.T)
        self.to_taps = _pad_columns(transform)
        self.chunk = choose_chunk_size(patches, self.tile)
        at_points = self.chunk * len(patches), self.points + 1, self.width
        self.workspace = Workspace(
            patches,
            self.new_activations(self.width, self.chunk),
            aligned_zeros(*at_points),
            aligned_zeros(*at_points),
            aligned_zeros(self.width),
        )
        # Sharing these buffers among the convolutions keeps them in the cache.
        self.weights = aligned_zeros(self.to_points.shape[1], self.width**2)
        self.weight_grads = aligned_zeros(self.points, self.width, self.width)
        self.chunk_grad = self.new_activations(self.width, self.chunk)

    def pad(self, channels: int) -> int:
        """Round a number of channels up to a multiple of the tile width."""
        return channels + -channels % tile_width(self.tile)

    def new_activations(self, width: int, batch: int | None = None) -> Floats:
        return aligned_zeros(batch or self.batch, self.cells + 1, width)

    def new_sums(self, width: int) -> Floats:
        """Allocate two values for each position and channel."""
        return aligned_zeros(self.batch, 2, width)


def _pad_columns(matrix: Doubles) -> Floats:
    """Pad a matrix for `add_transposed_product`."""
    return np.ascontiguousarray(np.pad(matrix, ((0, 0), (0, -matrix.shape[1] % 8))), np.float32)


class Parameter(NamedTuple):
    """Views of a parameter and its gradient."""

    value: Floats
    grad: Floats


def view_parameter(parameter: Tensor) -> Parameter:
    """Return views of a parameter. If it has no `grad`, its gradient is discarded."""
    grad = torch.zeros_like(parameter) if parameter.grad is None else parameter.grad
    return Parameter(parameter.detach().numpy(), grad.numpy())


class Linear:
    """A linear layer on [B, inputs]."""

    def __init__(self, module: nn.Linear) -> None:
        self._weight = view_parameter(module.weight)
        self._bias = view_parameter(module.bias)

    def forward(self, x: Floats) -> Floats:
        self._x = x
        return x @ self._weight.value.T + self._bias.value

    def backward(self, grad: Floats) -> Floats:
        """Return the gradient of the input."""
        self._weight.grad[...] += grad.T @ self._x
        self._bias.grad[...] += np.add.reduce(grad)
        return grad @ self._weight.value


class Norm:
    """Batch norm of `raw`, whose sums the previous layer adds to `moments`, as `output`.

    Like PyTorch, it uses and updates the batch statistics only if the module is in training mode.
    Before `backward`, the next layer writes the gradient of `output` to `grad`, and its sums to
    `totals`. `raw_grad` is the result.
    """

    def __init__(
        self, context: LayerContext, module: nn.BatchNorm2d, raw: Floats, grad: Floats
    ) -> None:
        self._context = context
        self._module = module
        width, channels = raw.shape[2], module.num_features
        weight, bias = view_parameter(module.weight), view_parameter(module.bias)
        self._arrays = NormArrays(
            weight.value,
            bias.value,
            cast(Tensor, module.running_mean).numpy(),
            cast(Tensor, module.running_var).numpy(),
            weight.grad,
            bias.grad,
            statistics=np.zeros((2, channels)),
            factors=aligned_zeros(1, 3, width),
            grad_factors=aligned_zeros(1, 3, width),
        )
        self._arrays.grad_factors[0, 0] = 1  # any further channels are not normalized
        self._batches = cast(Tensor, module.num_batches_tracked).numpy()
        self._sums = np.zeros((2, channels))
        self._count = 0
        self.moments = context.new_sums(width)
        self.totals = context.new_sums(width)
        self.grad = grad
        self.output = Combination(raw, raw, self._arrays.factors)
        self.raw_grad = Combination(grad, raw, self._arrays.grad_factors)

    def forward(self) -> None:
        module, sums = self._module, self._sums
        self._count = 0
        if module.training:
            kernels.sum_positions(self.moments, sums)
            sums, self._count = self._sum_over_ranks()
            self._batches += 1
        momentum = cast(float, module.momentum)
        kernels.normalize(self._arrays, sums, self._count, momentum, module.eps)

    def backward(self) -> None:
        kernels.sum_positions(self.totals, self._sums)
        sums = self._sum_over_ranks()[0] if self._count else self._sums
        kernels.backpropagate_norm(self._arrays, self._sums, sums, self._count)

    def _sum_over_ranks(self) -> tuple[Doubles, int]:
        """Return the sums and the number of cells of all ranks."""
        context = self._context
        count = context.batch * context.cells
        if context.all_reduce is None:
            return self._sums, count
        shared = np.append(self._sums, count)
        context.all_reduce([torch.as_tensor(shared)])
        return shared[:-1].reshape(self._sums.shape), int(shared[-1])

    def add_residual(self, x: Floats) -> None:
        """Make `output` include the activations `x`."""
        self.output = self.output._replace(second=x)
        self.output.factors[:, 1] = 1


class SqueezedNorm(Norm):
    """Batch norm followed by squeeze-and-excitation, which gives each position its own factors."""

    def __init__(
        self,
        context: LayerContext,
        module: nn.BatchNorm2d,
        raw: Floats,
        grad: Floats,
        squeeze: SqueezeExcite,
    ) -> None:
        super().__init__(context, module, raw, grad)
        self._down = Linear(squeeze.down)
        self._up = Linear(squeeze.up)
        self._channels = slice(module.num_features)
        self._scale, _, self._shift = self._arrays.factors[0, :, self._channels]
        self.output = Combination(raw, raw, aligned_zeros(len(raw), 3, raw.shape[2]))
        self.raw_grad = Combination(grad, raw, aligned_zeros(len(raw), 3, raw.shape[2]))

    def forward(self) -> None:
        super().forward()
        channels, factors = self._channels, self.output.factors
        self._raw_means = self.moments[:, 0, channels] * (1 / self._context.cells)
        self._hidden = np.maximum(
            self._down.forward(self._raw_means * self._scale + self._shift), 0
        )
        self._gate = 1 / (1 + np.exp(-self._up.forward(self._hidden)))
        factors[:, 0, channels] = self._gate * self._scale
        factors[:, 2, channels] = self._gate * self._shift

    def backward(self) -> None:
        channels, gate, factors = self._channels, self._gate, self.raw_grad.factors
        plain, weighted = self.totals[:, 0, channels], self.totals[:, 1, channels]
        gate_grad = (plain * self._shift + weighted * self._scale) * gate * (1 - gate)
        mean_grad = self._down.backward(self._up.backward(gate_grad) * (self._hidden > 0))
        # The gradient of the normalized values is gate * grad + mean_grad / cells.
        plain[...] = plain * gate + mean_grad
        weighted[...] = weighted * gate + mean_grad * self._raw_means
        super().backward()
        factors[...] = self._arrays.grad_factors
        factors[:, 0] = self.output.factors[:, 0]
        factors[:, 2, channels] += mean_grad * (self._scale / self._context.cells)


class Convolution:
    """The ReLU of the output of `source` as `active`, and a 3 x 3 or 1 x 1 filter on it.

    Args:
        context: The network's shared buffers.
        source: The previous layer.
        target: The next layer, whose raw input this layer writes.
        filters: Each filter's first output channel and its weights.
        accumulate: Whether `source.grad` already holds a gradient of `active` before `backward`.
    """

    def __init__(
        self,
        context: LayerContext,
        source: Norm,
        target: Norm,
        filters: Sequence[tuple[int, Tensor]],
        *,
        accumulate: bool,
    ) -> None:
        self._context = context
        self._source = source
        self._target = target
        self._accumulate = accumulate
        self.active = context.new_activations(context.width)
        inputs, outputs = context.width, target.grad.shape[2]
        taps = filters[0][1][0].numel() // context.channels
        self._taps = aligned_zeros(taps, outputs, inputs)
        if taps == 1:
            self._chunk_grad = context.new_activations(outputs, context.chunk)
            self._mirrored_grad = self._taps_grad = aligned_zeros(1, outputs, inputs)
        else:
            self._chunk_grad = context.chunk_grad
            self._mirrored_grad = context.weight_grads
            self._taps_grad = aligned_zeros(context.to_taps.shape[1], outputs, inputs)
        self._filters = list[tuple[Parameter, Parameter]]()
        for first, weight in filters:
            own = Parameter(*(_view_taps(each, taps) for each in view_parameter(weight)))
            place = slice(None), slice(first, first + len(weight)), slice(context.channels)
            padded = Parameter(self._taps[place], self._taps_grad[:taps][::-1][place])
            self._filters.append((own, padded))
        self._strips = aligned_zeros(self._taps.size)

    def forward(self) -> None:
        context, target = self._context, self._target
        for own, padded in self._filters:
            padded.value[...] = own.value
        weight = self._transform_taps(self._taps.transpose(0, 2, 1))
        target.moments.fill(0)
        kernels.convolve(
            context.tile,
            context.workspace,
            self._source.output,
            self.active,
            weight,
            target.output.first,
            target.moments,
        )

    def backward(self) -> None:
        context, source = self._context, self._source
        self._mirrored_grad.fill(0)
        source.totals.fill(0)
        kernels.backpropagate_convolution(
            context.tile,
            context.workspace,
            self._target.raw_grad,
            self._chunk_grad,
            self._transform_taps(self._taps[::-1]),
            self._mirrored_grad,
            self.active,
            source.output.first,
            source.grad,
            self._accumulate,
            source.totals,
        )
        if len(self._taps) > 1:
            self._multiply(context.to_taps, self._mirrored_grad, self._taps_grad)
        for own, padded in self._filters:
            own.grad[...] += padded.grad

    def _transform_taps(self, taps: Floats) -> Floats:
        """Convert [taps, inputs, outputs] to strips for each Winograd point."""
        context, (count, inputs, _) = self._context, taps.shape
        lanes = tile_width(context.tile)
        strips = self._strips.reshape(count, -1, inputs, lanes)
        strips[...] = taps.reshape(count, inputs, -1, lanes).swapaxes(1, 2)
        if count == 1:
            return strips
        self._multiply(context.to_points, strips, context.weights)
        return context.weights[: context.points].reshape(-1, *strips.shape[1:])

    def _multiply(self, transposed: Floats, stacked: Floats, out: Floats) -> None:
        """Multiply `stacked` by a matrix along its first axis."""
        out.fill(0)
        rows = stacked.reshape(len(stacked), -1)
        kernels.add_transposed_product(
            self._context.tile, transposed, rows, out.reshape(len(out), -1)
        )


def _view_taps(weight: Floats, taps: int) -> Floats:
    """View a filter's weights as [taps, outputs, inputs]."""
    by_output = weight.transpose(0, 2, 3, 1) if weight.ndim == 4 else weight
    assert by_output.flags.c_contiguous, "convolution weights must be in channels_last format"
    return by_output.reshape(len(weight), taps, -1).transpose(1, 0, 2)


class Pool:
    """`layers.board_pool` of the ReLU of the first `channels` outputs of `source`."""

    def __init__(self, context: LayerContext, source: Norm, channels: int) -> None:
        self._tile = context.tile
        self._source = source
        self._channels = channels
        self._scratch = aligned_zeros(context.cells, context.pad(channels))
        self._pooled = context.new_sums(context.pad(channels))
        self._grad = context.new_sums(context.pad(channels))
        self._factors = np.repeat(np.array([1 / context.cells, 1], np.float32), channels)

    def forward(self) -> Floats:
        """Return the means and maxima, as [B, 2 * channels]."""
        pooled = self._pooled
        pooled.fill(0)  # 0 is a valid initial maximum after ReLU
        kernels.pool(self._tile, self._source.output, self._scratch, pooled)
        return pooled[:, :, : self._channels].reshape(len(pooled), -1) * self._factors

    def backward(self, grad: Floats) -> None:
        source = self._source
        self._grad[:, :, : self._channels] = (grad * self._factors).reshape(len(grad), 2, -1)
        source.totals.fill(0)
        kernels.backpropagate_pool(
            self._tile,
            source.output,
            self._scratch,
            self._pooled,
            self._grad,
            source.grad,
            source.totals,
        )


class LookaheadStem:
    """Lookahead features and a 1 x 1 filter. See `sparse_stem`."""

    def __init__(self, context: LayerContext, network: Network) -> None:
        assert network.outlook is not None
        self._tile = context.tile
        self._look = new_lookahead_scratch(network.outlook.config)
        self._weight = view_parameter(cast(Tensor, network.trunk.stem.filter.weight))
        self._zero_bias = context.workspace.zero_bias
        self._grad = aligned_zeros(self._weight.value.shape[1], context.width)

    def forward(self, planes: Tensor, raw: Floats) -> None:
        inputs = planes.contiguous().numpy()
        by_cell, overall = compute_features(self._look, inputs)
        self._inputs = inputs.reshape(*inputs.shape[:2], -1), by_cell, overall
        weight = self._weight.value.T
        stem = build_sparse_stem(self._look.tables, weight, self._zero_bias, self._tile)
        apply_sparse_stem(stem, self._tile, *self._inputs, raw, -np.inf)

    def backward(self, raw_grad: Floats) -> None:
        self._grad.fill(0)
        add_stem_gradients(self._look.tables, self._tile, *self._inputs, raw_grad, self._grad)
        self._weight.grad[...] += self._grad.T[: len(self._weight.grad)]
        del self._inputs


class TorchStem:
    """Any other stem's filter, which PyTorch runs."""

    def __init__(self, network: Network) -> None:
        self._network = network

    def forward(self, planes: Tensor, raw: Floats) -> None:
        with torch.enable_grad():
            self._output = self._network.trunk.stem.filter(self._network.build_stem_inputs(planes))
        raw[:, :-1, : self._output.shape[2]] = self._output.detach().numpy()

    def backward(self, raw_grad: Floats) -> None:
        grad = torch.as_tensor(raw_grad[:, :-1, : self._output.shape[2]]).contiguous()
        torch.autograd.backward(self._output, grad)
        del self._output
