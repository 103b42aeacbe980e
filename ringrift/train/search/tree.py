"""Search trees stored in flat arrays: expansion, subtree reuse, backup and proofs.

Every array is indexed first by slot (`g` in the kernels), and slots are independent. Node 0 is the
root, and a node always comes after its parent. A node's edges are [first, first + choices), and an
edge's visit count is stored in its child. A placement has up to 1,400 edges, of which a search
expands a few, so each node also lists its expanded edges.

`back_up` serves sequential halving and rollouts; `best_first` has its own backup. With two players,
it propagates exact results (Winands, Bjornsson and Saito, "Monte-Carlo tree search solver", 2008):

- A terminal node is a proven win for its winner.
- A node is a proven win for its mover if any child is a proven win for that seat.
- A node is a proven loss for its mover if every child is a proven win for the opponent.
- When a node is proven, its exact value replaces all values backed up through it, including in its
  ancestors. Later simulations stop at that node.
- Selection ranks proven wins first and proven losses last (see `policy`).
"""

from collections.abc import Collection
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import copy, inline_kernel, int64, kernel, uint64
from ringrift.engine.kernels import (
    action_index,
    choose,
    list_choices,
    position_hash,
    ranking,
    settle,
)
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

# Index of every tree's root. It is an int64 because a literal 0 would make numba compile a second
# specialization of each kernel that receives it.
ROOT = int64(0)

IDLE = 0  # no search in progress
SEARCHING = 1  # ready for leaf selection
WAITING = 2  # `leaf` awaits its evaluation
DONE = 3  # the result is ready

# Initial edge capacity per node. The edge arrays double when a tree outgrows them.
_EDGES_PER_NODE = 64

# Cache entries per cell for placements, indexed by ring count (0 to 3).
KNOWN_COUNTS = PLACE_PLANES + 1

_EDGE_ARRAYS = ("move", "action", "child", "logit", "prior", "noise", "expanded")


class Forest(NamedTuple):
    """Tree storage for G slots, each with N nodes, E edges and up to S simulations.

    A search adds at most S nodes, and N leaves space for as many reused nodes. Values have V
    columns: each seat's utility, optionally followed by each seat's win probability.
    """

    c_scale: float
    status: NDArray[np.int8]  # [G]
    budget: NDArray[np.int32]  # [G] simulations requested
    spent: NDArray[np.int32]  # [G] simulations backed up
    nodes: NDArray[np.int32]  # [G] number of nodes in use
    edges: NDArray[np.int32]  # [G] number of edges in use
    leaf: NDArray[np.int32]  # [G] node that awaits its evaluation
    salt: NDArray[np.uint64]  # [G] combined with the position hash to select a symmetry
    turned: NDArray[np.int32]  # [G] symmetry applied to the leaf
    image: NDArray[np.int16]  # [G, state_size] the transformed leaf; unused for the identity
    schedule: NDArray[np.int32]  # [G, S] sequential halving schedule
    state: NDArray[np.int16]  # [G, N, state_size]
    seat: NDArray[np.int8]  # [G, N] seat to move, or -1 if the game is over
    parent: NDArray[np.int32]  # [G, N]
    first: NDArray[np.int32]  # [G, N]
    choices: NDArray[np.int32]  # [G, N]
    visits: NDArray[np.int32]  # [G, N] 0 for a reused node that this search has not visited
    has_value: NDArray[np.bool_]  # [G, N] whether `own` is set
    has_priors: NDArray[np.bool_]  # [G, N] whether `logit` and `prior` are set, which may be later
    children: NDArray[np.int32]  # [G, N] number of expanded edges
    favorite: NDArray[np.int32]  # [G, N] offset of the likeliest unexpanded edge, or -1
    key: NDArray[np.uint64]  # [G, N] position hash
    by_key: NDArray[np.int32]  # [G, a power of two] a node that may have a key with these low bits
    proof: NDArray[np.int8]  # [G, N] seat that is proven to win, or -1
    own: NDArray[np.float64]  # [G, N, V] the node's evaluation or terminal utilities
    total: NDArray[np.float64]  # [G, N, V] the node's mean values, multiplied by its visits
    move: NDArray[np.int64]  # [G, E]
    action: NDArray[np.int32]  # [G, E]
    child: NDArray[np.int32]  # [G, E] child node, or -1 if the edge is unexpanded
    logit: NDArray[np.float32]  # [G, E]
    prior: NDArray[np.float32]  # [G, E] softmax of the logits over the node's edges
    noise: NDArray[np.float64]  # [G, E] Gumbel noise, used only for root edges
    expanded: NDArray[np.int16]  # [G, E] from each node's `first`: offsets of its expanded edges
    is_best_first: NDArray[np.bool_]  # [G] the rule: best-first or sequential halving


