"""Evaluates a small network on a processor, one position after the other, in its nearest caches.

torch takes a batch through one layer after the other, and writes all of it to memory each time.
Here a position passes the whole network before the next one begins, and what it holds of a layer,
some 12 KB, never leaves the first cache. docs/networks.md has what that gains.
"""

from collections.abc import Sequence
from threading import Lock
from typing import NamedTuple, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn import functional

from ringrift.engine.jit import copy, kernel
from ringrift.train.network.architecture import Architecture
from ringrift.train.network.folding import FoldedConvolution, FoldedProduct
from ringrift.train.network.layers import ResidualBlock
from ringrift.train.network.network import Network, Outputs
from ringrift.train.network.outlook import new_lookout, write_outlooks
from ringrift.train.network.tile import Floats, Tile, filter_tile, tile

Integers = NDArray[np.int64]

_RELU, _LINEAR = 0.0, -np.inf
"""The floors of filters."""
_LINE = 64
"""Bytes of a line of the cache; vectors that begin within one are read twice."""


class _Filter(NamedTuple):
    """float32[groups, sides, inputs, width]: a row of weights for each input, a group of outputs
    after the other; the biases, float32[groups, width]; and the cells that each tile reads,
    int64[tiles, sides, cells of a tile]."""

    weight: Floats
    bias: Floats
    near: Integers


class _Product(NamedTuple):
    weight: Floats
    bias: Floats


class _Layers(NamedTuple):
    """All that a network knows, as the kernel reads it; `blocks` has an axis more, of filters."""

    stem: _Filter
    blocks: _Filter
    down: _Product
    up: _Product
    policy: _Filter
    value: _Filter
    hidden: _Product
    seats: _Product


class _Room(NamedTuple):
    """What one position holds between layers; the last row of each stands for what is off the
    board, and stays 0."""

    x: Floats
    inner: Floats
    outer: Floats
    value: Floats


def can_fuse(a: Architecture) -> bool:
    """Whether a network has filters and squeeze-excite alone."""
    return not (a.pooling_every or a.attention or a.scalars) and a.stem <= 3 and a.blocks > 0


class FusedNetwork:
    """A folded float32 network that evaluates on the calling thread."""

    def __init__(self, folded: Network) -> None:
        a = self._architecture = folded.architecture
        assert can_fuse(a), a
        self._tile = tile_for(a.channels)
        self._places = np.arange(folded.cells) if folded.places is None else folded.places.numpy()
        self._layers = layers = _layers_of(folded, self._tile)
        self._terms = _terms(folded, self._places, layers.policy.bias.size)
        self._look = None if folded.outlook is None else new_lookout(folded.outlook.config)
        self._alone = Lock()
        widths = 3 * [layers.stem.bias.size] + [layers.value.bias.size]
        self._room = _Room(*(_aligned(np.zeros((folded.cells + 1, width))) for width in widths))

    def __call__(self, planes: Tensor, wanted: Integers | None = None) -> Outputs:
        """Answer as the network does, but for rounding.

        Where only some places of the flat policy are `wanted`, the others mean nothing.
        """
        a, layers, batch = self._architecture, self._layers, len(planes)
        assert planes.shape[1:] == (a.planes, a.height, a.width), planes.shape
        given = np.ascontiguousarray(planes.numpy().reshape(batch, a.planes, -1))
        rows, said = (
            np.empty((batch, len(self._room.x), width), np.float32)
            for width in (layers.stem.weight.shape[2], layers.policy.bias.size)
        )
        rows[:, -1] = said[:, -1] = 0
        seats = np.empty((batch, len(layers.seats.bias)), np.float32)
        _by_cell(given, self._places, rows)
        with self._alone:
            if self._look is not None:
                write_outlooks(self._look, rows)
            _evaluate(layers, self._tile, rows, self._room, said, seats)
        logits = np.empty((batch, self._terms.shape[1]), np.float32)
        wanted = np.arange(logits.size) if wanted is None else wanted
        _pick(said.reshape(batch, -1), self._terms, wanted, logits)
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
def _pick(said: Floats, terms: Integers, wanted: Integers, logits: Floats) -> None:
    """Write the wanted logits, each the sum of two outputs of the policy head."""
    position = first = 0
    for place in wanted:
        if not first <= place < first + logits.shape[1]:  # to divide takes longer than all else
            assert 0 <= place < logits.size
            position = place // logits.shape[1]
            first = position * logits.shape[1]
        one, other = terms[0, place - first], terms[1, place - first]
        logits[position, place - first] = said[position, one] + said[position, other]


