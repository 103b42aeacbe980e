"""Search trees in flat arrays: how they grow, what is backed up, and what is proven.

Each slot has one row of every array. Edges of a node are `first .. first + choices - 1` of its
slot; the visits of a node are also those of the edge that leads to it. Node 0 is the root, and a
node comes after its parent. Slots share nothing, so what happens in one cannot depend on its
neighbours.

With two seats every value that comes from a finished game is exact, and so is what follows from it
(Winands, Bjornsson and Saito, "Monte-Carlo tree search solver", 2008):

- An end that was reached is proven for its winner.
- A node is proven for its mover as soon as one edge leads to a node proven for that seat.
- A node is proven for the other seat once every edge leads to a node proven for that seat.
- When a node becomes proven, everything backed up through it so far is replaced, in it and in all
  nodes above it, by its exact value. A simulation that comes to it again ends there.
- Choosing prefers a proven win to everything, and everything to a proven loss (`policy`).

With more seats nothing is proven: what is best for one seat does not settle the others' values.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import copy, int64, kernel
from ringrift.engine.kernels import action_index, choose, list_choices, ranking, settle
from ringrift.engine.moves import CAPTURE_NEXT, MOVE, PLACE, field_a, field_b, move_kind
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import (
    PLACE_PLANES,
    SEAT,
    WINNER,
    Moves,
    Row,
    Scratch,
    Tables,
    new_scratch,
)

# The first node of every tree. Typed, for a bare 0 would have numba compile every kernel that is
# called with it a second time.
ROOT = int64(0)

IDLE = 0  # holds no search
SEARCHING = 1  # may be walked
WAITING = 2  # `leaf` awaits its evaluation
DONE = 3  # budget spent, may be read

# Legal choices a node has room for at first; edge arrays double when a tree needs more.
_EDGES_PER_NODE = 64

# Room for counts 0..3 of rings placed at once.
KNOWN_COUNTS = PLACE_PLANES + 1

_EDGE_ARRAYS = ("move", "action", "child", "logit", "prior", "noise")


class Forest(NamedTuple):
    """Arrays of G slots with N nodes and E edges each, for searches of S simulations at most.

    A search adds S nodes to its root at most; N leaves as much room again for kept ones.
    """

    c_scale: float
    status: NDArray[np.int8]  # [G]
    budget: NDArray[np.int32]  # [G] simulations wanted
    spent: NDArray[np.int32]  # [G] simulations backed up
    nodes: NDArray[np.int32]  # [G] used
    edges: NDArray[np.int32]  # [G] used
    leaf: NDArray[np.int32]  # [G] node that awaits its evaluation
    salt: NDArray[np.uint64]  # [G] what symmetries are drawn from, with the position
    turned: NDArray[np.int32]  # [G] symmetry under which the leaf is judged
    image: NDArray[np.int16]  # [G, state_size] the leaf under it, unless that is the identity
    schedule: NDArray[np.int32]  # [G, S] visit count of the root edges next in turn
    state: NDArray[np.int16]  # [G, N, state_size]
    seat: NDArray[np.int8]  # [G, N] to move, -1 at the end of a game
    parent: NDArray[np.int32]  # [G, N]
    first: NDArray[np.int32]  # [G, N]
    choices: NDArray[np.int32]  # [G, N]
    visits: NDArray[np.int32]  # [G, N]; 0 in a kept node that this search has not come to
    judged: NDArray[np.bool_]  # [G, N] whether `own`, `logit` and `prior` are there
    proof: NDArray[np.int8]  # [G, N] seat that is proven to win, -1 none
    own: NDArray[np.float64]  # [G, N, players] the node's evaluation, or utilities of the end
    total: NDArray[np.float64]  # [G, N, players] sum of everything backed up through the node
    move: NDArray[np.int64]  # [G, E]
    action: NDArray[np.int32]  # [G, E]
    child: NDArray[np.int32]  # [G, E] node, -1 when there is none
    logit: NDArray[np.float32]  # [G, E]
    prior: NDArray[np.float32]  # [G, E] softmax of the logits over the node's edges
    noise: NDArray[np.float64]  # [G, E] Gumbel, used for the edges of the root only


class SearchScratch(NamedTuple):
    """Work space of the kernels, one a thread; all but `known` is meaningless between calls."""

    scratch: Scratch
    legal: Moves  # [max_moves]
    score: NDArray[np.float64]  # [max_moves]
    ranks: Moves  # [players]
    place: NDArray[np.int32]  # [N] where a kept node goes
    draw: Rng
    # [cells * (cells + KNOWN_COUNTS)] actions met so far, else -1: of moves and captures by start,
    # then landing; of placements by cell, then count behind the landings
    known: NDArray[np.int32]


def _nodes(simulations: int) -> int:
    return 2 * simulations + 1


def new_search_scratch(t: Tables, simulations: int) -> SearchScratch:
    """Work space for forests of `t` whose searches spend up to `simulations`."""
    return SearchScratch(
        scratch=new_scratch(t),
        legal=np.zeros(t.max_moves, dtype=np.int64),
        score=np.zeros(t.max_moves),
        ranks=np.zeros(t.players, dtype=np.int64),
        place=np.zeros(_nodes(simulations), dtype=np.int32),
        draw=seed_rng(0),
        known=np.full(t.cells * (t.cells + KNOWN_COUNTS), -1, dtype=np.int32),
    )


def new_forest(t: Tables, *, slots: int, simulations: int, c_scale: float) -> Forest:
    """An empty forest whose slots can each spend up to `simulations`."""
    nodes = _nodes(simulations)
    edges = _EDGES_PER_NODE * nodes

    def ints(*shape: int) -> NDArray[np.int32]:
        return np.zeros(shape, dtype=np.int32)

    return Forest(
        c_scale=c_scale,
        status=np.zeros(slots, dtype=np.int8),
        budget=ints(slots),
        spent=ints(slots),
        nodes=ints(slots),
        edges=ints(slots),
        leaf=ints(slots),
        salt=np.zeros(slots, dtype=np.uint64),
        turned=ints(slots),
        image=np.zeros((slots, t.state_size), dtype=np.int16),
        schedule=ints(slots, simulations),
        state=np.zeros((slots, nodes, t.state_size), dtype=np.int16),
        seat=np.zeros((slots, nodes), dtype=np.int8),
        parent=ints(slots, nodes),
        first=ints(slots, nodes),
        choices=ints(slots, nodes),
        visits=ints(slots, nodes),
        judged=np.zeros((slots, nodes), dtype=np.bool_),
        proof=np.zeros((slots, nodes), dtype=np.int8),
        own=np.zeros((slots, nodes, t.players)),
        total=np.zeros((slots, nodes, t.players)),
        move=np.zeros((slots, edges), dtype=np.int64),
        action=ints(slots, edges),
        child=ints(slots, edges),
        logit=np.zeros((slots, edges), dtype=np.float32),
        prior=np.zeros((slots, edges), dtype=np.float32),
        noise=np.zeros((slots, edges)),
    )


def grow_edge_arrays(f: Forest, edges: int) -> Forest:
    """The same forest with room for at least `edges` edges a slot (doubling, so rarely needed)."""
    have = f.move.shape[1]
    want = max(edges, 2 * have)
    padding = ((0, 0), (0, want - have))
    grown = {name: np.pad(getattr(f, name), padding) for name in _EDGE_ARRAYS}
    return f._replace(**grown)


@kernel
def absolute_values(
    relative: NDArray[np.float32], seat: int, absolute: NDArray[np.float64]
) -> None:
    """Write a network's values into `absolute`, indexed by seat.

    relative[0] belongs to `seat`, the one to move; the others follow in seat order, cyclically.
    """
    players = absolute.shape[0]
    for i in range(players):
        absolute[(seat + i) % players] = relative[i]


# With more than two seats the order behind the winner counts too, a little.
WIN_SHARE = 0.8


@kernel
def write_utilities(ranks: Moves, out: NDArray[np.float64]) -> None:
    """Utility in [0, 1] of each seat of a finished game, from its rank (1 the winner).

    WIN_SHARE for winning plus the rest times (n - rank) / (n - 1), where tied seats share the mean
    of the ranks they take up. With two seats that is 1 and 0.
    """
    n = ranks.shape[0]
    for seat in range(n):
        tied = 0
        for other in range(n):
            if ranks[other] == ranks[seat]:
                tied += 1
        rank = ranks[seat] + 0.5 * (tied - 1)
        out[seat] = (1.0 - WIN_SHARE) * (n - rank) / (n - 1)
        if ranks[seat] == 1:
            out[seat] += WIN_SHARE


@kernel
def _place(cells: int, move: int) -> int:
    """Where in `Work.known` the action of a placement, move or capture stands; -1 for others."""
    kind = move_kind(move)
    if kind == PLACE:
        return field_a(move) * (cells + KNOWN_COUNTS) + cells + field_b(move)
    if MOVE <= kind <= CAPTURE_NEXT:
        return field_a(move) * (cells + KNOWN_COUNTS) + field_b(move)
    return -1


@kernel
def _write_actions(
    f: Forest, t: Tables, w: SearchScratch, g: int, row: Row, first: int, legal: int
) -> None:
    # Placements, moves and captures are nearly all choices, and their index follows from two
    # fields. Looking it up is ten times cheaper than working it out, as long as the loop calls
    # nothing with the tables as arguments: hence the second loop.
    cells = t.cells
    unknown = 0
    for i in range(legal):
        place = _place(cells, w.legal[i])
        action = int64(w.known[place]) if place >= 0 else -1
        f.action[g, first + i] = action
        if action < 0:
            unknown += 1
    if unknown == 0:
        return
    for i in range(legal):
        if f.action[g, first + i] < 0:
            f.action[g, first + i] = action_index(t, row, w.legal[i])
            place = _place(cells, w.legal[i])
            if place >= 0:
                w.known[place] = f.action[g, first + i]


@kernel
def _add_node(f: Forest, t: Tables, w: SearchScratch, g: int, parent: int, legal: int) -> None:
    # The node's state is in place and its `legal` choices are listed in w.legal.
    node = f.nodes[g]
    row = f.state[g, node]
    first = f.edges[g]
    f.nodes[g] = node + 1
    f.edges[g] = first + legal
    f.parent[g, node] = parent
    f.first[g, node] = first
    f.choices[g, node] = legal
    f.visits[g, node] = 0
    f.proof[g, node] = -1
    f.seat[g, node] = row[SEAT] if legal > 0 else -1
    f.judged[g, node] = legal == 0
    f.total[g, node, :] = 0.0
    if legal == 0:
        ranking(t, row, w.ranks)
        write_utilities(w.ranks, f.own[g, node])
    _write_actions(f, t, w, g, row, int64(first), legal)
    for i in range(legal):
        e = first + i
        f.move[g, e] = w.legal[i]
        f.child[g, e] = -1


@kernel
def init_root(f: Forest, t: Tables, w: SearchScratch, g: int, state: Row) -> int:
    """Make `state` the root of an otherwise empty tree; returns its number of legal choices.

    If that exceeds the slot's edges nothing is done: make room and call again.
    """
    legal = list_choices(t, state, w.legal, w.scratch)
    if legal <= f.move.shape[1]:
        copy(state, f.state[g, 0])
        f.nodes[g] = 0
        f.edges[g] = 0
        _add_node(f, t, w, g, ROOT - 1, legal)
    return legal


@kernel
def expand(f: Forest, t: Tables, w: SearchScratch, g: int, node: int, edge: int) -> int:
    """Add the node that `edge` of `node` leads to, forced steps taken.

    Returns the edges wanted when there is no room for its own (then nothing changed), else 0.
    """
    new = f.nodes[g]
    row = f.state[g, new]
    copy(f.state[g, node], row)
    choose(t, row, f.move[g, edge], w.scratch)
    legal = settle(t, row, w.legal, w.scratch.log, w.scratch)[0]
    while legal == 1:  # more forced steps than the log holds
        legal = settle(t, row, w.legal, w.scratch.log, w.scratch)[0]
    if f.edges[g] + legal > f.move.shape[1]:
        return f.edges[g] + legal
    f.child[g, edge] = new
    _add_node(f, t, w, g, node, legal)
    return 0


@kernel
def _same(a: Row, b: Row) -> bool:
    for i in range(a.shape[0]):  # noqa: SIM110
        if a[i] != b[i]:
            return False
    return True


@kernel
def find_node(f: Forest, g: int, state: Row) -> int:
    """The first node of the slot's tree that stands at exactly `state`, or -1."""
    for node in range(int64(f.nodes[g])):
        if _same(f.state[g, node], state):
            return node
    return -1


