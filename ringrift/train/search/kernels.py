"""The compiled stages of search: root setup, leaf selection, encoding, backup and readout.

Batched kernels take a range of slots or batch entries so that threads can divide the work.

Leaves are evaluated under a random board symmetry to avoid orientation bias. The symmetry depends
only on the position and the game's salt, so a position always gets the same evaluation within a
game. Only `exact` symmetries are used, because the others do not fully preserve the rules.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves
from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.config import Config
from ringrift.engine.kernels import (
    action_index,
    transform_choice,
    transform_row,
    write_planes,
)
from ringrift.engine.kernels.symmetry import Symmetries, symmetries_for
from ringrift.engine.moves import move_kind
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng, randbelow, uniform
from ringrift.engine.state import PHASE, RING_PLACEMENT, Row, Tables
from ringrift.train.search import best_first
from ringrift.train.search.best_first import PLACEMENT_PRIOR_TEMPERATURE, PRIOR_TEMPERATURE
from ringrift.train.search.policy import (
    edge_visits,
    mixed_value,
    next_edge,
    next_root_edge,
    softmax,
    winning_root_edge,
    write_scores,
)
from ringrift.train.search.tree import (
    DONE,
    ROOT,
    SEARCHING,
    WAITING,
    Forest,
    SearchScratch,
    absolute_values,
    back_up,
    copy_transposition,
    expand,
    find_node,
    index_edges,
    init_root,
    register_evaluation,
    reuse_subtree,
)

_MIN_PROBABILITY = 1e-6  # lower clamp in the KL divergence


class LeafSymmetries(NamedTuple):
    """The board symmetries available for leaf evaluation."""

    symmetries: Symmetries
    used: NDArray[np.int32]  # indices of the symmetries to sample from
    action: NDArray[np.int32]  # [symmetries, actions] cached transformed indices; -1 if unset


def build_leaf_symmetries(t: Tables, symmetric: bool) -> LeafSymmetries:
    """Select all exact symmetries of the board if `symmetric`, or else only the identity."""
    symmetries = symmetries_for(Config(get_board_name(t), t.players))
    used = np.flatnonzero(symmetries.exact) if symmetric else np.zeros(1)
    action = np.full((len(symmetries.exact) if symmetric else 1, t.actions), -1, dtype=np.int32)
    return LeafSymmetries(symmetries, used.astype(np.int32), action)


@kernel
def transform_leaf(f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int) -> None:
    """Sample a symmetry for the slot's leaf and store the transformed position."""
    f.turned[g] = 0
    if m.used.shape[0] == 1:
        return
    row = f.state[g, f.leaf[g]]
    w.draw[0] = f.key[g, f.leaf[g]] ^ f.salt[g]
    k = int64(m.used[randbelow(w.draw, m.used.shape[0])])
    f.turned[g] = k
    if k > 0:
        transform_row(t, m.symmetries, k, row, f.image[g])


@kernel
def _is_transform_cacheable(kind: int) -> bool:
    # A symmetry can change a line's first cell or a region's lowest cell in a way that depends on
    # the position. For other choices, the policy index alone determines the transformed index.
    return not (
        moves.LINE <= kind <= moves.LINE_WINDOW
        or kind in (moves.REGION, moves.SLIDE_WHOLE, moves.SLIDE_WINDOW)
    )


@kernel
def _transform_action(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, k: int, edge: int
) -> int:
    row = f.state[g, f.leaf[g]]
    transformed = transform_choice(t, m.symmetries, k, row, f.move[g, edge], w.scratch)
    return action_index(t, f.image[g], transformed)


@kernel
def list_leaf_actions(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, out: NDArray[np.int64]
) -> int:
    """Write the policy index of each of the leaf's edges under its symmetry. Return the count."""
    k = int64(f.turned[g])
    first = int64(f.first[g, f.leaf[g]])
    actions = f.action[g, first : first + int64(f.choices[g, f.leaf[g]])]
    if k == 0:
        copy(actions, out[: len(actions)])
        return len(actions)
    for i in range(len(actions)):
        is_cacheable = _is_transform_cacheable(move_kind(f.move[g, first + i]))
        out[i] = m.action[k, actions[i]] if is_cacheable else -1
        if out[i] < 0:
            out[i] = _transform_action(f, t, m, w, g, k, first + i)
            if is_cacheable:
                m.action[k, actions[i]] = out[i]
    return len(actions)


@kernel
def read_logits(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, logits: NDArray[np.float32]
) -> None:
    """Copy the network's logits to the leaf's edges, undoing the symmetry."""
    first = int64(f.first[g, f.leaf[g]])
    for i in range(list_leaf_actions(f, t, m, w, g, w.legal)):
        f.logit[g, first + i] = logits[w.legal[i]]


