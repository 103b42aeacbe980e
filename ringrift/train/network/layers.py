"""The network's parts: layers over the cells of a board, the trunk, and the heads on it.

Features are `[B, cells, C]`, in the engine's order of the cells. There is nothing off the board: no
layer computes, norms or pools places that do not exist. On a square board that order of memory is a
grid in channels_last, so that filters there are torch's.
"""

from dataclasses import dataclass
from typing import Any, cast

import torch
from torch import Tensor, nn
from torch.autograd.function import FunctionCtx
from torch.nn import functional

from ringrift.engine.state import Tables
from ringrift.train.network.architecture import Architecture
from ringrift.train.network.lookahead import lookahead_size


@dataclass(frozen=True, slots=True, eq=False)
class Board:
    """A board on the grid of its planes.

    `xy` int64[cells, 2] is row and column of each cell on that grid, in the engine's order. On a
    hexagonal board the columns are slanted: (row, column) and (row + 1, column - 1) touch, while
    (row + 1, column + 1) is two steps away.
    """

    height: int
    width: int
    hexagonal: bool
    xy: Tensor

    @property
    def cells(self) -> int:
        return len(self.xy)

    @property
    def grid_indices(self) -> Tensor:
        """int64[cells]: where each cell lies on the flat grid."""
        return self.xy[:, 0] * self.width + self.xy[:, 1]

    def neighbour_indices(self, size: int) -> Tensor:
        """int64[cells, K] the cells within (size - 1) / 2 steps of each on a hexagonal board.

        `cells` stands for what is off the board. Place k is the mirror image of place K - 1 - k:
        if b is the k-th around a, then a is the (K - 1 - k)-th around b.
        """
        reach = size // 2
        steps = range(-reach, reach + 1)
        offsets = [(x, y) for x in steps for y in steps if abs(x + y) <= reach]
        # The border makes every step end on the grid.
        grid = torch.full((self.height + 2 * reach, self.width + 2 * reach), self.cells)
        rows, columns = (self.xy + reach).T
        grid[rows, columns] = torch.arange(self.cells)
        return torch.stack([grid[rows + x, columns + y] for x, y in offsets], dim=1)


def build_board(tables: Tables) -> Board:
    xy = torch.as_tensor(tables.xy.astype("int64")) + tables.radius
    return Board(tables.height, tables.width, bool(tables.is_hex), xy)


def gather_neighbours(x: Tensor, near: Tensor) -> Tensor:
    """`[B, cells, K C]`: what lies around each cell by `near` int64[cells, K], 0 off the board."""
    batch, cells, channels = x.shape
    # The cell after the last stands for what is off the board.
    edged = functional.pad(x, (0, 0, 0, 1))
    return edged.index_select(1, near.flatten()).reshape(batch, cells, near.shape[1] * channels)


class _Filtered(torch.autograd.Function):
    """`surroundings(x) @ weight.T` whose gradient gathers too; torch's would scatter, far slower.

    Nothing but `x` is kept for it: gathering anew costs less than the memory.
    """

    @staticmethod
    def forward(ctx: FunctionCtx, x: Tensor, weight: Tensor, near: Tensor) -> Tensor:
        ctx.save_for_backward(x, weight, near)
        return functional.linear(gather_neighbours(x, near), weight)

    @staticmethod
    def backward(ctx: Any, *grads: Tensor) -> tuple[Tensor | None, Tensor, None]:
        x, weight, near = cast(tuple[Tensor, Tensor, Tensor], ctx.saved_tensors)
        grad = grads[0]
        outputs, size = len(weight), near.shape[1]
        to_weight = grad.flatten(0, 1).T @ gather_neighbours(x, near).flatten(0, 1)
        if not ctx.needs_input_grad[0]:
            return None, to_weight, None
        # By `Board.around`'s symmetry a cell gets its gradient from its own surroundings.
        mirrored = weight.reshape(outputs, size, -1).flip(1).permute(2, 1, 0).flatten(1)
        return functional.linear(gather_neighbours(grad, near), mirrored), to_weight, None


