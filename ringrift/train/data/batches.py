"""Build tensor batches from a dataset, augmented with board symmetries."""

import threading
from dataclasses import dataclass, fields, replace
from functools import cache

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.kernels import new_scratch
from ringrift.engine.kernels.encoding import (
    AugmentedBatch,
    new_augmentation_scratch,
    write_augmented_batch,
)
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.state import (
    CHAIN_CAPTURE,
    PART,
    PHASE,
    PLACE_PLANES,
    SCALAR_PLANES,
    SEAT,
    tables_for,
)
from ringrift.train.base.cuda import upload
from ringrift.train.data.dataset import Dataset, DatasetError, surprise_weights
from ringrift.train.data.kernels.targets import (
    Outcomes,
    OutcomeTargets,
    PaddedPolicies,
    permute_actions,
    write_outcomes,
    write_policies,
)
from ringrift.train.lookahead.features import new_lookahead_scratch
from ringrift.train.network.inputs import pack_inputs, packed_size

# The table includes signaling NaNs. ARM converts them in hardware, which sets the invalid flag.
with np.errstate(invalid="ignore"):
    _HALF_FLOATS = np.arange(1 << 16, dtype=np.uint16).view(np.float16).astype(np.float32)


@dataclass(frozen=True, slots=True, eq=False)
class PolicyTargets:
    """Policy targets for the R full-search samples of a batch, padded to K actions.

    Attributes:
        rows: int64[R], indices into the batch.
        actions: int64[R, K], policy indices.
        legal: bool[R, K], False for padding.
        policy: float32[R, K], target probabilities, 0 for padding.
        weight: float32[R], loss weights.
    """

    rows: Tensor
    actions: Tensor
    legal: Tensor
    policy: Tensor
    weight: Tensor

    def to(self, device: torch.device) -> PolicyTargets:
        return PolicyTargets(*(upload(getattr(self, field.name), device) for field in fields(self)))


@dataclass(frozen=True, slots=True, eq=False)
class Batch:
    """Inputs and targets for B samples. Seat 0 is the player to move.

    Attributes:
        planes: float32[B, P, H, W], network inputs, or [B, size] after `prepare_for_gpu`.
        policy: Targets for the full-search samples.
        wins: float32[B, players], value targets.
        ranks: float32[B, players, players], indexed by seat and rank - 1.
        owner: int64[B, cells], final owner as 1 + seat, or 0 if unowned.
        eliminations: float32[B, players], final eliminations as a fraction of the threshold.
    """

    planes: Tensor
    policy: PolicyTargets
    wins: Tensor
    ranks: Tensor
    owner: Tensor
    eliminations: Tensor

    @property
    def rows(self) -> int:
        return len(self.planes)

    def to(self, device: torch.device) -> Batch:
        """Return the batch on `device`, without waiting for a copy to a GPU."""
        tensors = {name: upload(getattr(self, name), device) for name in _TENSOR_FIELDS}
        return Batch(policy=self.policy.to(device), **tensors)


_TENSOR_FIELDS = ("planes", "wins", "ranks", "owner", "eliminations")


class _Scratch(threading.local):
    """Each thread's scratch arrays for one game configuration."""

    def __init__(self, config: Config, lookahead_version: int = 1) -> None:
        self.engine = new_scratch(tables_for(config))
        self.augmentation = new_augmentation_scratch(tables_for(config))
        self.lookahead = new_lookahead_scratch(config, version=lookahead_version)


_get_scratch = cache(_Scratch)


def prepare_for_gpu(config: Config, lookahead: bool, batch: Batch, version: int = 1) -> Batch:
    """Move a batch's inputs to pinned memory, packed with their features if `lookahead`."""
    if not lookahead:
        return replace(batch, planes=batch.planes.pin_memory())
    packed = torch.empty(batch.rows, packed_size(tables_for(config)), pin_memory=True)
    pack_inputs(_get_scratch(config, version).lookahead, batch.planes.numpy(), packed.numpy())
    return replace(batch, planes=packed)


@cache
def _build_action_permutations(config: Config) -> NDArray[np.int32]:
    """Return int32[symmetries, actions], the image of each policy index under each symmetry.

    The entries for lines and regions are invalid, because their images depend on the position.
    """
    t, symmetries = tables_for(config), symmetries_for(config)
    grid = t.height * t.width
    planes = t.actions // grid
    moves = slice(PLACE_PLANES, PLACE_PLANES + t.directions * t.distances)
    slides = slice(planes - SCALAR_PLANES - t.directions, planes - SCALAR_PLANES)
    images = np.tile(np.arange(t.actions, dtype=np.int32), (len(symmetries.exact), 1))
    for k, image in enumerate(images.reshape(-1, planes, grid)):
        directions = symmetries.direction[k, : t.directions].astype(np.int64)
        plane = np.arange(planes - SCALAR_PLANES)
        plane[moves] = plane[moves].reshape(t.directions, -1)[directions].ravel()
        plane[slides] = plane[slides][directions]
        image[:-SCALAR_PLANES, t.grid] = plane[:, None] * grid + t.grid[symmetries.cell[k]]
    return images