class SearchScratch(NamedTuple):
    """Per-thread scratch buffers for search. Only the `known` cache persists between calls."""

    scratch: Scratch
    legal: Moves  # [max_moves]
    score: NDArray[np.float64]  # [max_moves]
    ranks: Moves  # [players]
    place: NDArray[np.int32]  # [N] new index of each reused node
    draw: Rng
    # [cells * (cells + KNOWN_COUNTS)] cached policy indices, or -1. Each origin cell has one entry
    # per destination (moves and captures), followed by one per ring count (placements).
    known: NDArray[np.int32]


def _node_capacity(simulations: int) -> int:
    return 2 * simulations + 1


def new_search_scratch(t: Tables, simulations: int) -> SearchScratch:
    """Allocate one thread's scratch buffers for searches of up to `simulations` simulations."""
    return SearchScratch(
        scratch=new_scratch(t),
        legal=np.zeros(t.max_moves, dtype=np.int64),
        score=np.zeros(t.max_moves),
        ranks=np.zeros(t.players, dtype=np.int64),
        place=np.zeros(_node_capacity(simulations), dtype=np.int32),
        draw=seed_rng(0),
        known=np.full(t.cells * (t.cells + KNOWN_COUNTS), -1, dtype=np.int32),
    )


def new_forest(
    t: Tables, *, slots: int, simulations: int, c_scale: float, track_wins: bool = False
) -> Forest:
    """Allocate `slots` empty trees, each sized for `simulations` simulations."""
    nodes = _node_capacity(simulations)
    edges = _EDGES_PER_NODE * nodes
    columns = 2 * t.players if track_wins else t.players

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
        has_value=np.zeros((slots, nodes), dtype=np.bool_),
        has_priors=np.zeros((slots, nodes), dtype=np.bool_),
        children=ints(slots, nodes),
        favorite=ints(slots, nodes),
        key=np.zeros((slots, nodes), dtype=np.uint64),
        by_key=ints(slots, 2 << nodes.bit_length()),
        proof=np.zeros((slots, nodes), dtype=np.int8),
        own=np.zeros((slots, nodes, columns)),
        total=np.zeros((slots, nodes, columns)),
        move=np.zeros((slots, edges), dtype=np.int64),
        action=ints(slots, edges),
        child=ints(slots, edges),
        logit=np.zeros((slots, edges), dtype=np.float32),
        prior=np.zeros((slots, edges), dtype=np.float32),
        noise=np.zeros((slots, edges)),
        expanded=np.zeros((slots, edges), dtype=np.int16),
        is_best_first=np.zeros(slots, dtype=np.bool_),
    )


def grow_edge_arrays(f: Forest, edges: int) -> Forest:
    """Return the forest with its per-slot edge capacity doubled, or raised to `edges` if larger."""
    capacity = f.move.shape[1]
    new_capacity = max(edges, 2 * capacity)
    padding = ((0, 0), (0, new_capacity - capacity))
    grown = {name: np.pad(getattr(f, name), padding) for name in _EDGE_ARRAYS}
    return f._replace(**grown)


def restrict_root(f: Forest, slot: int, allowed: Collection[int]) -> int:
    """Remove all other edges from an unvisited root, and return the new count."""
    moves = f.move[slot, : f.choices[slot, 0]].tolist()
    codes = set(allowed)
    if codes.issuperset(moves):
        return len(moves)
    kept = [edge for edge, move in enumerate(moves) if move in codes]
    for name in _EDGE_ARRAYS:
        edges = getattr(f, name)[slot]
        edges[: len(kept)] = edges[kept]
    f.choices[slot, 0] = len(kept)
    return len(kept)


@kernel
def absolute_values(
    relative: NDArray[np.float32], seat: int, absolute: NDArray[np.float64]
) -> None:
    """Convert mover-relative values to values indexed by absolute seat.

    `relative[0]` belongs to the mover, `seat`, and the other seats follow in turn order.
    """
    players = absolute.shape[0]
    for i in range(players):
        absolute[(seat + i) % players] = relative[i]


# Share of the utility awarded for winning. The remainder depends on the final rank.
WIN_SHARE = 0.8