@kernel
def _evaluate(
    layers: _Layers, tile: Tile, rows: Floats, room: _Room, said: Floats, seats: Floats
) -> None:
    """Fill the policy head's said[B, cells + 1, outputs] and seats[B, n + n n] for `rows`."""
    stem, policy, value = layers.stem, layers.policy, layers.value
    for position in range(len(rows)):
        _filter(tile, rows[position], stem.near, stem.weight, stem.bias, room.x, _RELU)
        for block in range(len(layers.up.bias)):
            _block(layers, block, tile, room)
        _filter(tile, room.x, policy.near, policy.weight, policy.bias, said[position], _LINEAR)
        _filter(tile, room.x, value.near, value.weight, value.bias, room.value, _RELU)
        _judge(layers, room.value, seats[position])


@kernel
def _block(layers: _Layers, block: int, tile: Tile, room: _Room) -> None:
    """Take x through a residual block, in place."""
    f, i = layers.blocks, 2 * block
    _filter(tile, room.x, f.near, f.weight[i], f.bias[i], room.inner, _RELU)
    _filter(tile, room.inner, f.near, f.weight[i + 1], f.bias[i + 1], room.outer, _LINEAR)
    _add_excited(layers.down, layers.up, block, room)


@kernel
def _add_excited(down: _Product, up: _Product, block: int, room: _Room) -> None:
    """Add to x what a block made of it, scaled by its squeeze-excite if it has one."""
    cells, channels = len(room.x) - 1, up.bias.shape[1]
    scale = np.ones(channels, np.float32)
    if down.bias.shape[1] > 0:
        mean = np.zeros(channels, np.float32)
        for cell in range(cells):
            for channel in range(channels):
                mean[channel] += room.outer[cell, channel]
        for channel in range(channels):
            mean[channel] *= np.float32(1 / cells)
        squeezed = _product(mean, down.weight[block], down.bias[block], _RELU)
        excited = _product(squeezed, up.weight[block], up.bias[block], _LINEAR)
        for channel in range(channels):
            scale[channel] = np.float32(1 / (1 + np.exp(-excited[channel])))
    for cell in range(cells):
        for channel in range(channels):
            new = room.outer[cell, channel] * scale[channel] + room.x[cell, channel]
            room.x[cell, channel] = max(new, np.float32(0))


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


@kernel
def _filter(
    tile: Tile, x: Floats, near: Integers, weight: Floats, bias: Floats, out: Floats, floor: float
) -> None:
    """Write to `out` what a filter makes of the cells near each, a tile at a time."""
    size, width = near.shape[2], bias.shape[1]
    for group in range(len(weight)):
        for i in range(len(near)):
            corner = out[min(i * size, len(out) - 1 - size) :, group * width :]
            filter_tile(tile, x, near[i], weight[group], bias[group], corner, floor)


# What is made once, of a folded network.


def tile_for(channels: int) -> Tile:
    """The tile that fills the registers and computes the fewest outputs that are not there."""
    if torch.backends.cpu.get_cpu_capability().startswith("AVX512"):
        tiles = [tile(8, 3, 16), tile(6, 4, 16), tile(8, 2, 16)]
    else:
        tiles = [tile(4, 3, 8), tile(6, 2, 8)]
    return min(tiles, key=lambda each: -channels % _outputs(each))


