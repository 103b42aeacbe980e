"""Select the legal moves that the web game accepts, and avoid those that stall it."""

from ringrift.engine import moves
from ringrift.engine.kernels import apply_move, new_scratch
from ringrift.engine.moves import KIND_MASK
from ringrift.engine.notation import format_move
from ringrift.engine.state import (
    CAPTURE,
    CHAIN_CAPTURE,
    LINE_PROCESSING,
    PHASE,
    SEAT,
    STACKS,
    Row,
)
from ringrift.serve.webgame.moves import MoveWriter
from ringrift.serve.webgame.positions import WebPosition
from ringrift.train.data.replay import Referee

_STACK_MOVES = (moves.MOVE, moves.CAPTURE_FIRST, moves.CAPTURE_NEXT)
_UNLISTED_BY_SERVER = (
    moves.SKIP_CAPTURE,
    moves.SKIP_RECOVERY,
    moves.RECOVER_FALLBACK,
    moves.RECOVER_STRIKE,
)
_COUNT_SHIFT = 15  # the ring count is the last field of a placement
_MAX_STALL_CHECKS = 2_000
"""Positions to examine per request. Chains of captures can branch without a useful bound."""


class WebReferee:
    """What the caller does with each legal move of one position."""

    def __init__(self, position: WebPosition) -> None:
        self._position = position
        self._tables = position.game.tables
        self._row = position.game.row
        self._referee = Referee(self._tables)
        self._scratch = new_scratch(self._tables)
        self._checks_left = _MAX_STALL_CHECKS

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
        """Return the accepted moves that do not stall the game, or all of them if each one does."""
        accepted = self.list_accepted()
        return [move for move in accepted if not self._stalls(move)] or accepted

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

    def _stalls(self, move: int) -> bool:
        kind = move & KIND_MASK
        if kind in _STACK_MOVES or kind == moves.SKIP_CAPTURE:
            return self._forces_overlength_line(self._row, move)
        if kind == moves.SKIP_PLACEMENT:
            # Without a stack, only a recovery can follow. The sandbox cannot apply one, and the
            # server refuses some that it lists.
            return self._row[STACKS + self._row[SEAT]] == 0
        return kind in moves.RECOVERY_KINDS and self._position.is_sandbox

    def _forces_overlength_line(self, row: Row, move: int) -> bool:
        """Return whether every way to finish the captures after `move` forms an overlength line.

        Both callers loop for ever when a computer player must choose how to collapse one.
        """
        self._checks_left -= 1
        if self._checks_left < 0:
            return False
        after = row.copy()
        apply_move(self._tables, after, move, self._scratch)
        following: list[int] = self._referee.legal_moves(after).tolist()
        if after[PHASE] == LINE_PROCESSING:
            return any(each & KIND_MASK == moves.LINE_WHOLE for each in following)
        if after[PHASE] not in (CAPTURE, CHAIN_CAPTURE):
            return False
        if not self._position.is_sandbox:
            following = [each for each in following if _is_listed_by_server(each)]
        return all(self._forces_overlength_line(after, each) for each in reversed(following))


def _is_listed_by_server(move: int) -> bool:
    return move & KIND_MASK not in _UNLISTED_BY_SERVER


def _count(placement: int) -> int:
    return placement >> _COUNT_SHIFT


def _with_one_ring(placement: int) -> int:
    return placement & ((1 << _COUNT_SHIFT) - 1) | 1 << _COUNT_SHIFT
