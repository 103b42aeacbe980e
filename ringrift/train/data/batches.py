"""Build tensor batches from a dataset, augmented with board symmetries."""

from dataclasses import dataclass, fields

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
from ringrift.engine.state import tables_for
from ringrift.train.data.dataset import Dataset, DatasetError, rank_shares, surprise_weights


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

    def to(self, device: torch.device) -> "PolicyTargets":
        return PolicyTargets(*(getattr(self, field.name).to(device) for field in fields(self)))


@dataclass(frozen=True, slots=True, eq=False)
class Batch:
    """Inputs and targets for B samples. Seat 0 is the player to move.

    Attributes:
        planes: float32[B, P, H, W], network inputs.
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

    def to(self, device: torch.device) -> "Batch":
        return Batch(*(getattr(self, field.name).to(device) for field in fields(self)))


class BatchBuilder:
    """Batch builder for one dataset, with reusable scratch arrays."""

    def __init__(self, dataset: Dataset) -> None:
        config = Config.parse(dataset.config)
        self.dataset = dataset
        self._tables = tables_for(config)
        self._symmetries = symmetries_for(config)
        self._scratch = new_scratch(self._tables)
        self._work = new_augmentation_scratch(self._tables)
        self._game = dataset.game
        self._ranks = rank_shares(dataset.ranking)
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
            root_share: Weight of the n-step search value in the value target.
            symmetry: Symmetry for each sample, or None for the identity. Symmetries that do not
                preserve a sample's legal choices are replaced; see `write_augmented_batch`.
        """
        d, t = self.dataset, self._tables
        used = np.zeros(len(rows), np.int64) if symmetry is None else symmetry.copy()
        augmented, policy = self._encode_samples(rows, used)
        game = self._game[rows]
        seats = (d.seats_to_move(rows)[:, None] + np.arange(t.players)) % t.players
        ranks = np.take_along_axis(self._ranks[game], seats[:, :, None], axis=1)
        later = np.take_along_axis(d.later[rows], seats, axis=1)
        won = np.take_along_axis(d.ranking[game] == 1, seats, axis=1)
        return Batch(
            torch.as_tensor(augmented.planes),
            policy,
            _to_float_tensor((1 - root_share) * won + root_share * later),
            _to_float_tensor(ranks),
            torch.as_tensor(self._build_owner_targets(game, seats[:, 0], used)),
            _to_float_tensor(np.take_along_axis(d.eliminations[game], seats, axis=1)),
        )

    def _encode_samples(
        self, rows: NDArray[np.int64], symmetry: NDArray[np.int64]
    ) -> tuple[AugmentedBatch, PolicyTargets]:
        d, t = self.dataset, self._tables
        starts, sizes = d.offsets[rows], d.offsets[rows + 1] - d.offsets[rows]
        max_choices = int(sizes.max(initial=1))
        augmented = AugmentedBatch(
            np.empty((len(rows), t.planes, t.height, t.width), np.float32),
            np.zeros((len(rows), max_choices), np.int32),
            np.zeros(len(rows), np.int32),
        )
        has_policy = d.full[rows]
        write_augmented_batch(
            t,
            self._symmetries,
            d.states[rows],
            has_policy,
            symmetry,
            augmented,
            self._work,
            self._scratch,
        )
        if not np.array_equal(augmented.counts, sizes):
            raise DatasetError(
                "A cached sample's policy does not match its legal choices. Delete the cached "
                "*.rows.npz files to rebuild them."
            )
        at = np.flatnonzero(has_policy)
        columns = np.arange(max_choices)
        legal = columns < sizes[at, None]
        policy = d.policy[np.where(legal, starts[at, None] + columns, 0)] if len(at) else legal
        policy = np.where(legal, policy, 0).astype(np.float32)
        policy /= policy.sum(axis=1, keepdims=True)
        actions = augmented.actions[at].astype(np.int64)
        return augmented, PolicyTargets(
            torch.as_tensor(at),
            torch.as_tensor(actions),
            torch.as_tensor(legal),
            torch.as_tensor(policy),
            torch.as_tensor(self._weight[rows[at]]),
        )

    def _build_owner_targets(
        self, game: NDArray[np.int64], seat: NDArray[np.int64], symmetry: NDArray[np.int64]
    ) -> NDArray[np.int64]:
        t = self._tables
        absolute = self.dataset.owner[game].astype(np.int64)
        relative = np.where(absolute > 0, 1 + (absolute - 1 - seat[:, None]) % t.players, 0)
        owner = np.empty_like(relative)
        cells = self._symmetries.cell[symmetry].astype(np.int64)
        np.put_along_axis(owner, cells, relative, axis=1)
        return owner


def _to_float_tensor(values: NDArray[np.generic]) -> Tensor:
    return torch.as_tensor(values.astype(np.float32))
