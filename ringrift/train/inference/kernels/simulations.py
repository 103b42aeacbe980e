"""Search a single position without returning to Python for each simulation.

The loop calls the kernels of `Search.step` and `FusedNetwork` in the same order, so the results are
equal. Without a batch to share it, the Python between those calls takes as long as the kernels.
"""

from typing import NamedTuple

import numpy as np

from ringrift.engine.by_address import pin
from ringrift.engine.jit import int64, kernel
from ringrift.train.network.features import LookaheadScratch
from ringrift.train.network.fused import SinglePass, evaluate_single
from ringrift.train.network.vectors import Floats, Integers, Tile
from ringrift.train.search import kernels
from ringrift.train.search.kernels import LeafSymmetries
from ringrift.train.search.tree import WAITING, WIN_SHARE, Forest, SearchScratch


class _Batch(NamedTuple):
    """The inputs and outputs of a batch that holds only slot 0."""

    slots: Integers
    planes: Floats  # [1, P, height, width]
    flat_planes: Floats  # the same memory, as [1, P, grid]
    wanted: Integers
    values: Floats  # [1, 2 * players] the utilities, followed by the win probabilities


@kernel
def _simulate(
    f: Forest,
    m: LeafSymmetries,
    w: SearchScratch,
    b: _Batch,
    p: SinglePass,
    look: LookaheadScratch,
    tile: Tile,
    max_evaluations: int,
) -> tuple[int, int]:
    t = look.tables
    for done in range(max_evaluations):
        capacity = kernels.select_leaves(f, t, w, 0, 1)
        if f.status[0] != WAITING:
            return done, capacity
        kernels.encode(f, t, m, w, b.slots, b.planes, 0, 1)
        count = kernels.list_legal_logit_indices(f, t, m, w, b.slots, b.wanted)
        evaluate_single(p, look, tile, b.flat_planes, b.wanted[:count], WIN_SHARE)
        for seat in range(t.players):
            b.values[0, seat] = p.utilities[0, seat]
            b.values[0, t.players + seat] = p.seats[0, seat]
        kernels.apply_evaluations(f, t, m, w, b.slots, p.logits, b.values, 0, 1)
    return max_evaluations, int64(0)


class SimulationLoop:
    """Runs the simulations of slot 0. The arguments come from `FusedNetwork.create_single_pass`."""

    def __init__(self, network: SinglePass, lookahead: LookaheadScratch, tile: Tile) -> None:
        t = lookahead.tables
        planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
        batch = _Batch(
            slots=np.zeros(1, np.int64),
            planes=planes,
            flat_planes=planes.reshape(1, t.planes, -1),
            wanted=np.zeros(t.actions, np.int64),
            values=np.zeros((1, 2 * t.players), np.float32),
        )
        self._arguments = (pin(batch), network, lookahead, tile)

    def run(
        self, forest: Forest, symmetries: LeafSymmetries, scratch: SearchScratch, evaluations: int
    ) -> tuple[int, int]:
        """Evaluate up to `evaluations` leaves.

        Returns:
            The number evaluated, and the required edge capacity if the arrays are full, or else 0.
        """
        return _simulate(forest, symmetries, scratch, *self._arguments, evaluations)
