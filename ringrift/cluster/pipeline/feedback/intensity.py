"""Apply the feedback loops and the sample weighting to a planned training job."""

import math
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.feedback.anomalies import read_loss_history
from ringrift.cluster.pipeline.feedback.quality import (
    ShardScorer,
    estimate_quality,
    exclude_poor_shards,
)
from ringrift.cluster.pipeline.models.source_ratings import estimate_source_elos
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import TrainingWork, training_track
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.views.learning import Adjustment

MIN_BATCH_SIZE: Final = 16
"""Feedback never reduces the batch size below this value."""
ELO_WEIGHTINGS: Final = ("opponent_elo", "quality_combined")
"""The weighting strategies that need the ratings of the self-play models."""


def adjust_training_job(
    state: ClusterState,
    config: str,
    settings: PipelineSettings,
    job: TrainingWork,
    required_samples: int,
) -> TrainingWork:
    """Return `job` with its intensity, shards and weighting adjusted by the enabled loops.

    Args:
        state: The cluster state.
        config: The job's game configuration.
        settings: The effective pipeline settings.
        job: The job as planned from the settings.
        required_samples: The number of new samples that trigger a training job.
    """
    if settings.feedback_quality:
        quality = estimate_quality(state, config, settings, required_samples)
        job = _scale(job, list_intensity_factors(quality.factor if quality else 1.0))
        window = [state.shards.rows[sha256] for sha256 in job.shards]
        kept = exclude_poor_shards(ShardScorer(state, config, settings), window)
        job = replace(job, shards=tuple(shard.facts.sha256 for shard in kept))
    if settings.feedback_exploration:
        job = _scale(
            job,
            {
                "learning_rate": read_loss_history(
                    state, config, training_track(job)
                ).learning_rate_factor
            },
        )
    if settings.weighting != "uniform":
        job = job.with_weighting(settings.weighting)
    if settings.weighting in ELO_WEIGHTINGS:
        job = replace(job, source_elos=estimate_source_elos(state, config, job.shards))
    return job


def list_intensity_factors(intensity: float) -> dict[Adjustment, float]:
    """Return the multipliers that train at a fraction of the normal intensity.

    The batch size shrinks with the sample count, which keeps the number of optimizer steps. The
    learning rate follows the square root of the batch size, the usual scaling rule for Adam.
    """
    return {
        "sample_reuse": intensity,
        "batch_size": intensity,
        "learning_rate": math.sqrt(intensity),
    }


def _scale(job: TrainingWork, factors: Mapping[Adjustment, float]) -> TrainingWork:
    batch_size = round(job.batch_size * factors.get("batch_size", 1.0))
    return replace(
        job,
        max_reuse=job.max_reuse * factors.get("sample_reuse", 1.0),
        learning_rate=job.learning_rate * factors.get("learning_rate", 1.0),
        batch_size=max(batch_size, min(job.batch_size, MIN_BATCH_SIZE)),
    )
