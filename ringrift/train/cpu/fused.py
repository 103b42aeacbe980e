"""Cache-blocked CPU inference for small networks.

PyTorch runs the whole batch through each layer in turn, writing every activation to memory. These
kernels run a few positions through the whole network at a time, so activations stay in the core's
cache. See docs/reference/networks.md.
"""

from threading import Lock
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import Floats, Integers, Tile
from ringrift.train.cpu.fused_kernels import (
    Workspace,
    allocate_workspace,
    apply_dense_stem,
    apply_layers,
    compute_logits,
    gather_cell_features,
    write_utilities,
)
from ringrift.train.cpu.fused_weights import (
    FusedLayers,
    PolicyWeights,
    convert_layers,
    convert_policy_head,
    extract_weights,
)
from ringrift.train.cpu.int8_products import GROUP_CHANNELS
from ringrift.train.cpu.sparse_stem import SparseStem, apply_sparse_stem, build_sparse_stem
from ringrift.train.cpu.tile import MAX_LANES, RELU, aligned_empty, select_tile
from ringrift.train.cpu.winograd import POINTS, build_patches
from ringrift.train.lookahead.features import (
    CELL_FEATURES,
    LookaheadScratch,
    compute_features,
    lookahead_size,
    write_lookahead_features,
)
from ringrift.train.lookahead.turns import WINS
from ringrift.train.network.architecture import Architecture
from ringrift.train.network.network import Network, Outputs
from ringrift.wire.presets import LARGE_MODEL_BYTES

FLAGGED_WIN_PROBABILITY = 0.995
"""The mover's win probability if the lookahead flags a win, as two-player models estimate it.

Some flags are false, so a flag is never a proof, and the search continues below it.
"""
_MAX_WEIGHTS = 1 << 24
"""Limit on Winograd-transformed trunk weights: 64 MB per process, three times what `v2` needs."""


class CompiledPass(NamedTuple):
    """A network with lookahead features and a 1 x 1 stem, and its buffers for up to B positions."""

    stem: SparseStem
    layers: FusedLayers
    policy: PolicyWeights
    workspace: Workspace
    trusts_flags: int  # whether a flagged win replaces the network's value
    by_cell: Floats
    overall: Floats
    features: Floats
    seats: Floats  # [B, outputs] the win probabilities, followed by any rank probabilities
    utilities: Floats  # [B, players]


def is_small(network: Network) -> bool:
    """Return whether PyTorch's overhead outweighs its threads and bfloat16 for a network."""
    return 4 * sum(tensor.numel() for tensor in network.parameters()) < LARGE_MODEL_BYTES


def can_fuse(a: Architecture) -> bool:
    """Return whether the fused kernels support an architecture.

    The network must be small, use only convolutions and squeeze-and-excitation, and have enough
    input planes to fill a SIMD vector.
    """
    plain = not (a.pooling_every or a.attention or a.scalars) and a.stem <= 3
    weights = 2 * a.blocks * POINTS * a.channels**2
    return plain and 0 < weights <= _MAX_WEIGHTS and a.planes >= MAX_LANES


