"""Gumbel AlphaZero action selection at the root and at interior nodes.

Values are in [0, 1] and are not min-max normalized, because that would amplify noise in positions
where all choices are equally good.
"""

import math
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64, kernel
from ringrift.train.search.tree import ROOT, Forest, SearchScratch, get_expanded_edge

# Visit offset in the value scaling (Danihelka et al. 2022, section 5).
C_VISIT = 50.0

# Bonus for a proven win and penalty for a proven loss. It dominates logits, values and noise.
_PROVEN_SCORE = 1e6

_MIN_PRIOR = 1e-30

# `exp` is 0 below this, but takes several times as long to report the underflow.
_MIN_EXPONENT = -746.0


@kernel
def edge_visits(f: Forest, g: int, edge: int) -> int:
    """Return the edge's visit count in this search. A reused child may have no visits yet."""
    child = f.child[g, edge]
    return int64(f.visits[g, child]) if child >= 0 else 0


@kernel
def mixed_value(f: Forest, g: int, node: int, seat: int) -> float:
    """Return the value estimate that `seat` assigns to the unvisited edges of `node`.

    This interpolates, by visit count, between the node's own evaluation and the prior-weighted mean
    of its visited edges (Danihelka et al. 2022, equation 33).
    """
    return _summarize_visits(f, g, node, seat)[0]


@kernel
def _summarize_visits(f: Forest, g: int, node: int, seat: int) -> tuple[float, int]:
    """Return `mixed_value`, and the maximum visit count of the node's edges."""
    visits = 0
    max_visits = 0
    weight = 0.0
    weighted = 0.0
    for i in range(f.children[g, node]):
        e = get_expanded_edge(f, g, node, i)
        n = edge_visits(f, g, e)
        if n > 0:
            p = max(float(f.prior[g, e]), _MIN_PRIOR)
            visits += n
            max_visits = max(max_visits, n)
            weight += p
            weighted += p * f.total[g, f.child[g, e], seat] / n
    own = f.own[g, node, seat]
    if visits == 0:
        return own, max_visits
    return (own + visits * weighted / weight) / (1 + visits), max_visits


@kernel
def write_scores(f: Forest, g: int, node: int, out: NDArray[np.float64]) -> None:
    """Write logit + sigma(completed Q) for each edge, from the perspective of the node's mover.

    sigma(q) = (C_VISIT + maximum edge visits) * c_scale * q (Danihelka et al. 2022, equation 8).
    Proven wins score highest and proven losses lowest. The softmax of the scores is the improved
    policy.
    """
    seat = int64(f.seat[g, node])
    first = int64(f.first[g, node])
    end = first + int64(f.choices[g, node])
    value, max_visits = _summarize_visits(f, g, node, seat)
    scale = (C_VISIT + max_visits) * f.c_scale
    logits = f.logit[g, first:end]
    for i in range(len(logits)):
        out[i] = logits[i] + scale * value
    for i in range(f.children[g, node]):
        e = get_expanded_edge(f, g, node, i)
        n = edge_visits(f, g, e)
        if n > 0:
            child = f.child[g, e]
            out[e - first] = f.logit[g, e] + scale * (f.total[g, child, seat] / n)
            if f.proof[g, child] >= 0:
                out[e - first] += _PROVEN_SCORE if f.proof[g, child] == seat else -_PROVEN_SCORE


@kernel
def softmax(scores: NDArray[np.float64], n: int) -> None:
    """Turn the first `n` scores into probabilities, in place."""
    top = scores[0]
    for i in range(1, n):
        top = max(top, scores[i])
    total = 0.0
    for i in range(n):
        difference = scores[i] - top
        scores[i] = 0.0 if difference < _MIN_EXPONENT else math.exp(difference)
        total += scores[i]
    for i in range(n):
        scores[i] /= total


@kernel
def next_root_edge(f: Forest, w: SearchScratch, g: int) -> int:
    """Return the best root edge whose visit count matches the sequential halving schedule.

    Once the root is a proven win, the winning edge is selected regardless of the schedule.
    """
    write_scores(f, g, ROOT, w.score)
    won = f.proof[g, 0] == f.seat[g, 0]
    scheduled_visits = f.schedule[g, f.spent[g]]
    best = -1
    best_score = -np.inf
    for e in range(int64(f.choices[g, 0])):
        score = f.noise[g, e] + w.score[e]
        if score > best_score and (won or edge_visits(f, g, e) == scheduled_visits):
            best = e
            best_score = score
    assert best >= 0
    return best


@kernel
def proof_rank(f: Forest, g: int, edge: int) -> int:
    """Return 2 if a root edge is a proven win, 0 if it is a proven loss, and 1 otherwise."""
    child = f.child[g, edge]
    if child < 0 or f.proof[g, child] < 0:
        return 1
    return 2 if f.proof[g, child] == f.seat[g, 0] else 0


@kernel
def winning_root_edge(f: Forest, w: SearchScratch, g: int) -> int:
    """Return the result of sequential halving: the best of the most visited root edges.

    A proven win takes priority, and a proven loss is selected only if there is no alternative.
    """
    write_scores(f, g, ROOT, w.score)
    best, best_rank, max_visits = 0, -1, 0
    best_score = -np.inf
    for e in range(int64(f.choices[g, 0])):
        rank = proof_rank(f, g, e)
        n = edge_visits(f, g, e)
        score = f.noise[g, e] + w.score[e]
        if rank < best_rank or (rank == best_rank and n < max_visits):
            continue
        if rank > best_rank or n > max_visits or score > best_score:
            best, best_rank, max_visits, best_score = e, rank, n, score
    return best


@kernel
def next_edge(f: Forest, w: SearchScratch, g: int, node: int) -> int:
    """Return a non-root node's most under-visited edge relative to the improved policy.

    See Danihelka et al. 2022, equation 14.
    """
    n = int64(f.choices[g, node])
    write_scores(f, g, node, w.score)
    softmax(w.score, n)
    first = int64(f.first[g, node])
    # A node's visit count is one (its own evaluation) plus the visit counts of its edges.
    share = 1.0 / f.visits[g, node]
    best = first
    best_score = -np.inf
    for i in range(n):
        score = w.score[i] - edge_visits(f, g, first + i) * share
        if score > best_score:
            best = first + i
            best_score = score
    return best


@lru_cache(maxsize=256)
def considered_visits(considered: int, simulations: int) -> tuple[int, ...]:
    """Return the sequential halving schedule as one required visit count per simulation.

    Starting with `considered` edges, each phase visits the survivors equally and drops the worse
    half, until two remain (Danihelka et al. 2022, algorithm 2). Always selecting the best edge with
    the scheduled visit count achieves this without tracking the survivors.
    """
    if considered < 1 or simulations < 1:
        raise ValueError("considered and simulations must be at least 1.")
    if considered == 1:
        return tuple(range(simulations))
    phases = (considered - 1).bit_length()
    sequence: list[int] = []
    survivors = considered
    visits = 0
    while len(sequence) < simulations:
        rounds = max(1, simulations // (phases * survivors))
        for _ in range(rounds):
            sequence.extend([visits] * survivors)
            visits += 1
        survivors = max(2, survivors // 2)
    return tuple(sequence[:simulations])
