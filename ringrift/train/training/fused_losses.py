"""The losses of `learner.loss_sums`, for the fused CPU kernels."""

import numpy as np
from numpy.typing import NDArray

from ringrift.train.cpu.fused_training import FusedTraining
from ringrift.train.cpu.loss_kernels import Targets
from ringrift.train.data.batches import Batch


def compute_fused_losses(
    fused: FusedTraining, batch: Batch, factors: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Return each head's summed loss. `fused.backward` then differentiates `factors @ losses`."""
    policy = batch.policy
    rows = policy.rows.numpy()
    targets = Targets(
        np.argsort(rows, kind="stable"),
        rows,
        policy.actions.numpy(),
        policy.legal.numpy().sum(1),
        policy.policy.numpy(),
        policy.weight.numpy(),
        batch.wins.numpy(),
        batch.ranks.numpy(),
        batch.owner.numpy(),
        batch.eliminations.numpy(),
    )
    return fused.forward(batch.planes, targets, factors)
