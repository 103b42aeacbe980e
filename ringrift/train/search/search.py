"""Runs the kernels: slots in, one evaluator call a step, decisions out."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Protocol, TypeVar, cast, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import Row, Tables
from ringrift.train.search import kernels
from ringrift.train.search.kernels import build_leaf_symmetries
from ringrift.train.search.policy import considered_visits
from ringrift.train.search.tree import (
    DONE,
    IDLE,
    WAITING,
    SearchScratch,
    grow_edge_arrays,
    new_forest,
    new_search_scratch,
)

# Weight of values against priors (`policy.write_scores`). Measured on hex8_2p with a young network,
# 60 openings of two games at 32 simulations: 1.0 scored .617 ± .085 against 0.3 and .583 ± .085
# against 0.1, 0.3 scored .583 ± .085 against 0.1 (95 %).
C_SCALE = 1.0

_LEAST_CHANCE = 1e-6  # of a choice, where policies are compared
_SALT_BITS = 0xFFFF_FFFF_FFFF_FFFF

R = TypeVar("R")


class SearchEvaluator(Protocol):
    """Whatever judges positions: a network, or a hash in tests."""

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """(logits[B, actions], utilities[B, players]) of planes[B, P, H, W].

        Utilities are relative to the mover: index 0 is the seat to move, the others
        follow in seat order.
        """
        ...


@dataclass(frozen=True, slots=True)
class InputBuffer:
    """Where a group of slots hands in positions: `planes` as for `SearchEvaluator`, and what is `wanted`.

    Those are the places of legal choices in the flat logits[B, actions], all of them if None.
    """

    planes: NDArray[np.float32]
    wanted: NDArray[np.int64] | None = None


@runtime_checkable
class PipelinedEvaluator(SearchEvaluator, Protocol):
    """An evaluator that judges the positions of some slots while others are searched."""

    @property
    def desks(self) -> tuple[InputBuffer, ...]:
        """One a group; together they have room for all slots."""
        ...

    def ask(self, group: int, rows: int, wanted: int) -> None:
        """Have the first `rows` positions on a group's desk judged, for so many wanted logits."""
        ...

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Wait for what was asked; like `evaluate`, but only the wanted logits mean something."""
        ...


@runtime_checkable
class SparseEvaluator(SearchEvaluator, Protocol):
    """An evaluator that can save itself the logits of illegal choices."""

    def evaluate_wanted(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Like `evaluate`, but only the logits that are `wanted` as on a `Desk` mean something."""
        ...


class _AtOnce:
    """Any other evaluator: one group, judged when its answer is needed."""

    def __init__(self, evaluator: SearchEvaluator, tables: Tables, slots: int) -> None:
        self._evaluator, self._rows, self._wanted = evaluator, 0, 0
        shape = (slots, tables.planes, tables.height, tables.width)
        picks = isinstance(evaluator, SparseEvaluator)
        wanted = np.empty(slots * tables.actions, np.int64) if picks else None
        self.desks = (InputBuffer(np.zeros(shape, dtype=np.float32), wanted),)

    def ask(self, _group: int, rows: int, wanted: int) -> None:
        self._rows, self._wanted = rows, wanted

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        planes, wanted = self.desks[group].planes[: self._rows], self.desks[group].wanted
        if wanted is None:
            return self._evaluator.evaluate(planes)
        picky = cast(SparseEvaluator, self._evaluator)
        return picky.evaluate_wanted(planes, wanted[: self._wanted])


@dataclass(frozen=True, slots=True)
class Budget:
    """How hard to search: simulations, and how many choices the root starts from."""

    simulations: int
    considered: int


