"""Correct the choice of a search with the engine's exact answers about one turn.

A win is one of thousands of ways to finish a turn, so even a long search can overlook it.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from ringrift.engine.moves import SWAP_SIDES
from ringrift.engine.notation import format_move
from ringrift.engine.state import ELIM, MARKERS, SEAT, TERR, Row, Tables
from ringrift.player.analysis import Analysis, RankedMove
from ringrift.player.levels import MIN_TACTICAL_SIMULATIONS
from ringrift.player.options import SearchOptions
from ringrift.player.search import PositionSearch
from ringrift.train.tactics.safety import SafetyChecker, Verdicts
from ringrift.train.tactics.wins import WinFinder

RankMoves = Callable[[Sequence[int]], Analysis]
"""Searches the given moves of the position."""

OPENING_PROGRESS_PER_SEAT = 10
"""The markers, territory and eliminated rings per seat that end the first turns of a game.

Each turn adds at least one. Positions from notation or from the web game have no turn number.
"""
_MAX_DECLINED_WINS = 8
_SAFE_ALTERNATIVES = 4
"""The safe moves to search again. Proving each of them safe takes a whole enumeration."""
_SAFETY_TIME_SHARE = 0.2
"""Without a share of the time limit, a busy server would never check its moves."""


class Tactics:
    """One-turn tactics under one set of rules. It is not thread-safe."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._finder = WinFinder(tables)
        self._checker = SafetyChecker(tables, self._finder)

    def analyze(
        self,
        row: Row,
        options: SearchOptions,
        moves: Sequence[int],
        rank: RankMoves,
        search: PositionSearch,
    ) -> Analysis:
        """Rank `moves` with the tactics that `options` calls for. `rank` must use `search`."""
        if options.avoids_early_wins and self._is_early(row):
            return self._avoid_win(row, options, moves, rank)
        if options.simulations < MIN_TACTICAL_SIMULATIONS:
            return rank(moves)
        if line := self._find_win(row, options, moves):
            move = RankedMove(format_move(self._tables, row, line[0]), 1.0, options.simulations)
            return Analysis((move,), self._award_win(int(row[SEAT])), forced=False)
        with options.deadline.reserve(_SAFETY_TIME_SHARE):
            analysis = rank(moves)
        ordered = _order_moves(moves, search)
        best = self._find_best(row, ordered, analysis)
        if best == SWAP_SIDES:  # The opponent gets this position, which has no win.
            return analysis
        verdicts = self._checker.begin(options.deadline.has_passed)
        self._checker.check(row, best, search.find_plan(best), options.limits, verdicts)
        if verdicts.safe or not (verdicts.lost or verdicts.threats.lines.size):
            return analysis
        for move in (each for each in ordered if each not in (best, SWAP_SIDES)):
            if len(verdicts.safe) == _SAFE_ALTERNATIVES or verdicts.allowance.is_spent():
                break
            self._checker.check(row, move, search.find_plan(move), options.limits, verdicts)
        if remaining := _list_best_chances(moves, verdicts):
            return analysis if best in remaining else rank(remaining)
        lost = tuple(replace(move, win_probability=0.0) for move in analysis.moves)
        return Analysis(lost, self._award_win(verdicts.lost[best]), forced=False)

    def _find_win(self, row: Row, options: SearchOptions, moves: Sequence[int]) -> tuple[int, ...]:
        return self._finder.find(row, moves, options.limits, options.deadline.has_passed).line

    def _award_win(self, winner: int) -> tuple[float, ...]:
        return tuple(float(seat == winner) for seat in range(self._tables.players))

    def _find_best(self, row: Row, moves: Sequence[int], analysis: Analysis) -> int:
        """Return the best move's code. `parse_move` would format a thousand moves to find it."""
        best = analysis.moves[0].move
        return next(move for move in moves if format_move(self._tables, row, move) == best)

    def _is_early(self, row: Row) -> bool:
        players = self._tables.players
        progress = sum(int(row[at : at + players].sum()) for at in (MARKERS, TERR, ELIM))
        return progress < OPENING_PROGRESS_PER_SEAT * players

    def _avoid_win(
        self, row: Row, options: SearchOptions, moves: Sequence[int], rank: RankMoves
    ) -> Analysis:
        """Choose again while the chosen move prepares a win."""
        analysis = rank(moves)
        for _ in range(min(len(moves) - 1, _MAX_DECLINED_WINS)):
            chosen = self._find_best(row, moves, analysis)
            if not self._find_win(row, options, [chosen]):
                break
            moves = [move for move in moves if move != chosen]
            analysis = rank(moves)
        return analysis


def _order_moves(moves: Sequence[int], search: PositionSearch) -> list[int]:
    """Return the most promising moves first. Those that search splits into parts come last."""
    offered = set(moves)
    searched = [choice for choice in search.list_choices() if choice in offered]
    return list(dict.fromkeys((*searched, *moves)))


def _list_best_chances(moves: Sequence[int], verdicts: Verdicts) -> list[int]:
    """Return the safe moves or, if none is known, those that are not known to lose."""
    if verdicts.safe:
        return [move for move in moves if move in verdicts.safe or move == SWAP_SIDES]
    return [move for move in moves if move not in verdicts.lost]
