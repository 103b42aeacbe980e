"""Run simulations without returning to Python between the kernels.

The results equal those of `Search.step` with a `FusedNetwork`. For a single position, the Python
between their kernels would take as long as the kernels. The loop also skips the network where the
lookahead flags a win, until the search needs that position's priors.
"""

from typing import NamedTuple

import numpy as np

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.compiler.vectors import Floats, Integers, Tile
from ringrift.train.cpu.fused import (
    CompiledPass,
    FusedNetwork,
    evaluate_pass,
    write_flagged_win,
)
from ringrift.train.cpu.fused_kernels import compute_listed_logits
from ringrift.train.lookahead.features import LookaheadScratch, write_position_features
from ringrift.train.lookahead.turns import NO
from ringrift.train.search import kernels
from ringrift.train.search.kernels import LeafSymmetries
from ringrift.train.search.tree import WAITING, WIN_SHARE, Forest, SearchScratch


class _Batch(NamedTuple):
    """The inputs and outputs of the up to B positions that the network evaluates together."""

    slots: Integers
    planes: Floats  # [B, P, height, width]
    flat_planes: Floats  # the same memory, as [B, P, grid]
    values: Floats  # [2 * players] one position's utilities, followed by its win probabilities


@kernel
def _evaluate_batch(
    f: Forest,
    m: LeafSymmetries,
    w: SearchScratch,
    b: _Batch,
    p: CompiledPass,
    tile: Tile,
    count: int,
) -> None:
    """Run the network on the first `count` positions, whose features have been computed."""
    t = p.stem.tables
    evaluate_pass(p, tile, b.flat_planes[:count], WIN_SHARE)
    for row in range(count):
        g = b.slots[row]
        actions = w.legal[: kernels.list_leaf_actions(f, t, m, w, g, w.legal)]
        logits = f.logit[g, f.first[g, f.leaf[g]] :]
        compute_listed_logits(p.policy, tile, p.features[row], actions, logits)
        copy(p.utilities[row], b.values[: t.players])
        copy(p.seats[row], b.values[t.players :])
        kernels.finish_leaf(f, t, w, g, b.values, True)


@kernel
def _select_new_leaves(
    f: Forest,
    m: LeafSymmetries,
    w: SearchScratch,
    b: _Batch,
    p: CompiledPass,
    lookahead: LookaheadScratch,
    tile: Tile,
) -> int:
    """Like `select_leaves`, but run the network on each skipped position that a search passes."""
    t = lookahead.tables
    for g in range(len(f.status)):
        capacity = kernels.select_leaves(f, t, w, g, g + 1)
        while f.status[g] == WAITING and f.has_value[g, f.leaf[g]]:
            kernels.encode_leaf(f, t, m, w, g, b.planes[0])
            write_position_features(lookahead, b.flat_planes[0], p.by_cell[0], p.overall[0], NO)
            b.slots[0] = g
            _evaluate_batch(f, m, w, b, p, tile, int64(1))
            capacity = kernels.select_leaves(f, t, w, g, g + 1)
        if capacity > 0:
            return capacity
    return 0


@kernel
def _simulate(
    f: Forest,
    m: LeafSymmetries,
    w: SearchScratch,
    b: _Batch,
    p: CompiledPass,
    lookahead: LookaheadScratch,
    tile: Tile,
    max_batches: int,
) -> tuple[int, int]:
    t, evaluations = lookahead.tables, int64(0)
    for _ in range(max_batches):
        capacity = _select_new_leaves(f, m, w, b, p, lookahead, tile)
        if capacity > 0:
            return evaluations, capacity
        count, earlier = int64(0), evaluations
        for g in range(len(f.status)):
            if f.status[g] != WAITING:
                continue
            evaluations += 1
            kernels.encode_leaf(f, t, m, w, g, b.planes[count])
            may_skip = p.trusts_flags > 0 and f.leaf[g] > 0
            planes, by_cell, overall = b.flat_planes[count], p.by_cell[count], p.overall[count]
            if write_position_features(lookahead, planes, by_cell, overall, may_skip):
                write_flagged_win(WIN_SHARE, b.values[t.players :], b.values[: t.players])
                kernels.finish_leaf(f, t, w, g, b.values, False)
                continue
            b.slots[count] = g
            count += 1
            if count == len(b.slots):
                _evaluate_batch(f, m, w, b, p, tile, count)
                count = int64(0)
        if count > 0:
            _evaluate_batch(f, m, w, b, p, tile, count)
        if evaluations == earlier:
            break
    return evaluations, int64(0)


class SimulationLoop:
    """Runs the simulations of a forest. The arguments come from `FusedNetwork.create_pass`."""

    def __init__(self, network: CompiledPass, lookahead: LookaheadScratch, tile: Tile) -> None:
        t, positions = lookahead.tables, len(network.features)
        planes = np.zeros((positions, t.planes, t.height, t.width), np.float32)
        batch = _Batch(
            slots=np.zeros(positions, np.int64),
            planes=planes,
            flat_planes=planes.reshape(positions, t.planes, -1),
            values=np.zeros(2 * t.players, np.float32),
        )
        self._arguments = (pin(batch), network, lookahead, tile)

    def run(
        self, forest: Forest, symmetries: LeafSymmetries, scratch: SearchScratch, batches: int
    ) -> tuple[int, int]:
        """Evaluate one leaf of each searching slot, up to `batches` times.

        Returns:
            The number evaluated, and the required edge capacity if the arrays are full, or else 0.
        """
        return _simulate(forest, symmetries, scratch, *self._arguments, batches)


def create_loop(network: FusedNetwork, slots: int) -> SimulationLoop | None:
    """Return a loop for a forest of `slots` slots, or None if the architecture is unsuited."""
    compiled = network.create_pass(slots)
    return None if compiled is None else SimulationLoop(*compiled)
