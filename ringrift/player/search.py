"""Search one position, and report the win probabilities of its choices.

Search maximizes utility, which equals the win probability only with two players. With more, it
includes the final rank, so the win head's outputs are averaged over the same tree as well.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.state import TURN, Row, Tables
from ringrift.player.options import SearchOptions
from ringrift.player.tree_lookup import find_equivalent_row
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import can_fuse
from ringrift.train.games.player import match_budget
from ringrift.train.inference.cpu_layers import optimize_for_cpu
from ringrift.train.inference.kernels.simulations import create_loop
from ringrift.train.inference.quantization import fuse_in_best_precision
from ringrift.train.inference.utilities import compute_utilities
from ringrift.train.network import Network
from ringrift.train.onnx.evaluator import OnnxEvaluator
from ringrift.train.onnx.session import OnnxNetwork
from ringrift.train.search import kernels
from ringrift.train.search.search import Budget, Decision, Search
from ringrift.train.search.tree import DONE, WIN_SHARE, Forest, grow_edge_arrays

Floats = NDArray[np.float32]
ReserveTree = Callable[[int], bool]
"""Takes a tree's size in bytes and makes room for it, or returns False if it is too large."""

MIN_BEST_FIRST_SIMULATIONS = 8
"""With fewer, best-first search rarely tries a second choice, and sequential halving wins."""
MAX_RANKED_CHOICES = 16
EVALUATIONS_PER_POLL = 24
"""The compiled loop checks its deadline this often: every 1 to 4 ms with a `scout` model."""


class WinEvaluator:
    """An evaluator that keeps the win head's output, which `Evaluator` discards.

    Args:
        network: The network, which is copied. It runs on the device of its weights.
        tables: The rules that the lookahead features are computed with.

    Attributes:
        wins: The win probabilities [B, players] of the latest batch, starting with the mover.
        loop: The compiled simulation loop, if it supports the network.
    """

    def __init__(self, network: Network, tables: Tables) -> None:
        self._network = fold_batch_norm(network)
        if self._network.lookahead is not None:
            self._network.lookahead.rules = tables
        self._device = network.policy.weight.device
        is_fused = self._device.type == "cpu" and can_fuse(network.architecture)
        self._fused = fuse_in_best_precision(self._network) if is_fused else None
        if self._device.type == "cpu" and not is_fused:
            self._network = optimize_for_cpu(self._network)
        self.loop = None if self._fused is None else create_loop(self._fused, slots=1)
        self.wins = np.zeros((0, network.architecture.players), np.float32)

    def evaluate(self, planes: Floats) -> tuple[Floats, Floats]:
        return self.evaluate_wanted(planes, None)

    def evaluate_wanted(
        self, planes: Floats, wanted: NDArray[np.int64] | None
    ) -> tuple[Floats, Floats]:
        if self._fused is not None:
            logits, utilities, self.wins = self._fused.evaluate_with_wins(planes, wanted, WIN_SHARE)
            return logits, utilities
        with torch.inference_mode():
            outputs = self._network(torch.as_tensor(planes).to(self._device))
        ranks = None if outputs.ranks is None else outputs.ranks.cpu().numpy()
        utilities, self.wins = compute_utilities(outputs.wins.cpu().numpy(), ranks)
        return outputs.policy.cpu().numpy(), utilities


AnyNetwork = Network | OnnxNetwork
AnyWinEvaluator = WinEvaluator | OnnxEvaluator


def create_win_evaluator(network: AnyNetwork, tables: Tables) -> AnyWinEvaluator:
    if isinstance(network, OnnxNetwork):
        return OnnxEvaluator(network, tables)
    return WinEvaluator(network, tables)


class _WinAppender:
    """An evaluator for `Search(track_wins=True)`."""

    def __init__(self, evaluator: AnyWinEvaluator) -> None:
        self._evaluator = evaluator

    def evaluate(self, planes: Floats) -> tuple[Floats, Floats]:
        return self.evaluate_wanted(planes, None)

    def evaluate_wanted(
        self, planes: Floats, wanted: NDArray[np.int64] | None
    ) -> tuple[Floats, Floats]:
        logits, utilities = self._evaluator.evaluate_wanted(planes, wanted)
        return logits, np.concatenate([utilities, self._evaluator.wins], axis=1)


@dataclass(frozen=True, slots=True)
class RankedChoice:
    """A root choice, its visit count and each seat's win probability after it."""

    code: int
    visits: int
    wins: tuple[float, ...]


def plan_budget(simulations: int) -> Budget:
    """Return the strongest search for a budget, or for 1 simulation only the policy's choice."""
    if simulations >= MIN_BEST_FIRST_SIMULATIONS:
        return Budget(simulations, simulations, "best-first")
    return (match_budget(simulations) if simulations > 1 else None) or Budget(1, 1)