@dataclass(frozen=True, slots=True)
class Decision:
    """What a search found, one entry a legal choice unless said otherwise.

    `policy` is the improved policy, `winner` the index of the choice sequential halving ended
    with. `root_value` (mean completed Q under the improved policy) and `raw_value` (the evaluator's
    own) give each absolute seat's utility. `surprise` is KL(policy || the evaluator's prior) in
    nats.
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
    """Searches of up to `slots` games of one config, each of up to `simulations`.

    What a slot finds depends on its position, budget, noise, salt and the evaluator only, never on
    the other slots, on `threads` or on what the slot searched before, as far as the evaluator's
    answers do not depend on the rest of its batch. With `symmetric` every leaf is judged under a
    random symmetry of the board.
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
    ) -> None:
        self._tables = tables
        later = isinstance(evaluator, PipelinedEvaluator)
        self._evaluator = evaluator if later else _AtOnce(evaluator, tables, slots)
        desks = self._evaluator.desks
        self._edges = [slots * i // len(desks) for i in range(len(desks) + 1)]
        if slots > len(desks) * min(len(desk.planes) for desk in desks):
            raise ValueError(f"slots is {slots}; the evaluator was asked for fewer.")
        self._turn = 0
        self._asked: dict[int, NDArray[np.int64]] = {}  # slots being judged, by group
        self._forest = new_forest(tables, slots=slots, simulations=simulations, c_scale=c_scale)
        self._images = build_leaf_symmetries(tables, symmetric)
        self._works = [new_search_scratch(tables, simulations) for _ in range(threads)]
        self._pool = ThreadPoolExecutor(threads) if threads > 1 else None
        self._reusable = np.zeros(slots, dtype=np.bool_)  # slots that have searched before
        self._no_rng = seed_rng(0)
        self.evaluations = 0
        self.simulations = 0

    @property
    def slots(self) -> int:
        return self._forest.status.shape[0]

    def begin(
        self, slot: int, state: Row, budget: Budget, rng: Rng | None, *, salt: int = 0
    ) -> None:
        """Start a search of `state`, a decision, in `slot`.

        With `rng` the root gets Gumbel noise drawn from it; None means noiseless. `salt`, one a
        game, varies the symmetries under which a game's positions are judged. Where `state` follows
        from what the slot searched last, judgements are reused; what is found stays the same.
        Raises ValueError when the budget exceeds the search's or the state is no decision.
        """
        f = self._forest
        if budget.simulations > f.schedule.shape[1]:
            raise ValueError(
                f"simulations is {budget.simulations}; this search was made for at most "
                f"{f.schedule.shape[1]}."
            )
        legal = self._plant(slot, state, budget, rng)
        if legal > f.move.shape[1]:
            self._forest = f = grow_edge_arrays(f, legal)
            legal = self._plant(slot, state, budget, rng)
        if legal < 2:
            f.status[slot] = IDLE
            raise ValueError("state is no decision: it has fewer than two legal choices.")
        f.salt[slot] = salt & _SALT_BITS
        schedule = considered_visits(min(budget.considered, legal), budget.simulations)
        f.schedule[slot, : budget.simulations] = schedule

    def _plant(self, slot: int, state: Row, budget: Budget, rng: Rng | None) -> int:
        reuse = bool(self._reusable[slot])
        self._reusable[slot] = True
        f, t, w, simulations = self._forest, self._tables, self._works[0], budget.simulations
        noise = self._no_rng if rng is None else rng
        return kernels.begin(f, t, w, slot, state, simulations, reuse, rng is not None, noise)

    def step(self) -> list[int]:
        """Take busy slots one evaluation further; returns the slots whose search is done.

        All of them, or, where the evaluator has several desks, a group in turn: while one is
        judged, the others are searched.
        """
        group = self._turn
        self._turn = (group + 1) % len(self._evaluator.desks)
        low, high = self._edges[group : group + 2]
        self._walk(low, high)
        slots = low + np.flatnonzero(self._forest.status[low:high] == WAITING)
        if len(slots) > 0:
            self._ask(group, slots)
            self.evaluations += len(slots)
        if self._turn in self._asked:
            self._absorb(self._turn, self._asked.pop(self._turn))
        return np.flatnonzero(self._forest.status == DONE).tolist()

    def _walk(self, low: int, high: int) -> None:
        def part(w: SearchScratch, start: int, end: int) -> int:
            return kernels.select_leaves(self._forest, self._tables, w, low + start, low + end)

        while (wanted := max(self._shared(high - low, part))) > 0:
            self._forest = grow_edge_arrays(self._forest, wanted)

    def _ask(self, group: int, slots: NDArray[np.int64]) -> None:
        f, t, m, desk = self._forest, self._tables, self._images, self._evaluator.desks[group]
        self._shared(
            len(slots),
            lambda w, low, high: kernels.encode(f, t, m, w, slots, desk.planes, low, high),
        )
        wanted = 0
        if desk.wanted is not None:
            wanted = kernels.list_legal_logit_indices(f, t, m, self._works[0], slots, desk.wanted)
        self._evaluator.ask(group, len(slots), wanted)
        self._asked[group] = slots

    def _absorb(self, group: int, slots: NDArray[np.int64]) -> None:
        f, t, m = self._forest, self._tables, self._images
        judged = self._evaluator.answer(group)
        logits, values = (np.ascontiguousarray(a, dtype=np.float32) for a in judged)
        left = f.status[slots] != WAITING  # its search was abandoned for another
        if left.any():
            slots, logits, values = slots[~left], logits[~left], values[~left]
        self._shared(
            len(slots),
            lambda w, low, high: kernels.apply_evaluations(
                f, t, m, w, slots, logits, values, low, high
            ),
        )

    def _shared(self, count: int, part: Callable[[SearchScratch, int, int], R]) -> list[R]:
        """Call `part` for ranges that make up 0..count-1, one a thread."""
        if self._pool is None:
            return [part(self._works[0], 0, count)]
        edges = [count * i // len(self._works) for i in range(len(self._works) + 1)]
        return list(self._pool.map(part, self._works, edges[:-1], edges[1:]))

    def result(self, slot: int) -> Decision:
        """What the finished search in `slot` found; the slot is free again afterwards.

        Raises ValueError when no finished search is there.
        """
        f = self._forest
        if f.status[slot] != DONE:
            raise ValueError(f"slot {slot} holds no finished search.")
        n = int(f.choices[slot, 0])
        policy = np.zeros(n)
        visits = np.zeros(n, dtype=np.int32)
        value = np.zeros(self._tables.players)
        winner = kernels.read_root(f, self._works[0], slot, policy, visits, value)
        f.status[slot] = IDLE
        self.simulations += int(f.budget[slot])
        return Decision(
            moves=f.move[slot, :n].copy(),
            actions=f.action[slot, :n].copy(),
            policy=policy,
            visits=visits,
            winner=int(winner),
            root_value=value,
            raw_value=f.own[slot, 0].copy(),
            surprise=_divergence(policy, f.prior[slot, :n]),
            simulations=int(f.budget[slot]),
        )


def _divergence(improved: NDArray[np.float64], prior: NDArray[np.float32]) -> float:
    """KL(improved || prior) in nats; a choice that either all but excludes adds next to nothing."""
    p, q = (np.maximum(x.astype(np.float64), _LEAST_CHANCE) for x in (improved, prior))
    return max(0.0, float((p * np.log(p / q)).sum()))
