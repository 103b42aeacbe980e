"""Evaluates a small network on a processor, a few positions at a time, in its nearest caches.

torch takes a batch through one layer after the other, and writes all of it to memory each time.
Here a few positions pass the whole network before the next ones begin, and what they hold of a
layer never leaves the core. docs/networks.md has what that gains.
"""

from collections.abc import Sequence
from threading import Lock
from typing import NamedTuple, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from ringrift.engine.jit import copy, kernel
from ringrift.train.network.architecture import Architecture
from ringrift.train.network.folding import FoldedConvolution, FoldedLinear
from ringrift.train.network.layers import ResidualBlock
from ringrift.train.network.lookahead import new_lookahead_scratch, write_lookahead_features
from ringrift.train.network.network import Network, Outputs
from ringrift.train.network.tile import (
    MAX_LANES,
    add_dot,
    add_scaled,
    aligned_copy,
    aligned_empty,
    multiply,
    select_tile,
    split_into_strips,
    sum_rows,
)
from ringrift.train.network.vectors import Floats, Integers, Tile
from ringrift.train.network.winograd import (
    POINTS,
    build_patches,
    convolve_patches,
    transform_weights,
)

_RELU, _LINEAR = 0.0, -np.inf
"""The floors of filters."""
_PATCHES_AT_ONCE = 24
"""They share each weight that is read, and fill whole tiles of 4, 6 or 8 rows. Never fewer than a
tile has rows. From 12 to 80 the speed is about the same."""
_MOST_WEIGHTS = 1 << 24
"""Of all blocks at their points: 64 MB in every process, four times those of `v2`."""


class _Filter(NamedTuple):
    """Weights `split_into_strips` for each of Winograd's points, or for one where a cell reads only itself;
    and biases, padded as they are."""

    weight: Floats
    bias: Floats


class _Product(NamedTuple):
    weight: Floats
    bias: Floats


class _Policy(NamedTuple):
    """Weights [outputs, channels] and biases of what the head says of a cell; and cell and output
    of the summands of each logit, [actions, summands, 2]. A cell off the board adds nothing."""

    weight: Floats
    bias: Floats
    terms: NDArray[np.int32]


class _Layers(NamedTuple):
    """Trunk and value head, as the kernel reads them; `blocks` has an axis more, of filters."""

    stem: _Filter
    blocks: _Filter
    down: _Product
    up: _Product
    value: _Filter
    hidden: _Product
    seats: _Product


class _Room(NamedTuple):
    """What a few positions hold between layers, and what `convolve_patches` needs of the board.

    Here and in all features the last cell stands for what is off the board, and stays 0.
    """

    inner: Floats
    value: Floats
    patches: Integers
    at_points: Floats


def can_fuse(a: Architecture) -> bool:
    """Whether a network is small, has filters and squeeze-excite alone, and a vector of planes."""
    plain = not (a.pooling_every or a.attention or a.scalars) and a.stem <= 3
    weights = 2 * a.blocks * POINTS * a.channels**2
    return plain and 0 < weights <= _MOST_WEIGHTS and a.planes >= MAX_LANES


class FusedNetwork:
    """A folded float32 network that evaluates on the calling thread."""

    def __init__(self, folded: Network) -> None:
        a = self._architecture = folded.architecture
        assert can_fuse(a), a
        self._tile = select_tile(a.channels)
        self._places = np.arange(folded.cells) if folded.places is None else folded.places.numpy()
        self._layers = layers = _layers_of(folded, self._tile)
        self._policy = _policy_of(folded, self._places, layers.stem.bias.size)
        self._look = (
            None if folded.outlook is None else new_lookahead_scratch(folded.outlook.config)
        )
        self._alone = Lock()
        self._room = _room_for(layers, np.stack(np.divmod(self._places, a.width), axis=1))

    def __call__(self, planes: Tensor, wanted: Integers | None = None) -> Outputs:
        """Answer as the network does, but for rounding.

        Where only some places of the flat policy are `wanted`, the others mean nothing.
        """
        a, layers, batch = self._architecture, self._layers, len(planes)
        assert planes.shape[1:] == (a.planes, a.height, a.width), planes.shape
        given = np.ascontiguousarray(planes.numpy().reshape(batch, a.planes, -1))
        rows, x = (
            aligned_empty(batch, len(self._places) + 1, width)
            for width in (layers.stem.weight.shape[2], layers.stem.bias.size)
        )
        rows[:, -1] = x[:, -1] = 0
        seats = np.empty((batch, len(layers.seats.bias)), np.float32)
        _by_cell(given, self._places, rows)
        with self._alone:
            if self._look is not None:
                write_lookahead_features(self._look, rows)
            _evaluate(layers, self._tile, rows, self._room, x, seats)
        logits = np.empty((batch, len(self._policy.terms)), np.float32)
        wanted = np.arange(logits.size) if wanted is None else wanted
        _pick(self._policy, self._tile, x, wanted, logits)
        n = a.players
        ranks = torch.as_tensor(seats[:, n:].reshape(-1, n, n)) if n > 2 else None
        return Outputs(torch.as_tensor(logits), torch.as_tensor(seats[:, :n]), ranks)