class PositionSearch(Search):
    """A search for one position at a time.

    A search ends early if `reserve_tree` does not allow its tree to grow.

    Attributes:
        capacity: The largest supported number of simulations.
        tree_bytes: The memory allocated for the tree.
    """

    def __init__(
        self, tables: Tables, evaluator: AnyWinEvaluator, capacity: int, reserve_tree: ReserveTree
    ) -> None:
        track_wins = tables.players > 2
        source = _WinAppender(evaluator) if track_wins else evaluator
        super().__init__(tables, source, slots=1, simulations=capacity, track_wins=track_wins)
        self.capacity = capacity
        self._loop = evaluator.loop
        self._reserve_tree = reserve_tree
        self.tree_bytes, self._edge_bytes = self._measure_tree()

    def _measure_tree(self) -> tuple[int, int]:
        """Return the allocated size of the tree, and the part that its edges take."""
        f = self._forest
        arrays = [getattr(f, name) for name in Forest._fields if name != "c_scale"]
        edge_arrays = [array for array in arrays if array.shape == f.move.shape]
        return sum(array.nbytes for array in arrays), sum(array.nbytes for array in edge_arrays)

    def _select_leaves(self, low: int, high: int) -> None:
        scratch = self._scratches[0]
        while edges := kernels.select_leaves(self._forest, self._tables, scratch, low, high):
            self._grow_or_stop(edges)

    def _grow_or_stop(self, edges: int) -> None:
        # The edges are copied to arrays of twice the size.
        if not self._reserve_tree(self.tree_bytes + 2 * self._edge_bytes):
            self.cut_short(0)
            return
        self._forest = grow_edge_arrays(self._forest, edges)
        self.tree_bytes, self._edge_bytes = self._measure_tree()
        self._reserve_tree(self.tree_bytes)

    def _advance(self) -> bool:
        """Evaluate the root, or else some leaves. Return whether the search is finished."""
        if self._loop is None:
            return bool(self.step())
        count = EVALUATIONS_PER_POLL if self._forest.visits[0, 0] else 1
        evaluated, edges = self._loop.run(self._forest, self._symmetries, self._scratches[0], count)
        self.evaluations += evaluated
        if edges:
            self._grow_or_stop(edges)
        return bool(self._forest.status[0] == DONE)

    def rank(
        self, row: Row, options: SearchOptions, choices: Collection[int]
    ) -> list[RankedChoice]:
        """Search at least two of a position's choices and return the searched ones, best first."""
        decision = self._run(row, options, choices)
        visits, winner = decision.visits, decision.winner
        others = [edge for edge in np.flatnonzero(visits).tolist() if edge != winner]
        others.sort(key=lambda edge: (-visits[edge], -decision.policy[edge]))
        edges = [winner, *others][:MAX_RANKED_CHOICES]
        # The winner is unvisited, and uses the root's values, if there was no time to search or
        # every searched choice is a proven loss.
        nodes = np.where(visits[edges] > 0, self._forest.child[0, edges], 0)
        totals = self._forest.total[0, nodes, -self._tables.players :]
        wins = (totals / totals.sum(axis=1, keepdims=True)).clip(0, 1).tolist()
        return [
            RankedChoice(int(decision.moves[edge]), int(visits[edge]), tuple(each))
            for edge, each in zip(edges, wins, strict=True)
        ]

    def list_choices(self) -> list[int]:
        """Return the root choices of the latest search, in order of visits and then of policy."""
        f = self._forest
        count = f.choices[0, 0]
        children = f.child[0, :count]
        visits = np.where(children >= 0, f.visits[0, children], 0)
        return f.move[0, np.lexsort((-f.logit[0, :count], -visits))].tolist()

    def find_plan(self, choice: int) -> list[int]:
        """Return the most visited choices that finish the turn after a root choice, if any."""
        f = self._forest
        edges = np.flatnonzero(f.move[0, : f.choices[0, 0]] == choice)
        node = f.child[0, edges[0]] if len(edges) else -1
        plan: list[int] = []
        while node >= 0 and f.visits[0, node] > 1 and f.state[0, node, TURN] == f.state[0, 0, TURN]:
            children = f.child[0, f.first[0, node] :][: f.choices[0, node]]
            if len(children) == 0:
                break
            best = np.where(children >= 0, f.visits[0, children], 0).argmax()
            plan.append(int(f.move[0, f.first[0, node] + best]))
            node = children[best]
        return plan

    def estimate(self, row: Row, options: SearchOptions) -> float:
        """Return seat 1's win probability in a two-player position with at least two choices.

        This is the value of the root. The mean below the best choice, which `rank` reports,
        includes the mover's exploratory blunders, and with a small budget can reverse a clear lead.
        """
        return float(self._run(row, replace(options, rng=None), None).root_value[0].clip(0, 1))

    def _run(self, row: Row, options: SearchOptions, choices: Collection[int] | None) -> Decision:
        budget = plan_budget(options.simulations)
        if options.reuse_tree and budget.rule == "best-first":
            f = self._forest
            row = find_equivalent_row(self._tables, f.state[0, : f.nodes[0]], row)
        self.begin(
            0,
            row,
            budget,
            options.rng,
            temperature=options.temperature,
            allowed=choices,
            retain=options.reuse_tree,
        )
        while not self._advance():
            if options.deadline.has_passed():
                self.cut_short(0)
                break
        return self.result(0)
