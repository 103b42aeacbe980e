"""The best-first rule: edge selection, backup, proofs and early stopping.

Every node, including the root, selects edges with PUCT (Silver et al. 2018), so the search tries
further choices when its first ones fail. As under sequential halving, `total / visits` is a node's
value. Here it is recomputed from the children, so that a refuted choice stops counting.

A node is proven if its mover has a proven win, or if all of its children are proven. With three or
four players, this assumes that each player takes a win, and otherwise its best proven rank.
"""

import math

import numpy as np

from ringrift.engine.compiler.jit import inline_kernel, int64, kernel
from ringrift.engine.state import WINNER
from ringrift.train.search.policy import edge_visits, proof_rank
from ringrift.train.search.tree import ROOT, Forest, get_expanded_edge

# These were tuned together, by perturbing all of them in each game of equal-time matches on the
# small boards. Constants in units of value apply to an even position, and scale with `_spread`.
ROOT_EXPLORATION = 0.7
EXPLORATION = 0.45
PRIOR_TEMPERATURE = 1.25
PLACEMENT_PRIOR_TEMPERATURE = 1.6
UNVISITED_PENALTY = 0.06
"""How far below its parent an unvisited edge is valued, once the likely edges have been visited."""
BACKUP_TEMPERATURE = 0.08
"""A child's weight in its parent's value falls by a factor of e for this gap to the best child."""
STOP_VISITS = 2
STOP_SHARE = 0.42
"""Search stops when the best edge leads by these visits plus this share of the remaining budget."""
LOPSIDED_BUDGET_EXPONENT = 1.3
"""The budget of that rule shrinks with this power of `_spread`: to a half at a value of 0.9."""
VALUE_WEIGHT = 160.0
LOG_VISITS_WEIGHT = 2.5
"""The weights in the final choice, relative to an edge's logit."""

_MIN_VARIANCE = 0.04


@inline_kernel
def _mean_value(f: Forest, g: int, node: int, seat: int) -> float:
    return f.total[g, node, seat] / f.visits[g, node]


@kernel
def _spread(value: float) -> float:
    """Return the scale of value differences: 1 in an even position, and less in a lopsided one."""
    return math.sqrt(max(_MIN_VARIANCE, 4 * value * (1 - value)))


@kernel
def select_edge(f: Forest, g: int, node: int) -> int:
    """Return the unproven edge with the highest PUCT score. The node must be unproven."""
    seat = int64(f.seat[g, node])
    first = int64(f.first[g, node])
    value = _mean_value(f, g, node, seat)
    exploration = ROOT_EXPLORATION if node == 0 else EXPLORATION
    bonus = exploration * _spread(value) * math.sqrt(f.visits[g, node])
    best = int64(-1)
    best_score = -np.inf
    unvisited = first + int64(f.favorite[g, node]) if f.favorite[g, node] >= 0 else int64(-1)
    visited_prior = 0.0
    for i in range(f.children[g, node]):
        e = get_expanded_edge(f, g, node, i)
        child = int64(f.child[g, e])
        if f.visits[g, child] == 0:
            if unvisited < 0 or (f.prior[g, e], -e) > (f.prior[g, unvisited], -unvisited):
                unvisited = e
        else:
            visited_prior += f.prior[g, e]
            share = f.prior[g, e] / (1 + f.visits[g, child])
            score = _mean_value(f, g, child, seat) + bonus * share
            if f.proof[g, child] < 0 and (best < 0 or score > best_score):
                best = e
                best_score = score
    if best < 0 or unvisited < 0:
        return max(best, unvisited)
    estimate = value - UNVISITED_PENALTY * _spread(value) * math.sqrt(visited_prior)
    return unvisited if estimate + bonus * f.prior[g, unvisited] > best_score else best


@kernel
def _average_children(f: Forest, g: int, node: int, best_value: float) -> None:
    """Average a node's evaluation and its children, discounting those below `best_value`."""
    seat = int64(f.seat[g, node])
    columns = f.own.shape[2]
    temperature = BACKUP_TEMPERATURE * _spread(max(best_value, f.own[g, node, seat]))
    weight = 1.0
    for column in range(columns):
        f.total[g, node, column] = f.own[g, node, column]
    for i in range(f.children[g, node]):
        child = int64(f.child[g, get_expanded_edge(f, g, node, i)])
        if f.visits[g, child] > 0:
            discount = math.exp((_mean_value(f, g, child, seat) - best_value) / temperature)
            weight += discount * f.visits[g, child]
            for column in range(columns):
                f.total[g, node, column] += discount * f.total[g, child, column]
    for column in range(columns):
        f.total[g, node, column] *= f.visits[g, node] / weight


