"""Board-aware layers, the trunk and the output heads.

Features have shape `[B, cells, C]` in the engine's cell order, so off-board grid positions never
affect convolutions, normalization or pooling. On square boards, this layout is equivalent to
channels_last, which allows the use of standard PyTorch convolutions.
"""

from dataclasses import dataclass
from typing import Any, cast

import torch
from torch import Tensor, nn
from torch.autograd.function import FunctionCtx
from torch.nn import functional

from ringrift.engine.state import Tables
from ringrift.train.lookahead.features import lookahead_size
from ringrift.train.network.architecture import Architecture


@dataclass(frozen=True, slots=True, eq=False)
class Board:
    """The layout of a board's cells on the plane grid.

    `xy` int64[cells, 2] holds each cell's row and column, in the engine's cell order. Hex grids are
    skewed: (row, column) is adjacent to (row + 1, column - 1) but not to (row + 1, column + 1).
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
        """Each cell's index on the flattened grid, as int64[cells]."""
        return self.xy[:, 0] * self.width + self.xy[:, 1]

    def neighbour_indices(self, size: int) -> Tensor:
        """Return int64[cells, K]: the hex cells within (size - 1) / 2 steps of each cell.

        Off-board neighbors have the index `cells`. The order is symmetric: if b is neighbor k of
        a, then a is neighbor K - 1 - k of b.
        """
        radius = size // 2
        steps = range(-radius, radius + 1)
        offsets = [(x, y) for x in steps for y in steps if abs(x + y) <= radius]
        # Pad the grid so that every offset stays in bounds.
        grid = torch.full((self.height + 2 * radius, self.width + 2 * radius), self.cells)
        rows, columns = (self.xy + radius).T
        grid[rows, columns] = torch.arange(self.cells)
        return torch.stack([grid[rows + x, columns + y] for x, y in offsets], dim=1)


def build_board(tables: Tables) -> Board:
    xy = torch.as_tensor(tables.xy.astype("int64")) + tables.radius
    return Board(tables.height, tables.width, bool(tables.is_hex), xy)


def gather_neighbours(x: Tensor, near: Tensor) -> Tensor:
    """Gather the neighbors `near` [cells, K] into `[B, cells, K * C]`, with 0 off the board."""
    return gather_rows(x, near) if x.device.type == "cuda" else gather_cells(x, near)


def gather_cells(x: Tensor, near: Tensor) -> Tensor:
    """Implement `gather_neighbours` with one index for all positions."""
    batch, cells, channels = x.shape
    # Append a zero cell for off-board neighbors.
    padded = functional.pad(x, (0, 0, 0, 1))
    return padded.index_select(1, near.flatten()).reshape(batch, cells, near.shape[1] * channels)


def gather_rows(x: Tensor, near: Tensor) -> Tensor:
    """Implement `gather_neighbours` on the rows of a matrix, which CUDA's fast kernel requires."""
    batch, cells, channels = x.shape
    rows = functional.pad(x, (0, 0, 0, 1)).flatten(0, 1)
    starts = torch.arange(0, len(rows), cells + 1, device=near.device)
    gathered = rows.index_select(0, (starts[:, None] + near.flatten()).flatten())
    return gathered.reshape(batch, cells, near.shape[1] * channels)


