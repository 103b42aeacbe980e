"""What a network sees of a position, and where each choice lies in its policy. Version 2.

Policy indices lie on planes of height x width, in this order:

| planes | choice | cell |
| --- | --- | --- |
| 3 | place_ring by count | the cell |
| directions x distances | moves and captures by direction, then distance of the landing | from |
| 1 | eliminations of every kind | the stack |
| 2 x axes | lines by axis: the whole of a line, or a window of one | first cell |
| players + 1 | regions: without a border colour, or by its seat from the mover on | lowest cell |
| directions | recovery slides (their options are lines, their extractions eliminations) | from |
| 6 | skip_placement, skip_capture, skip_recovery, skip_territory_processing, | cell 0 |
| | swap_sides, and every forced no-op | |

Every choice of a position has an index of its own among them.

Feature planes show a position as the seat to act sees it. First 13 planes for each seat, the mover
first, then the seats after it:

0 controls the stack here · 1 its height / 10 · 2 its cap / 10 · 3 own rings below a top here / 5 ·
4 would control it without its cap · 5 marker · 6 territory · and on every cell of the board:
7 rings in hand / rings per player · 8 eliminations / threshold · 9 territory / territory that wins
· 10 rounds as the only seat with a real action / rounds that win · 11 real action seen this round
(1, -1 none, 0 not yet seen) · 12 opened the round.

Then 7 planes one-hot by phase, then 11 about the turn: 0 on the board · 1 must cell · 2-4 pending
cost line, territory, recovery · 5 rec · 6 act · 7 swap · 8 the marker of a chosen slide · 9 where
it slides to · 10 the whole line is chosen. Everything is 0 outside the board.

Positions with different choices have different planes. What they do not show: the order of rings
below the first under the cap, and how the seats without rings rank.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves
from ringrift.engine.jit import int64, kernel
from ringrift.engine.kernels.position import list_choices, slide_direction, slide_start
from ringrift.engine.kernels.symmetry import Symmetries, transform_choice, transform_row
from ringrift.engine.moves import field_a, field_b, field_c, field_d, move_kind
from ringrift.engine.state import (
    ACT,
    CELLS,
    COLLAPSED,
    ELIM,
    EMPTY,
    GAME_OVER,
    HAND,
    LPS_FIRST,
    LPS_HOLDER,
    LPS_MASK,
    LPS_ROUNDS,
    MARKER,
    MUST,
    OPTION,
    PART,
    PEND,
    PHASE,
    PHASE_PLANES,
    PLACE_PLANES,
    REC,
    SEAT,
    SEAT_PLANES,
    STACK,
    SWAP,
    TERR,
    TERRITORY_PROCESSING,
    Moves,
    Planes,
    Row,
    Scratch,
    Tables,
)

_SCALARS = (
    moves.SKIP_PLACEMENT,
    moves.SKIP_CAPTURE,
    moves.SKIP_RECOVERY,
    moves.SKIP_TERRITORY,
    moves.SWAP_SIDES,
)


@kernel
def _scalar_plane(kind: int) -> int:
    plane = 0
    while plane < len(_SCALARS) and kind != _SCALARS[plane]:
        plane += 1
    return plane


@kernel
def ray_distance(t: Tables, start: int, end: int) -> int:
    """Steps between two cells of one ray (on hex boards too: z never changes by more)."""
    dx = abs(int64(t.xy[start, 0]) - int64(t.xy[end, 0]))
    dy = abs(int64(t.xy[start, 1]) - int64(t.xy[end, 1]))
    return max(dx, dy)


@kernel
def _index(t: Tables, plane: int, cell: int) -> int:
    return plane * t.height * t.width + int64(t.grid[cell])


@kernel
def action_index(t: Tables, s: Row, choice: int) -> int:
    """Index of a choice of a position in [0, t.actions); seats are counted from the mover."""
    kind = move_kind(choice)
    cell = field_a(choice)
    plane = 0
    if kind == moves.PLACE:
        return _index(t, field_b(choice) - 1, cell)
    plane += PLACE_PLANES
    if moves.MOVE <= kind <= moves.CAPTURE_NEXT:
        plane += field_d(choice) * t.distances + ray_distance(t, cell, field_b(choice)) - 1
        return _index(t, plane, cell)
    plane += t.directions * t.distances
    if kind in (moves.PAY, moves.FORCED, moves.EXTRACT):
        return _index(t, plane, cell)
    plane += 1
    if moves.LINE <= kind <= moves.LINE_WINDOW:
        plane += 2 * field_c(choice) + (1 if kind == moves.LINE_WINDOW else 0)
        return _index(t, plane, cell)
    if kind in (moves.SLIDE_WHOLE, moves.SLIDE_WINDOW):
        plane += 2 * field_b(choice) + (1 if kind == moves.SLIDE_WINDOW else 0)
        return _index(t, plane, cell)
    plane += 2 * t.axes
    if kind == moves.REGION:
        if field_b(choice) > 0:
            plane += 1 + (field_b(choice) - 1 - int64(s[SEAT]) + t.players) % t.players
        return _index(t, plane, cell)
    plane += t.players + 1
    if kind == moves.SLIDE:
        return _index(t, plane + field_b(choice), cell)
    plane += t.directions + _scalar_plane(kind)
    return _index(t, plane, 0)


@kernel
def _fill(t: Tables, flat: Planes, plane: int, value: float) -> None:
    """The same number on every cell of the board; flat[planes, height * width]."""
    if value == 0.0:
        return
    scale = np.float32(value)
    for place in range(t.height * t.width):
        flat[plane, place] = scale * t.board[place]


@kernel
def _write_cells(t: Tables, s: Row, flat: Planes) -> None:
    seat, players = int64(s[SEAT]), t.players
    for c in range(t.cells):
        content = int64(s[CELLS + c])
        if content == EMPTY:
            continue
        place = int64(t.grid[c])
        if content < COLLAPSED:
            flat[SEAT_PLANES * ((content - MARKER - seat + players) % players) + 5, place] = 1.0
            continue
        if content < STACK:
            flat[SEAT_PLANES * ((content - COLLAPSED - seat + players) % players) + 6, place] = 1.0
            continue
        first = SEAT_PLANES * ((content - STACK - seat + players) % players)
        cap = int64(s[t.at_cap + c])
        flat[first, place] = 1.0
        flat[first + 1, place] = s[t.at_height + c] / 10.0
        flat[first + 2, place] = cap / 10.0
        depth = 1
        ring = int64(s[t.at_below + s[t.at_top + c]])
        while ring >= 0:
            owner = SEAT_PLANES * ((int64(s[t.at_owner + ring]) - seat + players) % players)
            flat[owner + 3, place] += 0.2
            if depth == cap:
                flat[owner + 4, place] = 1.0
            depth += 1
            ring = int64(s[t.at_below + ring])


@kernel
def _write_seat(t: Tables, s: Row, q: int, flat: Planes) -> None:
    first = SEAT_PLANES * ((q - int64(s[SEAT]) + t.players) % t.players)
    _fill(t, flat, first + 7, s[HAND + q] / t.rings)
    _fill(t, flat, first + 8, s[ELIM + q] / t.threshold)
    _fill(t, flat, first + 9, s[TERR + q] / t.territory)
    if s[LPS_HOLDER] == q:
        _fill(t, flat, first + 10, s[LPS_ROUNDS] / t.lps_rounds)
    if s[LPS_MASK + q] >= 0:
        _fill(t, flat, first + 11, 2.0 * s[LPS_MASK + q] - 1.0)
    if s[LPS_FIRST] == q:
        _fill(t, flat, first + 12, 1.0)


@kernel
def _write_turn(t: Tables, s: Row, first: int, flat: Planes) -> None:
    _fill(t, flat, first, 1.0)
    if s[MUST] >= 0:
        flat[first + 1, int64(t.grid[s[MUST]])] = 1.0
    if s[PEND] > 0:
        _fill(t, flat, int64(first + 1 + s[PEND]), 1.0)
    _fill(t, flat, first + 5, float(s[REC]))
    _fill(t, flat, first + 6, float(s[ACT]))
    _fill(t, flat, first + 7, float(s[SWAP]))
    if s[PART] != 0:
        start = slide_start(s)
        flat[first + 8, int64(t.grid[start])] = 1.0
        flat[first + 9, int64(t.grid[t.nbr[start, slide_direction(s)]])] = 1.0
        _fill(t, flat, first + 10, float(s[OPTION]))


@kernel
def write_planes(t: Tables, s: Row, out: Planes, scratch: Scratch) -> None:
    """Write float32[t.planes, t.height, t.width] of a running game; all 0 when it is over."""
    flat = out.reshape(t.planes, t.height * t.width)
    flat[:] = 0.0
    if s[PHASE] == GAME_OVER:
        return
    _write_cells(t, s, flat)
    for q in range(t.players):
        _write_seat(t, s, q, flat)
    first = SEAT_PLANES * t.players
    _fill(t, flat, int64(first + s[PHASE]), 1.0)
    _write_turn(t, s, first + PHASE_PLANES, flat)


class AugmentedBatch(NamedTuple):
    """Where `write_augmented_batch` writes, of B rows with at most K choices each.

    `planes` float32[B, planes, height, width]; `actions` int32[B, K] the policy indices of each
    image's choices, in the engine's order of the row itself; `counts` int32[B] how many.
    """

    planes: NDArray[np.float32]
    actions: NDArray[np.int32]
    counts: NDArray[np.int32]


class AugmentationScratch(NamedTuple):
    """Work arrays of `write_augmented_batch`: a row, choices, and per policy index who used it last."""

    image: Row
    choices: Moves
    used: NDArray[np.int32]


def new_augmentation_scratch(t: Tables) -> AugmentationScratch:
    """Fresh work arrays for a config."""
    return AugmentationScratch(
        np.zeros(t.state_size, dtype=np.int16),
        np.zeros(t.max_moves, dtype=np.int64),
        np.zeros(t.actions, dtype=np.int32),
    )


@kernel
def _exact(y: Symmetries, k: int) -> int:
    """Symmetry `k` if the rules treat its images alike, else one of those, alike often each."""
    if y.exact[k]:
        return k
    skip = k % int64(y.exact.sum())
    for other in range(y.exact.shape[0]):
        if y.exact[other]:
            if skip == 0:
                return other
            skip -= 1
    return 0


@kernel
def _write_choices(
    t: Tables,
    y: Symmetries,
    k: int,
    s: Row,
    n: int,
    out: NDArray[np.int32],
    mark: int,
    work: AugmentationScratch,
    scratch: Scratch,
) -> bool:
    """Indices of the images of `n` choices of `s`; whether each has one of its own."""
    transform_row(t, y, k, s, work.image)
    for i in range(n):
        choice = transform_choice(t, y, k, s, work.choices[i], scratch)
        index = action_index(t, work.image, choice)
        if work.used[index] == mark:
            return False
        work.used[index] = mark
        out[i] = index
    return True


@kernel
def write_augmented_batch(
    t: Tables,
    y: Symmetries,
    states: NDArray[np.int16],
    listed: NDArray[np.bool_],
    symmetry: NDArray[np.int64],
    out: AugmentedBatch,
    work: AugmentationScratch,
    scratch: Scratch,
) -> None:
    """Encode the image of each of `states` [B, state_size] under its `symmetry` [B].

    Choices only where `listed` [B] says so (else their count is 0). A position whose regions are
    being claimed takes only a symmetry that keeps the rules of claims (hex8 has 4 of 12), and one
    whose choices would share an index takes none at all; `symmetry` is left as it was used.
    """
    work.used[:] = 0
    mark = 0
    for i in range(states.shape[0]):
        s, k = states[i], symmetry[i]
        if s[PHASE] == TERRITORY_PROCESSING:
            k = _exact(y, k)
        n = 0
        if listed[i]:
            n = list_choices(t, s, work.choices, scratch)
        room = min(n, out.actions.shape[1])
        mark += 1
        if not _write_choices(t, y, k, s, room, out.actions[i], mark, work, scratch):
            k = int64(0)
            mark += 1
            _write_choices(t, y, k, s, room, out.actions[i], mark, work, scratch)
        out.counts[i] = n
        symmetry[i] = k
        write_planes(t, work.image, out.planes[i], scratch)


@kernel
def write_batch(
    t: Tables, states: NDArray[np.int16], out: NDArray[np.float32], scratch: Scratch
) -> None:
    """Planes of every row of `states` [B, state_size] into `out` [B, planes, height, width]."""
    for i in range(states.shape[0]):
        write_planes(t, states[i], out[i], scratch)


@kernel
def write_actions(t: Tables, s: Row, moves: Moves, n: int, out: NDArray[np.int32]) -> None:
    """Policy indices of the first `n` choices of `s`."""
    for i in range(n):
        out[i] = action_index(t, s, moves[i])
