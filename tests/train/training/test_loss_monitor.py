"""Detection of loss anomalies."""

import numpy as np
import pytest

from ringrift.train.training.learner import LossMonitor


def detect_anomalies(losses: list[float]) -> list[str | None]:
    monitor = LossMonitor()
    return [monitor.detect_anomaly(loss) for loss in losses]


def typical_losses(count: int) -> list[float]:
    return np.random.default_rng(1).normal(3, 0.2, count).tolist()


@pytest.mark.parametrize("loss", [float("nan"), float("inf")])
def test_non_finite_loss_stops_training_immediately(loss: float):
    assert detect_anomalies([loss]) == ["the loss is not finite"]


def test_noisy_and_falling_losses_are_accepted():
    assert not any(detect_anomalies(typical_losses(5000)))
    assert not any(
        detect_anomalies([4 * 0.99**step + noise for step, noise in enumerate(typical_losses(500))])
    )
    assert not any(detect_anomalies([0.0] * 200))


def test_three_consecutive_spikes_stop_training():
    quiet = typical_losses(100)
    assert not any(detect_anomalies([*quiet, 9.0, 9.0, *quiet, 9.0, 9.0]))
    reports = detect_anomalies([*quiet, 9.0, 9.0, 9.0])
    assert reports[-1] is not None
    assert reports[-1].startswith("the loss (9.000) exceeded")
    assert reports[-1].endswith("for 3 steps in a row")


def test_loss_spikes_during_warmup_are_ignored():
    assert not any(detect_anomalies([1.0] * 10 + [50.0] * 10))
