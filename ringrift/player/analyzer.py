"""Rank the whole moves of a position with one network under one set of rules."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.kernels import choose, new_scratch, next_choice_for_move
from ringrift.engine.moves import KIND_MASK, RECOVERY_KINDS, SWAP_SIDES
from ringrift.engine.notation import format_move
from ringrift.engine.state import SEAT, SWAP, WINNER, Row, Tables
from ringrift.player.analysis import DEFAULT_SIMULATIONS, Analysis, RankedMove
from ringrift.player.first_turn import analyze_first_turn, is_first_turn
from ringrift.player.options import SearchOptions
from ringrift.player.pie_rule import add_swap
from ringrift.player.search import (
    AnyNetwork,
    PositionSearch,
    RankedChoice,
    ReserveTree,
    create_win_evaluator,
)
from ringrift.player.tactics import Tactics
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import make_value_function


class Analyzer:
    """The evaluator, search tree and buffers for one set of rules. It is not thread-safe.

    Args:
        network: The network, which is copied.
        tables: The rules of the positions to analyze.
        reserve_tree: Limits the tree's size, and with it the search budget.
    """

    def __init__(self, network: AnyNetwork, tables: Tables, reserve_tree: ReserveTree) -> None:
        self._tables = tables
        self._reserve_tree = reserve_tree
        self._evaluator = create_win_evaluator(network, tables)
        self._evaluate = make_value_function(tables, self._evaluator)
        self._search = PositionSearch(tables, self._evaluator, DEFAULT_SIMULATIONS, reserve_tree)
        self._referee = Referee(tables)
        self._tactics = Tactics(tables)
        self._scratch = pin(new_scratch(tables))

    def analyze(
        self, row: Row, options: SearchOptions, moves: Sequence[int] | None = None
    ) -> Analysis:
        """Analyze a position, which is not modified.

        Args:
            row: The position.
            options: The budget, noise and time limit.
            moves: The codes of the legal moves to choose from, at least one. The default is all.
        """
        options = replace(options, simulations=self._allocate_tree(options.simulations))
        legal: list[int] = self._referee.legal_moves(row).tolist()
        if not legal:
            return Analysis((), self._read_result(row), forced=False)
        rank = partial(self._analyze_moves, row, options, legal)
        analysis = self._tactics.analyze(row, options, moves or legal, rank, self._search)
        return replace(analysis, forced=len(legal) == 1, timed_out=options.deadline.was_reached)

    def _allocate_tree(self, simulations: int) -> int:
        """Prepare a tree for `simulations`, or for as many as fit, and return that number."""
        while simulations > self._search.capacity:
            # A new tree takes no physical memory until it is used.
            search = PositionSearch(self._tables, self._evaluator, simulations, self._reserve_tree)
            if self._reserve_tree(search.tree_bytes):
                self._search = search
            else:
                simulations //= 2
        self._reserve_tree(self._search.tree_bytes)
        return simulations

    def _analyze_moves(
        self, row: Row, options: SearchOptions, legal: Sequence[int], moves: Sequence[int]
    ) -> Analysis:
        precedes_swap = row[SWAP] and row[SEAT] == 0
        if precedes_swap or (options.simulations > 1 and is_first_turn(self._tables, row)):
            return analyze_first_turn(
                self._referee,
                row,
                moves,
                options,
                evaluate=self._evaluate,
                search=self._estimate_seat_1_wins,
            )
        row = row.copy()
        row[SWAP] = 0  # `Search` rejects the flag.
        others = [move for move in moves if move != SWAP_SIDES]
        searched = self._rank_moves(row, options, others or [legal[0]])
        ranked = tuple(
            RankedMove(
                format_move(self._tables, row, move.code, self._scratch),
                move.wins[int(row[SEAT])],
                move.visits,
            )
            for move in searched
        )
        analysis = Analysis(ranked, searched[0].wins, forced=False)
        if len(others) == len(moves):
            return analysis
        return add_swap(analysis, self._estimate_seat_1_wins(row, options), is_required=not others)

    def _rank_moves(
        self, row: Row, options: SearchOptions, moves: Sequence[int]
    ) -> list[RankedChoice]:
        """Search `moves` and return the best first. Recoveries are chosen in parts."""
        if len(moves) == 1:
            return [self._evaluate_move(row, options, moves[0])]
        if {move & KIND_MASK for move in moves}.isdisjoint(RECOVERY_KINDS):
            return self._search.rank(row, options, moves)
        by_choice: dict[int, list[int]] = {}
        for move in moves:
            is_recovery = move & KIND_MASK in RECOVERY_KINDS
            choice = int(next_choice_for_move(self._tables, row, move)) if is_recovery else move
            by_choice.setdefault(choice, []).append(move)
        if len(by_choice) == 1:
            return self._rank_moves(self._apply_part(row, *by_choice), options, moves)
        searched: list[RankedChoice] = []
        for choice in self._search.rank(row, options, by_choice):
            variants = by_choice[choice.code]
            code = variants[0]
            if len(variants) > 1:
                budget = replace(options, simulations=choice.visits) if searched else options
                code = self._rank_moves(self._apply_part(row, choice.code), budget, variants)[
                    0
                ].code
            searched.append(RankedChoice(code, choice.visits, choice.wins))
        return searched

    def _apply_part(self, row: Row, choice: int) -> Row:
        after = row.copy()
        choose(self._tables, after, choice, self._scratch)
        return after

    def _evaluate_move(self, row: Row, options: SearchOptions, move: int) -> RankedChoice:
        """Evaluate the only move by searching the decision that follows it."""
        after = row.copy()
        choices, _ = self._referee.play(after, move)
        if len(choices) == 0:
            return RankedChoice(move, 0, self._read_result(after))
        ranked = self._search.rank(after, options, choices.tolist())
        return RankedChoice(move, sum(choice.visits for choice in ranked), ranked[0].wins)

    def _estimate_seat_1_wins(self, row: Row, options: SearchOptions) -> float:
        decision = row.copy()
        choices, _ = self._referee.apply_forced_moves(decision)
        if len(choices) == 0:
            return float(decision[WINNER] == 0)
        return self._search.estimate(decision, options)

    def _read_result(self, final: Row) -> tuple[float, ...]:
        return tuple(float(seat == final[WINNER]) for seat in range(self._tables.players))
