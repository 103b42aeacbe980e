"""Check whether a turn can be finished without letting the next player win in one turn."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.kernels import position_hash
from ringrift.engine.state import SEAT, WINNER, Row, Tables
from ringrift.train.tactics.walk import (
    MAX_DEPTH,
    TURN_END,
    Allowance,
    MoveLimits,
    Threats,
    TurnWalker,
)
from ringrift.train.tactics.wins import WinFinder, WinSearch

QUESTIONS_PER_DECISION = 4
"""The limit on the work for one decision, as a multiple of `WinFinder.max_positions`."""
_CAPTURE_LIMITS = (2, 4, MAX_DEPTH)
_MAX_CACHED_REPLIES = 1024


@dataclass(slots=True)
class Verdicts:
    """What is known about the moves of one decision. Other moves are unchecked or unclear.

    Attributes:
        allowance: The remaining work.
        safe: The moves that start a turn after which no win was found for another player.
        lost: The moves after which another player can always win, with that player's seat.
        threats: The winning replies.
    """

    allowance: Allowance
    safe: list[int] = field(default_factory=list[int])
    lost: dict[int, int] = field(default_factory=dict[int, int])
    threats: Threats = field(default_factory=Threats)


class SafetyChecker:
    """Classifies moves under one set of rules. It is not thread-safe."""

    def __init__(self, tables: Tables, finder: WinFinder) -> None:
        self._tables = pin(tables)
        self._finder = finder
        self._walker = TurnWalker(tables)
        # The decisions of one turn usually plan to reach the same position.
        self._replies: dict[int, WinSearch] = {}

    def begin(self, stopping: Callable[[], bool]) -> Verdicts:
        """Return the empty verdicts of a new decision."""
        return Verdicts(Allowance(QUESTIONS_PER_DECISION * self._finder.max_positions, stopping))

    def check(
        self, row: Row, move: int, plan: Sequence[int], limits: MoveLimits, verdicts: Verdicts
    ) -> None:
        """Add a move to `verdicts`, unless it stays unclear. Try the moves of `plan` first."""
        total, threats = verdicts.allowance, verdicts.threats
        # One move's capture chains must leave some of the allowance for the other moves.
        granted = min(total.positions, self._finder.max_positions)
        allowance = Allowance(granted, total.stopping)
        threats.winner = None
        for end in self._walker.walk(
            row,
            [move],
            TURN_END,
            allowance,
            limits=limits,
            preferred=plan,
            max_captures=_CAPTURE_LIMITS,
            threats=threats,
        ):
            threats.winner = self._find_winner(end, allowance, threats)
            if threats.winner is None or threats.winner == row[SEAT]:
                verdicts.safe.append(move)
                break
        else:
            if threats.winner is not None and self._walker.is_complete:
                verdicts.lost[move] = threats.winner
        total.positions -= granted - allowance.positions

    def _find_winner(self, end: Row, allowance: Allowance, threats: Threats) -> int | None:
        """Return the seat that has won or can win in the next turn, if any."""
        if end[WINNER] >= 0:
            return int(end[WINNER])
        reply = self._find_reply(end, allowance.stopping)
        # A cached reply is charged too, so that the verdicts do not depend on earlier calls.
        allowance.positions -= reply.positions
        if not reply.line:
            return None
        threats.add(reply.line)
        return int(end[SEAT])

    def _find_reply(self, end: Row, stopping: Callable[[], bool]) -> WinSearch:
        key = int(position_hash(self._tables, end))
        reply = self._replies.get(key) or self._finder.find(end, stopping=stopping)
        if len(self._replies) == _MAX_CACHED_REPLIES:
            self._replies.clear()
        if not stopping():
            self._replies[key] = reply
        return reply
