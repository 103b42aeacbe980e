"""Players for evaluation matches: search, raw policy, baselines and rating anchors."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from ringrift.builtin import ladder
from ringrift.engine.baselines import BASELINES, Baseline, find_baseline
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config, EngineError, quote_truncated
from ringrift.engine.kernels import list_choices, new_scratch, write_planes
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng
from ringrift.engine.state import Moves, Row, Tables
from ringrift.train.search import kernels, rollouts
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator
from ringrift.train.search.tree import grow_edge_arrays, new_forest, new_search_scratch

# Named like the engine's baselines: simulation count, then algorithm version.
ROLLOUTS_NAME = "rollouts-64-1"
_ROLLOUTS = 64
# Each slot has a search tree, which takes megabytes on a large board.
_ANCHOR_SLOTS = 32
_LARGE_BOARD_ANCHOR_SLOTS = 8
MAX_BUDGET_FACTOR = 3
"""A move's budget is at most this many allowances, because a batch waits for its longest search."""


@dataclass(slots=True)
class Savings:
    """The simulations that a seat was allowed earlier in its game, but did not run."""

    simulations: int = 0


@dataclass(frozen=True, slots=True)
class Position:
    """A game's state, legal moves and RNG at a decision, and the mover's savings.

    A game keeps its `slot`, so that a search can reuse the evaluations of the previous move. Games
    with different slots are searched in one batch. The slot does not affect the move.
    """

    state: Row
    legal: Moves
    rng: Rng
    savings: Savings = field(default_factory=Savings)
    slot: int = 0


class Player(Protocol):
    """A player that chooses moves for a batch of games."""

    def choose(self, positions: Sequence[Position]) -> list[int]:
        """Return a legal move for each position, independently of the other positions."""
        ...


class BaselinePlayer:
    """Adapter that calls an engine baseline for each position in turn."""

    def __init__(self, player: Baseline) -> None:
        self._player = player

    def choose(self, positions: Sequence[Position]) -> list[int]:
        return [int(p.legal[self._player.choose(p.state, p.legal, p.rng)]) for p in positions]


class NetworkPlayer(Player, Protocol):
    """A player backed by a model. `evaluations` counts the positions evaluated so far."""

    @property
    def evaluations(self) -> int: ...


class _SearchRequest(NamedTuple):
    slot: int
    state: Row
    budget: Budget


def _run_searches(search: Search, requests: Sequence[_SearchRequest]) -> list[tuple[Decision, int]]:
    """Return each request's decision, and the simulations that it ran."""
    queues = defaultdict[int, list[int]](list)
    for index, request in enumerate(requests):
        queues[request.slot % search.slots].append(index)
    results: dict[int, tuple[Decision, int]] = {}
    for turn in range(max(map(len, queues.values()), default=0)):
        batch = {slot: queue[turn] for slot, queue in queues.items() if turn < len(queue)}
        for slot, index in batch.items():
            search.begin(slot, requests[index].state, requests[index].budget, None)
        search.finish()
        for slot, index in batch.items():
            before = search.simulations
            decision = search.result(slot)
            results[index] = decision, search.simulations - before
    return [results[index] for index in range(len(requests))]


class SearchPlayer:
    """A deterministic player that uses model-guided search without noise."""

    def __init__(
        self, tables: Tables, evaluator: SearchEvaluator, budget: Budget, *, slots: int
    ) -> None:
        self._search = Search(tables, evaluator, slots=slots, simulations=budget.simulations)
        self._budget = budget

    @property
    def evaluations(self) -> int:
        return self._search.evaluations

    def choose(self, positions: Sequence[Position]) -> list[int]:
        requests = [_SearchRequest(it.slot, it.state, self._budget) for it in positions]
        return [int(it.moves[it.winner]) for it, _ in _run_searches(self._search, requests)]


class ServedPlayer:
    """A deterministic player with the best-first search that serves moves, at a fixed cost.

    That search stops once its choice is clear, so equal budgets would hide the gain of a model that
    stops sooner. Each move instead adds `allowance` simulations to the seat's savings, and only
    those that run are deducted. Evaluations are not counted, because their reuse depends on the
    other games in the batch, and an auditor must be able to replay a single game.
    """

    def __init__(
        self, tables: Tables, evaluator: SearchEvaluator, allowance: int, *, slots: int
    ) -> None:
        self._allowance = allowance
        self._max_budget = MAX_BUDGET_FACTOR * allowance
        self._search = Search(tables, evaluator, slots=slots, simulations=self._max_budget)

    @property
    def evaluations(self) -> int:
        return self._search.evaluations

    def choose(self, positions: Sequence[Position]) -> list[int]:
        for position in positions:
            position.savings.simulations += self._allowance
        requests = [self._request(it.slot, it.state, it.savings.simulations) for it in positions]
        results = _run_searches(self._search, requests)
        moves: list[int] = []
        for position, (decision, spent) in zip(positions, results, strict=True):
            position.savings.simulations -= spent
            moves.append(int(decision.moves[decision.winner]))
        return moves

    def estimate(self, states: Sequence[Row]) -> list[NDArray[np.float64]]:
        """Search positions that have at least two choices, and return each seat's utility."""
        requests = [self._request(slot, it, self._max_budget) for slot, it in enumerate(states)]
        return [decision.root_value for decision, _ in _run_searches(self._search, requests)]

    def _request(self, slot: int, state: Row, simulations: int) -> _SearchRequest:
        budget = min(simulations, self._max_budget)
        return _SearchRequest(slot, state, Budget(budget, budget, "best-first"))