@kernel
def write_utilities(ranks: Moves, out: NDArray[np.float64]) -> None:
    """Convert final ranks (1 for the winner) to utilities in [0, 1].

    The utility is WIN_SHARE for a win plus (1 - WIN_SHARE) * (n - rank) / (n - 1). Tied seats use
    the mean of the ranks they span. With two players, the utilities are 1 and 0.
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
def _action_cache_index(cells: int, move: int) -> int:
    """Return the index of a placement, move or capture in `SearchScratch.known`, or else -1."""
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
    # Nearly all choices are placements, moves or captures, whose policy index depends on only two
    # fields. A cache lookup is ten times faster than computing the index, provided that the loop
    # never passes the tables to a function. Cache misses are therefore handled in a second loop.
    cells = t.cells
    misses = 0
    for i in range(legal):
        cache_index = _action_cache_index(cells, w.legal[i])
        action = int64(w.known[cache_index]) if cache_index >= 0 else -1
        f.action[g, first + i] = action
        if action < 0:
            misses += 1
    if misses == 0:
        return
    for i in range(legal):
        if f.action[g, first + i] < 0:
            f.action[g, first + i] = action_index(t, row, w.legal[i])
            cache_index = _action_cache_index(cells, w.legal[i])
            if cache_index >= 0:
                w.known[cache_index] = f.action[g, first + i]


@kernel
def _add_node(f: Forest, t: Tables, w: SearchScratch, g: int, parent: int, legal: int) -> None:
    # The caller has already written the node's state and listed its choices in `w.legal`.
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
    f.has_value[g, node] = legal == 0
    f.has_priors[g, node] = False
    f.children[g, node] = 0
    f.key[g, node] = position_hash(t, row)
    f.total[g, node, :] = 0.0
    if legal == 0:
        ranking(t, row, w.ranks)
        write_utilities(w.ranks, f.own[g, node])
        for column in range(t.players, f.own.shape[2]):
            f.own[g, node, column] = column - t.players == row[WINNER]
    _write_actions(f, t, w, g, row, int64(first), legal)
    for i in range(legal):
        e = first + i
        f.move[g, e] = w.legal[i]
        f.child[g, e] = -1


@kernel
def init_root(f: Forest, t: Tables, w: SearchScratch, g: int, state: Row) -> int:
    """Start a new tree at `state` and return the root's number of legal choices.

    If the count exceeds the edge capacity, nothing changes; call `grow_edge_arrays` and retry.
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
    """Add the child reached by playing `edge` and any forced moves that follow.

    Return 0 on success. If the edge arrays are full, leave the tree unchanged and return the
    required capacity.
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
    index_edges(f, g, node)
    return 0


@kernel
def index_edges(f: Forest, g: int, node: int) -> None:
    """Update a node's `expanded` edges and its `favorite`, after a change to edges or priors."""
    first = int64(f.first[g, node])
    end = first + int64(f.choices[g, node])
    children, priors, expanded = f.child[g, first:end], f.prior[g, first:end], f.expanded[g, first:]
    count = 0
    favorite = -1
    highest = np.float32(-1)
    for offset in range(len(children)):
        if children[offset] >= 0:
            expanded[count] = offset
            count += 1
        elif not priors[offset] <= highest:  # A prior that is NaN must not hide the last edge.
            favorite = offset
            highest = priors[offset]
    f.children[g, node] = count
    f.favorite[g, node] = favorite


@inline_kernel
def get_expanded_edge(f: Forest, g: int, node: int, index: int) -> int:
    """Return one of a node's expanded edges, for `index` in `range(f.children[g, node])`."""
    first = int64(f.first[g, uint64(node)])
    return first + int64(f.expanded[g, uint64(first + index)])


@inline_kernel
def _get_bucket(f: Forest, g: int, node: int) -> int:
    return int64(f.key[g, node]) & f.by_key.shape[1] - 1


@kernel
def register_evaluation(f: Forest, g: int, node: int) -> None:
    """Let `copy_transposition` find an evaluated node."""
    f.by_key[g, _get_bucket(f, g, node)] = node


