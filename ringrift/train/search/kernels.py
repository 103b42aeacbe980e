"""The compiled steps of a search: begin, walk, encode, absorb, read.

Those that go over many slots or rows go over a range of them, so that threads can share the work.

A leaf is judged under a random symmetry of the board, so that no orientation is preferred. The
symmetry follows from the position and the salt of its game, not from when it is asked for: the same
position of a game is always judged alike. Only `exact` symmetries are used: under the others the
rules do not quite treat the image like the position.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves
from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.kernels import (
    action_index,
    position_hash,
    transform_choice,
    transform_row,
    write_planes,
)
from ringrift.engine.kernels.symmetry import Symmetries, symmetries_for
from ringrift.engine.moves import move_kind
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng, randbelow, uniform
from ringrift.engine.state import Row, Tables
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
    expand,
    find_node,
    init_root,
    reuse_subtree,
)


class LeafSymmetries(NamedTuple):
    """The symmetries of a board that leaves may be judged under."""

    symmetries: Symmetries
    used: NDArray[np.int32]  # only the identity when leaves are judged as they are
    action: NDArray[np.int32]  # [symmetries, actions] action of an action's image, -1 not yet known


def build_leaf_symmetries(t: Tables, symmetric: bool) -> LeafSymmetries:
    """All exact symmetries of the board of `t`, or, unless `symmetric`, the identity alone."""
    symmetries = symmetries_for(Config(get_board_name(t), t.players))
    used = np.flatnonzero(symmetries.exact) if symmetric else np.zeros(1)
    action = np.full((len(symmetries.exact) if symmetric else 1, t.actions), -1, dtype=np.int32)
    return LeafSymmetries(symmetries, used.astype(np.int32), action)


@kernel
def transform_leaf(f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int) -> None:
    """Draw the symmetry of the slot's leaf and write the leaf's image under it."""
    f.turned[g] = 0
    if m.used.shape[0] == 1:
        return
    row = f.state[g, f.leaf[g]]
    w.draw[0] = position_hash(t, row) ^ f.salt[g]
    k = int64(m.used[randbelow(w.draw, m.used.shape[0])])
    f.turned[g] = k
    if k > 0:
        transform_row(t, m.symmetries, k, row, f.image[g])


@kernel
def _follows_from_index(kind: int) -> bool:
    # The image of a line starts at its other end, that of a region has another lowest cell: where
    # depends on the position. All other indices say all there is to know of a choice.
    return not (
        moves.LINE <= kind <= moves.LINE_WINDOW
        or kind in (moves.REGION, moves.SLIDE_WHOLE, moves.SLIDE_WINDOW)
    )


@kernel
def _image_action(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, k: int, edge: int
) -> int:
    row = f.state[g, f.leaf[g]]
    turned = transform_choice(t, m.symmetries, k, row, f.move[g, edge], w.scratch)
    return action_index(t, f.image[g], turned)


@kernel
def _judged_action(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, edge: int
) -> int:
    """The action whose logit is the edge's, as the leaf was turned."""
    k = int64(f.turned[g])
    action = int64(f.action[g, edge])
    if k == 0:
        return action
    if not _follows_from_index(move_kind(f.move[g, edge])):
        return _image_action(f, t, m, w, g, k, edge)
    known = int64(m.action[k, action])
    if known < 0:
        known = _image_action(f, t, m, w, g, k, edge)
        m.action[k, action] = known
    return known


@kernel
def read_logits(
    f: Forest, t: Tables, m: LeafSymmetries, w: SearchScratch, g: int, logits: NDArray[np.float32]
) -> None:
    """Give every choice of the slot's leaf the logit of its image, as the leaf was turned."""
    first = int64(f.first[g, f.leaf[g]])
    for e in range(first, first + int64(f.choices[g, f.leaf[g]])):
        f.logit[g, e] = logits[_judged_action(f, t, m, w, g, e)]


