"""The `Search` API and the evaluator protocols that it accepts."""

from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Protocol, cast, get_args, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import SWAP, Row, Tables
from ringrift.train.search import kernels
from ringrift.train.search.kernels import LeafSymmetries, build_leaf_symmetries
from ringrift.train.search.policy import considered_visits
from ringrift.train.search.tree import (
    DONE,
    IDLE,
    SEARCHING,
    WAITING,
    Forest,
    SearchScratch,
    grow_edge_arrays,
    new_forest,
    new_search_scratch,
    restrict_root,
)
from ringrift.wire.job import SearchRule

# Weight of values relative to priors (see `policy.write_scores`). On hex8_2p with an early model
# (60 openings, two games each, 32 simulations), 1.0 scored 0.617 against 0.3 and 0.583 against 0.1,
# and 0.3 scored 0.583 against 0.1. All 95% intervals are ±0.085.
C_SCALE = 1.0

_RULES = get_args(SearchRule)
_SALT_MASK = 0xFFFF_FFFF_FFFF_FFFF


class SearchEvaluator(Protocol):
    """A source of policy logits and values for search, usually backed by a model."""

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate a batch of positions.

        Args:
            planes: Input planes of shape [B, P, H, W].

        Returns:
            Logits [B, actions] and utilities [B, players]. Utilities are in [0, 1] and in turn
                order, starting with the mover.
        """
        ...


@dataclass(frozen=True, slots=True)
class InputBuffer:
    """The buffers through which a group of slots submits positions for inference.

    Attributes:
        planes: Input planes of shape [B, P, H, W].
        wanted: Indices of the legal choices in the flattened logits [B, actions], or None if the
            evaluator always computes every logit.
    """

    planes: NDArray[np.float32]
    wanted: NDArray[np.int64] | None = None


@runtime_checkable
class PipelinedEvaluator(SearchEvaluator, Protocol):
    """An evaluator that runs inference for one group of slots while others are searched."""

    @property
    def desks(self) -> tuple[InputBuffer, ...]:
        """One input buffer per group. Together they must have capacity for all slots."""
        ...

    def ask(self, group: int, rows: int, wanted: int) -> None:
        """Submit the first `rows` positions and `wanted` logit indices in a group's buffer."""
        ...

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Wait for a group's (logits, utilities). Logits that were not requested are undefined."""
        ...


