"""Replay a recorded game under the current rules and build its training samples.

A sample's policy target is the recorded move, and its value target is the replayed outcome. Moves
by random players get no policy target. Moves that the conversion adds produce no sample.
"""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, cast

import numpy as np

from ringrift.engine import moves
from ringrift.engine.config import Config, quote_truncated
from ringrift.engine.kernels import (
    INCOMPLETE,
    apply_move,
    choose,
    legal_moves,
    list_choices,
    next_choice_for_move,
    ranking,
)
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.moves import KIND_MASK
from ringrift.engine.notation import format_move
from ringrift.engine.state import (
    CAPTURE,
    MOVEMENT,
    PEND,
    PEND_NONE,
    PHASE,
    PHASE_NAMES,
    RING_PLACEMENT,
    SEAT,
    TERRITORY_PROCESSING,
    TURN,
    WINNER,
    Row,
    new_scratch,
    new_state,
    tables_for,
)
from ringrift.train.data.archive import web_rules
from ringrift.train.data.archive.errors import RejectedGameError
from ringrift.train.data.archive.matching import MoveMatcher
from ringrift.train.data.archive.records import RecordedGame, RecordedMove
from ringrift.train.data.shards import PackedGame, PackedRows

Ending = Literal["exact", "completed", "truncated"]
"""Whether a game ends with its record, after added moves, or before its record does."""

PLAYER_NAME: Final = "recorded"
"""The entry of `GameRecord.models` for converted games."""
MAX_ADDED_MOVES: Final = 32
"""Maximum number of moves added in a row. A turn without an action has at most four."""
MAX_ENDINGS_TRIED: Final = 256
"""Maximum number of move sequences tried to finish a record's last turn."""

_SKIP_PHASES: Final = {
    "skip_placement": RING_PLACEMENT,
    "skip_capture": CAPTURE,
    "skip_recovery": MOVEMENT,
    "skip_territory_processing": TERRITORY_PROCESSING,
}
_PASSES: Final = frozenset(
    {
        moves.SKIP_PLACEMENT,
        moves.NO_PLACEMENT,
        moves.SKIP_CAPTURE,
        moves.NO_MOVEMENT,
        moves.SKIP_RECOVERY,
        moves.NO_LINE,
        moves.SKIP_TERRITORY,
        moves.NO_TERRITORY,
    }
)
_MAX_CACHED_NOTATIONS: Final = 20_000

_Sample = tuple[int, int, bytes, int]
"""Tuple of (step, part, int32 policy indices or nothing, index of the recorded choice)."""


@dataclass(frozen=True, slots=True)
class ConvertedGame:
    """A finished game for an archive shard. It is numbered when the shard is written."""

    config: str
    swap: bool
    ending: Ending
    packed: PackedGame


def compute_fingerprint(config: str, notation: Sequence[str]) -> bytes:
    """Return 16 bytes that identify a game by its moves, whatever format it came from."""
    return hashlib.sha256("\n".join((config, *notation)).encode()).digest()[:16]


def specialize[Kernel: Callable[..., Any]](kernel: Kernel, *arguments: object) -> Kernel:
    """Return a kernel's entry point for the types of `arguments`, which it no longer checks.

    Resolving the types of `Tables` and `Scratch` takes ten times as long as a typical call.
    """
    dispatcher = cast(Any, kernel)
    if not hasattr(dispatcher, "compile"):  # JIT compilation is disabled.
        return kernel
    return dispatcher.compile(tuple(dispatcher.typeof_pyval(value) for value in arguments))