@kernel
def list_legal_logit_indices(
    f: Forest,
    t: Tables,
    m: LeafSymmetries,
    w: SearchScratch,
    slots: NDArray[np.int64],
    wanted: NDArray[np.int64],
) -> int:
    """Write where `absorb` will look in logits[row, action], as places in the flat array.

    Row r belongs to slots[r], whose leaf is encoded. Returns how many places there are.
    """
    n = int64(0)
    for r in range(slots.shape[0]):
        g = slots[r]
        first = int64(f.first[g, f.leaf[g]])
        for e in range(first, first + int64(f.choices[g, f.leaf[g]])):
            wanted[n] = r * t.actions + _judged_action(f, t, m, w, g, e)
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
    """Make `state` the root of slot `g`; returns its number of legal choices.

    If that exceeds the slot's edges nothing is done: make room and call again. With `reuse` the
    evaluations that the slot's last tree holds of what lies below `state` are kept. With `noisy`,
    one Gumbel variate a choice is drawn from `rng`; otherwise `rng` is left alone.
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
def _descend(f: Forest, t: Tables, w: SearchScratch, g: int) -> int:
    # Simulates until a leaf awaits the network or the budget is spent. Returns edges wanted, or 0.
    node = ROOT
    while f.spent[g] < f.budget[g]:
        if not f.judged[g, node]:
            f.leaf[g] = node
            f.status[g] = WAITING
            return 0
        ends = f.seat[g, node] < 0 or (node > 0 and f.proof[g, node] >= 0)
        if ends or f.visits[g, node] == 0:
            back_up(f, g, node)
            node = ROOT
            continue
        edge = next_root_edge(f, w, g) if node == 0 else next_edge(f, w, g, node)
        if f.child[g, edge] < 0:
            wanted = expand(f, t, w, g, node, edge)
            if wanted > 0:
                return wanted
        node = int64(f.child[g, edge])
    f.status[g] = DONE
    return 0


@kernel
def select_leaves(f: Forest, t: Tables, w: SearchScratch, low: int, high: int) -> int:
    """Take every searching slot of low..high-1 to its next leaf; returns edges wanted, or 0.

    When edges are wanted, make room and call again: slots that wait already are left alone.
    """
    for g in range(low, high):
        if f.status[g] == SEARCHING:
            wanted = _descend(f, t, w, g)
            if wanted > 0:
                return wanted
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
    """Write planes[r] of the leaf that slots[r] waits for, for each row r of low..high-1."""
    for r in range(low, high):
        g = slots[r]
        transform_leaf(f, t, m, w, g)
        row = f.image[g] if f.turned[g] > 0 else f.state[g, f.leaf[g]]
        write_planes(t, row, planes[r], w.scratch)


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
    """Give the leaves of rows low..high-1 their evaluation and back it up.

    logits[row, action], values[row, players] relative to the mover.
    """
    for r in range(low, high):
        g = slots[r]
        node = int64(f.leaf[g])
        first = int64(f.first[g, node])
        count = int64(f.choices[g, node])
        read_logits(f, t, m, w, g, logits[r])
        for i in range(count):
            w.score[i] = f.logit[g, first + i]
        softmax(w.score, count)
        for i in range(count):
            f.prior[g, first + i] = w.score[i]
        absolute_values(values[r], int64(f.seat[g, node]), f.own[g, node])
        f.judged[g, node] = True
        back_up(f, g, node)
        f.status[g] = DONE if f.spent[g] >= f.budget[g] else SEARCHING


@kernel
def read_root(
    f: Forest,
    w: SearchScratch,
    g: int,
    policy: NDArray[np.float64],
    visits: NDArray[np.int32],
    value: NDArray[np.float64],
) -> int:
    """Write the root's improved policy, visits and value of each seat; returns the winning edge.

    The value of a seat is the mean of completed Q under the improved policy: what the position is
    worth if the mover plays by it.
    """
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