class FusedNetwork:
    """A folded network that runs inference on the calling thread.

    Args:
        folded: The network, from `fold_batch_norm`.
        quantized: Run the convolutions in 8 bits. `evaluate` then also takes the value of a
            flagged win from the flag, which lets a search skip the network there.
    """

    def __init__(self, folded: Network, quantized: bool = False) -> None:
        a = self.architecture = folded.architecture
        assert can_fuse(a), a
        self.is_quantized = quantized
        # The 8-bit kernels read whole groups, so the padded width must be a multiple of a group.
        self._tile = select_tile(a.channels + -a.channels % GROUP_CHANNELS)
        self._grid_indices = (
            np.arange(folded.cells) if folded.places is None else folded.places.numpy()
        )
        self._geometry = folded.board.xy.numpy(), folded.board.hexagonal
        self._patches = build_patches(*self._geometry)
        side = self._patches.shape[1]
        self._layers = layers = pin(convert_layers(folded, self._tile, side, quantized))
        self._policy = pin(convert_policy_head(folded, layers.stem.bias.size))
        self.actions = len(self._policy.terms)
        self._seat_outputs = a.players * (1 + a.players) if a.players > 2 else a.players
        self._lookahead = folded.lookahead
        self._lookahead_scratch = (
            None if folded.lookahead is None else pin(folded.lookahead.new_scratch())
        )
        self._sparse_stem = None
        if self._lookahead_scratch is not None and a.stem == 1:
            weight = extract_weights(folded.trunk.stem)[0][0, 0]
            self._sparse_stem = pin(
                build_sparse_stem(self._lookahead_scratch.tables, weight, layers.stem.bias[0])
            )
        self._lock = Lock()
        self._workspace = pin(self._allocate_workspace())
        # A served move evaluates one position at a time, where allocation would be a visible cost.
        self._single_features = self._allocate_features(1)

    def create_pass(self, positions: int) -> tuple[CompiledPass, LookaheadScratch, Tile] | None:
        """Return what `evaluate_pass` needs, or None if the architecture is unsuited.

        The result shares only the weights with this object, so another thread may use it.
        """
        if self._lookahead is None or self._sparse_stem is None:
            return None
        lookahead, layers = self._lookahead.new_scratch(), self._layers
        t = lookahead.tables
        positions = min(positions, len(self._workspace.inner))
        compiled = CompiledPass(
            stem=build_sparse_stem(t, self._sparse_stem.weight, self._sparse_stem.bias),
            layers=layers,
            policy=self._policy,
            workspace=self._allocate_workspace(),
            trusts_flags=int(self.is_quantized),
            by_cell=np.zeros((positions, t.cells, CELL_FEATURES), np.float32),
            overall=np.zeros((positions, lookahead_size(t.players) - CELL_FEATURES), np.float32),
            features=self._allocate_features(positions),
            seats=np.zeros((positions, self._seat_outputs), np.float32),
            utilities=np.zeros((positions, t.players), np.float32),
        )
        return pin(compiled), pin(lookahead), self._tile

    def __call__(self, planes: Tensor, wanted: Integers | None = None) -> Outputs:
        """Run inference. The outputs match the PyTorch network up to rounding.

        If `wanted` lists indices into the flattened policy, all other logits are undefined.
        """
        logits, seats, _ = self._run(planes.numpy(), wanted)
        n = self.architecture.players
        ranks = torch.as_tensor(seats[:, n:].reshape(-1, n, n)) if n > 2 else None
        return Outputs(torch.as_tensor(logits), torch.as_tensor(seats[:, :n]), ranks)

    def evaluate(
        self, planes: Floats, wanted: Integers | None, win_share: float
    ) -> tuple[Floats, Floats]:
        """Return policy logits and utilities. This avoids PyTorch's overhead on small batches.

        With more than two players, `win_share` weights the win probability against the rank.
        """
        return self.evaluate_with_wins(planes, wanted, win_share)[:2]

    def evaluate_with_wins(
        self, planes: Floats, wanted: Integers | None, win_share: float
    ) -> tuple[Floats, Floats, Floats]:
        """Like `evaluate`, but also return the win probabilities [B, players]."""
        players = self.architecture.players
        logits, seats, flags = self._run(planes, wanted)
        utilities = np.empty((len(planes), players), np.float32)
        write_utilities(seats, win_share, utilities)
        if self.is_quantized and flags is not None:
            trust_flags(flags, win_share, seats, utilities)
        return logits, utilities, seats[:, :players]

    def _run(self, planes: Floats, wanted: Integers | None) -> tuple[Floats, Floats, Floats | None]:
        """Return the policy logits, the win and rank logits, and what `_apply_stem` returns."""
        a, layers, batch = self.architecture, self._layers, len(planes)
        assert planes.shape[1:] == (a.planes, a.height, a.width), planes.shape
        x = self._single_features if batch == 1 else self._allocate_features(batch)
        seats = np.empty((batch, self._seat_outputs), np.float32)
        logits = np.empty((batch, self.actions), np.float32)
        wanted = np.arange(logits.size) if wanted is None else wanted
        with self._lock:
            overall = self._apply_stem(np.ascontiguousarray(planes), x)
            apply_layers(layers, self._tile, self._workspace, x, seats)
            compute_logits(self._policy, self._tile, x, wanted, logits)
        return logits, seats, overall

    def _allocate_workspace(self) -> Workspace:
        return allocate_workspace(self._layers, self._tile, self._patches, *self._geometry)

    def _allocate_features(self, batch: int) -> Floats:
        x = aligned_empty(batch, len(self._grid_indices) + 1, self._layers.stem.bias.size)
        x[:, -1] = 0
        return x

    def _apply_stem(self, planes: Floats, x: Floats) -> Floats | None:
        """Write the stem's activations to `x`. Return the global features of a sparse stem."""
        stem, flat = self._layers.stem, planes.reshape(*planes.shape[:2], -1)
        if self._lookahead_scratch is not None and self._sparse_stem is not None:
            by_cell, overall = compute_features(self._lookahead_scratch, planes)
            apply_sparse_stem(self._sparse_stem, self._tile, flat, by_cell, overall, x, RELU)
            return overall
        rows = aligned_empty(*x.shape[:2], stem.weight.shape[3])
        rows[:, -1] = 0
        gather_cell_features(flat, self._grid_indices, rows)
        if self._lookahead_scratch is not None:
            write_lookahead_features(self._lookahead_scratch, rows)
        apply_dense_stem(self._layers, self._tile, self._workspace, rows, x)
        return None


@kernel
def evaluate_pass(p: CompiledPass, tile: Tile, planes: Floats, win_share: float) -> None:
    """Evaluate `planes` [B, P, grid], whose features are in `p`, except for the logits."""
    count = len(planes)
    x, utilities = p.features[:count], p.utilities[:count]
    apply_sparse_stem(p.stem, tile, planes, p.by_cell, p.overall, x, RELU)
    apply_layers(p.layers, tile, p.workspace, x, p.seats)
    write_utilities(p.seats, win_share, utilities)
    if p.trusts_flags:
        trust_flags(p.overall, win_share, p.seats, utilities)


@kernel
def trust_flags(overall: Floats, win_share: float, wins: Floats, utilities: Floats) -> None:
    """Replace the win probabilities and utilities of the positions whose features flag a win."""
    for position in range(len(utilities)):
        if overall[position, WINS] > 0:
            write_flagged_win(win_share, wins[position], utilities[position])


@kernel
def write_flagged_win(win_share: float, wins: Floats, utilities: Floats) -> None:
    """Write the values of a flagged win. Each seat that loses is equally likely in each place."""
    n = len(utilities)
    loser_utility = (1 - win_share) * (n - 2) / (2 * (n - 1))
    for seat in range(n):
        wins[seat] = (1 - FLAGGED_WIN_PROBABILITY) / (n - 1) if seat else FLAGGED_WIN_PROBABILITY
        utilities[seat] = wins[seat] + (1 - wins[seat]) * loser_utility