@kernel
def copy_transposition(f: Forest, g: int, node: int) -> bool:
    """Copy the evaluation of a node with the same position, and return whether there is one.

    The root is never copied, because it can lack some edges, and its priors include noise.
    """
    twin = int64(f.by_key[g, _get_bucket(f, g, node)])
    if not (0 < twin < f.nodes[g] and f.has_value[g, twin] and f.key[g, twin] == f.key[g, node]):
        return False
    count = int64(f.choices[g, node])
    if count != f.choices[g, twin]:  # The hashes collide.
        return False
    copy(f.own[g, twin], f.own[g, node])
    source, target = int64(f.first[g, twin]), int64(f.first[g, node])
    copy(f.logit[g, source:], f.logit[g, target : target + count])
    copy(f.prior[g, source:], f.prior[g, target : target + count])
    f.has_value[g, node] = True
    f.has_priors[g, node] = f.has_priors[g, twin]
    index_edges(f, g, node)
    return True


@kernel
def _rows_equal(a: Row, b: Row) -> bool:
    for i in range(a.shape[0]):  # noqa: SIM110
        if a[i] != b[i]:
            return False
    return True


@kernel
def find_node(f: Forest, g: int, state: Row) -> int:
    """Return the first node in the slot's tree whose row equals `state`, or -1."""
    for node in range(int64(f.nodes[g])):
        if _rows_equal(f.state[g, node], state):
            return node
    return -1


@kernel
def _move_node(f: Forest, g: int, node: int, to: int, parent: int) -> None:
    # Compact in place. Nodes and edges are stored in creation order and only move to lower indices,
    # so live data is never overwritten.
    old, first = int64(f.first[g, node]), int64(f.edges[g])
    count = int64(f.choices[g, node])
    if to != node:
        copy(f.state[g, node], f.state[g, to])
        f.seat[g, to] = f.seat[g, node]
        f.has_value[g, to] = f.has_value[g, node]
        f.has_priors[g, to] = f.has_priors[g, node]
        f.key[g, to] = f.key[g, node]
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
    """Re-root the tree at `root`, keeping only the first `most` nodes of its subtree.

    Evaluations are preserved, while visits, totals and proofs are reset. The next search therefore
    matches a fresh search but needs less inference.
    """
    kept = int64(0)
    f.edges[g] = 0
    for node in range(int64(f.nodes[g])):
        w.place[node] = -1
        ancestor = int64(w.place[f.parent[g, node]]) if node > root else -1
        if kept < most and (node == root or ancestor >= 0):
            w.place[node] = kept
            _move_node(f, g, node, kept, ancestor)
            kept += 1
    f.nodes[g] = kept
    for e in range(f.edges[g]):
        if f.child[g, e] >= 0:
            f.child[g, e] = w.place[f.child[g, e]]
    for node in range(kept):
        index_edges(f, g, node)
        register_evaluation(f, g, node)


@kernel
def _node_value(f: Forest, g: int, node: int, seat: int) -> float:
    if f.proof[g, node] >= 0:
        return 1.0 if f.proof[g, node] == seat else 0.0
    return f.own[g, node, seat]


@kernel
def _find_proven_winner(f: Forest, g: int, node: int) -> int:
    """Return the seat that the children of `node` prove to be the winner, or -1."""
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
def _apply_proven_value(f: Forest, g: int, node: int) -> None:
    """Replace the values backed up through a newly proven node with its exact value."""
    for seat in range(f.own.shape[2]):
        exact = f.visits[g, node] * _node_value(f, g, node, seat)
        change = exact - f.total[g, node, seat]
        f.total[g, node, seat] = exact
        ancestor = f.parent[g, node]
        while ancestor >= 0:
            f.total[g, ancestor, seat] += change
            ancestor = f.parent[g, ancestor]


@kernel
def _propagate_proof(f: Forest, g: int, end: int) -> None:
    f.proof[g, end] = f.state[g, end, WINNER]
    node = int64(f.parent[g, end])
    while node >= 0 and f.proof[g, node] < 0:
        winner = _find_proven_winner(f, g, node)
        if winner < 0:
            return
        f.proof[g, node] = winner
        _apply_proven_value(f, g, node)
        node = int64(f.parent[g, node])


@kernel
def back_up(f: Forest, g: int, leaf: int) -> None:
    """Add one visit and the leaf's utilities to `leaf` and all of its ancestors.

    This counts as a completed simulation unless the leaf is the root.
    """
    node = leaf
    while node >= 0:
        f.visits[g, node] += 1
        for seat in range(f.own.shape[2]):
            f.total[g, node, seat] += _node_value(f, g, leaf, seat)
        node = int64(f.parent[g, node])
    if leaf > 0:
        f.spent[g] += 1
    if f.seat[g, leaf] < 0 and f.own.shape[2] == 2:
        _propagate_proof(f, g, leaf)