class Converter:
    """Converts the games of one game configuration. Instances are not thread-safe."""

    def __init__(self, config: Config) -> None:
        self._config = config
        t = self._tables = tables_for(config)
        scratch = self._scratch = new_scratch(t)
        state = self._state = new_state(t)
        buffer = self._buffer = np.zeros(t.max_moves, np.int64)
        self._action_buffer = np.zeros(t.max_moves, "<i4")
        self._legal_moves = specialize(legal_moves, t, state, buffer, scratch)
        self._apply_move = specialize(apply_move, t, state, 0, scratch)
        self._write_actions = specialize(write_actions, t, state, buffer, 0, self._action_buffer)
        self._matcher = MoveMatcher(config)
        self._notations: dict[int, str] = {}
        self._count = 0
        self._moves: list[str] = []
        self._samples: list[_Sample] = []
        self._random_seats = frozenset[int]()
        self._is_web_export = False
        self._has_web_rules = False

    def convert(self, game: RecordedGame) -> ConvertedGame:
        """Replay a game to its end under the current rules, or raise RejectedGameError."""
        swap = game.config.players == 2 and any(move.name == "swap_sides" for move in game.moves)
        self._state = new_state(self._tables, swap)
        self._moves, self._samples, self._random_seats = [], [], game.random_seats
        self._is_web_export = game.is_web_export
        self._has_web_rules = game.has_web_rules
        self._list_moves()
        ending: Ending = "exact"
        for move in game.moves:
            if move.name in _SKIP_PHASES:
                self._replay_skip(move)
            elif not self._replay_action(move):
                if game.has_web_rules:
                    web_rules.check_early_victory(game.config, self._state)
                ending = "truncated"
                break
        if self._count and self._finish_turn(game.winner):
            ending = "completed"
        return ConvertedGame(game.config.name, swap, ending, self._pack())

    def _replay_action(self, move: RecordedMove) -> bool:
        """Play a recorded move, passing until it is legal. Return False if the game ends first."""
        state = self._state
        for _ in range(MAX_ADDED_MOVES):
            if self._count == 0:
                return False
            if self._count == 1 and (code := self._buffer.item(0)) in _PASSES:
                self._play(code)
                continue
            if move.player is None or move.player == state.item(SEAT) + 1:
                index = self._matcher.find(move, state, self._buffer[: self._count])
                if index is not None:
                    self._play_recorded(index)
                    return True
                if self._has_web_rules:
                    web_rules.check_moved_stack(self._config, state, move)
            if (index := self._find_pass()) is None:
                break
            self._play(self._buffer.item(index))
        if self._has_web_rules:
            web_rules.check_unclaimed_line(self._config, self._state)
        raise self._explain_illegal_move(move)

    def _replay_skip(self, move: RecordedMove) -> None:
        """Play a recorded skip, or ignore it if the current rules do not offer that choice."""
        state = self._state
        for _ in range(MAX_ADDED_MOVES):
            index = self._find_pass()
            if index is None:
                return
            is_mover = move.player is None or move.player == state.item(SEAT) + 1
            if is_mover and state.item(PHASE) == _SKIP_PHASES[move.name]:
                self._play_recorded(index)
                return
            if self._count > 1:
                return
            self._play(self._buffer.item(index))

    def _finish_turn(self, winner: int | None) -> bool:
        """End the game by finishing the turn, and return whether that needed more than passes.

        Old records stop at the winning move, usually before the elimination that pays for it. Moves
        are added only to a turn that has begun, and only if they lead to the recorded winner.
        """
        start, length, turn = self._state.copy(), len(self._moves), self._state.item(TURN)
        self._pass_to_end_of_turn(turn)
        if self._count == 0:
            return False
        if self._has_web_rules:
            web_rules.check_unclaimed_line(self._config, self._state)
        pending = [] if winner is None or start[PHASE] == RING_PLACEMENT else [list[int]()]
        for _ in range(MAX_ENDINGS_TRIED):
            if not pending:
                break
            added = pending.pop()
            self._state[:] = start
            del self._moves[length:]
            self._list_moves()
            for code in added:
                self._play(code)
            if self._state[TURN] == turn:
                pending += [[*added, code] for code in self._buffer[: self._count][::-1].tolist()]
            self._pass_to_end_of_turn(turn)
            if self._count == 0 and self._state[WINNER] + 1 == winner:
                return True
        raise RejectedGameError("unfinished", f"no winner after {length} moves")

    def _pass_to_end_of_turn(self, turn: int) -> None:
        """Decline the remaining choices of a turn, then play any passes that are forced."""
        for _ in range(MAX_ADDED_MOVES):
            index = self._find_pass()
            if index is None or (self._count > 1 and self._state[TURN] != turn):
                return
            self._play(self._buffer.item(index))

    def _find_pass(self) -> int | None:
        # A pass is listed last, except that `swap_sides` may follow it.
        for index in range(max(0, self._count - 2), self._count):
            if self._buffer.item(index) in _PASSES:
                return index
        return None

    def _explain_illegal_move(self, move: RecordedMove) -> RejectedGameError:
        state = self._state
        unpaid = state[PEND] != PEND_NONE and move.name != "eliminate_rings_from_stack"
        reason = "missing_payment" if unpaid else "illegal_move"
        return RejectedGameError(
            "omitted_moves" if self._is_web_export else reason,
            f"{quote_truncated(move.name)} is not legal for seat {state[SEAT] + 1} in "
            f"{PHASE_NAMES[state[PHASE]]} on turn {state[TURN]}",
        )

    def _play_recorded(self, index: int) -> None:
        code = self._buffer.item(index)
        if moves.RECOVER_LINE <= code & KIND_MASK <= moves.SKIP_RECOVERY:
            self._add_recovery_samples(code)
        elif self._count > 1:
            self._add_sample(self._state, self._count, index, 0)
        self._play(code)

    def _add_recovery_samples(self, code: int) -> None:
        """Add a sample for each part of a recovery that has a choice, as search would see it."""
        t, state, part = self._tables, self._state.copy(), 0
        while True:
            count = list_choices(t, state, self._buffer, self._scratch)
            choice = next_choice_for_move(t, state, code)
            if count > 1:
                self._add_sample(state, count, self._buffer[:count].tolist().index(choice), part)
            if choose(t, state, choice, self._scratch) != INCOMPLETE:
                return
            part += 1

    def _add_sample(self, state: Row, count: int, chosen: int, part: int) -> None:
        actions = b""
        if state.item(SEAT) + 1 not in self._random_seats:
            self._write_actions(self._tables, state, self._buffer, count, self._action_buffer)
            actions = self._action_buffer[:count].tobytes()
        self._samples.append((len(self._moves), part, actions, chosen))

    def _play(self, code: int) -> None:
        text = self._notations.get(code)
        if text is None:
            text = format_move(self._tables, self._state, code, self._scratch)
            # A region's notation depends on the position.
            if code & KIND_MASK != moves.REGION and len(self._notations) < _MAX_CACHED_NOTATIONS:
                self._notations[code] = text
        self._moves.append(text)
        self._apply_move(self._tables, self._state, code, self._scratch)
        self._list_moves()

    def _list_moves(self) -> None:
        self._count = self._legal_moves(self._tables, self._state, self._buffer, self._scratch)

    def _pack(self) -> PackedGame:
        players, winner = self._tables.players, int(self._state[WINNER])
        ranks = np.zeros(players, np.int64)
        ranking(self._tables, self._state, ranks)
        return PackedGame(
            number=0,
            opened=0,
            opening_turns=None,
            moves=tuple(self._moves),
            models=(PLAYER_NAME,),
            winner=winner,
            ranking=tuple(ranks.tolist()),
            rows=_pack_samples(self._samples, players, winner),
        )


def _pack_samples(samples: Sequence[_Sample], players: int, winner: int) -> PackedRows:
    steps, parts, actions, chosen = zip(*samples, strict=True)
    choices = np.array([len(indices) for indices in actions], "<i4") // 4
    has_policy = choices > 0
    played = (np.cumsum(choices) - choices + chosen)[has_policy]
    visits, policy = np.zeros(choices.sum(), "<i4"), np.zeros(choices.sum(), "<f2")
    visits[played], policy[played] = 1, 1.0
    values = (np.arange(players) == winner).astype("<f4").tobytes() * len(samples)
    return PackedRows(
        steps=np.array(steps, "<i4").tobytes(),
        parts=np.array(parts, "<i4").tobytes(),
        models=bytes(4 * len(samples)),
        full=has_policy.tobytes(),
        simulations=bytes(4 * len(samples)),
        choices=choices.tobytes(),
        actions=b"".join(actions),
        policy=policy.tobytes(),
        visits=visits.tobytes(),
        root_values=values,
        raw_values=values,
        surprises=np.full(len(samples), np.nan, "<f4").tobytes(),
    )