class HexFilter(nn.Module):
    """A convolution of a hexagonal board: one product over each cell and those around it.

    Seven cells instead of the nine of a 3 x 3 filter on the slanted grid, of which two are no
    neighbours; and 61 of the 81 places of hex8. docs/networks.md has what that gains.
    """

    near: Tensor

    def __init__(self, inputs: int, outputs: int, size: int, board: Board) -> None:
        super().__init__()
        near = board.neighbour_indices(size)
        self.register_buffer("near", near, persistent=False)
        self.product = nn.Linear(near.shape[1] * inputs, outputs, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """`[B, cells, inputs]` to `[B, cells, outputs]`."""
        weight, kind = self.product.weight, x.device.type
        if torch.amp.is_autocast_available(kind) and torch.is_autocast_enabled(kind):
            dtype = torch.get_autocast_dtype(kind)
            x, weight = x.to(dtype), weight.to(dtype)
        return cast(Any, _Filtered).apply(x, weight, self.near)


class GridFilter(nn.Module):
    """A convolution of a square board."""

    def __init__(self, inputs: int, outputs: int, size: int, board: Board) -> None:
        super().__init__()
        self.board = board.height, board.width
        self.convolution = nn.Conv2d(inputs, outputs, size, padding=size // 2, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """`[B, cells, inputs]` to `[B, cells, outputs]`."""
        return from_grid(self.convolution(to_grid(x, self.board)))


def to_grid(x: Tensor, board: tuple[int, int]) -> Tensor:
    """`[B, cells, C]` of a square board of (height, width) seen as `[B, C, H, W]`."""
    return x.reshape(len(x), *board, x.shape[2]).permute(0, 3, 1, 2)


def from_grid(x: Tensor) -> Tensor:
    """The reverse of `to_grid`."""
    return x.permute(0, 2, 3, 1).flatten(1, 2)


class BoardConvolution(nn.Module):
    """A filter, batch norm, a residual if given, relu unless off."""

    def __init__(
        self, inputs: int, outputs: int, size: int, board: Board, *, relu: bool = True
    ) -> None:
        super().__init__()
        self.relu = relu
        self.filter: HexFilter | GridFilter | nn.Linear
        if size == 1:
            self.filter = nn.Linear(inputs, outputs, bias=False)
        else:
            kind = HexFilter if board.hexagonal else GridFilter
            self.filter = kind(inputs, outputs, size, board)
        self.norm = nn.BatchNorm2d(outputs)

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        out: Tensor = self.filter(x)
        # As a grid of one place: the kernels for two dimensions are the quick ones.
        out = self.norm(out.reshape(-1, out.shape[2], 1, 1)).reshape(out.shape)
        if residual is not None:
            out = out + residual
        return functional.relu_(out) if self.relu else out


def board_mean(x: Tensor) -> Tensor:
    """`[B, cells, C]` to `[B, C]`."""
    return x.sum(1) * (1 / x.shape[1])  # half the time of `mean`


def board_pool(x: Tensor) -> Tensor:
    """`[B, cells, C]` to `[B, 2 C]`: each channel's mean over the cells, then its maximum."""
    # As a grid of one column, whose pool a processor has a quick kernel for.
    column = x.unsqueeze(2).permute(0, 3, 1, 2)
    return torch.cat([board_mean(x), functional.adaptive_max_pool2d(column, 1).flatten(1)], dim=1)


class SqueezeExcite(nn.Module):
    """Scales each channel by what all channels hold in the mean (Hu et al. 2018)."""

    def __init__(self, channels: int, ratio: int) -> None:
        super().__init__()
        self.down = nn.Linear(channels, max(1, channels // ratio))
        self.up = nn.Linear(max(1, channels // ratio), channels)

    def forward(self, x: Tensor) -> Tensor:
        scale = torch.sigmoid(self.up(functional.relu(self.down(board_mean(x)))))
        return x * scale[:, None]


class GlobalBias(nn.Module):
    """Adds to each channel what pooled channels of their own say (Wu 2019, section 4.1)."""

    def __init__(self, channels: int, board: Board) -> None:
        super().__init__()
        pooled = max(1, channels // 4)
        self.convolution = BoardConvolution(channels, pooled, 3, board)
        self.bias = nn.Linear(2 * pooled, channels)

    def forward(self, x: Tensor, inner: Tensor) -> Tensor:
        """`inner` with the bias that follows from `x`."""
        return inner + self.bias(board_pool(self.convolution(x)))[:, None]


_WIDENING = 4
_PLACE_SCALE = 0.02


class AttentionBlock(nn.Module):
    """Self-attention, then a two-layer perceptron, each normed first and added (pre-norm)."""

    def __init__(self, channels: int, heads: int, dropout: float) -> None:
        super().__init__()
        self._heads = heads
        self.first_norm = nn.LayerNorm(channels)
        self.mix = nn.Linear(channels, 3 * channels)
        self.mixed = nn.Linear(channels, channels)
        self.second_norm = nn.LayerNorm(channels)
        self.widen = nn.Linear(channels, _WIDENING * channels)
        self.narrow = nn.Linear(_WIDENING * channels, channels)
        self.dropout = nn.Dropout(dropout)

    def forward(self, x: Tensor) -> Tensor:
        """`x[B, cells, C]`."""
        batch, cells, channels = x.shape
        parts = self.mix(self.first_norm(x)).reshape(batch, cells, 3, self._heads, -1)
        query, key, value = parts.permute(2, 0, 3, 1, 4)
        attended = functional.scaled_dot_product_attention(query, key, value)
        x = x + self.dropout(self.mixed(attended.transpose(1, 2).reshape(batch, cells, channels)))
        wide = functional.relu(self.widen(self.second_norm(x)))
        return x + self.dropout(self.narrow(wide))


class BoardAttention(nn.Module):
    """Some attention blocks on `[B, cells, C]`; each cell has an embedding of its place."""

    def __init__(self, blocks: int, channels: int, heads: int, dropout: float, cells: int) -> None:
        super().__init__()
        self.places = nn.Parameter(torch.zeros(cells, channels))
        self.blocks = nn.ModuleList(AttentionBlock(channels, heads, dropout) for _ in range(blocks))
        self.norm = nn.LayerNorm(channels)

    def initialise(self, generator: torch.Generator) -> None:
        nn.init.normal_(self.places, std=_PLACE_SCALE, generator=generator)

    def forward(self, x: Tensor) -> Tensor:
        tokens = x + self.places
        for block in self.blocks:
            tokens = block(tokens)
        return functional.relu(self.norm(tokens))


class ResidualBlock(nn.Module):
    """Two convolutions around which the input is added (He et al. 2016).

    With `pooling` the first is biased by global pools; with `squeeze` the second is scaled.
    """

    def __init__(self, channels: int, squeeze: int, pooling: bool, board: Board) -> None:
        super().__init__()
        self.first = BoardConvolution(channels, channels, 3, board, relu=not pooling)
        self.pooling = GlobalBias(channels, board) if pooling else None
        self.second = BoardConvolution(channels, channels, 3, board, relu=not squeeze)
        self.squeeze = SqueezeExcite(channels, squeeze) if squeeze else None

    def forward(self, x: Tensor) -> Tensor:
        inner = self.first(x)
        if self.pooling is not None:
            inner = functional.relu_(self.pooling(x, inner))
        if self.squeeze is None:
            return self.second(inner, x)
        return functional.relu_(self.squeeze(self.second(inner)).add_(x))


class Film(nn.Module):
    """Scales and shifts each channel by what a vector of scalars says (Perez et al. 2018)."""

    def __init__(self, scalars: int, channels: int) -> None:
        super().__init__()
        self.hidden = nn.Linear(scalars, channels)
        self.out = nn.Linear(channels, 2 * channels)

    def forward(self, x: Tensor, scalars: Tensor) -> Tensor:
        scale, shift = self.out(functional.relu(self.hidden(scalars)))[:, None].chunk(2, 2)
        return functional.relu(x + x * scale + shift)


class Trunk(nn.Module):
    """`planes[B, cells, P]`, and `scalars[B, S]` where there is FiLM, to `[B, cells, C]`."""

    def __init__(self, a: Architecture, board: Board) -> None:
        super().__init__()
        inputs = a.planes + (lookahead_size(a.players) if a.outlook else 0)
        self.stem = BoardConvolution(inputs, a.channels, a.stem, board)
        self.film = Film(a.scalars, a.channels) if a.scalars else None
        self.blocks = nn.ModuleList(
            ResidualBlock(
                a.channels,
                a.squeeze,
                bool(a.pooling_every) and (i + 1) % a.pooling_every == 0,
                board,
            )
            for i in range(a.blocks)
        )
        self.attention = (
            BoardAttention(a.attention, a.channels, a.attention_heads, a.dropout, board.cells)
            if a.attention
            else None
        )

    def forward(self, planes: Tensor, scalars: Tensor | None) -> Tensor:
        x = self.stem(planes)
        if self.film is not None:
            x = self.film(x, scalars)
        for block in self.blocks:
            x = block(x)
        return x if self.attention is None else self.attention(x)


class ValueHead(nn.Module):
    """Features to a description of the whole position, and that to wins and ranks of the seats."""

    def __init__(self, a: Architecture, board: Board) -> None:
        super().__init__()
        self._players = a.players
        self.convolution = BoardConvolution(a.channels, a.value_channels, 1, board)
        self.hidden = nn.Linear(2 * a.value_channels, a.value_hidden)
        self.wins = nn.Linear(a.value_hidden, a.players)
        self.ranks = nn.Linear(a.value_hidden, a.players**2) if a.players > 2 else None

    def forward(self, x: Tensor) -> tuple[Tensor, Tensor, Tensor | None]:
        """(hidden `[B, value_hidden]`, wins `[B, n]`, ranks `[B, n, n]` if n > 2), the last logits.

        `ranks[b, i, k]` is of seat i ending in place k + 1.
        """
        hidden = functional.relu(self.hidden(board_pool(self.convolution(x))))
        ranks = None if self.ranks is None else self.ranks(hidden)
        if ranks is not None:
            ranks = ranks.reshape(-1, self._players, self._players)
        return hidden, self.wins(hidden), ranks


class AuxiliaryHeads(nn.Module):
    """Targets that only sharpen the trunk; each is absent where the architecture says so."""

    def __init__(self, a: Architecture) -> None:
        super().__init__()
        self.owner = nn.Linear(a.channels, 1 + a.players) if a.owner else None
        self.eliminations = nn.Linear(a.value_hidden, a.players) if a.eliminations else None

    def forward(self, x: Tensor, hidden: Tensor) -> tuple[Tensor | None, Tensor | None]:
        """(owner, eliminations) as in `Outputs`."""
        return (
            None if self.owner is None else self.owner(x),
            None if self.eliminations is None else self.eliminations(hidden),
        )
