"""Encode positions as network inputs and choices as policy indices (encoding version 2).

The policy consists of height x width planes in the following order. Within a position, every choice
has a unique index.

| planes | choice | cell |
| --- | --- | --- |
| 3 | place_ring, by ring count | target |
| directions x distances | moves and captures, by direction and then landing distance | origin |
| 1 | all eliminations | the stack |
| 2 x axes | lines, by axis: the whole line or a window of it | first cell |
| players + 1 | regions: no border color, then by border seat relative to the mover | lowest cell |
| directions | recovery slides (later parts use the line and elimination planes) | origin |
| 6 | skip_placement, skip_capture, skip_recovery, skip_territory_processing, | cell 0 |
| | swap_sides, and one plane for all forced no-ops | |

Input planes are relative to the mover and are 0 outside the board. Each seat has 13 planes, in turn
order starting with the mover. Planes 7 to 12 are constant across the board.

- 0-2: controls the stack, stack height / 10, cap height / 10
- 3: the seat's rings below the top ring / 5
- 4: would control the stack if its cap were removed
- 5-6: marker, territory
- 7: rings in hand / rings per player
- 8-9: eliminations and territory, as fractions of their victory thresholds
- 10: rounds as the only seat with a real action / rounds needed to win
- 11: had a real action this round (1 yes, -1 no, 0 not yet known)
- 12: started the round

These are followed by 7 one-hot phase planes and 11 turn planes:

- 0: board mask
- 1: the stack that must move
- 2-4: pending line, territory or recovery cost
- 5-7: the REC, ACT and SWAP flags
- 8-9: origin and destination of the selected recovery slide
- 10: the whole-line option is selected

Positions with different choices always have different planes. The planes omit the order of rings
below the first one under the cap, and the ranking of seats that have no rings left.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves
from ringrift.engine.compiler.jit import int64, kernel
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
    """Return the distance between two cells on a ray. Along a hex ray, |dz| <= max(|dx|, |dy|)."""
    dx = abs(int64(t.xy[start, 0]) - int64(t.xy[end, 0]))
    dy = abs(int64(t.xy[start, 1]) - int64(t.xy[end, 1]))
    return max(dx, dy)


@kernel
def _flat_index(t: Tables, plane: int, cell: int) -> int:
    return plane * t.height * t.width + int64(t.grid[cell])


@kernel
def action_index(t: Tables, s: Row, choice: int) -> int:
    """Return a choice's policy index in [0, t.actions), with seats relative to the mover."""
    kind = move_kind(choice)
    cell = field_a(choice)
    plane = 0
    if kind == moves.PLACE:
        return _flat_index(t, field_b(choice) - 1, cell)
    plane += PLACE_PLANES
    if moves.MOVE <= kind <= moves.CAPTURE_NEXT:
        plane += field_d(choice) * t.distances + ray_distance(t, cell, field_b(choice)) - 1
        return _flat_index(t, plane, cell)
    plane += t.directions * t.distances
    if kind in (moves.PAY, moves.FORCED, moves.EXTRACT):
        return _flat_index(t, plane, cell)
    plane += 1
    if moves.LINE <= kind <= moves.LINE_WINDOW:
        plane += 2 * field_c(choice) + (1 if kind == moves.LINE_WINDOW else 0)
        return _flat_index(t, plane, cell)
    if kind in (moves.SLIDE_WHOLE, moves.SLIDE_WINDOW):
        plane += 2 * field_b(choice) + (1 if kind == moves.SLIDE_WINDOW else 0)
        return _flat_index(t, plane, cell)
    plane += 2 * t.axes
    if kind == moves.REGION:
        if field_b(choice) > 0:
            plane += 1 + (field_b(choice) - 1 - int64(s[SEAT]) + t.players) % t.players
        return _flat_index(t, plane, cell)
    plane += t.players + 1
    if kind == moves.SLIDE:
        return _flat_index(t, plane + field_b(choice), cell)
    plane += t.directions + _scalar_plane(kind)
    return _flat_index(t, plane, 0)


@kernel
def _fill_plane(t: Tables, flat: Planes, plane: int, value: float) -> None:
    """Set every board cell of one zeroed plane of `flat` [planes, height * width] to `value`."""
    if value == 0.0:
        return
    scale = np.float32(value)
    for grid_index in range(t.height * t.width):
        flat[plane, grid_index] = scale * t.board[grid_index]


@kernel
def _write_cells(t: Tables, s: Row, flat: Planes) -> None:
    seat, players = int64(s[SEAT]), t.players
    for c in range(t.cells):
        content = int64(s[CELLS + c])
        if content == EMPTY:
            continue
        grid_index = int64(t.grid[c])
        if content < COLLAPSED:
            flat[SEAT_PLANES * ((content - MARKER - seat + players) % players) + 5, grid_index] = (
                1.0
            )
            continue
        if content < STACK:
            flat[
                SEAT_PLANES * ((content - COLLAPSED - seat + players) % players) + 6, grid_index
            ] = 1.0
            continue
        first = SEAT_PLANES * ((content - STACK - seat + players) % players)
        cap = int64(s[t.at_cap + c])
        flat[first, grid_index] = 1.0
        flat[first + 1, grid_index] = s[t.at_height + c] / 10.0
        flat[first + 2, grid_index] = cap / 10.0
        depth = 1
        ring = int64(s[t.at_below + s[t.at_top + c]])
        while ring >= 0:
            owner = SEAT_PLANES * ((int64(s[t.at_owner + ring]) - seat + players) % players)
            flat[owner + 3, grid_index] += 0.2
            if depth == cap:
                flat[owner + 4, grid_index] = 1.0
            depth += 1
            ring = int64(s[t.at_below + ring])