class BatchBuilder:
    """Batch builder for one dataset. It can be used by several threads at the same time."""

    def __init__(self, dataset: Dataset) -> None:
        self.dataset = dataset
        self._config = Config.parse(dataset.config)
        self._tables = tables_for(self._config)
        self._symmetries = symmetries_for(self._config)
        self._outcomes = Outcomes(
            dataset.game,
            np.ascontiguousarray(dataset.later),
            np.ascontiguousarray(dataset.ranking),
            np.ascontiguousarray(dataset.owner),
            np.ascontiguousarray(dataset.eliminations),
        )
        self._weight = np.zeros(dataset.rows, np.float32)
        self._weight[dataset.full] = surprise_weights(dataset.surprise[dataset.full])

    @property
    def symmetries(self) -> int:
        """The number of board symmetries. Symmetry 0 is the identity."""
        return len(self._symmetries.exact)

    def build(
        self, rows: NDArray[np.int64], root_share: float, symmetry: NDArray[np.int64] | None = None
    ) -> Batch:
        """Build a batch from the given samples.

        Args:
            rows: Sample indices.
            root_share: Weight of the TD(lambda) average in the value target.
            symmetry: Symmetry for each sample, or None for the identity. Symmetries that do not
                preserve a sample's legal choices are replaced; see `write_augmented_batch`.
        """
        d, t = self.dataset, self._tables
        rows = np.ascontiguousarray(rows, np.int64)
        used = np.zeros(len(rows), np.int64) if symmetry is None else symmetry.copy()
        states = d.states[rows]
        planes, policy = self._encode_samples(rows, states, used)
        targets = OutcomeTargets(
            np.empty((len(rows), t.players), np.float32),
            np.empty((len(rows), t.players, t.players), np.float32),
            np.empty((len(rows), t.cells), np.int64),
            np.empty((len(rows), t.players), np.float32),
        )
        movers, cells = states[:, SEAT].astype(np.int64), self._symmetries.cell
        write_outcomes(self._outcomes, rows, movers, float(root_share), cells, used, targets)
        return Batch(torch.as_tensor(planes), policy, *map(torch.as_tensor, targets))

    def _encode_samples(
        self, rows: NDArray[np.int64], states: NDArray[np.int16], symmetry: NDArray[np.int64]
    ) -> tuple[NDArray[np.float32], PolicyTargets]:
        """Return the planes and policy targets, and update `symmetry` to the symmetries applied."""
        d, t, scratch = self.dataset, self._tables, _get_scratch(self._config)
        starts, has_policy = d.offsets[rows], d.full[rows]
        sizes = d.offsets[rows + 1] - starts
        # Choices that may include lines or regions are generated and transformed by the engine.
        is_complex = (states[:, PHASE] > CHAIN_CAPTURE) | (states[:, PART] != 0)
        listed = has_policy if d.actions is None else has_policy & is_complex
        augmented = AugmentedBatch(
            np.empty((len(rows), t.planes, t.height, t.width), np.float32),
            np.zeros((len(rows), int(sizes[listed].max(initial=1))), np.int32),
            np.zeros(len(rows), np.int32),
        )
        write_augmented_batch(
            t,
            self._symmetries,
            states,
            listed,
            symmetry,
            augmented,
            scratch.augmentation,
            scratch.engine,
        )
        if not np.array_equal(augmented.counts[listed], sizes[listed]):
            raise DatasetError(
                "A cached sample's policy does not match its legal choices. Delete the cached "
                "*.samples files to rebuild them."
            )
        at = np.flatnonzero(has_policy)
        starts, sizes, listed = starts[at], sizes[at], listed[at]
        shape = (len(at), int(sizes.max(initial=1)))
        padded = PaddedPolicies(
            np.zeros(shape, np.int64), np.zeros(shape, np.bool_), np.zeros(shape, np.float32)
        )
        write_policies(starts, sizes, d.policy.view(np.uint16), _HALF_FLOATS, padded)
        if d.actions is not None:
            permutations = _build_action_permutations(self._config)
            permute_actions(starts, sizes, d.actions, permutations, symmetry[at], padded.actions)
        padded.actions[listed, : augmented.actions.shape[1]] = augmented.actions[at[listed]]
        targets = (at, *padded, self._weight[rows[at]])
        return augmented.planes, PolicyTargets(*map(torch.as_tensor, targets))
