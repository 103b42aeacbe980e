"""The data structures used by kernels: position rows, lookup tables and scratch buffers.

A position is a flat, C-contiguous int16 array (a *row*), and a batch is int16[N, state_size]. Rings
are singly linked nodes (owner, ring below) allocated from a pool. Stacks therefore have no height
limit, and pushing, popping and adding at the bottom are O(1). The row also caches each seat's
stack, marker and ring counts.

Rows for the same position can differ in pool order and turn number, so compare positions by their
notation.
"""

from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import BOARDS, Board, Config, EngineError

Row = NDArray[np.int16]
Moves = NDArray[np.int64]
Planes = NDArray[np.float32]

# Header. Seats are 0-based; -1 means none.
PHASE = 0
SEAT = 1
WINNER = 2
TURN = 3
REASON = 4
MUST = 5  # cell of the stack that must move
PEND = 6  # pending cost (PEND_*)
REC = 7  # whether the mover made a recovery this turn
ACT = 8  # whether the mover changed the board this turn
LPS_FIRST = 9  # seat that started the last-player-standing round
LPS_HOLDER = 10
LPS_ROUNDS = 11
SWAP = 12
FREE = 13  # head of the ring pool's free list
# A partially chosen recovery (see `kernels.position`). PART is 1 + 8 x origin + direction, and
# OPTION is 1 if the whole line was selected. Both are 0 between moves.
PART = 14
OPTION = 15

# Per-seat fields, four slots each. Unused seats stay 0.
HAND = 16
ELIM = 20
TERR = 24
GONE = 28  # turn in which the seat lost its last ring, or 0
LPS_MASK = 32  # whether the seat had a real action this round; -1 before its turn
STACKS = 36
MARKERS = 40
RINGS = 44

# Start of the cell contents. The other per-cell and pool sections start at Tables.at_*.
CELLS = 48

# Content of a cell: EMPTY, or one of the three bases + seat.
EMPTY = 0
MARKER = 1
COLLAPSED = 5
STACK = 9

RING_PLACEMENT = 0
MOVEMENT = 1
CAPTURE = 2
CHAIN_CAPTURE = 3
LINE_PROCESSING = 4
TERRITORY_PROCESSING = 5
FORCED_ELIMINATION = 6
GAME_OVER = 7
PHASE_NAMES = (
    "ring_placement",
    "movement",
    "capture",
    "chain_capture",
    "line_processing",
    "territory_processing",
    "forced_elimination",
    "game_over",
)

PEND_NONE = 0
PEND_LINE = 1
PEND_TERRITORY = 2
PEND_RECOVERY = 3
PEND_NAMES = ("-", "line", "territory", "recovery")

REASON_ELIMINATION = 1
REASON_TERRITORY = 2
REASON_LPS_ROUNDS = 3
REASON_LAST_SURVIVOR = 4
REASON_STALEMATE = 5
REASON_NAMES = (None, "elimination", "territory", "lps_rounds", "last_survivor", "stalemate")


def empty_row(t: Tables) -> Row:
    """Return a position with an empty board, empty hands and seat 0 to place."""
    row = np.zeros(t.state_size, dtype=np.int16)
    row[WINNER] = -1
    row[TURN] = 1
    row[MUST] = -1
    row[LPS_FIRST] = -1
    row[LPS_HOLDER] = -1
    row[LPS_MASK : LPS_MASK + 4] = -1
    row[t.at_top : t.at_top + 2 * t.cells] = -1
    row[t.at_below : t.at_below + t.pool] = np.arange(1, t.pool + 1)
    row[t.at_below + t.pool - 1] = -1
    return row


def new_state(t: Tables, swap: bool = False) -> Row:
    """Return the initial position. `swap` enables the pie rule in two-player games."""
    row = empty_row(t)
    row[HAND : HAND + t.players] = t.rings
    row[SWAP] = int(swap and t.players == 2)
    row[LPS_FIRST] = 0
    row[LPS_MASK] = 1
    return row


MAX_POOL = 10_000
MIN_LINE_LENGTH = 3
MAX_LINE_LENGTH = 8
"""The side of the smallest board."""