@kernel
def _by_cell(planes: Floats, places: Integers, rows: Floats) -> None:
    """Begin each of rows[B, cells] with what planes[B, P, places of the grid] have there."""
    for position in range(len(planes)):
        for cell in range(len(places)):
            place = places[cell]
            for plane in range(planes.shape[1]):
                rows[position, cell, plane] = planes[position, plane, place]


@kernel
def _pick(policy: _Policy, tile: Tile, x: Floats, wanted: Integers, logits: Floats) -> None:
    """Write the wanted logits of the trunk's features x; about one in a hundred is legal."""
    position = first = 0
    for place in wanted:
        if not first <= place < first + logits.shape[1]:  # to divide takes longer than all else
            assert 0 <= place < logits.size
            position = place // logits.shape[1]
            first = position * logits.shape[1]
        action = place - first
        logits[position, action] = 0
        for term in range(policy.terms.shape[1]):
            cell, output = policy.terms[action, term, 0], policy.terms[action, term, 1]
            if cell < x.shape[1] - 1:
                logits[position, action] += policy.bias[output]
                add_dot(tile, x[position, cell], policy.weight[output], logits[position, action:])


@kernel
def _evaluate(
    layers: _Layers, tile: Tile, rows: Floats, room: _Room, features: Floats, seats: Floats
) -> None:
    """Fill the trunk's features[B, cells + 1, channels] and seats[B, n + n n] for `rows`."""
    stem, blocks, value = layers.stem, layers.blocks, layers.value
    for first in range(0, len(rows), len(room.inner)):
        given = rows[first : first + len(room.inner)]
        x, inner = features[first : first + len(given)], room.inner[: len(given)]
        _filter(tile, room, given, stem.weight, x, stem.bias, _RELU)
        for block in range(len(layers.up.bias)):
            one, other = 2 * block, 2 * block + 1
            _filter(tile, room, x, blocks.weight[one], inner, blocks.bias[one], _RELU)
            _filter(tile, room, inner, blocks.weight[other], inner, blocks.bias[other], _LINEAR)
            for position in range(len(x)):
                _add_excited(layers, tile, block, inner[position], x[position])
        _filter(tile, room, x, value.weight, room.value, value.bias, _RELU)
        for position in range(len(x)):
            _judge(layers, room.value[position], seats[first + position])


@kernel
def _filter(
    tile: Tile, room: _Room, x: Floats, weight: Floats, out: Floats, bias: Floats, floor: float
) -> None:
    """Write to `out` what a filter makes of each position of x."""
    if len(weight) == POINTS:
        convolve_patches(tile, room.patches, room.at_points, x, weight, out, bias, floor)
    else:
        for position in range(len(x)):
            multiply(tile, x[position, :-1], weight[0], out[position], bias, floor)


@kernel
def _add_excited(layers: _Layers, tile: Tile, block: int, made: Floats, x: Floats) -> None:
    """Add to x what a block made of it, scaled by its squeeze-excite if it has one."""
    down, up, channels = layers.down, layers.up, layers.up.bias.shape[1]
    scale = np.ones(x.shape[1], np.float32)
    if down.bias.shape[1] > 0:
        mean = np.empty_like(scale)
        sum_rows(tile, made, 1 / (len(x) - 1), mean)
        squeezed = _product(mean[:channels], down.weight[block], down.bias[block], _RELU)
        excited = _product(squeezed, up.weight[block], up.bias[block], _LINEAR)
        for channel in range(channels):
            scale[channel] = np.float32(1 / (1 + np.exp(-excited[channel])))
    add_scaled(tile, made[:-1], scale, x)


@kernel
def _judge(layers: _Layers, value: Floats, seats: Floats) -> None:
    """Write what the value head says of a position: each channel's mean and maximum decide."""
    cells, channels = len(value) - 1, len(layers.hidden.weight) // 2
    pooled = np.zeros(2 * channels, np.float32)  # after relu nothing is below 0
    most = pooled[channels:]
    for cell in range(cells):
        for channel in range(channels):
            pooled[channel] += value[cell, channel]
            most[channel] = max(most[channel], value[cell, channel])
    for channel in range(channels):
        pooled[channel] *= np.float32(1 / cells)
    hidden = _product(pooled, layers.hidden.weight, layers.hidden.bias, _RELU)
    copy(_product(hidden, layers.seats.weight, layers.seats.bias, _LINEAR), seats)


