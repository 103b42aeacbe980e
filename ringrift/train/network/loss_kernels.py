"""Cross entropies and their gradients for `fused_training`.

Each kernel returns the summed loss, and computes the gradient of `factor` times that loss.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import kernel
from ringrift.train.network.vectors import Floats, Integers


class CellHead(NamedTuple):
    """A linear layer's outputs on every cell, and their gradients, to which the kernels add.

    The outputs are the channels of `raw` [B, cells + 1, width] from `offset` on, plus `bias`.
    """

    raw: Floats
    raw_grad: Floats
    offset: int
    bias: Floats
    bias_grad: Floats


@kernel
def _cross_entropy(logits: Floats, target: Floats, size: int, factor: float) -> float:
    """Return the cross entropy of the first `size` entries, and replace them with the gradient."""
    largest = logits[0]
    for i in range(size):
        largest = max(largest, logits[i])
    total = mass = loss = np.float32(0)
    for i in range(size):
        shifted = logits[i] - largest
        logits[i] = math.exp(shifted)
        total += logits[i]
        mass += target[i]
        loss -= target[i] * shifted
    share = mass / total
    for i in range(size):
        logits[i] = factor * (share * logits[i] - target[i])
    return float(loss + mass * math.log(total))


@kernel
def dense_cross_entropy(logits: Floats, target: Floats, factor: float) -> float:
    """Compare the rows of `logits` with those of `target`, and replace them with the gradient."""
    loss = 0.0
    for row in range(len(logits)):
        loss += _cross_entropy(logits[row], target[row], logits.shape[1], factor)
    return loss


@kernel
def cell_cross_entropy(head: CellHead, labels: Integers, factor: float) -> float:
    """Compare each cell's outputs with its class in `labels` [B, cells]."""
    loss, classes = 0.0, len(head.bias)
    logits, target = np.empty_like(head.bias), np.empty_like(head.bias)
    for position in range(len(labels)):
        for cell in range(labels.shape[1]):
            for i in range(classes):
                logits[i] = head.raw[position, cell, head.offset + i] + head.bias[i]
                target[i] = i == labels[position, cell]
            loss += _cross_entropy(logits, target, classes, factor)
            for i in range(classes):
                head.raw_grad[position, cell, head.offset + i] += logits[i]
                head.bias_grad[i] += logits[i]
    return loss


@kernel
def policy_cross_entropy(
    head: CellHead,
    terms: NDArray[np.int32],
    positions: Integers,
    actions: Integers,
    sizes: Integers,
    target: Floats,
    weights: Floats,
    factor: float,
) -> float:
    """Compare the logits of the first `sizes` [R] of `actions` [R, K] with `target` [R, K].

    `terms` comes from `fused.list_policy_terms`, `positions` [R] are indices into the batch, and
    `weights` [R] scale the losses.
    """
    loss, cells = 0.0, head.raw.shape[1] - 1
    logits = np.empty(target.shape[1], np.float32)
    for row in range(len(positions)):
        position = positions[row]
        for i in range(sizes[row]):
            action = actions[row, i]
            assert 0 <= action < len(terms)
            logits[i] = 0
            for term in range(terms.shape[1]):
                cell, output = terms[action, term, 0], terms[action, term, 1]
                if cell < cells:
                    logits[i] += head.raw[position, cell, head.offset + output] + head.bias[output]
        weight = weights[row]
        loss += weight * _cross_entropy(logits, target[row], sizes[row], weight * factor)
        for i in range(sizes[row]):
            for term in range(terms.shape[1]):
                cell, output = terms[actions[row, i], term, 0], terms[actions[row, i], term, 1]
                if cell < cells:
                    head.raw_grad[position, cell, head.offset + output] += logits[i]
                    head.bias_grad[output] += logits[i]
    return loss
