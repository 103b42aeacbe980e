"""The arrays that kernels work on: a config's tables, a state's row, and room to work in.

A state is one flat C-contiguous int16 row: copying a state is copying a row, a batch is
int16[N, state_size]. Rings are a pool of singly linked nodes (owner, ring below), so a stack may
be as tall as there are rings, and placing, losing the top ring and capturing under the bottom are
O(1). Counters of stacks, markers and rings on board are kept beside the cells they count.

Two rows of equal state text may differ in the order of pool nodes and in the turn number; compare
positions by their text.
"""

from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config, EngineError

Row = NDArray[np.int16]
Moves = NDArray[np.int64]
Planes = NDArray[np.float32]

# Header. Seats are 0-based; -1 means none.
PHASE = 0
SEAT = 1
WINNER = 2
TURN = 3
REASON = 4
MUST = 5
PEND = 6
REC = 7
ACT = 8
LPS_FIRST = 9
LPS_HOLDER = 10
LPS_ROUNDS = 11
SWAP = 12
FREE = 13
# What search has chosen of a recovery: 1 + 8 x from + direction of the slide (0: nothing), and
# whether the whole of its line; both are 0 between moves (`kernels.position`).
PART = 14
OPTION = 15

# Four slots each, one a seat; unused seats stay 0.
HAND = 16
ELIM = 20
TERR = 24
GONE = 28  # turn at whose end the seat was first seen without rings; 0 while it has some
LPS_MASK = 32  # -1 not yet seen this round, else whether a real action was available
STACKS = 36
MARKERS = 40
RINGS = 44

# One slot a cell from here; the other per-cell and pool sections follow at Tables.at_*.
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


def empty_row(t: "Tables") -> Row:
    """A row without any rings, markers or hands, seat 0 to place, every pool node free."""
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


def new_state(t: "Tables", swap: bool = False) -> Row:
    """The normal start position; `swap` turns the pie rule on (it takes effect with two seats)."""
    row = empty_row(t)
    row[HAND : HAND + t.players] = t.rings
    row[SWAP] = int(swap and t.players == 2)
    row[LPS_FIRST] = 0
    row[LPS_MASK] = 1
    return row


MAX_POOL = 10_000

# (dx, dy); on hex boards z = -x-y.
_SQUARE_DIRECTIONS = ((1, 0), (0, 1), (1, 1), (1, -1), (-1, 0), (0, -1), (-1, -1), (-1, 1))
_HEX_DIRECTIONS = ((1, 0), (1, -1), (0, 1), (-1, 0), (-1, 1), (0, -1))

# Their order decides between equally long lines of a recovery. A line's first cell is its lowest
# in cell order, so hex (0,-1,1) is walked as (0,1,-1): the same line.
_SQUARE_AXES = ((1, 0), (0, 1), (1, 1), (1, -1))
_HEX_AXES = ((1, 0), (1, -1), (0, 1))

# Policy planes besides moves: placements by count, eliminations, and the six of `kernels.encoding`.
PLACE_PLANES = 3
SCALAR_PLANES = 6

# Feature planes of `kernels.encoding`: a seat's, one a phase, and those about the turn.
SEAT_PLANES = 13
PHASE_PLANES = 7
TURN_PLANES = 11


