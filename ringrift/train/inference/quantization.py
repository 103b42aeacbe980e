"""Decide whether a model runs in 8 bits on the CPU."""

import logging
import math
from statistics import fmean
from typing import Final

import numpy as np
import torch
from torch import Tensor

from ringrift.train.cpu.fused import FusedNetwork
from ringrift.train.inference.check_inputs import build_check_planes
from ringrift.train.network import Network

MAX_VALUE_ERROR: Final = 0.015
"""Limit on the mean absolute change of the win probabilities. Trained models reach 0.006.

An RMS limit would reject an accurate model because of a single outlier among the positions.
"""
MAX_POLICY_ERROR: Final = 0.5
"""Limit on the RMS change of the logits, after subtracting each position's mean change.

On `square8_2p`, a change of 0.6 costs about 30 Elo, and the slower float32 about 40 at equal time.
"""
_CHECKED_POSITIONS: Final = 32
_CHECKED_LOGITS: Final = 256
"""For each position. All logits of a large board would take longer than the rest of the check."""

_LOG = logging.getLogger(__name__)


def measure_int8_errors(
    exact: FusedNetwork, rounded: FusedNetwork, planes: Tensor
) -> tuple[float, float]:
    """Return the errors that `MAX_VALUE_ERROR` and `MAX_POLICY_ERROR` limit."""
    wanted = np.linspace(0, exact.actions, _CHECKED_LOGITS, False, dtype=np.int64)
    value_errors: list[float] = []
    variances: list[float] = []
    for position in torch.split(planes, 1):  # All logits take 50 MB on the largest board.
        expected = exact(position, wanted)
        found = rounded(position, wanted)
        value_errors.append(float((found.wins.softmax(1) - expected.wins.softmax(1)).abs().mean()))
        logits = found.policy.numpy().take(wanted) - expected.policy.numpy().take(wanted)
        variances.append(float(logits.var()))
    return fmean(value_errors), math.sqrt(fmean(variances))


def fuse_in_best_precision(folded: Network) -> FusedNetwork:
    """Return a network's 8-bit version, or float32 if rounding changes its outputs too much."""
    exact, rounded = FusedNetwork(folded), FusedNetwork(folded, quantized=True)
    planes = build_check_planes(folded.architecture, _CHECKED_POSITIONS)
    value_error, policy_error = measure_int8_errors(exact, rounded, planes)
    if value_error <= MAX_VALUE_ERROR and policy_error <= MAX_POLICY_ERROR:
        return rounded
    _LOG.warning(
        "8-bit inference changes this model's values by %.3f (limit %g) and its logits by %.2f "
        "(limit %g), so it runs in float32, which is slower.",
        value_error,
        MAX_VALUE_ERROR,
        policy_error,
        MAX_POLICY_ERROR,
    )
    return exact