@kernel
def _move_node(f: Forest, g: int, node: int, to: int, parent: int) -> None:
    # Its edges go behind those of the nodes before `to`. Nothing is overwritten that is still
    # needed, since nodes and edges lie in the order in which they came and only move forward.
    old, first = int64(f.first[g, node]), int64(f.edges[g])
    count = int64(f.choices[g, node])
    if to != node:
        copy(f.state[g, node], f.state[g, to])
        f.seat[g, to] = f.seat[g, node]
        f.judged[g, to] = f.judged[g, node]
        copy(f.own[g, node], f.own[g, to])
    f.parent[g, to] = parent
    f.first[g, to] = first
    f.choices[g, to] = count
    f.visits[g, to] = 0
    f.proof[g, to] = -1
    f.total[g, to, :] = 0.0
    if first != old:
        for i in range(count):
            f.move[g, first + i] = f.move[g, old + i]
            f.action[g, first + i] = f.action[g, old + i]
            f.child[g, first + i] = f.child[g, old + i]
            f.logit[g, first + i] = f.logit[g, old + i]
            f.prior[g, first + i] = f.prior[g, old + i]
    f.edges[g] = first + count


@kernel
def reuse_subtree(f: Forest, w: SearchScratch, g: int, root: int, most: int) -> None:
    """Make node `root` the root and drop all but its subtree, of which the first `most` nodes stay.

    What was evaluated stays evaluated; visits, totals and proofs start afresh. The next search
    therefore takes the same path as one that knows nothing, and only asks less.
    """
    kept = int64(0)
    f.edges[g] = 0
    for node in range(int64(f.nodes[g])):
        w.place[node] = -1
        up = int64(w.place[f.parent[g, node]]) if node > root else -1
        if kept < most and (node == root or up >= 0):
            w.place[node] = kept
            _move_node(f, g, node, kept, up)
            kept += 1
    f.nodes[g] = kept
    for e in range(f.edges[g]):
        if f.child[g, e] >= 0:
            f.child[g, e] = w.place[f.child[g, e]]