class Tables(NamedTuple):
    """Geometry, rule numbers, row layout and encoding sizes of one config: every kernel's first
    argument. All configs share this type with identical dtypes, so that each kernel compiles once.

    Cells are numbered by x, then y. `height` x `width` is the grid of planes (a hex board lies on a
    masked square grid); `grid[cell]` is the flat place of a cell on it.
    """

    players: int
    cells: int
    height: int
    width: int
    state_size: int  # int16 slots of a row
    max_moves: int  # proven bound on the number of legal choices of any state
    actions: int  # size of the policy index space, a multiple of height * width
    planes: int  # feature planes
    rings: int  # rings per player at the start
    threshold: int  # credited eliminations that win
    territory: int  # collapsed cells that win
    lps_rounds: int
    line: int  # markers in a row that make a line
    directions: int
    distances: int  # longest ray in steps
    axes: int
    pool: int  # ring nodes of a row
    at_height: int
    at_cap: int
    at_top: int
    at_bottom: int
    at_owner: int
    at_below: int
    is_hex: int
    spreads: int  # whether the border of a region goes on over markers that touch
    radius: int
    nbr: NDArray[np.int16]  # [cells, 8] next cell in a direction, -1 off the board
    axis: NDArray[np.int16]  # [4, 2] forward and backward direction of a line axis
    xy: NDArray[np.int16]  # [cells, 2]
    grid: NDArray[np.int16]  # [cells]
    cell_at: NDArray[np.int16]  # [height * width] the cell on a place of the grid, -1 none
    rows: NDArray[np.uint64]  # [height] the cells of the board as bits (`kernels.board`)
    board: NDArray[np.float32]  # [height * width] 1 on the board, 0 outside


def board_cells(config: Config) -> tuple[tuple[int, int], ...]:
    """All cells as (x, y) in cell order."""
    board = config.board_spec
    if not board.is_hex:
        return tuple((x, y) for x in range(board.side) for y in range(board.side))
    r = board.radius
    return tuple((x, y) for x in range(-r, r + 1) for y in range(-r, r + 1) if abs(x + y) <= r)


Offsets = tuple[tuple[int, int], ...]


def board_directions(config: Config) -> Offsets:
    """Of movement, capture, lines and recovery, in the order of their numbers."""
    return _HEX_DIRECTIONS if config.board_spec.is_hex else _SQUARE_DIRECTIONS


def line_axes(config: Config) -> Offsets:
    """In their binding order, each walked from its lowest cell on."""
    return _HEX_AXES if config.board_spec.is_hex else _SQUARE_AXES


def spread_offsets(config: Config) -> Offsets:
    """The neighbourhood over which the border of a claimed region spreads (docs/rules.md 6)."""
    return () if config.board == "hexagonal" else _SQUARE_DIRECTIONS


def _neighbours(cells: Offsets, offsets: Offsets) -> NDArray[np.int16]:
    number = {cell: i for i, cell in enumerate(cells)}
    none = [-1] * (8 - len(offsets))
    return _frozen(
        [[*(number.get((x + dx, y + dy), -1) for dx, dy in offsets), *none] for x, y in cells]
    )


def _frozen(values: object, dtype: type[np.generic] = np.int16) -> NDArray[Any]:
    table = np.ascontiguousarray(np.array(values, dtype=dtype))
    table.setflags(write=False)
    return table


def _axes(directions: Offsets, axes: Offsets) -> NDArray[np.int16]:
    rows = [(directions.index((x, y)), directions.index((-x, -y))) for x, y in axes]
    return _frozen(rows + [(-1, -1)] * (4 - len(rows)))


