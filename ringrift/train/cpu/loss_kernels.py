"""The policy and ownership heads of `fused_training`, and the losses of all heads.

Each loss kernel returns the summed loss, and computes the gradient of `factor` times that loss.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.compiler.vectors import (
    Accumulator,
    Array,
    Emitter,
    Floats,
    Integers,
    Prefetcher,
    Scalar,
    Tile,
    Vector,
    simd_intrinsic,
)
from ringrift.train.cpu.tile import emit_multiply, view_strips
from ringrift.train.cpu.training_buffers import Activations, Weights
from ringrift.train.cpu.training_kernels import Arrays, on_board

LOSSES = _POLICY, _WINS, _RANKS, _OWNER, _ELIMINATIONS = range(5)
"""The order of the losses, which is that of `learner.TERMS`."""

_MAX_PRODUCT = 1e300


class Targets(NamedTuple):
    """The targets of a `batches.Batch`.

    `order` [R] sorts the policy targets by their `rows`, and `sizes` [R] counts their actions.
    """

    order: Integers
    rows: Integers
    actions: Integers
    sizes: Integers
    policy: Floats
    weight: Floats
    wins: Floats
    ranks: Floats
    owner: Integers
    eliminations: Floats


def _dot(first: list[Vector], second: list[Vector]) -> Vector:
    head, *rest = (a * b for a, b in zip(first, second, strict=True))
    return sum(rest, head)


@simd_intrinsic
def _compute_owner_logits(
    code: Emitter, head: Arrays, features: Array, grad: Array, at: Scalar, logits: Array
) -> None:
    """Write position `at`'s `logits` [classes, cells], while prefetching the next position."""
    x = on_board(features[at])
    upcoming = [each.shifted(1)[at] for each in (features, grad)]
    prefetcher = Prefetcher(code, upcoming, code.width // 3)  # there are at least three classes
    with code.loop(logits.shape[0]) as label:
        with code.loop(logits.shape[1], code.lanes) as cell:
            logits[label][cell].store(code.broadcast(head.bias[0][label].scalar()))
        weights = head.mirrored[0][label].row()
        with code.loop(x.shape[0]) as cell:
            prefetcher.step()
            logits[label][cell].add_lanes(_dot(x[cell].row(), weights))


@simd_intrinsic
def _softmax_columns(code: Emitter, scratch: Array, factor: Scalar) -> None:
    """Replace the logits in `scratch[0]` with the gradient for the one-hot targets in `scratch[1]`.

    A column's loss is then log(scratch[2, 0]) - scratch[2, 1].
    """
    logits, targets, sums = (scratch[i] for i in range(3))
    with code.loop(logits.shape[1], code.lanes) as cell:
        largest = Accumulator(logits[0][cell].vector())
        with code.loop(logits.shape[0]) as label:
            largest.store(logits[label][cell].vector().clamp_min(largest.load()))
        total, chosen = Accumulator(code.zero), Accumulator(code.zero)
        with code.loop(logits.shape[0]) as label:
            shifted = logits[label][cell].vector() - largest.load()
            chosen.add(shifted * targets[label][cell].vector())
            logits[label][cell].store(power := shifted.exp())
            total.add(power)
        sums[0][cell].store(total.load())
        sums[1][cell].store(chosen.load())
        with code.loop(logits.shape[0]) as label:
            error = logits[label][cell].vector() / total.load() - targets[label][cell].vector()
            logits[label][cell].store(error * code.broadcast(factor))


@simd_intrinsic
def _backpropagate_owner(code: Emitter, head: Arrays, x: Array, grad: Array, out: Array) -> None:
    """Add the head's gradients for `grad` [classes, cells], and write that of `x` to `out`."""
    x = on_board(x)
    by_cell = grad.transpose().limit(x.shape[0])
    emit_multiply(code, by_cell, view_strips(head.mirrored[0].fix_width()), on_board(out))
    with code.loop(grad.shape[0]) as label:
        sums = [Accumulator(each) for each in head.mirrored_grad[0][label].row()]
        bias_grad = Accumulator(code.zero)
        with code.loop(x.shape[0]) as cell:
            number = code.broadcast(grad[label][cell].scalar())
            bias_grad.add(number)
            for total, feature in zip(sums, x[cell].row(), strict=True):
                total.add(feature * number)
        head.mirrored_grad[0][label].store_row(total.load() for total in sums)
        head.bias_grad[0][label].add_lanes(bias_grad.load() * (1 / code.lanes))


@simd_intrinsic
def _add_policy_term(
    code: Emitter, head: Arrays, x: Array, cell: Scalar, output: Scalar, logits: Array, i: Scalar
) -> None:
    logits[i].add_lanes(_dot(x.fix_width()[cell].row(), head.mirrored.fix_width()[0][output].row()))


@simd_intrinsic
def _backpropagate_policy_term(
    code: Emitter, head: Arrays, x: Array, cell: Scalar, output: Scalar, grad: Scalar, out: Array
) -> None:
    number = code.broadcast(grad)
    features, feature_grad = (each.fix_width()[cell] for each in (x, out))
    weight, weight_grad = (w.fix_width()[0][output] for w in (head.mirrored, head.mirrored_grad))
    for target, source in ((feature_grad, weight), (weight_grad, features)):
        target.store_row(a + b * number for a, b in zip(target.row(), source.row(), strict=True))


@kernel
def _cross_entropy(logits: Floats, target: Floats, factor: float) -> float:
    """Compare the first `len(target)` logits with `target`, and replace them with the gradient."""
    size = len(target)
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
def _huber_loss(predicted: Floats, target: Floats, factor: float) -> float:
    """Compare the first `len(target)` values with `target`, and replace them with the gradient."""
    loss = 0.0
    for i in range(len(target)):
        error = predicted[i] - target[i]
        slope = max(min(error, 1.0), -1.0)
        loss += slope * (error - 0.5 * slope)
        predicted[i] = factor * slope
    return loss


@kernel
def _owner_loss(
    tile: Tile,
    net: Weights,
    a: Activations,
    at: int,
    labels: Integers,
    scratch: Floats,
    factor: float,
) -> float:
    """Compare each cell's outputs with its class in `labels`. This writes `grads[0, at]`."""
    features = a.active[-1]
    scratch[1].fill(0)
    for cell in range(len(labels)):
        assert 0 <= labels[cell] < scratch.shape[1]
        scratch[1, labels[cell], cell] = 1
    _compute_owner_logits(tile, net.owner, features, a.grads[0], at, scratch[0])
    _softmax_columns(tile, scratch, factor)
    _backpropagate_owner(tile, net.owner, features[at], scratch[0], a.grads[0, at])
    loss = 0.0
    product = 1.0  # saves a logarithm for each cell
    for cell in range(len(labels)):
        product *= scratch[2, 0, cell]
        loss -= scratch[2, 1, cell]
        if product > _MAX_PRODUCT:
            loss += math.log(product)
            product = 1.0
    return loss + math.log(product)


@kernel
def _policy_loss(
    tile: Tile,
    net: Weights,
    x: Floats,
    actions: Integers,
    target: Floats,
    logits: Floats,
    factor: float,
    out: Floats,
) -> float:
    """Compare the logits of `actions` with `target`, and add the gradient of `x` to `out`."""
    head, terms = net.policy, net.terms
    for i in range(len(target)):
        assert 0 <= actions[i] < len(terms)
        logits[i] = 0
        for term in range(terms.shape[1]):
            cell, output = int64(terms[actions[i], term, 0]), int64(terms[actions[i], term, 1])
            if cell < len(x) - 1:
                logits[i] += head.bias[0, output]
                _add_policy_term(tile, head, x, cell, output, logits, i)
    loss = _cross_entropy(logits, target, factor)
    for i in range(len(target)):
        for term in range(terms.shape[1]):
            cell, output = int64(terms[actions[i], term, 0]), int64(terms[actions[i], term, 1])
            if cell < len(x) - 1:
                head.bias_grad[0, output] += logits[i]
                _backpropagate_policy_term(tile, head, x, cell, output, logits[i], out)
    return loss


@kernel
def compute_losses(
    tile: Tile,
    net: Weights,
    a: Activations,
    targets: Targets,
    has_eliminations: bool,
    scratch: Floats,
    factors: NDArray[np.float64],
    sums: NDArray[np.float64],
) -> None:
    """Add the `LOSSES` to `sums`, and start to backpropagate them, weighted by `factors`.

    This replaces `a.seats` with its gradient, and writes the gradient of the trunk's output from
    the policy and ownership heads. Policy logits are computed only for legal actions. `scratch` has
    shape [3, classes, cells rounded up to whole vectors].
    """
    n = targets.wins.shape[1]
    logits = np.empty(targets.policy.shape[1], np.float32)
    done = 0
    for at in range(len(targets.wins)):
        seats = a.seats[at]
        sums[_WINS] += _cross_entropy(seats, targets.wins[at], factors[_WINS])
        for seat in range(n if n > 2 else 0):
            seats = seats[n:]
            sums[_RANKS] += _cross_entropy(seats, targets.ranks[at, seat], factors[_RANKS] / n) / n
        if has_eliminations:
            factor = factors[_ELIMINATIONS] / n
            sums[_ELIMINATIONS] += _huber_loss(seats[n:], targets.eliminations[at], factor) / n
        x, out = a.active[-1, at], a.grads[0, at]
        if len(net.owner.bias):
            labels = targets.owner[at]
            sums[_OWNER] += _owner_loss(tile, net, a, at, labels, scratch, factors[_OWNER])
        else:
            out.fill(0)
        while done < len(targets.order) and targets.rows[targets.order[done]] == at:
            row = targets.order[done]
            done += 1
            actions, target = targets.actions[row], targets.policy[row, : targets.sizes[row]]
            factor = targets.weight[row] * factors[_POLICY]
            loss = _policy_loss(tile, net, x, actions, target, logits, factor, out)
            sums[_POLICY] += targets.weight[row] * loss
    assert done == len(targets.order)