@kernel
def _value(f: Forest, g: int, node: int, seat: int) -> float:
    if f.proof[g, node] >= 0:
        return 1.0 if f.proof[g, node] == seat else 0.0
    return f.own[g, node, seat]


@kernel
def _follows(f: Forest, g: int, node: int) -> int:
    """The seat for which the children of `node` prove it, or -1."""
    seat = int64(f.seat[g, node])
    first = int64(f.first[g, node])
    lost = 0
    for e in range(first, first + f.choices[g, node]):
        child = f.child[g, e]
        if child >= 0 and f.proof[g, child] >= 0:
            if f.proof[g, child] == seat:
                return seat
            lost += 1
    return 1 - seat if lost == f.choices[g, node] else -1


@kernel
def _settle_value(f: Forest, g: int, node: int) -> None:
    """Replace what was backed up through a node that has become proven by its exact value."""
    for seat in range(f.own.shape[2]):
        exact = f.visits[g, node] * _value(f, g, node, seat)
        change = exact - f.total[g, node, seat]
        f.total[g, node, seat] = exact
        up = f.parent[g, node]
        while up >= 0:
            f.total[g, up, seat] += change
            up = f.parent[g, up]


@kernel
def _prove_from(f: Forest, g: int, end: int) -> None:
    f.proof[g, end] = f.state[g, end, WINNER]
    node = int64(f.parent[g, end])
    while node >= 0 and f.proof[g, node] < 0:
        winner = _follows(f, g, node)
        if winner < 0:
            return
        f.proof[g, node] = winner
        _settle_value(f, g, node)
        node = int64(f.parent[g, node])


@kernel
def back_up(f: Forest, g: int, leaf: int) -> None:
    """Count a visit of `leaf` and of all nodes above it, with the value of the leaf for each seat.

    Unless the leaf is the root this completes a simulation.
    """
    node = leaf
    while node >= 0:
        f.visits[g, node] += 1
        for seat in range(f.own.shape[2]):
            f.total[g, node, seat] += _value(f, g, leaf, seat)
        node = int64(f.parent[g, node])
    if leaf > 0:
        f.spent[g] += 1
    if f.seat[g, leaf] < 0 and f.own.shape[2] == 2:
        _prove_from(f, g, leaf)