class _HexConvFunction(torch.autograd.Function):
    """`gather_neighbours(x) @ weight.T` with a gather-based backward pass.

    Autograd's default would scatter, which is much slower. The gathered input is recomputed in the
    backward pass because that is cheaper than storing it.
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
        weight_grad = grad.flatten(0, 1).T @ gather_neighbours(x, near).flatten(0, 1)
        if not ctx.needs_input_grad[0]:
            return None, weight_grad, None
        # Neighbor order is symmetric, so each cell can gather its gradient from its neighbors.
        mirrored = weight.reshape(outputs, size, -1).flip(1).permute(2, 1, 0).flatten(1)
        return functional.linear(gather_neighbours(grad, near), mirrored), weight_grad, None


def is_plain_float32(x: Tensor) -> bool:
    """Return whether `x` is a float32 CPU tensor and autocast is off."""
    return x.is_cpu and x.dtype == torch.float32 and not torch.is_autocast_enabled("cpu")


class HexFilter(nn.Module):
    """A hexagonal convolution, computed as one matrix product over each cell's neighborhood.

    Compared with a 3 x 3 convolution on the skewed grid, this uses seven taps instead of nine and,
    on hex8, 61 positions instead of 81.
    """

    near: Tensor

    def __init__(self, inputs: int, outputs: int, size: int, board: Board) -> None:
        super().__init__()
        near = board.neighbour_indices(size)
        self.register_buffer("near", near, persistent=False)
        self.product = nn.Linear(near.shape[1] * inputs, outputs, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """Map `[B, cells, inputs]` to `[B, cells, outputs]`."""
        weight, kind = self.product.weight, x.device.type
        if torch.amp.is_autocast_available(kind) and torch.is_autocast_enabled(kind):
            dtype = torch.get_autocast_dtype(kind)
            x, weight = x.to(dtype), weight.to(dtype)
        return cast(Any, _HexConvFunction).apply(x, weight, self.near)


class GridFilter(nn.Module):
    """A convolution on a square board."""

    def __init__(self, inputs: int, outputs: int, size: int, board: Board) -> None:
        super().__init__()
        self.board = board.height, board.width
        self.convolution = nn.Conv2d(inputs, outputs, size, padding=size // 2, bias=False)

    def forward(self, x: Tensor) -> Tensor:
        """Map `[B, cells, inputs]` to `[B, cells, outputs]`."""
        return from_grid(self.convolution(to_grid(x, self.board)))


def to_grid(x: Tensor, board: tuple[int, int]) -> Tensor:
    """View `[B, cells, C]` as `[B, C, H, W]` for a square board of size (H, W)."""
    return x.reshape(x.shape[0], *board, x.shape[2]).permute(0, 3, 1, 2)


def from_grid(x: Tensor) -> Tensor:
    """Convert `[B, C, H, W]` to `[B, cells, C]`."""
    return x.permute(0, 2, 3, 1).flatten(1, 2)


class BoardConvolution(nn.Module):
    """A convolution and batch norm, followed by an optional residual addition and ReLU."""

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
        return self.finish(self.filter(x), residual)

    def finish(self, out: Tensor, residual: Tensor | None = None) -> Tensor:
        """Apply everything that follows the filter to the filter's output."""
        # Treat each cell as a 1 x 1 image, because the 2D kernels are faster.
        out = self.norm(out.reshape(-1, out.shape[2], 1, 1)).reshape(out.shape)
        if residual is not None:
            out = out + residual
        return functional.relu_(out) if self.relu else out


def board_mean(x: Tensor) -> Tensor:
    """Average `[B, cells, C]` over the cells, giving `[B, C]`."""
    return x.sum(1) * (1 / x.shape[1])  # twice as fast as `mean`


def board_pool(x: Tensor) -> Tensor:
    """Concatenate the mean and maximum of `[B, cells, C]` over the cells, giving `[B, 2 * C]`."""
    # Use a one-column image, because 2D max pooling has a fast CPU kernel.
    column = x.unsqueeze(2).permute(0, 3, 1, 2)
    return torch.cat([board_mean(x), functional.adaptive_max_pool2d(column, 1).flatten(1)], dim=1)