@kernel
def _update_node(f: Forest, g: int, node: int) -> None:
    """Recompute an evaluated node's visit count, value and proof from its children."""
    seat = int64(f.seat[g, node])
    count = int64(f.choices[g, node])
    best = int64(-1)
    best_value = -np.inf
    proven = 0
    f.visits[g, node] = 1
    for i in range(f.children[g, node]):
        child = int64(f.child[g, get_expanded_edge(f, g, node, i)])
        if f.visits[g, child] > 0:
            f.visits[g, node] += f.visits[g, child]
            proven += f.proof[g, child] >= 0
            value = np.inf if f.proof[g, child] == seat else _mean_value(f, g, child, seat)
            if value > best_value:
                best = child
                best_value = value
    if best < 0:
        f.proof[g, node] = f.state[g, node, WINNER]
        for column in range(f.own.shape[2]):
            f.total[g, node, column] = f.own[g, node, column]
    elif f.proof[g, best] == seat or proven == count:
        f.proof[g, node] = f.proof[g, best]
        for column in range(f.own.shape[2]):
            f.total[g, node, column] = f.visits[g, node] * _mean_value(f, g, best, column)
    else:
        _average_children(f, g, node, best_value)


@kernel
def update_path(f: Forest, g: int, leaf: int) -> None:
    """Visit `leaf` and update its ancestors. This is a simulation unless the leaf is the root."""
    if leaf > 0:
        f.spent[g] += 1
    node = leaf
    while node >= 0:
        _update_node(f, g, node)
        node = int64(f.parent[g, node])


@kernel
def restore_statistics(f: Forest, g: int, nodes: int) -> None:
    """Count the first `nodes` nodes of a reused tree as visited, without spending the budget."""
    for node in range(min(nodes, int64(f.nodes[g])) - 1, -1, -1):
        if f.has_value[g, node]:
            _update_node(f, g, node)


@kernel
def choose_root_edge(f: Forest, g: int) -> int:
    """Return the root edge to play.

    A proven win comes first, then the searched edges, the unsearched edges and the proven losses.
    """
    seat = int64(f.seat[g, 0])
    value_weight = VALUE_WEIGHT / _spread(_mean_value(f, g, ROOT, seat))
    best = int64(0)
    best_rank = -1
    best_score = -np.inf
    for e in range(int64(f.choices[g, 0])):
        visits = edge_visits(f, g, e)
        rank = 2 * proof_rank(f, g, e) + (visits > 0)
        score = f.logit[g, e] + f.noise[g, e]
        if visits > 0:
            score += value_weight * _mean_value(f, g, int64(f.child[g, e]), seat)
            score += LOG_VISITS_WEIGHT * math.log(visits)
        if rank > best_rank or (rank == best_rank and score > best_score):
            best = e
            best_rank = rank
            best_score = score
    return best


@kernel
def is_settled(f: Forest, g: int) -> bool:
    """Return whether the rest of the budget is unlikely to change the choice at the root."""
    if f.proof[g, 0] >= 0:
        return True
    if f.visits[g, 0] < 2:
        return False
    leader = int64(0)
    max_visits = 0
    runner_up_visits = 0
    for i in range(f.children[g, 0]):
        e = get_expanded_edge(f, g, ROOT, i)
        visits = int64(f.visits[g, f.child[g, e]])
        runner_up_visits = max(runner_up_visits, min(visits, max_visits))
        if visits > max_visits:
            leader = e
            max_visits = visits
    value = _mean_value(f, g, ROOT, int64(f.seat[g, 0]))
    remaining = f.budget[g] * _spread(value) ** LOPSIDED_BUDGET_EXPONENT - f.spent[g]
    has_clear_lead = max_visits - runner_up_visits > STOP_VISITS + STOP_SHARE * remaining
    return has_clear_lead and choose_root_edge(f, g) == leader