@kernel
def _write_seat(t: Tables, s: Row, q: int, flat: Planes) -> None:
    first = SEAT_PLANES * ((q - int64(s[SEAT]) + t.players) % t.players)
    _fill_plane(t, flat, first + 7, s[HAND + q] / t.rings)
    _fill_plane(t, flat, first + 8, s[ELIM + q] / t.threshold)
    _fill_plane(t, flat, first + 9, s[TERR + q] / t.territory)
    if s[LPS_HOLDER] == q:
        _fill_plane(t, flat, first + 10, s[LPS_ROUNDS] / t.lps_rounds)
    if s[LPS_MASK + q] >= 0:
        _fill_plane(t, flat, first + 11, 2.0 * s[LPS_MASK + q] - 1.0)
    if s[LPS_FIRST] == q:
        _fill_plane(t, flat, first + 12, 1.0)


@kernel
def _write_turn(t: Tables, s: Row, first: int, flat: Planes) -> None:
    _fill_plane(t, flat, first, 1.0)
    if s[MUST] >= 0:
        flat[first + 1, int64(t.grid[s[MUST]])] = 1.0
    if s[PEND] > 0:
        _fill_plane(t, flat, int64(first + 1 + s[PEND]), 1.0)
    _fill_plane(t, flat, first + 5, float(s[REC]))
    _fill_plane(t, flat, first + 6, float(s[ACT]))
    _fill_plane(t, flat, first + 7, float(s[SWAP]))
    if s[PART] != 0:
        start = slide_start(s)
        flat[first + 8, int64(t.grid[start])] = 1.0
        flat[first + 9, int64(t.grid[t.nbr[start, slide_direction(s)]])] = 1.0
        _fill_plane(t, flat, first + 10, float(s[OPTION]))


@kernel
def write_planes(t: Tables, s: Row, out: Planes, scratch: Scratch) -> None:
    """Encode a position into `out`, a float32 array of shape [planes, height, width].

    A finished game is encoded as all zeros.
    """
    flat = out.reshape(t.planes, t.height * t.width)
    flat[:] = 0.0
    if s[PHASE] == GAME_OVER:
        return
    _write_cells(t, s, flat)
    for q in range(t.players):
        _write_seat(t, s, q, flat)
    first = SEAT_PLANES * t.players
    _fill_plane(t, flat, int64(first + s[PHASE]), 1.0)
    _write_turn(t, s, first + PHASE_PLANES, flat)


class AugmentedBatch(NamedTuple):
    """Output buffers of `write_augmented_batch` for B positions with at most K choices each.

    Attributes:
        planes: [B, planes, height, width] input planes of the transformed positions.
        actions: [B, K] transformed policy indices, in the original position's choice order.
        counts: [B] number of choices.
    """

    planes: NDArray[np.float32]
    actions: NDArray[np.int32]
    counts: NDArray[np.int32]


class AugmentationScratch(NamedTuple):
    """Scratch buffers for augmentation. `used` marks policy indices to detect collisions."""

    image: Row
    choices: Moves
    used: NDArray[np.int32]


def new_augmentation_scratch(t: Tables) -> AugmentationScratch:
    """Allocate scratch buffers for `write_augmented_batch`."""
    return AugmentationScratch(
        np.zeros(t.state_size, dtype=np.int16),
        np.zeros(t.max_moves, dtype=np.int64),
        np.zeros(t.actions, dtype=np.int32),
    )


@kernel
def _to_exact_symmetry(y: Symmetries, k: int) -> int:
    """Return `k` if it is an exact symmetry, or else map it evenly onto the exact symmetries."""
    if y.exact[k]:
        return k
    exact = 0
    for other in range(y.exact.shape[0]):  # `sum` would take a second to compile
        exact += y.exact[other]
    skip = k % exact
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
    """Write the policy indices of `n` transformed choices and return whether they are unique."""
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
    """Transform each of `states` [B, state_size] by its `symmetry` [B] and encode it.

    Choices are encoded only where `listed` [B] is true; other counts are 0. Positions in the
    territory phase use only exact symmetries (4 of 12 on hex8). A position falls back to the
    identity if its policy indices would collide. `symmetry` is updated to the symmetries applied.
    """
    work.used[:] = 0
    mark = 0
    for i in range(states.shape[0]):
        s, k = states[i], symmetry[i]
        if s[PHASE] == TERRITORY_PROCESSING:
            k = _to_exact_symmetry(y, k)
        n = 0
        if listed[i]:
            n = list_choices(t, s, work.choices, scratch)
        stored = min(n, out.actions.shape[1])
        mark += 1
        if not _write_choices(t, y, k, s, stored, out.actions[i], mark, work, scratch):
            k = int64(0)
            mark += 1
            _write_choices(t, y, k, s, stored, out.actions[i], mark, work, scratch)
        out.counts[i] = n
        symmetry[i] = k
        write_planes(t, work.image, out.planes[i], scratch)


@kernel
def write_batch(
    t: Tables, states: NDArray[np.int16], out: NDArray[np.float32], scratch: Scratch
) -> None:
    """Encode `states` [B, state_size] into `out` [B, planes, height, width]."""
    for i in range(states.shape[0]):
        write_planes(t, states[i], out[i], scratch)


@kernel
def write_actions(t: Tables, s: Row, moves: Moves, n: int, out: NDArray[np.int32]) -> None:
    """Write the policy indices of the first `n` choices to `out`."""
    for i in range(n):
        out[i] = action_index(t, s, moves[i])