def _max_moves(cells: int, directions: int, pool: int, longest: int) -> int:
    """A bound on the legal choices of any state.

    Movement: looking back from a landing cell in one direction, only the first stack can have moved
    there and only the second can have captured over the first: 2 x directions x cells. Recovery: a
    slide is an adjacent pair (marker, no marker), at most directions x cells / 2 of them, each with
    at most one choice per stack of two rings or more and one per window of a line. Every other
    phase has less.
    """
    recovery = directions * (cells // 2) * (min(pool // 2, cells) + longest)
    return max(2 * directions * cells, recovery) + 2


def _check_overrides(rings: int, threshold: int, lps_rounds: int, pool: int) -> None:
    if not 1 <= rings <= MAX_POOL:
        raise EngineError(f"rings_per_player is {rings}; it must be 1 to {MAX_POOL}.")
    if pool > MAX_POOL:
        raise EngineError(f"rings in play are {pool}; they must be at most {MAX_POOL} in all.")
    if not 1 <= threshold <= MAX_POOL:
        raise EngineError(f"victory_threshold is {threshold}; it must be 1 to {MAX_POOL}.")
    if not 1 <= lps_rounds <= MAX_POOL:
        raise EngineError(f"lps_rounds is {lps_rounds}; it must be 1 to {MAX_POOL}.")


def tables_for(
    config: Config,
    *,
    rings_per_player: int | None = None,
    victory_threshold: int | None = None,
    lps_rounds: int = 3,
    rings_in_play: int = 0,
) -> Tables:
    """The tables of `config`, built once and shared.

    `rings_in_play` makes room for a position that holds more rings than the rules allow.

    The standard threshold is round(R x (2/3 + (n-1)/3)) = round(R (n+1) / 3), never a tie.
    Raises EngineError when an override is out of range.
    """
    rings = config.board_spec.rings if rings_per_player is None else rings_per_player
    threshold = round(rings * (config.players + 1) / 3)
    if victory_threshold is not None:
        threshold = victory_threshold
    pool = max(config.players * rings, rings_in_play)
    _check_overrides(rings, threshold, lps_rounds, pool)
    return _tables(config, rings, threshold, lps_rounds, pool)


@lru_cache(maxsize=256)
def _tables(config: Config, rings: int, threshold: int, lps_rounds: int, pool: int) -> Tables:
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
    grid = _frozen([(x + shift) * board.side + y + shift for x, y in cells])
    places = np.full(board.side**2, -1)
    places[grid] = np.arange(count)
    inside = places >= 0
    return Tables(
        players=n,
        cells=count,
        height=board.side,
        width=board.side,
        state_size=after_cells + 2 * pool,
        max_moves=_max_moves(count, len(directions), pool, board.side),
        actions=policy_planes * board.side * board.side,
        planes=SEAT_PLANES * n + PHASE_PLANES + TURN_PLANES,
        rings=rings,
        threshold=threshold,
        territory=count // n + 1,
        lps_rounds=lps_rounds,
        line=board.line_length(n),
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
        nbr=_neighbours(cells, directions),
        axis=_axes(directions, axes),
        xy=_frozen(cells),
        grid=grid,
        cell_at=_frozen(places),
        rows=_frozen(inside.reshape(board.side, -1) @ (1 << np.arange(board.side)), np.uint64),
        board=_frozen(inside, np.float32),
    )


class Scratch(NamedTuple):
    """Work arrays of the kernels, one set a thread, so that no kernel allocates.

    Contents are meaningless between calls.
    """

    queue: NDArray[np.int16]  # [cells] the cells of a region, with or without its border
    bits: NDArray[np.uint64]  # [13, height] the cells of every content
    areas: NDArray[np.uint64]  # [4, height]
    regions: NDArray[np.uint64]  # [regions, height] those that may be claimed
    payers: NDArray[np.int16]  # [cells] stacks that can pay
    moves: NDArray[np.int64]  # [max_moves] choices that only need counting
    rows: NDArray[np.int16]  # [2, state_size] positions tried by heuristic-1
    log: NDArray[np.int64]  # [LOG] forced steps that nobody records


FORCED_LOG_SIZE = 256


def new_scratch(t: Tables) -> Scratch:
    """Work arrays that fit every state of `t`."""
    return Scratch(
        queue=np.zeros(t.cells, dtype=np.int16),
        bits=np.zeros((13, t.height), dtype=np.uint64),
        areas=np.zeros((4, t.height), dtype=np.uint64),
        # Of the areas that one border colour leaves, no two are neighbours.
        regions=np.zeros(((t.players + 1) * (t.cells // 2 + 1), t.height), dtype=np.uint64),
        payers=np.zeros(t.cells, dtype=np.int16),
        moves=np.zeros(t.max_moves, dtype=np.int64),
        rows=np.zeros((2, t.state_size), dtype=np.int16),
        log=np.zeros(FORCED_LOG_SIZE, dtype=np.int64),
    )