@kernel
def list_legal_logit_indices(
    f: Forest,
    t: Tables,
    m: LeafSymmetries,
    w: SearchScratch,
    slots: NDArray[np.int64],
    wanted: NDArray[np.int64],
) -> int:
    """Write the flat indices of the logits that `apply_evaluations` needs and return the count.

    Batch entry r belongs to `slots[r]`, whose leaf must already be encoded.
    """
    n = int64(0)
    for r in range(slots.shape[0]):
        for _ in range(list_leaf_actions(f, t, m, w, slots[r], wanted[n:])):
            wanted[n] += r * t.actions
            n += 1
    return n


@kernel
def begin(
    f: Forest,
    t: Tables,
    w: SearchScratch,
    g: int,
    state: Row,
    simulations: int,
    reuse: bool,
    noisy: bool,
    rng: Rng,
) -> int:
    """Set `state` as the root of slot `g` and return its number of legal choices.

    If that exceeds the edge capacity, nothing changes; call `grow_edge_arrays` and retry. `reuse`
    keeps the previous tree's evaluations under `state`. `noisy` draws one Gumbel sample per choice
    from `rng`, which is otherwise unused.
    """
    kept = find_node(f, g, state) if reuse else -1
    if kept >= 0:
        reuse_subtree(f, w, g, kept, f.state.shape[1] - simulations)
        legal = int64(f.choices[g, 0])
    else:
        legal = init_root(f, t, w, g, state)
        if legal > f.move.shape[1]:
            return legal
    for e in range(legal):
        f.noise[g, e] = 0.0
        if noisy:
            f.noise[g, e] = -math.log(-math.log(max(uniform(rng), 1e-15)))
    f.budget[g] = simulations
    f.spent[g] = 0
    f.status[g] = SEARCHING
    return legal


@kernel
def _write_priors(f: Forest, w: SearchScratch, g: int, node: int, for_best_first: bool) -> None:
    """Convert a node's logits to priors. Best-first search flattens them and adds root noise."""
    first = int64(f.first[g, node])
    count = int64(f.choices[g, node])
    scores = w.score[:count]
    copy(f.logit[g, first:], scores)
    if for_best_first:
        is_placement = f.state[g, node, PHASE] == RING_PLACEMENT
        temperature = PLACEMENT_PRIOR_TEMPERATURE if is_placement else PRIOR_TEMPERATURE
        for i in range(count):
            scores[i] = (scores[i] + (f.noise[g, i] if node == 0 else 0.0)) / temperature
    softmax(scores, count)
    copy(scores, f.prior[g, first : first + count])
    f.has_priors[g, node] = True
    index_edges(f, g, node)


@kernel
def prepare_reused_root(f: Forest, w: SearchScratch, g: int, retained: int) -> None:
    """Adapt an evaluated root to its new edges and noise, and restore `retained` nodes' visits."""
    if not f.has_priors[g, 0]:
        return
    _write_priors(f, w, g, ROOT, f.is_best_first[g])
    if f.is_best_first[g]:
        best_first.restore_statistics(f, g, retained)


@kernel
def _select_edge(f: Forest, w: SearchScratch, g: int, node: int) -> int:
    if f.is_best_first[g]:
        return best_first.select_edge(f, g, node)
    return next_root_edge(f, w, g) if node == 0 else next_edge(f, w, g, node)


@kernel
def _visit_leaf(f: Forest, g: int, leaf: int) -> None:
    if f.is_best_first[g]:
        best_first.update_path(f, g, leaf)
    else:
        back_up(f, g, leaf)


@kernel
def _is_finished(f: Forest, g: int) -> bool:
    return f.spent[g] >= f.budget[g] or (f.is_best_first[g] and best_first.is_settled(f, g))


@kernel
def _descend(f: Forest, t: Tables, w: SearchScratch, g: int) -> int:
    # Simulate until a leaf needs inference or the search is finished. Return 0, or the required
    # edge capacity if the arrays are full.
    node = ROOT
    while node > 0 or not _is_finished(f, g):
        has_value = f.has_value[g, node] or (node > 0 and copy_transposition(f, g, node))
        is_resolved = f.seat[g, node] < 0 or (node > 0 and f.proof[g, node] >= 0)
        if has_value and (is_resolved or f.visits[g, node] == 0):
            _visit_leaf(f, g, node)
            node = ROOT
            continue
        if not f.has_priors[g, node]:
            f.leaf[g] = node
            f.status[g] = WAITING
            return 0
        edge = _select_edge(f, w, g, node)
        if f.child[g, edge] < 0:
            capacity = expand(f, t, w, g, node, edge)
            if capacity > 0:
                return capacity
        node = int64(f.child[g, edge])
    f.status[g] = DONE
    return 0


