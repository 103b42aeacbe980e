"""Detect loss anomalies in a configuration's recent training jobs.

An anomaly is a job with repeated loss spikes, a job whose validation loss jumped, or a job that
failed permanently, which is how a diverging job ends.
"""

from dataclasses import dataclass
from itertools import islice
from typing import Final

from ringrift.cluster.pipeline.cluster.tracks import iter_track, list_training_items
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAIN_TRACK, TrainingOutcome, TrainingWork
from ringrift.stats.feedback.boosts import (
    LOSS_BASELINE_JOBS,
    accumulate_anomalies,
    damp_learning_rate,
    has_excess_spikes,
    is_loss_jump,
)

RECENT_JOBS: Final = 10
"""Number of jobs that are examined. The largest boost decays completely within five."""


@dataclass(frozen=True, slots=True)
class TrainingResult:
    """A finished training job. `anomaly` describes what was wrong, or is empty."""

    item: int
    at_ms: int
    anomaly: str
    failed: bool = False


@dataclass(frozen=True, slots=True)
class LossHistory:
    """A configuration's recent training jobs, oldest first."""

    jobs: tuple[TrainingResult, ...]

    @property
    def anomalies(self) -> list[TrainingResult]:
        """The anomalous jobs, oldest first."""
        return [job for job in self.jobs if job.anomaly]

    @property
    def boost(self) -> float:
        """The current exploration boost, from 1 to 2."""
        # A permanent failure counts twice, because it has recurred in several attempts.
        return accumulate_anomalies(2 if job.failed else bool(job.anomaly) for job in self.jobs)

    @property
    def learning_rate_factor(self) -> float:
        """The learning rate multiplier for the next job, at most 1."""
        return damp_learning_rate(self.boost)

    @property
    def share_factor(self) -> float:
        """The self-play share multiplier. More games are useless while training fails."""
        return 1.0 if self.jobs and self.jobs[-1].failed else self.boost


def read_loss_history(state: ClusterState, config: str, track: str = MAIN_TRACK) -> LossHistory:
    """Return a track's recent training jobs and their anomalies."""
    jobs = [*_check_completed_jobs(state, config, track), *_list_failed_jobs(state, config, track)]
    return LossHistory(tuple(sorted(jobs, key=lambda job: job.item)[-RECENT_JOBS:]))


def _check_completed_jobs(state: ClusterState, config: str, track: str) -> list[TrainingResult]:
    models = list(islice(iter_track(state, config, track), RECENT_JOBS + LOSS_BASELINE_JOBS))
    results: list[TrainingResult] = []
    losses: list[float] = []
    architecture = None
    for model in reversed(models):
        outcome = model.training
        # The losses of another lineage or architecture are not comparable.
        if outcome is None or model.parent is None or outcome.architecture != architecture:
            losses.clear()
        if outcome is None:
            continue
        architecture = outcome.architecture
        anomaly = _describe_anomaly(outcome, model.generation, losses)
        results.append(TrainingResult(model.item, model.at_ms, anomaly))
        if (loss := _sum_validation_losses(outcome)) is not None:
            losses.append(loss)
    return results


def _describe_anomaly(outcome: TrainingOutcome, generation: int, earlier: list[float]) -> str:
    if has_excess_spikes(outcome.loss_spikes or 0, outcome.steps):
        return f"loss spikes in gen {generation}"
    loss = _sum_validation_losses(outcome)
    if loss is not None and is_loss_jump(loss, earlier):
        return f"loss jump in gen {generation}"
    return ""


def _sum_validation_losses(outcome: TrainingOutcome) -> float | None:
    policy = outcome.holdout_policy_loss
    value = outcome.holdout_value_loss
    return None if policy is None or value is None else policy + value


def _list_failed_jobs(state: ClusterState, config: str, track: str) -> list[TrainingResult]:
    return [
        TrainingResult(item.id, item.ended_at_ms or 0, f"training #{item.id} failed", failed=True)
        for item in list_training_items(state, config, track)
        if item.state == "failed" and isinstance(item.payload, TrainingWork)
    ]
