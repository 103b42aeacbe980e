"""Enumerate the ways to finish a turn, depth first, with the engine's own moves."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.kernels import apply_move, legal_moves, position_hash
from ringrift.engine.moves import CAPTURE_FIRST, CAPTURE_NEXT, field_a, move_kind
from ringrift.engine.state import (
    LINE_PROCESSING,
    PHASE,
    SEAT,
    TURN,
    WINNER,
    Moves,
    Row,
    Scratch,
    Tables,
    new_scratch,
)
from ringrift.train.tactics.quiet import QuietPatterns, is_bare_move, is_quiet, new_quiet_patterns

# The goals of a walk: the end of the turn, a win for the mover, or the end of the stack's movement.
TURN_END, WIN, MOVEMENT_END = range(3)

MAX_DEPTH = 96
"""The most decisions in a turn that a walk follows."""
_PENDING_MOVES = 1 << 14
_EXPLORED_SLOTS = 1 << 14
_POSITIONS_PER_POLL = 2048
"""A few milliseconds of work."""
_MAX_THREATS = 6
_RETRY_SLACK = 8
"""Extra positions for following a known win, which let a claim or a payment differ."""

# Indices into `_Stack.registers`. `_CUTS` counts the moves that a limit left unexplored.
_DEPTH, _POSITIONS, _CUTS, _SALT, _GOAL, _MAX_CAPTURES, _OMITTED, _FATAL = range(8)
# Columns of `_Stack.frames`. A decision's untried moves are `pending[_FIRST:_END]`.
# `_QUIET_ORIGIN` is a cell from which a bare move (see `is_bare_move`) cannot win, or -1.
_FIRST, _END, _MOVE, _CAPTURES, _EARLIER_CUTS, _QUIET_ORIGIN, _HASH = range(7)
_PAUSED, _DEAD_END, _REACHED, _QUIET = 0, -1, -2, -3


@dataclass(frozen=True, slots=True)
class MoveLimits:
    """The legal moves that a player cannot use, as in the web game.

    Attributes:
        omitted_kinds: Kinds of moves that are not offered.
        fatal_kinds: Kinds of moves that must never become legal.
    """

    omitted_kinds: tuple[int, ...] = ()
    fatal_kinds: tuple[int, ...] = ()


NO_LIMITS = MoveLimits()


@dataclass(slots=True)
class Allowance:
    """The number of positions that walks may still visit, and a signal to stop sooner."""

    positions: int
    stopping: Callable[[], bool] = lambda: False

    def is_spent(self) -> bool:
        return self.positions <= 0 or self.stopping()


class _Stack(NamedTuple):
    registers: NDArray[np.int64]
    frames: NDArray[np.int64]  # [MAX_DEPTH + 1, columns]
    rows: NDArray[np.int16]  # [MAX_DEPTH + 1, state_size]
    starts: Moves  # the legal moves of `rows[0]`, during a retry
    pending: Moves
    preferred: Moves  # [MAX_DEPTH + 1] moves to try first, followed by -1
    explored: NDArray[np.int64]  # salted hashes of the fully explored decisions
    quiet: QuietPatterns
    scratch: Scratch


@kernel
def _filter_moves(w: _Stack, moves: Moves, count: int) -> int:
    """Keep the offered moves, with a preferred move last. Return their count, or `_DEAD_END`."""
    kept = int64(0)
    for i in range(count):
        kind = move_kind(moves[i])
        if w.registers[_FATAL] >> kind & 1:
            return _DEAD_END
        if not w.registers[_OMITTED] >> kind & 1:
            moves[kept] = moves[i]
            kept += 1
    for preferred in w.preferred:
        if preferred < 0:
            break
        for i in range(kept):
            if moves[i] == preferred:
                moves[i] = moves[kept - 1]
                moves[kept - 1] = preferred
                return kept
    return kept


@kernel
def _play_to_decision(t: Tables, w: _Stack, row: Row, move: int, out: Moves) -> int:
    """Play `move` and any forced moves.

    Returns:
        The next move count, `_REACHED`, `_DEAD_END`, or `_QUIET` for a dead end at which `move`
        itself leaves nothing to claim.
    """
    goal, first = w.registers[_GOAL], move
    while True:
        apply_move(t, row, move, w.scratch)
        if row[WINNER] >= 0 or row[TURN] != w.rows[0, TURN]:
            return _REACHED if goal != WIN or row[WINNER] == w.rows[0, SEAT] else _DEAD_END
        if goal == WIN and is_quiet(t, w.quiet, row, w.scratch):
            return _QUIET if move == first else _DEAD_END
        count = _filter_moves(w, out, legal_moves(t, row, out, w.scratch))
        if goal == MOVEMENT_END and (count == 0 or (count > 0 and row[PHASE] >= LINE_PROCESSING)):
            return _REACHED
        if count != 1:
            return count if count > 1 else _DEAD_END
        move = out[0]


@kernel
def _advance(t: Tables, w: _Stack, positions: int) -> int:
    """Visit up to `positions` positions. Return the depth of the next goal, or `_PAUSED`."""
    r = w.registers
    r[_POSITIONS] = 0
    while r[_DEPTH] >= 0:
        depth = r[_DEPTH]
        frame = w.frames[depth]
        if frame[_END] == frame[_FIRST]:
            if depth > 0 and frame[_EARLIER_CUTS] == r[_CUTS]:
                w.explored[frame[_HASH] & _EXPLORED_SLOTS - 1] = frame[_HASH] ^ r[_SALT]
            r[_DEPTH] -= 1
            continue
        if r[_POSITIONS] == positions:
            break
        frame[_END] -= 1
        move = int64(w.pending[frame[_END]])
        frame[_MOVE] = move
        captures = frame[_CAPTURES] + (CAPTURE_FIRST <= move_kind(move) <= CAPTURE_NEXT)
        is_full = depth == MAX_DEPTH or frame[_END] + t.max_moves > len(w.pending)
        if is_full or captures > r[_MAX_CAPTURES]:
            r[_CUTS] += 1
            continue
        r[_POSITIONS] += 1
        is_bare = r[_GOAL] == WIN and is_bare_move(t, w.rows[depth], move)
        if is_bare and frame[_QUIET_ORIGIN] == field_a(move):
            continue
        row = w.rows[depth + 1]
        copy(w.rows[depth], row)
        count = _play_to_decision(t, w, row, move, w.pending[frame[_END] :])
        if count == _REACHED:
            return depth + 1
        if count == _QUIET and is_bare:
            frame[_QUIET_ORIGIN] = field_a(move)
        if count < 0:
            continue
        key = int64(position_hash(t, row))
        if w.explored[key & _EXPLORED_SLOTS - 1] != key ^ r[_SALT]:
            child = w.frames[depth + 1]
            child[_FIRST] = frame[_END]
            child[_END] = frame[_END] + count
            child[_CAPTURES] = captures
            child[_EARLIER_CUTS] = r[_CUTS]
            child[_QUIET_ORIGIN] = -1
            child[_HASH] = key
            r[_DEPTH] += 1
    return _PAUSED


@kernel
def _retry_wins(t: Tables, w: _Stack, row: Row, lines: Moves) -> tuple[bool, int]:
    """Walk briefly along each line. Return whether one wins, and the positions to charge."""
    r = w.registers
    r[_GOAL] = WIN
    r[_OMITTED] = r[_FATAL] = 0
    r[_MAX_CAPTURES] = MAX_DEPTH
    copy(row, w.rows[0])
    count = legal_moves(t, row, w.starts, w.scratch)
    charged = int64(0)
    for i in range(len(lines)):
        is_legal = False
        for k in range(count):
            is_legal |= w.starts[k] == lines[i, 0]
        if not is_legal:
            continue
        positions = int64(_RETRY_SLACK)
        for k in range(MAX_DEPTH):
            w.preferred[k] = lines[i, k + 1]
            if w.preferred[k] < 0:
                break
            positions += 2
        w.pending[0] = lines[i, 0]
        w.frames[0, _END] = 1
        w.frames[0, _QUIET_ORIGIN] = -1
        r[_DEPTH] = r[_CUTS] = 0
        r[_SALT] += 1
        charged += positions
        if _advance(t, w, positions) != _PAUSED:
            return True, charged
    return False, charged


@kernel
def _advance_unrefuted(
    t: Tables, w: _Stack, replies: _Stack, lines: Moves, positions: int
) -> tuple[int, int, int]:
    """Like `_advance`, but pass over each end of the turn after which one of `lines` wins.

    Returns:
        The result of `_advance`, the positions to charge, and the latest such winner or -1.
    """
    charged, winner = int64(0), int64(-1)
    while charged < positions:
        depth = _advance(t, w, positions - charged)
        charged += w.registers[_POSITIONS]
        end = w.rows[depth]
        if depth == _PAUSED or len(lines) == 0 or end[WINNER] >= 0:
            return depth, charged, winner
        wins, retried = _retry_wins(t, replies, end, lines)
        charged += retried
        if not wins:
            return depth, charged, winner
        winner = int64(end[SEAT])
    return int64(_PAUSED), charged, winner


@dataclass(slots=True)
class Threats:
    """Turns with which the next player wins. One of them usually refutes most ends of a turn.

    Attributes:
        lines: One row of moves for each turn, newest first and padded with -1.
        winner: The seat that won after the latest refuted end, if any.
    """

    lines: Moves = field(default_factory=lambda: np.zeros((0, MAX_DEPTH + 1), np.int64))
    winner: int | None = None

    def add(self, line: Sequence[int]) -> None:
        """Add a turn, and forget the oldest if there are too many to retry."""
        row = np.pad(np.array(line, np.int64), (0, MAX_DEPTH + 1 - len(line)), constant_values=-1)
        self.lines = np.vstack((row, self.lines))[:_MAX_THREATS]


def _allocate_stack(t: Tables) -> _Stack:
    return _Stack(
        registers=np.zeros(_FATAL + 1, np.int64),
        frames=np.zeros((MAX_DEPTH + 1, _HASH + 1), np.int64),
        rows=np.zeros((MAX_DEPTH + 1, t.state_size), np.int16),
        starts=np.zeros(t.max_moves, np.int64),
        pending=np.zeros(t.max_moves + _PENDING_MOVES, np.int64),
        preferred=np.zeros(MAX_DEPTH + 1, np.int64),
        explored=np.zeros(_EXPLORED_SLOTS, np.int64),
        quiet=new_quiet_patterns(t),
        scratch=new_scratch(t),
    )


class TurnWalker:
    """The buffers for one walk at a time, under one set of rules."""

    def __init__(self, tables: Tables) -> None:
        self._tables = pin(tables)
        self._stack = pin(_allocate_stack(tables))

    @cached_property
    def _replies(self) -> _Stack:
        return pin(_allocate_stack(self._tables))

    @property
    def is_complete(self) -> bool:
        """Whether the latest walk has covered every turn."""
        registers = self._stack.registers
        return bool(registers[_DEPTH] < 0 and registers[_CUTS] == 0)

    @property
    def line(self) -> tuple[int, ...]:
        """The first move and the decisions that lead to the latest position of the walk."""
        return tuple(self._stack.frames[: self._stack.registers[_DEPTH] + 1, _MOVE].tolist())

    def walk(
        self,
        row: Row,
        moves: Sequence[int],
        goal: int,
        allowance: Allowance,
        *,
        limits: MoveLimits = NO_LIMITS,
        preferred: Sequence[int] = (),
        max_captures: Iterable[int] = (MAX_DEPTH,),
        threats: Threats | None = None,
    ) -> Iterator[Row]:
        """Yield the positions that reach `goal`. Each is valid until the next is requested.

        Args:
            row: The position, which is not modified.
            moves: The legal moves to start with, other than a swap. The last is tried first.
            goal: `TURN_END`, `WIN` or `MOVEMENT_END`.
            allowance: Is charged for the positions, and ends the walk when it is spent.
            limits: Applies to the moves after the first.
            preferred: Later moves to try first wherever they are legal.
            max_captures: The chosen captures per turn, for each pass of iterative deepening.
            threats: For `TURN_END`, skips the positions in which one of these turns wins, perhaps
                with small changes. The caller may add turns between positions.
        """
        w, registers = self._stack, self._stack.registers
        w.rows[0] = row
        hints = [*preferred[:MAX_DEPTH], -1]
        w.preferred[: len(hints)] = hints
        registers[_SALT] += 1  # This empties `explored`.
        registers[_GOAL] = goal
        registers[_OMITTED] = sum(1 << kind for kind in limits.omitted_kinds)
        registers[_FATAL] = sum(1 << kind for kind in limits.fatal_kinds)
        for captures in max_captures:
            w.pending[: len(moves)] = moves
            w.frames[0, _END] = len(moves)
            w.frames[0, _QUIET_ORIGIN] = -1
            registers[_DEPTH] = registers[_CUTS] = 0
            registers[_MAX_CAPTURES] = captures
            while registers[_DEPTH] >= 0:
                if allowance.is_spent():
                    return
                if (depth := self._visit(allowance, threats)) != _PAUSED:
                    yield w.rows[depth]
            if self.is_complete:
                return

    def _visit(self, allowance: Allowance, threats: Threats | None) -> int:
        """Walk until the next goal or poll, and return the result of `_advance`."""
        t, w = self._tables, self._stack
        positions = min(allowance.positions, _POSITIONS_PER_POLL)
        if threats is None:
            depth = _advance(t, w, positions)
            allowance.positions -= int(w.registers[_POSITIONS])
            return depth
        depth, charged, winner = _advance_unrefuted(t, w, self._replies, threats.lines, positions)
        allowance.positions -= charged
        if winner >= 0:
            threats.winner = winner
        return depth