class PolicyPlayer:
    """A player that takes the choice with the highest policy logit, without search."""

    def __init__(self, tables: Tables, evaluator: SearchEvaluator, *, slots: int) -> None:
        self._tables = tables
        self._evaluator = evaluator
        self._scratch = new_scratch(tables)
        self._choices = np.zeros(tables.max_moves, dtype=np.int64)
        self._actions = np.zeros(tables.max_moves, dtype=np.int32)
        shape = (slots, tables.planes, tables.height, tables.width)
        self._planes = np.zeros(shape, dtype=np.float32)
        self.evaluations = 0

    def choose(self, positions: Sequence[Position]) -> list[int]:
        batches = batched(positions, len(self._planes), strict=False)
        return [move for batch in batches for move in self._choose_batch(batch)]

    def _choose_batch(self, positions: Sequence[Position]) -> list[int]:
        planes = self._planes[: len(positions)]
        for position, out in zip(positions, planes, strict=True):
            write_planes(self._tables, position.state, out, self._scratch)
        logits, _ = self._evaluator.evaluate(planes)
        self.evaluations += len(positions)
        return [
            self._pick_best_choice(p.state, row) for p, row in zip(positions, logits, strict=True)
        ]

    def _pick_best_choice(self, state: Row, logits: NDArray[np.float32]) -> int:
        n = list_choices(self._tables, state, self._choices, self._scratch)
        write_actions(self._tables, state, self._choices, n, self._actions)
        return int(self._choices[np.argmax(logits[self._actions[:n]])])


class RolloutPlayer:
    """A tree search player that evaluates leaves with random rollouts."""

    def __init__(self, tables: Tables, simulations: int) -> None:
        self._tables = tables
        self._simulations = simulations
        self._forest = new_forest(tables, slots=1, simulations=simulations, c_scale=0.0)
        self._work = new_search_scratch(tables, simulations)

    def choose(self, positions: Sequence[Position]) -> list[int]:
        return [self._choose_move(p) for p in positions]

    def _choose_move(self, p: Position) -> int:
        root = (self._tables, self._work, 0, p.state, self._simulations, False, False, p.rng)
        while (needed := kernels.begin(self._forest, *root)) > self._forest.move.shape[1]:
            self._forest = grow_edge_arrays(self._forest, needed)
        while (needed := rollouts.simulate(self._forest, self._tables, self._work, p.rng)) > 0:
            self._forest = grow_edge_arrays(self._forest, needed)
        return int(self._forest.move[0, rollouts.most_visited(self._forest)])


def match_budget(simulations: int) -> Budget | None:
    """Return the search budget for a match, or None for 0 simulations (no search).

    The root considers `simulations // 4` choices, limited to between 2 and 16.

    Raises:
        ValueError: `simulations` is 1.
    """
    if simulations == 1:
        raise ValueError("simulations must be 0 (policy only) or at least 2, got 1.")
    if simulations == 0:
        return None
    return Budget(simulations, min(16, max(2, simulations // 4)))


def match_settings(simulations: int) -> dict[str, int]:
    """Return the settings that identify a match search, for `results.search_hash`."""
    budget = match_budget(simulations)
    considered = 1 if budget is None else budget.considered
    return {"simulations": simulations, "considered": considered}


def match_player(
    tables: Tables, evaluator: SearchEvaluator, simulations: int, *, slots: int
) -> NetworkPlayer:
    """Create a search player, or a policy player for 0 simulations; see `match_budget`."""
    budget = match_budget(simulations)
    if budget is None:
        return PolicyPlayer(tables, evaluator, slots=slots)
    return SearchPlayer(tables, evaluator, budget, slots=slots)


def check_baseline(name: str) -> None:
    """Raise EngineError, listing the valid names, if `name` is not a baseline."""
    names = (*BASELINES, *ladder.ANCHOR_SIMULATIONS, ROLLOUTS_NAME)
    if name not in names:
        raise EngineError(
            f"Unknown player {quote_truncated(name)}: expected one of {', '.join(names)}."
        )


def baseline(name: str, tables: Tables) -> Player:
    """Create a baseline from its versioned name. Raise EngineError if it is unknown."""
    check_baseline(name)
    if name == ROLLOUTS_NAME:
        return RolloutPlayer(tables, _ROLLOUTS)
    if name in ladder.ANCHOR_SIMULATIONS:
        return _create_anchor(tables, ladder.ANCHOR_SIMULATIONS[name])
    return BaselinePlayer(find_baseline(name)(tables))


def _create_anchor(tables: Tables, simulations: int) -> Player:
    """Create a rating anchor. It runs on the CPU at full precision, to play alike on every node."""
    # The other baselines do not need PyTorch, which takes seconds to import.
    from ringrift.train.inference.conversion import transfer_network
    from ringrift.train.inference.evaluator import Evaluator
    from ringrift.train.network.weights import load_weights

    source = Config.parse(ladder.MODEL_CONFIG)
    target = Config(get_board_name(tables), tables.players)
    _, network = load_weights(ladder.MODEL_PATH, source, ladder.MODEL_SHA256)
    evaluator = Evaluator(transfer_network(network, source, target).eval(), "float32", "cpu")
    slots = _LARGE_BOARD_ANCHOR_SLOTS if is_large_board(target.name) else _ANCHOR_SLOTS
    return match_player(tables, evaluator, simulations, slots=slots)