# (dx, dy); on hex boards z = -x-y.
_SQUARE_DIRECTIONS = ((1, 0), (0, 1), (1, 1), (1, -1), (-1, 0), (0, -1), (-1, -1), (-1, 1))
_HEX_DIRECTIONS = ((1, 0), (1, -1), (0, 1), (-1, 0), (-1, 1), (0, -1))

# Axis order breaks ties between equally long recovery lines. Lines start at their lowest cell, so
# the hex axis (0,-1,1) is stored as the equivalent (0,1,-1).
_SQUARE_AXES = ((1, 0), (0, 1), (1, 1), (1, -1))
_HEX_AXES = ((1, 0), (1, -1), (0, 1))

# Policy planes for placements and for choices without a cell (see `kernels.encoding`).
PLACE_PLANES = 3
SCALAR_PLANES = 6

# Input plane counts: per seat, for the phase and for the turn (see `kernels.encoding`).
SEAT_PLANES = 13
PHASE_PLANES = 7
TURN_PLANES = 11


class Tables(NamedTuple):
    """Geometry, rule parameters, row layout and encoding sizes for one game configuration.

    All configurations use identical dtypes, so each kernel is compiled only once.

    Cells are numbered by x, then y. Planes use a `height` x `width` grid, which is masked for hex
    boards, and `grid[cell]` is a cell's flat index on that grid.
    """

    players: int
    cells: int
    height: int
    width: int
    state_size: int  # length of a position array
    max_moves: int  # proven bound on the number of legal choices of any state
    actions: int  # size of the policy index space, a multiple of height * width
    planes: int  # feature planes
    rings: int  # rings per player at the start
    threshold: int  # eliminations needed to win
    territory: int  # collapsed cells needed to win
    lps_rounds: int
    line: int  # markers in a row that make a line
    directions: int
    distances: int  # longest ray in steps
    axes: int
    pool: int  # size of the ring pool
    at_height: int
    at_cap: int
    at_top: int
    at_bottom: int
    at_owner: int
    at_below: int
    is_hex: int
    spreads: int  # whether a region's border extends through connected markers
    radius: int
    nbr: NDArray[np.int16]  # [cells, 8] next cell in a direction, -1 off the board
    axis: NDArray[np.int16]  # [4, 2] forward and backward direction of a line axis
    xy: NDArray[np.int16]  # [cells, 2]
    grid: NDArray[np.int16]  # [cells]
    cell_at: NDArray[np.int16]  # [height * width] cell at each grid index, or -1
    rows: NDArray[np.uint64]  # [height] bitboard of all cells (see `kernels.board`)
    board: NDArray[np.float32]  # [height * width] 1 on the board, 0 outside

    def __reduce__(self) -> tuple[Any, ...]:
        # Copied arrays would be writable, and numba would compile every kernel again for them.
        name = next(name for name, board in BOARDS.items() if board.cells == self.cells)
        rules = (self.rings, self.threshold, self.lps_rounds, self.pool, self.line, self.territory)
        return _build_tables, (Config(name, self.players), *rules)


def board_cells(config: Config) -> tuple[tuple[int, int], ...]:
    """Return the (x, y) coordinates of all cells, in cell order."""
    board = config.board_spec
    if not board.is_hex:
        return tuple((x, y) for x in range(board.side) for y in range(board.side))
    r = board.radius
    return tuple((x, y) for x in range(-r, r + 1) for y in range(-r, r + 1) if abs(x + y) <= r)


Offsets = tuple[tuple[int, int], ...]


def board_directions(config: Config) -> Offsets:
    """Return the (dx, dy) offsets for moves, captures, lines and slides, by direction index."""
    return _HEX_DIRECTIONS if config.board_spec.is_hex else _SQUARE_DIRECTIONS


def line_axes(config: Config) -> Offsets:
    """Return the line axes in tie-break order, each pointing towards higher-numbered cells."""
    return _HEX_AXES if config.board_spec.is_hex else _SQUARE_AXES


def spread_offsets(config: Config) -> Offsets:
    """Return the offsets that region borders spread along (docs/reference/rules.md, section 6)."""
    return () if config.board == "hexagonal" else _SQUARE_DIRECTIONS