def _outputs(tile: Tile) -> int:
    """The outputs of each cell of a tile."""
    return len(tile[1]) * len(tile[2])


def _layers_of(network: Network, tile: Tile) -> _Layers:
    channels, trunk, value = network.architecture.channels, network.trunk, network.value
    blocks = [cast(ResidualBlock, block) for block in trunk.blocks]
    units = [unit for block in blocks for unit in (block.first, block.second)]
    stem, policy, valued, *filters = (
        _tiled(unit, network.cells, tile)
        for unit in (trunk.stem, network.policy, value.convolution, *units)
    )
    weights, biases, near = zip(*filters, strict=True)
    squeezes = [block.squeeze for block in blocks if block.squeeze is not None]
    return _Layers(
        stem=stem,
        blocks=_Filter(_aligned(np.stack(weights)), np.stack(biases), near[0]),
        down=_stacked([each.down for each in squeezes], (len(blocks), channels, 0)),
        up=_stacked([each.up for each in squeezes], (len(blocks), 0, channels)),
        policy=policy,
        value=valued,
        hidden=_plain([value.hidden]),
        seats=_plain([value.wins, *([] if value.ranks is None else [value.ranks])]),
    )


def _terms(network: Network, places: Integers, width: int) -> Integers:
    """`Outlook.terms` of any network, for rows of the policy head that are padded to `width`."""
    a, outputs = network.architecture, network.policy.out_features
    if network.outlook is not None:
        cell, output = np.divmod(network.outlook.terms.numpy(), outputs)
        return cell * width + output
    terms = np.full((2, outputs, a.height * a.width), len(places) * width)
    terms[0][:, places] = np.arange(len(places)) * width + np.arange(outputs)[:, None]
    return terms.reshape(2, -1)


def _read(unit: nn.Module, cells: int) -> tuple[Integers, Tensor, Tensor]:
    """The cells that a folded filter reads for each, its weights with outputs last, its biases."""
    if isinstance(unit, FoldedConvolution):
        weight = unit.convolution.weight.permute(2, 3, 1, 0)
        return _around(*unit.board), weight, cast(Tensor, unit.convolution.bias)
    near = np.arange(cells)[:, None]
    if isinstance(unit, FoldedProduct):
        near, unit = near if unit.near is None else unit.near.numpy(), unit.product
    assert isinstance(unit, nn.Linear), unit
    return near, unit.weight.T, unit.bias


def _around(height: int, width: int) -> Integers:
    """The nine cells around each of a square board, row by row; `height * width` off the board."""
    grid = np.full((height + 2, width + 2), height * width)
    grid[1:-1, 1:-1] = np.arange(height * width).reshape(height, width)
    parts = [grid[y : y + height, x : x + width].ravel() for y in range(3) for x in range(3)]
    return np.ascontiguousarray(np.stack(parts, axis=1))


def _tiled(unit: nn.Module, cells: int, tile: Tile) -> _Filter:
    """A filter cut into tiles: outputs are padded with 0, and the last cells overlap others."""
    near, weight, bias = _read(unit, cells)
    size, width = len(tile[0]), _outputs(tile)
    weight, bias = (functional.pad(each, (0, -len(bias) % width)) for each in (weight, bias))
    weight = weight.reshape(near.shape[1], -1, len(bias) // width, width).permute(2, 0, 1, 3)
    firsts = np.minimum(np.arange(0, cells, size), cells - size)
    read = near[firsts[:, None] + np.arange(size)].swapaxes(1, 2).copy()
    read[(read == cells).all(axis=2)] = -1
    return _Filter(_aligned(weight.numpy()), bias.reshape(-1, width).numpy(), read)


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


def _aligned(values: NDArray[np.floating]) -> Floats:
    """A copy in float32 that begins with a line of the cache."""
    room = np.empty(4 * values.size + _LINE, np.uint8)
    begin = -room.ctypes.data % _LINE
    out = room[begin : begin + 4 * values.size].view(np.float32).reshape(values.shape)
    out[...] = values
    return out