class SqueezeExcite(nn.Module):
    """Squeeze-and-excitation: channel gating from globally averaged features (Hu et al. 2018)."""

    def __init__(self, channels: int, ratio: int) -> None:
        super().__init__()
        self.down = nn.Linear(channels, max(1, channels // ratio))
        self.up = nn.Linear(max(1, channels // ratio), channels)

    def forward(self, x: Tensor) -> Tensor:
        scale = torch.sigmoid(self.up(functional.relu(self.down(board_mean(x)))))
        return x * scale[:, None]


class GlobalBias(nn.Module):
    """A per-channel bias computed from a globally pooled side branch (Wu 2019, section 4.1)."""

    def __init__(self, channels: int, board: Board) -> None:
        super().__init__()
        pooled = max(1, channels // 4)
        self.convolution = BoardConvolution(channels, pooled, 3, board)
        self.bias = nn.Linear(2 * pooled, channels)

    def forward(self, x: Tensor, inner: Tensor) -> Tensor:
        """Add the bias computed from `x` to `inner`."""
        return inner + self.bias(board_pool(self.convolution(x)))[:, None]


_MLP_RATIO = 4
_POSITION_EMBEDDING_STD = 0.02


class AttentionBlock(nn.Module):
    """A pre-norm transformer block: self-attention followed by a two-layer MLP."""

    def __init__(self, channels: int, heads: int, dropout: float) -> None:
        super().__init__()
        self._heads = heads
        self.first_norm = nn.LayerNorm(channels)
        self.mix = nn.Linear(channels, 3 * channels)
        self.mixed = nn.Linear(channels, channels)
        self.second_norm = nn.LayerNorm(channels)
        self.widen = nn.Linear(channels, _MLP_RATIO * channels)
        self.narrow = nn.Linear(_MLP_RATIO * channels, channels)
        self.dropout = nn.Dropout(dropout)

    def forward(self, x: Tensor) -> Tensor:
        """Transform `[B, cells, C]`, preserving its shape."""
        x = x + self.dropout(self.mixed(self.attend(x)))
        wide = functional.relu(self.widen(self.second_norm(x)))
        return x + self.dropout(self.narrow(wide))

    def attend(self, x: Tensor) -> Tensor:
        """Return the concatenated heads `[B, cells, C]`, before the output projection."""
        batch, cells, channels = x.shape
        parts = self.mix(self.first_norm(x)).reshape(batch, cells, 3, self._heads, -1)
        query, key, value = parts.permute(2, 0, 3, 1, 4)
        attended = functional.scaled_dot_product_attention(query, key, value)
        return attended.transpose(1, 2).reshape(batch, cells, channels)


class BoardAttention(nn.Module):
    """A stack of transformer blocks over `[B, cells, C]` with learned positional embeddings."""

    def __init__(self, blocks: int, channels: int, heads: int, dropout: float, cells: int) -> None:
        super().__init__()
        self.places = nn.Parameter(torch.zeros(cells, channels))
        self.blocks = nn.ModuleList(AttentionBlock(channels, heads, dropout) for _ in range(blocks))
        self.norm = nn.LayerNorm(channels)

    def initialise(self, generator: torch.Generator) -> None:
        nn.init.normal_(self.places, std=_POSITION_EMBEDDING_STD, generator=generator)

    def forward(self, x: Tensor) -> Tensor:
        tokens = x + self.places
        for block in self.blocks:
            tokens = block(tokens)
        return functional.relu(self.norm(tokens))


class ResidualBlock(nn.Module):
    """Two convolutions with a skip connection (He et al. 2016).

    `pooling` adds a global bias after the first convolution, and `squeeze` adds
    squeeze-and-excitation after the second.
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
    """Feature-wise linear modulation, conditioned on a vector of scalars (Perez et al. 2018)."""

    def __init__(self, scalars: int, channels: int) -> None:
        super().__init__()
        self.hidden = nn.Linear(scalars, channels)
        self.out = nn.Linear(channels, 2 * channels)

    def forward(self, x: Tensor, scalars: Tensor) -> Tensor:
        scale, shift = self.out(functional.relu(self.hidden(scalars)))[:, None].chunk(2, 2)
        return functional.relu(x + x * scale + shift)


class Trunk(nn.Module):
    """The shared trunk, which maps planes `[B, cells, P]` and any scalars to `[B, cells, C]`."""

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
        return self.finish(self.stem(planes), scalars)

    def finish(self, x: Tensor, scalars: Tensor | None) -> Tensor:
        """Apply everything that follows the stem to the stem's output."""
        if self.film is not None:
            x = self.film(x, scalars)
        for block in self.blocks:
            x = block(x)
        return x if self.attention is None else self.attention(x)


class ValueHead(nn.Module):
    """The head that pools trunk features and predicts the winner and each seat's rank."""

    def __init__(self, a: Architecture, board: Board) -> None:
        super().__init__()
        self._players = a.players
        self.convolution = BoardConvolution(a.channels, a.value_channels, 1, board)
        self.hidden = nn.Linear(2 * a.value_channels, a.value_hidden)
        self.wins = nn.Linear(a.value_hidden, a.players)
        self.ranks = nn.Linear(a.value_hidden, a.players**2) if a.players > 2 else None

    def forward(self, x: Tensor) -> tuple[Tensor, Tensor, Tensor | None]:
        """Return hidden features `[B, value_hidden]`, win logits `[B, n]` and rank logits.

        `ranks[b, i, k]` is the logit for seat i finishing in place k + 1. With two players, `ranks`
        is None.
        """
        hidden = functional.relu(self.hidden(board_pool(self.convolution(x))))
        ranks = None if self.ranks is None else self.ranks(hidden)
        if ranks is not None:
            ranks = ranks.reshape(-1, self._players, self._players)
        return hidden, self.wins(hidden), ranks


class AuxiliaryHeads(nn.Module):
    """Optional heads that provide extra training signal to the trunk."""

    def __init__(self, a: Architecture) -> None:
        super().__init__()
        self.owner = nn.Linear(a.channels, 1 + a.players) if a.owner else None
        self.eliminations = nn.Linear(a.value_hidden, a.players) if a.eliminations else None

    def forward(self, x: Tensor, hidden: Tensor) -> tuple[Tensor | None, Tensor | None]:
        """Return (owner, eliminations), as described in `Outputs`."""
        return (
            None if self.owner is None else self.owner(x),
            None if self.eliminations is None else self.eliminations(hidden),
        )
