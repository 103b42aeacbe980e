"""Select the legal moves that the web game accepts, and avoid those that stall or freeze it."""

import logging
from enum import IntEnum, auto

from ringrift.engine import moves
from ringrift.engine.compiler.by_address import pin
from ringrift.engine.kernels import new_scratch
from ringrift.engine.moves import KIND_MASK
from ringrift.engine.notation import format_move, parse_move
from ringrift.engine.state import SEAT, STACKS
from ringrift.serve.webgame.moves import MoveWriter
from ringrift.serve.webgame.positions import WebPosition
from ringrift.train.data.replay import Referee
from ringrift.train.tactics.walk import MOVEMENT_END, Allowance, MoveLimits, TurnWalker

_MOVES_BEFORE_LINES = (
    moves.PLACE,
    moves.SKIP_PLACEMENT,
    moves.MOVE,
    moves.CAPTURE_FIRST,
    moves.CAPTURE_NEXT,
    moves.SKIP_CAPTURE,
    moves.SKIP_RECOVERY,
    *moves.RECOVERY_KINDS,
)
_UNLISTED_BY_SERVER = (
    moves.SKIP_CAPTURE,
    moves.SKIP_RECOVERY,
    moves.RECOVER_FALLBACK,
    moves.RECOVER_STRIKE,
)
_COUNT_SHIFT = 15  # the ring count is the last field of a placement
_MAX_FREEZE_CHECKS = 200
"""Positions to examine per move. Chains of captures can branch without a useful bound."""
_MAX_THOROUGH_CHECKS = 100_000
"""Positions to examine in all if that finds no safe move."""

_logger = logging.getLogger(__name__)


class _Risk(IntEnum):
    """A move's harm, in increasing order. A stall stops one game, and a freeze stops all games."""

    NONE = auto()
    STALL = auto()
    POSSIBLE_FREEZE = auto()
    FREEZE = auto()


class WebReferee:
    """What the caller does with each legal move of one position.

    Attributes:
        limits: The moves that a plan for the rest of the turn cannot rely on.
    """

    def __init__(self, position: WebPosition) -> None:
        self._position = position
        self._tables = pin(position.game.tables)
        self._row = position.game.row
        self._referee = Referee(self._tables)
        self._scratch = pin(new_scratch(self._tables))
        self._walker = TurnWalker(self._tables)
        # Both callers loop forever when a computer player must choose how to collapse an overlength
        # line.
        fatal = (moves.LINE_WHOLE, *([moves.LINE] if position.has_only_overlength_lines else []))
        omitted = tuple(moves.RECOVERY_KINDS) if position.is_sandbox else _UNLISTED_BY_SERVER
        self.limits = MoveLimits(omitted, fatal)

    def list_accepted(self) -> list[int]:
        """Return the codes of the legal moves that the caller offers."""
        legal: list[int] = self._referee.legal_moves(self._row).tolist()
        # Both callers list a cell only if a single ring can be placed on it.
        singles = {move for move in legal if move & KIND_MASK == moves.PLACE and _count(move) == 1}
        accepts = self._is_listed_by_sandbox if self._position.is_sandbox else _is_listed_by_server
        return [
            move
            for move in legal
            if accepts(move)
            and (move & KIND_MASK != moves.PLACE or _with_one_ring(move) in singles)
        ]

    def list_playable(self) -> list[int]:
        """Return the accepted moves that are safe or, if there are none, the least harmful."""
        risks = {move: self._assess(move, _MAX_FREEZE_CHECKS) for move in self.list_accepted()}
        if min(risks.values(), default=None) == _Risk.POSSIBLE_FREEZE:
            unclear = [move for move, risk in risks.items() if risk == _Risk.POSSIBLE_FREEZE]
            checks = max(_MAX_FREEZE_CHECKS, _MAX_THOROUGH_CHECKS // len(unclear))
            risks |= {move: self._assess(move, checks) for move in unclear}
        lowest = min(risks.values(), default=_Risk.NONE)
        if lowest >= _Risk.POSSIBLE_FREEZE:
            _logger.warning(
                "Found no move that avoids an overlength line, so the web game may freeze and need "
                "a restart. Position: %s",
                self._position.game.state,
            )
        return [move for move, risk in risks.items() if risk == lowest]

    def list_candidates(self) -> list[int]:
        """Return `list_playable`, but with every accepted placement, even if it is not safe.

        Checking all placements takes 50 ms on a large board, and nearly all of them are safe. The
        caller checks only the chosen move, with `is_safe`.
        """
        return [
            move
            for move in self.list_accepted()
            if move & KIND_MASK == moves.PLACE
            or self._assess(move, _MAX_FREEZE_CHECKS) == _Risk.NONE
        ] or self.list_playable()

    def is_safe(self, move: str) -> bool:
        """Return whether a legal move, in canonical notation, neither stalls nor freezes."""
        code = parse_move(self._tables, self._row, move)
        return self._assess(code, _MAX_FREEZE_CHECKS) == _Risk.NONE

    def _is_listed_by_sandbox(self, move: int) -> bool:
        match move & KIND_MASK:
            case moves.PLACE:
                return _count(move) == 1
            case moves.SKIP_TERRITORY:
                return not self._position.follows_payment
            case moves.REGION:
                text = format_move(self._tables, self._row, move, self._scratch)
                return MoveWriter(self._position).find_border_seat(text.split(" ")[1]) is not None
            case _:
                return True

    def _assess(self, move: int, max_checks: int) -> _Risk:
        if move & KIND_MASK in _MOVES_BEFORE_LINES:
            ends = self._walker.walk(
                self._row, [move], MOVEMENT_END, Allowance(max_checks), limits=self.limits
            )
            if next(ends, None) is None:
                return _Risk.FREEZE if self._walker.is_complete else _Risk.POSSIBLE_FREEZE
        return _Risk.STALL if self._stalls(move) else _Risk.NONE

    def _stalls(self, move: int) -> bool:
        kind = move & KIND_MASK
        if kind == moves.SKIP_PLACEMENT:
            # Without a stack, only a recovery can follow. The sandbox cannot apply one, and the
            # server refuses some that it lists.
            return self._row[STACKS + self._row[SEAT]] == 0
        return kind in moves.RECOVERY_KINDS and self._position.is_sandbox


def _is_listed_by_server(move: int) -> bool:
    return move & KIND_MASK not in _UNLISTED_BY_SERVER


def _count(placement: int) -> int:
    return placement >> _COUNT_SHIFT


def _with_one_ring(placement: int) -> int:
    return placement & ((1 << _COUNT_SHIFT) - 1) | 1 << _COUNT_SHIFT
