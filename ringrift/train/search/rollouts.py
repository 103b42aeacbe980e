"""Monte Carlo tree search that evaluates leaves with random rollouts instead of a model.

This is UCT (Kocsis and Szepesvari, "Bandit based Monte-Carlo planning", 2006) on this package's
trees, utilities and proofs. Each node maximizes its own seat's utility.
"""

import math

import numpy as np

from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.kernels import choose, ranking, settle
from ringrift.engine.rng import Rng, randbelow, uniform
from ringrift.engine.state import Tables
from ringrift.train.search.policy import edge_visits, proof_rank
from ringrift.train.search.tree import ROOT, Forest, SearchScratch, back_up, expand, write_utilities

# The forest's only slot. It is an int64 for the same reason as `tree.ROOT`.
_SLOT = int64(0)


@kernel
def _run_rollout(f: Forest, t: Tables, w: SearchScratch, node: int, rng: Rng) -> None:
    """Evaluate a new node with one random game. Its choices must already be in `w.legal`."""
    row = w.scratch.rows[0]
    copy(f.state[0, node], row)
    legal = int64(f.choices[0, node])
    while legal > 0:
        choose(t, row, w.legal[randbelow(rng, legal)], w.scratch)
        legal = settle(t, row, w.legal, w.scratch.log, w.scratch)[0]
    ranking(t, row, w.ranks)
    write_utilities(w.ranks, f.own[0, node])


@kernel
def _select_edge(f: Forest, node: int, rng: Rng) -> int:
    """Return a random unvisited edge, or else the edge with the highest UCB1 score."""
    seat = int64(f.seat[0, node])
    first = int64(f.first[0, node])
    best = first
    best_score = -np.inf
    unvisited = 0
    exploration = 2.0 * math.log(max(int64(f.visits[0, node]), 1))
    for e in range(first, first + int64(f.choices[0, node])):
        n = edge_visits(f, _SLOT, e)
        if n == 0:
            unvisited += 1
            if uniform(rng) * unvisited < 1.0:
                best = e
        elif unvisited == 0:
            score = f.total[0, f.child[0, e], seat] / n + math.sqrt(exploration / n)
            if score > best_score:
                best, best_score = e, score
    return best


@kernel
def simulate(f: Forest, t: Tables, w: SearchScratch, rng: Rng) -> int:
    """Run simulations in slot 0 until the budget is used or the root is proven.

    Return 0, or the required edge capacity if the caller must grow the arrays and retry.
    """
    node = ROOT
    while f.spent[0] < f.budget[0] and f.proof[0, 0] < 0:
        edge = _select_edge(f, node, rng)
        child = int64(f.child[0, edge])
        if child < 0:
            capacity = expand(f, t, w, _SLOT, node, edge)
            if capacity > 0:
                return capacity
            child = int64(f.child[0, edge])
            if f.choices[0, child] > 0:
                _run_rollout(f, t, w, child, rng)
            back_up(f, _SLOT, child)
            node = ROOT
        elif f.choices[0, child] == 0 or f.proof[0, child] >= 0:
            back_up(f, _SLOT, child)
            node = ROOT
        else:
            node = child
    return 0


@kernel
def most_visited(f: Forest) -> int:
    """Return the most visited root edge, preferring proven wins and avoiding proven losses."""
    best = 0
    for e in range(1, int64(f.choices[0, 0])):
        rank, top = proof_rank(f, _SLOT, e), proof_rank(f, _SLOT, best)
        if rank > top or (rank == top and edge_visits(f, _SLOT, e) > edge_visits(f, _SLOT, best)):
            best = e
    return best