@kernel
def select_leaves(f: Forest, t: Tables, w: SearchScratch, low: int, high: int) -> int:
    """Advance each searching slot in [low, high) to its next unevaluated leaf.

    Return 0, or the required edge capacity if the arrays are full. In that case, call
    `grow_edge_arrays` and retry; slots that already have a leaf are skipped.
    """
    for g in range(low, high):
        if f.status[g] == SEARCHING:
            capacity = _descend(f, t, w, g)
            if capacity > 0:
                return capacity
    return 0


@kernel
def encode(
    f: Forest,
    t: Tables,
    m: LeafSymmetries,
    w: SearchScratch,
    slots: NDArray[np.int64],
    planes: NDArray[np.float32],
    low: int,
    high: int,
) -> None:
    """Encode the pending leaf of `slots[r]` into `planes[r]` for each r in [low, high)."""
    for r in range(low, high):
        encode_leaf(f, t, m, w, slots[r], planes[r])


@kernel
def encode_leaf(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, planes: NDArray[np.float32]
) -> None:
    """Encode a slot's pending leaf under its symmetry."""
    transform_leaf(f, t, m, w, g)
    write_planes(t, f.image[g] if f.turned[g] > 0 else f.state[g, f.leaf[g]], planes, w.scratch)


@kernel
def finish_leaf(
    f: Forest, t: Tables, w: SearchScratch, g: int, values: NDArray[np.float32], has_logits: bool
) -> None:
    """Store and back up a leaf's `values` [V], which are relative to the mover.

    The logits may be missing, except at the root. If the search needs them later, the node becomes
    the leaf again, which does not count as a simulation and does not change the result.
    """
    node = int64(f.leaf[g])
    if has_logits:
        _write_priors(f, w, g, node, bool(f.is_best_first[g]))
    if not f.has_value[g, node]:
        seat = int64(f.seat[g, node])
        for start in range(0, f.own.shape[2], t.players):
            end = start + t.players
            absolute_values(values[start:end], seat, f.own[g, node, start:end])
        f.has_value[g, node] = True
        register_evaluation(f, g, node)
        _visit_leaf(f, g, node)
    f.status[g] = DONE if _is_finished(f, g) else SEARCHING


@kernel
def apply_evaluations(
    f: Forest,
    t: Tables,
    m: LeafSymmetries,
    w: SearchScratch,
    slots: NDArray[np.int64],
    logits: NDArray[np.float32],
    values: NDArray[np.float32],
    low: int,
    high: int,
) -> None:
    """Store and back up the evaluations of batch entries in [low, high).

    `logits` is [batch, actions], and `values` is [batch, V] relative to the mover.
    """
    for r in range(low, high):
        read_logits(f, t, m, w, slots[r], logits[r])
        finish_leaf(f, t, w, slots[r], values[r], True)


@kernel
def measure_surprise(f: Forest, g: int, policy: NDArray[np.float64]) -> float:
    """Return KL(policy || the root's prior) in nats, clamping probabilities away from zero."""
    total = 0.0
    for e in range(policy.shape[0]):
        p = max(policy[e], _MIN_PROBABILITY)
        total += p * math.log(p / max(np.float64(f.prior[g, e]), _MIN_PROBABILITY))
    return max(0.0, total)


@kernel
def read_root(
    f: Forest,
    w: SearchScratch,
    g: int,
    policy: NDArray[np.float64],
    visits: NDArray[np.int32],
    value: NDArray[np.float64],
) -> int:
    """Write the root's improved policy, visit counts and values, and return the selected edge.

    Each seat's value is the expected completed Q-value under the improved policy.
    """
    if f.is_best_first[g]:
        winner = best_first.choose_root_edge(f, g)
        _write_priors(f, w, g, ROOT, False)  # Targets refer to the model's own prior.
    else:
        winner = winning_root_edge(f, w, g)
    write_scores(f, g, ROOT, policy)
    count = int64(f.choices[g, 0])
    softmax(policy, count)
    for e in range(count):
        visits[e] = edge_visits(f, g, e)
    for seat in range(value.shape[0]):
        unvisited = mixed_value(f, g, ROOT, seat)
        value[seat] = 0.0
        for e in range(count):
            q = unvisited
            if visits[e] > 0:
                q = f.total[g, f.child[g, e], seat] / visits[e]
            value[seat] += policy[e] * q
    return winner