@kernel
def _product(x: Floats, weight: Floats, bias: Floats, floor: float) -> Floats:
    """Return x @ weight + bias, but nothing below `floor`."""
    out = bias.copy()
    for i in range(len(x)):
        for j in range(len(out)):
            out[j] += x[i] * weight[i, j]
    for j in range(len(out)):
        out[j] = max(out[j], np.float32(floor))
    return out


# What is made once, of a folded network.


def _room_for(layers: _Layers, xy: Integers) -> _Room:
    patches, channels = build_patches(xy), layers.stem.bias.size
    positions = -(-_PATCHES_AT_ONCE // len(patches))
    inner, value = (
        aligned_copy(np.zeros((positions, len(xy) + 1, width)))
        for width in (channels, layers.value.bias.size)
    )
    points, _, planes, _ = layers.stem.weight.shape
    widest = max(channels, planes + -planes % MAX_LANES) if points == POINTS else channels
    at_points = aligned_copy(np.zeros((positions * len(patches), POINTS + 1, widest)))
    return _Room(inner, value, patches, at_points)


def _layers_of(network: Network, tile: Tile) -> _Layers:
    channels, trunk, value = network.architecture.channels, network.trunk, network.value
    blocks = [cast(ResidualBlock, block) for block in trunk.blocks]
    units = [unit for block in blocks for unit in (block.first, block.second)]
    stem, valued, *filters = (
        _tiled(unit, tile) for unit in (trunk.stem, value.convolution, *units)
    )
    weights, biases = zip(*filters, strict=True)
    squeezes = [block.squeeze for block in blocks if block.squeeze is not None]
    return _Layers(
        stem=stem,
        blocks=_Filter(aligned_copy(np.stack(weights)), np.stack(biases)),
        down=_stacked([each.down for each in squeezes], (len(blocks), channels, 0)),
        up=_stacked([each.up for each in squeezes], (len(blocks), 0, channels)),
        value=valued,
        hidden=_plain([value.hidden]),
        seats=_plain([value.wins, *([] if value.ranks is None else [value.ranks])]),
    )


def _policy_of(network: Network, places: Integers, width: int) -> _Policy:
    """The policy head, for features that are padded to `width`."""
    a, head = network.architecture, network.policy
    outputs = head.out_features
    if network.outlook is None:
        terms = np.full((outputs, a.height * a.width), len(places) * outputs)
        terms[:, places] = np.arange(len(places)) * outputs + np.arange(outputs)[:, None]
        terms = terms.reshape(1, -1)
    else:
        terms = network.outlook.terms.numpy()
    weight = aligned_copy(np.pad(head.weight.numpy(), ((0, 0), (0, width - a.channels))))
    pairs = np.stack(np.divmod(terms.T, outputs), axis=2)
    return _Policy(weight, head.bias.numpy(), np.ascontiguousarray(pairs, np.int32))


def _read(unit: nn.Module) -> tuple[Floats, Floats]:
    """A folded filter's weights [rows, columns, inputs, outputs], and its biases."""
    if isinstance(unit, FoldedConvolution):
        weight, bias = unit.convolution.weight, cast(Tensor, unit.convolution.bias)
        return weight.permute(2, 3, 1, 0).numpy(), bias.numpy()
    assert isinstance(unit, FoldedLinear), unit
    weight, bias = unit.product.weight.T.numpy(), unit.product.bias.numpy()
    if unit.near is None:
        return weight[None, None], bias
    # On the slanted grid of a hexagonal board, the first and the last of nine are no neighbours.
    nine = np.pad(weight.reshape(7, -1), ((1, 1), (0, 0)))
    return nine.reshape(3, 3, -1, len(bias)), bias


def _tiled(unit: nn.Module, tile: Tile) -> _Filter:
    weight, bias = _read(unit)
    by_point = weight[0] if len(weight) == 1 else transform_weights(weight)
    return _Filter(split_into_strips(by_point, tile), split_into_strips(bias[None], tile).ravel())


def _plain(layers: Sequence[nn.Linear]) -> _Product:
    """Products of the same inputs, as one."""
    weight = torch.cat([layer.weight for layer in layers]).T.contiguous()
    return _Product(weight.numpy(), torch.cat([layer.bias for layer in layers]).numpy())


def _stacked(layers: Sequence[nn.Linear], shape: tuple[int, int, int]) -> _Product:
    """The products of all blocks; with weights of `shape` where there are none."""
    if not layers:
        return _Product(np.zeros(shape, np.float32), np.zeros(shape[::2], np.float32))
    weights, biases = zip(*(_plain([layer]) for layer in layers), strict=True)
    return _Product(np.stack(weights), np.stack(biases))
