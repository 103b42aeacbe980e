"""Run simulations without returning to Python between the kernels.

The loop calls the kernels of `Search.step` and `FusedNetwork` in the same order, so the results are
equal. For a single position, the Python between those calls takes as long as the kernels. For the
small batches of self-play, it takes a sixth as long.
"""

from typing import NamedTuple

import numpy as np

from ringrift.engine.by_address import pin
from ringrift.engine.jit import int64, kernel
from ringrift.train.network.features import LookaheadScratch
from ringrift.train.network.fused import CompiledPass, FusedNetwork, evaluate_pass
from ringrift.train.network.vectors import Floats, Integers, Tile
from ringrift.train.search import kernels
from ringrift.train.search.kernels import LeafSymmetries
from ringrift.train.search.tree import WAITING, WIN_SHARE, Forest, SearchScratch


class _Batch(NamedTuple):
    """The inputs and outputs of a batch of up to B slots."""

    slots: Integers
    planes: Floats  # [B, P, height, width]
    flat_planes: Floats  # the same memory, as [B, P, grid]
    wanted: Integers
    values: Floats  # [B, 2 * players] the utilities, followed by the win probabilities


@kernel
def _simulate(
    f: Forest,
    m: LeafSymmetries,
    w: SearchScratch,
    b: _Batch,
    p: CompiledPass,
    look: LookaheadScratch,
    tile: Tile,
    max_batches: int,
) -> tuple[int, int]:
    t, evaluations = look.tables, int64(0)
    for _ in range(max_batches):
        capacity = kernels.select_leaves(f, t, w, 0, len(f.status))
        if capacity > 0:
            return evaluations, capacity
        count = int64(0)
        for slot in range(len(f.status)):
            if f.status[slot] == WAITING:
                b.slots[count] = slot
                count += 1
        if count == 0:
            break
        slots = b.slots[:count]
        kernels.encode(f, t, m, w, slots, b.planes, 0, count)
        wanted = kernels.list_legal_logit_indices(f, t, m, w, slots, b.wanted)
        evaluate_pass(p, look, tile, b.flat_planes[:count], b.wanted[:wanted], WIN_SHARE)
        for row in range(count):
            for seat in range(t.players):
                b.values[row, seat] = p.utilities[row, seat]
                b.values[row, t.players + seat] = p.seats[row, seat]
        kernels.apply_evaluations(f, t, m, w, slots, p.logits, b.values, 0, count)
        evaluations += count
    return evaluations, int64(0)


class SimulationLoop:
    """Runs the simulations of a forest. The arguments come from `FusedNetwork.create_pass`."""

    def __init__(self, network: CompiledPass, lookahead: LookaheadScratch, tile: Tile) -> None:
        t, slots = lookahead.tables, len(network.logits)
        planes = np.zeros((slots, t.planes, t.height, t.width), np.float32)
        batch = _Batch(
            slots=np.zeros(slots, np.int64),
            planes=planes,
            flat_planes=planes.reshape(slots, t.planes, -1),
            wanted=np.zeros(slots * t.actions, np.int64),
            values=np.zeros((slots, 2 * t.players), np.float32),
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
