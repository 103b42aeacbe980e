"""The losses of `learner.loss_sums` and their gradients, for the fused CPU kernels."""

import numpy as np
from numpy.typing import NDArray

from ringrift.train.data.batches import Batch
from ringrift.train.network.fused_training import FusedTraining
from ringrift.train.network.loss_kernels import (
    cell_cross_entropy,
    dense_cross_entropy,
    policy_cross_entropy,
)
from ringrift.train.network.vectors import Floats

_POLICY, _WINS, _RANKS, _OWNER, _ELIMINATIONS = _HEADS = range(5)


@np.errstate(all="ignore")  # the caller reports divergence
def compute_fused_losses(
    fused: FusedTraining, batch: Batch, factors: NDArray[np.float64] | None = None
) -> NDArray[np.float64]:
    """Return each head's summed loss, in the order of `learner.TERMS`.

    With `factors`, also add the gradient of `factors @ losses` to the parameters' `grad`.
    """
    sums = np.zeros(len(_HEADS))
    scales = np.zeros_like(sums) if factors is None else factors
    outputs, target, seats = fused.forward(batch.planes), batch.policy, batch.wins.shape[1]
    sums[_POLICY] = policy_cross_entropy(
        outputs.policy,
        fused.policy_terms,
        target.rows.numpy(),
        target.actions.numpy(),
        target.legal.numpy().sum(1),
        target.policy.numpy(),
        target.weight.numpy(),
        scales[_POLICY],
    )
    sums[_WINS] = dense_cross_entropy(outputs.wins, batch.wins.numpy(), scales[_WINS])
    if outputs.ranks is not None:
        logits, ranks = outputs.ranks.reshape(-1, seats), batch.ranks.numpy().reshape(-1, seats)
        sums[_RANKS] = dense_cross_entropy(logits, ranks, scales[_RANKS] / seats) / seats
    if outputs.owner is not None:
        sums[_OWNER] = cell_cross_entropy(outputs.owner, batch.owner.numpy(), scales[_OWNER])
    if outputs.eliminations is not None:
        factor = float(scales[_ELIMINATIONS]) / seats
        loss = _huber_loss(outputs.eliminations, batch.eliminations.numpy(), factor)
        sums[_ELIMINATIONS] = loss / seats
    if factors is not None:
        fused.backward()
    return sums


def _huber_loss(predicted: Floats, target: Floats, factor: float) -> float:
    """Return the summed loss, and replace `predicted` with the gradient of `factor` times it."""
    error = predicted - target
    slope = np.maximum(np.minimum(error, 1), -1)
    predicted[...] = factor * slope
    return float(np.vdot(slope, error - 0.5 * slope))
