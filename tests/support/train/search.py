"""Fake evaluators and an independent reference implementation of the search."""

import hashlib
import math
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.kernels import action_index, new_scratch, ranking, write_planes
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import SEAT, WINNER, Row, Tables, new_state, tables_for
from ringrift.train.data.replay import Referee, play_random_turns
from ringrift.train.search.policy import considered_visits
from ringrift.train.search.search import Budget, Decision, Search


def hash_uniform(seed: int, n: int) -> NDArray[np.float64]:
    """Return `n` pseudorandom numbers in [0, 1) from the splitmix64 finalizer."""
    with np.errstate(over="ignore"):
        z = np.uint64(seed) + np.arange(1, n + 1, dtype=np.uint64) * np.uint64(0x9E3779B97F4A7C15)
        z = (z ^ (z >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
        z = (z ^ (z >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
        z ^= z >> np.uint64(31)
    return (z >> np.uint64(40)).astype(np.float64) / 2.0**24


class HashEvaluator:
    """An evaluator whose outputs are a deterministic hash of the input planes."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables

    def evaluate(self, planes):
        outputs = [self.evaluate_one(p) for p in planes]
        return np.stack([a[0] for a in outputs]), np.stack([a[1] for a in outputs])

    def evaluate_one(self, planes):
        digest = hashlib.blake2b(planes.tobytes(), digest_size=8).digest()
        numbers = hash_uniform(
            int.from_bytes(digest, "big"), self.tables.actions + self.tables.players
        )
        weights = numbers[self.tables.actions :] + 0.05
        logits = 4 * numbers[: self.tables.actions] - 2
        return logits.astype(np.float32), (weights / weights.sum()).astype(np.float32)


class ConstantEvaluator:
    """An evaluator that returns a uniform policy and fixed mover-relative values."""

    def __init__(self, tables: Tables, values) -> None:
        self.tables = tables
        self.values = np.array(values, dtype=np.float32)

    def evaluate(self, planes):
        n = len(planes)
        return np.zeros((n, self.tables.actions), np.float32), np.tile(self.values, (n, 1))


def random_game_decisions(config: str, seed: int) -> tuple[Tables, list[Row]]:
    """Return the tables and every decision of a random game."""
    tables = tables_for(Config.parse(config))
    referee, rng = Referee(tables), seed_rng(seed)
    state = new_state(tables)
    legal, _ = referee.apply_forced_moves(state)
    found = []
    while len(legal) > 0:
        found.append(state.copy())
        legal, _ = referee.play(state, int(legal[randbelow(rng, len(legal))]))
    return tables, found


def run_search(
    search: Search, slot: int, state, budget: Budget, rng=None, *, salt: int = 0
) -> Decision:
    search.begin(slot, state, budget, rng, salt=salt)
    while slot not in search.step():
        pass
    return search.result(slot)


def decisions_equal(a: Decision, b: Decision) -> bool:
    return a.winner == b.winner and all(
        np.array_equal(getattr(a, name), getattr(b, name))
        for name in ("moves", "actions", "policy", "visits", "root_value", "raw_value")
    )


def random_position(config: str, seed: int, turns: int) -> tuple[Tables, Row]:
    """Return a decision after `turns` random turns, or fewer if the game would be over."""
    tables = tables_for(Config.parse(config))
    referee = Referee(tables)
    for shorter in range(turns, -1, -1):
        state = new_state(tables)
        legal, _ = play_random_turns(referee, state, shorter, seed_rng(seed))
        if len(legal) > 0:
            return tables, state
    raise AssertionError("a new game is over")


@dataclass
class Node:
    state: Row
    moves: list[int]
    seat: int
    own: list[float] = field(default_factory=list)
    logits: list[float] = field(default_factory=list)
    children: dict[int, Node] = field(default_factory=dict)
    visits: int = 0

    def proven(self) -> int | None:
        """Return the proven winner of a two-player position, or None."""
        if len(self.own) != 2:
            return None
        if self.seat < 0:
            return int(self.state[WINNER])
        winners = [child.proven() for child in self.children.values()]
        if self.seat in winners:
            return self.seat
        if len(winners) == len(self.moves) and None not in winners:
            return 1 - self.seat
        return None

    def mean(self, seat: int) -> float:
        return self.total(seat) / self.visits

    def total(self, seat: int) -> float:
        if (winner := self.proven()) is not None:
            return float(self.visits * (winner == seat))
        if self.seat < 0:
            return self.visits * self.own[seat]
        return self.own[seat] + sum(child.total(seat) for child in self.children.values())


class ReferenceSearch:
    """A simple single-game implementation of the search, written directly from the paper."""

    def __init__(self, tables: Tables, evaluator, c_scale: float) -> None:
        self.t, self.evaluator, self.c_scale = tables, evaluator, c_scale
        self.referee, self.scratch = Referee(tables), new_scratch(tables)

    def run(self, state: Row, simulations: int, considered: int, noise: list[float] | None = None):
        root = self.expand(state.copy())
        root.visits = 1
        self.noise = noise or [0.0] * len(root.moves)
        for wanted in considered_visits(min(considered, len(root.moves)), simulations):
            self.simulate(root, wanted)
        return root, self.best_edge(root), self.improved_policy(root)

    def expand(self, state: Row) -> Node:
        legal, _ = self.referee.apply_forced_moves(state)
        if len(legal) == 0:
            return Node(state, [], -1, own=utilities(self.t, state))
        planes = np.zeros((self.t.planes, self.t.height, self.t.width), np.float32)
        write_planes(self.t, state, planes, self.scratch)
        logits, values = self.evaluator.evaluate(planes[None])
        seat = int(state[SEAT])
        own = self.to_absolute([float(v) for v in values[0]], seat)
        at = [float(logits[0][action_index(self.t, state, m)]) for m in legal]
        return Node(state, [int(m) for m in legal], seat, own, at)

    def to_absolute(self, values: list[float], seat: int) -> list[float]:
        """Convert values relative to the mover, `seat`, to absolute seat order."""
        n = len(values)
        return [values[(absolute - seat) % n] for absolute in range(n)]

    def q_value(self, node: Node, child: Node) -> float:
        """Return the child's mean value for the node's mover."""
        return child.mean(node.seat)

    def prior(self, node: Node) -> list[float]:
        return softmax(node.logits)

    def proof_sign(self, node: Node, i: int) -> int:
        """Return 1 if choice `i` is a proven win for the mover, -1 if a proven loss, else 0."""
        winner = node.children[i].proven() if i in node.children else None
        return 0 if winner is None else 1 if winner == node.seat else -1

    def scores(self, node: Node) -> list[float]:
        max_visits = max((c.visits for c in node.children.values()), default=0)
        prior = self.prior(node)
        seen = sum(c.visits for c in node.children.values())
        mixed = node.own[node.seat]
        if node.children:
            mass = sum(prior[i] for i in node.children)
            mean = sum(prior[i] * self.q_value(node, c) for i, c in node.children.items()) / mass
            mixed = (mixed + seen * mean) / (1 + seen)
        q = [
            self.q_value(node, node.children[i]) if i in node.children else mixed
            for i in range(len(node.moves))
        ]
        return [
            x + (50 + max_visits) * self.c_scale * v + 1e6 * self.proof_sign(node, i)
            for i, (x, v) in enumerate(zip(node.logits, q, strict=True))
        ]

    def improved_policy(self, node: Node) -> list[float]:
        return softmax(self.scores(node))

    def visits(self, node: Node, i: int) -> int:
        return node.children[i].visits if i in node.children else 0

    def best_edge(self, root: Node) -> int:
        scores = self.scores(root)
        return max(
            range(len(root.moves)),
            key=lambda i: (
                self.proof_sign(root, i),
                self.visits(root, i),
                self.noise[i] + scores[i],
                -i,
            ),
        )

    def select_root_edge(self, root: Node, wanted: int) -> int:
        scores = self.scores(root)
        won = root.proven() == root.seat
        eligible = [i for i in range(len(root.moves)) if won or self.visits(root, i) == wanted]
        return max(eligible, key=lambda i: (self.noise[i] + scores[i], -i))

    def select_edge(self, node: Node) -> int:
        policy = self.improved_policy(node)
        seen = sum(c.visits for c in node.children.values())
        lag = [p - self.visits(node, i) / (1 + seen) for i, p in enumerate(policy)]
        return max(range(len(lag)), key=lambda i: (lag[i], -i))

    def simulate(self, root: Node, wanted: int) -> None:
        path, edge = [root], self.select_root_edge(root, wanted)
        while edge in path[-1].children:
            path.append(path[-1].children[edge])
            if path[-1].seat < 0 or path[-1].proven() is not None:
                break
            edge = self.select_edge(path[-1])
        else:
            parent = path[-1]
            state = parent.state.copy()
            self.referee.play(state, parent.moves[edge])
            parent.children[edge] = self.expand(state)
            path.append(parent.children[edge])
        for node in path:
            node.visits += 1


def utilities(tables: Tables, state: Row) -> list[float]:
    """Return terminal utilities: 0.8 for winning plus 0.2 times the share of seats outranked."""
    n = tables.players
    ranks = np.zeros(n, np.int64)
    ranking(tables, state, ranks)
    behind = [sum((r > own) + (r == own) / 2 for r in ranks) - 0.5 for own in ranks]
    return [0.8 * (own == 1) + 0.2 * b / (n - 1) for own, b in zip(ranks, behind, strict=True)]


class FlipsSigns(ReferenceSearch):
    """A planted bug: assumes that seats alternate at every node."""

    def q_value(self, node: Node, child: Node) -> float:
        if child.seat < 0:
            return child.mean(node.seat)
        return 1.0 - child.mean(child.seat)


class CountsSeatsBackwards(ReferenceSearch):
    """A planted bug: reads mover-relative values in reverse turn order."""

    def to_absolute(self, values: list[float], seat: int) -> list[float]:
        n = len(values)
        return [values[(seat - absolute) % n] for absolute in range(n)]


def softmax(x: list[float]) -> list[float]:
    top = max(x)
    e = [math.exp(v - top) for v in x]
    return [v / sum(e) for v in e]