def _build_neighbor_table(cells: Offsets, offsets: Offsets) -> NDArray[np.int16]:
    number = {cell: i for i, cell in enumerate(cells)}
    padding = [-1] * (8 - len(offsets))
    return _read_only_array(
        [[*(number.get((x + dx, y + dy), -1) for dx, dy in offsets), *padding] for x, y in cells]
    )


def _read_only_array(values: object, dtype: type[np.generic] = np.int16) -> NDArray[Any]:
    table = np.ascontiguousarray(np.array(values, dtype=dtype))
    table.setflags(write=False)
    return table


def _build_axis_table(directions: Offsets, axes: Offsets) -> NDArray[np.int16]:
    rows = [(directions.index((x, y)), directions.index((-x, -y))) for x, y in axes]
    return _read_only_array(rows + [(-1, -1)] * (4 - len(rows)))


def _compute_max_moves(cells: int, directions: int, pool: int, longest: int) -> int:
    """Return an upper bound on the number of legal moves in any position.

    Movement: from a given direction, only the nearest stack can move to a cell and only the second
    nearest can reach it by capturing, which gives 2 x directions x cells.

    Recovery: a slide is an adjacent (marker, non-marker) pair, so there are at most directions x
    cells / 2. Each has at most one move per stack of two or more rings and one per line window.

    All other phases have fewer moves.
    """
    recovery = directions * (cells // 2) * (min(pool // 2, cells) + longest)
    return max(2 * directions * cells, recovery) + 2


def _check_overrides(rings: int, threshold: int, lps_rounds: int, pool: int) -> None:
    if not 1 <= rings <= MAX_POOL:
        raise EngineError(f"Invalid rings_per_player {rings}: expected 1 to {MAX_POOL}.")
    if pool > MAX_POOL:
        raise EngineError(f"Too many rings in play: {pool} exceeds the limit of {MAX_POOL}.")
    if not 1 <= threshold <= MAX_POOL:
        raise EngineError(f"Invalid victory_threshold {threshold}: expected 1 to {MAX_POOL}.")
    if not 1 <= lps_rounds <= MAX_POOL:
        raise EngineError(f"Invalid lps_rounds {lps_rounds}: expected 1 to {MAX_POOL}.")


def _check_board_overrides(board: Board, line: int, territory: int) -> None:
    if not MIN_LINE_LENGTH <= line <= MAX_LINE_LENGTH:
        raise EngineError(
            f"Invalid line_length {line}: expected {MIN_LINE_LENGTH} to {MAX_LINE_LENGTH}."
        )
    if not 1 <= territory <= board.cells + 1:
        raise EngineError(
            f"Invalid territory_threshold {territory}: expected 1 to {board.cells + 1}."
        )


def tables_for(
    config: Config,
    *,
    rings_per_player: int | None = None,
    victory_threshold: int | None = None,
    lps_rounds: int = 3,
    rings_in_play: int = 0,
    line_length: int | None = None,
    territory_threshold: int | None = None,
) -> Tables:
    """Return the cached, read-only tables for a game configuration.

    Args:
        config: The board and number of players.
        rings_per_player: Initial rings per player. Defaults to the board's standard.
        victory_threshold: Eliminated rings needed to win. For R rings and n players, the default is
            R x (2/3 + (n - 1)/3) = R (n + 1) / 3, rounded (never a tie).
        lps_rounds: Consecutive rounds needed for a last-player-standing victory.
        rings_in_play: Minimum ring pool size, for positions with more rings than the rules allow.
        line_length: Markers needed for a line. Defaults to the board's standard.
        territory_threshold: Collapsed cells needed to win, besides a majority of all collapsed
            cells. The default is more than 1/n of the board.

    Raises:
        EngineError: An override is out of range.
    """
    board = config.board_spec
    rings = board.rings if rings_per_player is None else rings_per_player
    threshold = round(rings * (config.players + 1) / 3)
    if victory_threshold is not None:
        threshold = victory_threshold
    pool = max(config.players * rings, rings_in_play)
    _check_overrides(rings, threshold, lps_rounds, pool)
    line = board.line_length(config.players) if line_length is None else line_length
    territory = board.cells // config.players + 1
    if territory_threshold is not None:
        territory = territory_threshold
    _check_board_overrides(board, line, territory)
    return _build_tables(config, rings, threshold, lps_rounds, pool, line, territory)


@lru_cache(maxsize=256)
def _build_tables(
    config: Config,
    rings: int,
    threshold: int,
    lps_rounds: int,
    pool: int,
    line: int,
    territory: int,
) -> Tables:
    board, n = config.board_spec, config.players
    cells = board_cells(config)
    count = len(cells)
    directions, axes = board_directions(config), line_axes(config)
    after_cells = CELLS + 5 * count
    policy_planes = (
        PLACE_PLANES
        + len(directions) * (board.side - 1)
        + 1
        + 2 * len(axes)
        + (n + 1)
        + len(directions)
        + SCALAR_PLANES
    )
    shift = board.radius
    grid = _read_only_array([(x + shift) * board.side + y + shift for x, y in cells])
    places = np.full(board.side**2, -1)
    places[grid] = np.arange(count)
    inside = places >= 0
    return Tables(
        players=n,
        cells=count,
        height=board.side,
        width=board.side,
        state_size=after_cells + 2 * pool,
        max_moves=_compute_max_moves(count, len(directions), pool, board.side),
        actions=policy_planes * board.side * board.side,
        planes=SEAT_PLANES * n + PHASE_PLANES + TURN_PLANES,
        rings=rings,
        threshold=threshold,
        territory=territory,
        lps_rounds=lps_rounds,
        line=line,
        directions=len(directions),
        distances=board.side - 1,
        axes=len(axes),
        pool=pool,
        at_height=CELLS + count,
        at_cap=CELLS + 2 * count,
        at_top=CELLS + 3 * count,
        at_bottom=CELLS + 4 * count,
        at_owner=after_cells,
        at_below=after_cells + pool,
        is_hex=int(board.is_hex),
        spreads=int(len(spread_offsets(config)) > 0),
        radius=board.radius,
        nbr=_build_neighbor_table(cells, directions),
        axis=_build_axis_table(directions, axes),
        xy=_read_only_array(cells),
        grid=grid,
        cell_at=_read_only_array(places),
        rows=_read_only_array(
            inside.reshape(board.side, -1) @ (1 << np.arange(board.side)), np.uint64
        ),
        board=_read_only_array(inside, np.float32),
    )


class Scratch(NamedTuple):
    """Per-thread buffers that keep kernels allocation-free. Any kernel may overwrite them."""

    queue: NDArray[np.int16]  # [cells] the cells of a region, with or without its border
    bits: NDArray[np.uint64]  # [13, height] one bitboard per cell content
    areas: NDArray[np.uint64]  # [4, height]
    regions: NDArray[np.uint64]  # [regions, height] claimable regions
    payers: NDArray[np.int16]  # [cells] stacks that can pay
    moves: NDArray[np.int64]  # [max_moves] choices that only need counting
    rows: NDArray[np.int16]  # [2, state_size] positions tried by heuristic-1
    log: NDArray[np.int64]  # [FORCED_LOG_SIZE] forced moves that the caller discards


FORCED_LOG_SIZE = 256


def new_scratch(t: Tables) -> Scratch:
    """Allocate scratch buffers large enough for any position with these tables."""
    return Scratch(
        queue=np.zeros(t.cells, dtype=np.int16),
        bits=np.zeros((13, t.height), dtype=np.uint64),
        areas=np.zeros((4, t.height), dtype=np.uint64),
        # Areas with the same border color are never adjacent, which bounds their number.
        regions=np.zeros(((t.players + 1) * (t.cells // 2 + 1), t.height), dtype=np.uint64),
        payers=np.zeros(t.cells, dtype=np.int16),
        moves=np.zeros(t.max_moves, dtype=np.int64),
        rows=np.zeros((2, t.state_size), dtype=np.int16),
        log=np.zeros(FORCED_LOG_SIZE, dtype=np.int64),
    )
