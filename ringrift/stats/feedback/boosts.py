"""Exploration boosts: bounded responses to training problems that decay once a problem clears.

A boost is a multiplier from 1 (no response) to 2. Loss anomalies, regressions, quality drops and
stalls often have the same cause, so callers apply the largest boost instead of the product.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from ringrift.stats.feedback.regression import Severity

MAX_BOOST: Final = 2.0
MIN_BOOST: Final = 1.05
"""A smaller boost is rounded down to 1, so that every response ends."""
DECAY: Final = 0.5
"""Fraction of a boost's excess over 1 that remains after each healthy observation."""
ANOMALY_STEP: Final = 0.25
QUALITY_BOOST: Final = 1.5
SEVERITY_BOOSTS: Final = {
    Severity.NONE: 1.0,
    Severity.MINOR: 1.1,
    Severity.MODERATE: 1.2,
    Severity.SEVERE: 1.35,
    Severity.CRITICAL: 1.5,
}

MIN_SPIKES: Final = 3
MIN_SPIKE_FRACTION: Final = 0.002
"""Fraction of a job's steps that must spike, because long jobs have a few spikes by chance."""
LOSS_JUMP_RATIO: Final = 1.25
LOSS_BASELINE_JOBS: Final = 5
"""Number of earlier losses that a jump must exceed. Healthy losses rise during the first jobs."""


def decay_boost(boost: float, observations: int = 1) -> float:
    """Return what remains of a boost after a number of healthy observations."""
    remaining = 1 + (boost - 1) * DECAY**observations
    return remaining if remaining >= MIN_BOOST else 1.0


def accumulate_anomalies(counts: Iterable[int]) -> float:
    """Return the boost after a sequence of jobs, given each job's anomaly count, oldest first."""
    boost = 1.0
    for count in counts:
        boost = min(MAX_BOOST, boost + count * ANOMALY_STEP) if count else decay_boost(boost)
    return boost


def damp_learning_rate(boost: float) -> float:
    """Return the learning rate multiplier, from 0.39 to 1, for a boost caused by loss anomalies.

    An isolated anomaly has no effect, because it may be a false alarm and a lower rate is costly.
    """
    return min(1.0, (1 + ANOMALY_STEP) / boost) ** 2


def has_excess_spikes(spikes: int, steps: int) -> bool:
    """Return whether a training job had more loss spikes than chance explains."""
    return spikes >= max(MIN_SPIKES, MIN_SPIKE_FRACTION * steps)


def is_loss_jump(loss: float, earlier: Sequence[float]) -> bool:
    """Return whether a validation loss far exceeds the recent losses, given oldest first."""
    baseline = earlier[-LOSS_BASELINE_JOBS:]
    return len(baseline) == LOSS_BASELINE_JOBS and loss > LOSS_JUMP_RATIO * max(baseline)