@runtime_checkable
class SparseEvaluator(SearchEvaluator, Protocol):
    """An evaluator that can skip computing the logits of illegal choices."""

    def evaluate_wanted(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate a batch, computing only the logits at the flat indices in `wanted`."""
        ...


class CompiledLoop(Protocol):
    """Search and inference in one kernel, such as `inference.kernels.simulations` provides."""

    def run(
        self, forest: Forest, symmetries: LeafSymmetries, scratch: SearchScratch, batches: int
    ) -> tuple[int, int]:
        """Return the number of evaluations, and the required edge capacity or else 0."""
        ...


@runtime_checkable
class CompiledEvaluator(SearchEvaluator, Protocol):
    """An evaluator that may run a search's steps without Python, with the same results."""

    def _create_loop(self, slots: int) -> CompiledLoop | None: ...


class _SynchronousAdapter:
    """An adapter that exposes a synchronous evaluator as a single-group pipeline.

    Inference runs when the result is requested.
    """

    def __init__(self, evaluator: SearchEvaluator, tables: Tables, slots: int) -> None:
        self._evaluator, self._rows, self._wanted = evaluator, 0, 0
        shape = (slots, tables.planes, tables.height, tables.width)
        is_sparse = isinstance(evaluator, SparseEvaluator)
        wanted = np.empty(slots * tables.actions, np.int64) if is_sparse else None
        self.desks = (InputBuffer(np.zeros(shape, dtype=np.float32), wanted),)

    def ask(self, _group: int, rows: int, wanted: int) -> None:
        self._rows, self._wanted = rows, wanted

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        planes, wanted = self.desks[group].planes[: self._rows], self.desks[group].wanted
        if wanted is None:
            return self._evaluator.evaluate(planes)
        sparse = cast(SparseEvaluator, self._evaluator)
        return sparse.evaluate_wanted(planes, wanted[: self._wanted])


@dataclass(frozen=True, slots=True)
class Budget:
    """The budget for searching one position.

    Attributes:
        simulations: Number of simulations, at least 1.
        considered: Maximum number of root choices that enter sequential halving, at least 1.
        rule: How simulations are allocated. `best-first` considers every root choice, and stops
            early once its choice is clear.
    """

    simulations: int
    considered: int
    rule: SearchRule = "halving"


@dataclass(frozen=True, slots=True)
class Decision:
    """The result of searching one position.

    Attributes:
        moves: The legal choices, as engine move codes.
        actions: The policy index of each choice.
        policy: The improved policy's probability for each choice.
        visits: The visit count of each choice.
        winner: The index of the selected choice.
        root_value: Expected completed Q-value under `policy`, indexed by absolute seat.
        raw_value: The evaluator's utilities for the root, indexed by absolute seat.
        surprise: KL divergence of `policy` from the evaluator's prior, in nats.
        simulations: The budget, or the simulations run before `cut_short`. Best-first search can
            reach its choice with fewer.
    """

    moves: NDArray[np.int64]
    actions: NDArray[np.int32]
    policy: NDArray[np.float64]
    visits: NDArray[np.int32]
    winner: int
    root_value: NDArray[np.float64]
    raw_value: NDArray[np.float64]
    surprise: float
    simulations: int


class Search:
    """Batched tree search for games of one configuration.

    Call `begin` for each position, call `step` until it returns that slot, then call `result`.

    If the evaluator's outputs are independent of the rest of the batch, a result depends only on
    the position, budget, noise and salt. Other slots, the thread count and the slot's previous
    searches do not affect it, unless `begin` is asked to retain their statistics.

    Args:
        tables: The game's tables, from `Game.tables` or `tables_for`.
        evaluator: Provides policy logits and values for leaf positions.
        slots: Number of positions that can be searched concurrently.
        simulations: The largest `Budget.simulations` to allocate memory for.
        c_scale: Weight of values relative to policy logits.
        symmetric: Evaluate each leaf under a random board symmetry.
        threads: Number of threads for tree traversal and encoding.
        track_wins: With three or more players, the evaluator appends each seat's win probability
            to the utilities, and the tree averages both.

    Attributes:
        evaluations: Total number of positions sent to the evaluator.
        simulations: Total number of simulations in the results collected so far.

    Raises:
        ValueError: A pipelined evaluator's buffers are too small for `slots`.
    """

    def __init__(
        self,
        tables: Tables,
        evaluator: SearchEvaluator,
        *,
        slots: int,
        simulations: int,
        c_scale: float = C_SCALE,
        symmetric: bool = False,
        threads: int = 1,
        track_wins: bool = False,
    ) -> None:
        self._tables = pin(tables)
        pipelined = isinstance(evaluator, PipelinedEvaluator)
        self._evaluator = evaluator if pipelined else _SynchronousAdapter(evaluator, tables, slots)
        buffers = self._evaluator.desks
        self._group_bounds = [slots * i // len(buffers) for i in range(len(buffers) + 1)]
        if slots > len(buffers) * min(len(buffer.planes) for buffer in buffers):
            raise ValueError(f"The evaluator's input buffers are too small for {slots} slots.")
        self._next_group = 0
        self._pending: dict[int, NDArray[np.int64]] = {}  # slots awaiting inference, by group
        self._forest = pin(
            new_forest(
                tables, slots=slots, simulations=simulations, c_scale=c_scale, track_wins=track_wins
            )
        )
        self._symmetries = pin(build_leaf_symmetries(tables, symmetric))
        self._scratches = [pin(new_search_scratch(tables, simulations)) for _ in range(threads)]
        self._pool = ThreadPoolExecutor(threads) if threads > 1 else None
        self._compiled = None
        if threads == 1 and not track_wins and isinstance(evaluator, CompiledEvaluator):
            self._compiled = evaluator._create_loop(slots)  # pyright: ignore[reportPrivateUsage]
        self._is_restricted = [False] * slots  # whether each root lacks some legal choices
        self._no_rng = seed_rng(0)
        self.evaluations = 0
        self.simulations = 0

    @property
    def slots(self) -> int:
        """The number of positions that can be searched concurrently."""
        return self._forest.status.shape[0]

    def begin(
        self,
        slot: int,
        state: Row,
        budget: Budget,
        rng: Rng | None,
        *,
        salt: int = 0,
        temperature: float = 1.0,
        allowed: Collection[int] | None = None,
        retain: bool = False,
    ) -> None:
        """Start searching a position, replacing any search in progress in the slot.

        If the position is in the slot's previous tree, its subtree's evaluations are reused.

        Args:
            slot: The slot index, in [0, `slots`).
            state: A position with at least two legal choices, such as `Game.row`. It is copied.
            budget: The number of simulations and of root choices to consider.
            rng: Random state for Gumbel noise at the root, or None for no noise.
            salt: Seed for the leaf symmetries. Use the same value throughout a game.
            temperature: Scale of the noise. Above 1, worse choices are selected more often.
            allowed: The codes of the only choices to consider at the root, or None for all.
            retain: Under the best-first rule, also keep up to `budget.simulations` of that
                subtree's visits. The result then depends on the slot's previous searches.

        Raises:
            ValueError: The budget is out of range, or the position has fewer than two choices or
                still allows a swap under the pie rule.
        """
        if state[SWAP]:
            # Values belong to seats, and a swap exchanges the players without changing the seats.
            raise ValueError(
                "Cannot search a position in which seat 2 may still swap sides. Use Model.analyze, "
                "which plays the pie rule, or clear the position's swap flag."
            )
        f = self._forest
        if budget.rule not in _RULES:
            raise ValueError(f"Unknown search rule {budget.rule!r}: expected one of {_RULES}.")
        if budget.considered < 1 or budget.simulations < 1:
            raise ValueError("considered and simulations must be at least 1.")
        if budget.simulations > f.schedule.shape[1]:
            raise ValueError(
                f"A budget of {budget.simulations} simulations exceeds this search's limit of "
                f"{f.schedule.shape[1]}."
            )
        legal = self._init_root(slot, state, budget, rng)
        if legal > f.move.shape[1]:
            self._forest = f = grow_edge_arrays(f, legal)
            legal = self._init_root(slot, state, budget, rng)
        kept = legal if allowed is None else restrict_root(f, slot, allowed)
        self._is_restricted[slot] = kept < legal
        if temperature != 1.0:
            f.noise[slot, :kept] *= temperature
        if kept < 2:
            f.status[slot] = IDLE
            raise ValueError("Cannot search a position with fewer than two legal choices.")
        f.salt[slot] = salt & _SALT_MASK
        f.is_best_first[slot] = budget.rule == "best-first"
        if budget.rule == "halving":
            schedule = considered_visits(min(budget.considered, kept), budget.simulations)
            f.schedule[slot, : budget.simulations] = schedule
        retained = budget.simulations if retain else 0
        kernels.prepare_reused_root(f, self._scratches[0], slot, retained)

    def _can_reuse_tree(self, slot: int, state: Row, budget: Budget) -> bool:
        f = self._forest
        if bool(f.is_best_first[slot]) != (budget.rule == "best-first"):
            return False  # Each rule stores its own priors.
        return not (self._is_restricted[slot] and np.array_equal(f.state[slot, 0], state))

    def _init_root(self, slot: int, state: Row, budget: Budget, rng: Rng | None) -> int:
        reuse = self._can_reuse_tree(slot, state, budget)
        f, t, w, simulations = self._forest, self._tables, self._scratches[0], budget.simulations
        noise = self._no_rng if rng is None else rng
        return kernels.begin(f, t, w, slot, state, simulations, reuse, rng is not None, noise)

    def step(self) -> list[int]:
        """Advance the active slots by one leaf evaluation each.

        With a pipelined evaluator, each call advances one group of slots in rotation, so that tree
        traversal overlaps inference.

        Returns:
            The slots whose searches are finished and have not been collected with `result`.
        """
        if self._compiled is None:
            self._advance_group()
        else:
            self._advance_compiled(self._compiled)
        # For so few slots, lists are faster than NumPy.
        return [slot for slot, each in enumerate(self._forest.status.tolist()) if each == DONE]

    def finish(self) -> None:
        """Run every active slot's search to its end, without returning to Python if possible."""
        while not {SEARCHING, WAITING}.isdisjoint(self._forest.status.tolist()):
            if self._compiled is None:
                self._advance_group()
            else:
                self._advance_compiled(self._compiled, self._forest.schedule.shape[1])

    def _advance_compiled(self, loop: CompiledLoop, batches: int = 1) -> None:
        while True:
            scratch = self._scratches[0]
            evaluated, capacity = loop.run(self._forest, self._symmetries, scratch, batches)
            self.evaluations += evaluated
            if capacity == 0:
                return
            self._forest = grow_edge_arrays(self._forest, capacity)

    def _advance_group(self) -> None:
        group = self._next_group
        self._next_group = (group + 1) % len(self._evaluator.desks)
        low, high = self._group_bounds[group : group + 2]
        self._select_leaves(low, high)
        status = self._forest.status.tolist()
        if slots := [slot for slot in range(low, high) if status[slot] == WAITING]:
            self._submit_leaves(group, np.array(slots, np.int64))
            self.evaluations += len(slots)
        if self._next_group in self._pending:
            self._apply_evaluations(self._next_group, self._pending.pop(self._next_group))

    def _select_leaves(self, low: int, high: int) -> None:
        def task(w: SearchScratch, start: int, end: int) -> int:
            return kernels.select_leaves(self._forest, self._tables, w, low + start, low + end)

        while (capacity := max(self._run_parallel(high - low, task))) > 0:
            self._forest = grow_edge_arrays(self._forest, capacity)

    def _submit_leaves(self, group: int, slots: NDArray[np.int64]) -> None:
        f, t, m, buffer = self._forest, self._tables, self._symmetries, self._evaluator.desks[group]
        self._run_parallel(
            len(slots),
            lambda w, low, high: kernels.encode(f, t, m, w, slots, buffer.planes, low, high),
        )
        wanted = 0
        if buffer.wanted is not None:
            wanted = kernels.list_legal_logit_indices(
                f, t, m, self._scratches[0], slots, buffer.wanted
            )
        self._evaluator.ask(group, len(slots), wanted)
        self._pending[group] = slots

    def _apply_evaluations(self, group: int, slots: NDArray[np.int64]) -> None:
        f, t, m = self._forest, self._tables, self._symmetries
        outputs = self._evaluator.answer(group)
        logits, values = (np.ascontiguousarray(a, dtype=np.float32) for a in outputs)
        if len(self._evaluator.desks) > 1:  # `begin` may have replaced some searches meanwhile
            kept = f.status[slots] == WAITING
            if not kept.all():
                slots, logits, values = slots[kept], logits[kept], values[kept]
        self._run_parallel(
            len(slots),
            lambda w, low, high: kernels.apply_evaluations(
                f, t, m, w, slots, logits, values, low, high
            ),
        )

    def _run_parallel[R](self, count: int, task: Callable[[SearchScratch, int, int], R]) -> list[R]:
        """Split [0, count) into one range per thread and map `task` over the ranges."""
        if self._pool is None:
            return [task(self._scratches[0], 0, count)]
        bounds = [count * i // len(self._scratches) for i in range(len(self._scratches) + 1)]
        return list(self._pool.map(task, self._scratches, bounds[:-1], bounds[1:]))

    def cut_short(self, slot: int) -> None:
        """Finish a search early, so that `result` returns its best choice so far.

        Raises:
            ValueError: The slot's root has not been evaluated, or a leaf is awaiting inference.
        """
        f = self._forest
        if f.status[slot] not in (SEARCHING, DONE) or f.visits[slot, 0] == 0:
            raise ValueError(f"Slot {slot} has no search that can be cut short.")
        f.budget[slot] = f.spent[slot]
        f.status[slot] = DONE

    def result(self, slot: int) -> Decision:
        """Collect the result of a finished search and free its slot.

        Args:
            slot: A slot returned by `step`.

        Returns:
            The selected choice, improved policy and values. The arrays are copies.

        Raises:
            ValueError: The slot has no finished search.
        """
        f = self._forest
        if f.status[slot] != DONE:
            raise ValueError(f"Slot {slot} has no finished search.")
        n = int(f.choices[slot, 0])
        policy = np.zeros(n)
        visits = np.zeros(n, dtype=np.int32)
        value = np.zeros(self._tables.players)
        winner = kernels.read_root(f, self._scratches[0], slot, policy, visits, value)
        f.status[slot] = IDLE
        self.simulations += int(f.spent[slot])
        return Decision(
            moves=f.move[slot, :n].copy(),
            actions=f.action[slot, :n].copy(),
            policy=policy,
            visits=visits,
            winner=int(winner),
            root_value=value,
            raw_value=f.own[slot, 0, : len(value)].copy(),
            surprise=kernels.measure_surprise(f, slot, policy),
            simulations=int(f.budget[slot]),
        )
