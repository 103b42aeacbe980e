"""Find settings that are valid individually but conflict with each other.

A conflict does not prevent a node from starting, because its profile may be overridden by cluster
settings. `config set` and `profile check` reject conflicts, and a running node reports them.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings, Settings, WorkerSettings

MIN_TRAINING_SAMPLES = 2
MIN_TIMEOUT_FACTOR = 0.01
"""At this factor the shortest job timeout is 36 seconds, roughly a job's startup time."""
JOB_HEARTBEAT_S = 5.0


@dataclass(frozen=True, slots=True)
class Conflict:
    """A harmful combination of settings. Changing `setting` to `value` resolves it."""

    message: str
    setting: str
    value: float

    def __str__(self) -> str:
        return f"{self.message}. For example, set {self.setting}={self.value}"


def find_conflicts(settings: Settings) -> list[Conflict]:
    """Return every conflict in the effective settings."""
    return [
        *_find_promotion_conflicts(settings),
        *_find_training_conflicts(settings.pipeline),
        *_find_timeout_conflicts(settings),
    ]


def _find_promotion_conflicts(settings: Settings) -> Iterator[Conflict]:
    promotion, openings = settings.promotion, settings.pipeline.evaluation_openings
    config = min(map(Config.parse, settings.pipeline.configs), key=lambda each: each.players)
    games = openings * config.players
    if promotion.minimum_games > games:
        yield Conflict(
            f"No {config.name} model can be promoted: promotion.minimum_games is "
            f"{promotion.minimum_games}, but a match has {games} games "
            f"(pipeline.evaluation_openings × {config.players} players)",
            "promotion.minimum_games",
            games,
        )
    if promotion.minimum_openings > openings:
        yield Conflict(
            f"No model can be promoted: promotion.minimum_openings is {promotion.minimum_openings}"
            f", but pipeline.evaluation_openings is {openings}",
            "promotion.minimum_openings",
            openings,
        )


def _find_training_conflicts(pipeline: PipelineSettings) -> Iterator[Conflict]:
    if pipeline.min_new_samples > pipeline.max_new_samples:
        yield Conflict(
            f"pipeline.min_new_samples ({pipeline.min_new_samples}) has no effect because it "
            f"exceeds pipeline.max_new_samples ({pipeline.max_new_samples})",
            "pipeline.max_new_samples",
            pipeline.min_new_samples,
        )
    new_samples = min(
        pipeline.min_new_samples, pipeline.max_new_samples, pipeline.window_start_samples
    )
    if pipeline.max_reuse * new_samples < MIN_TRAINING_SAMPLES:
        yield Conflict(
            f"Training jobs would have no samples: pipeline.max_reuse ({pipeline.max_reuse:g}) × "
            f"{new_samples} new samples is less than {MIN_TRAINING_SAMPLES}",
            "pipeline.max_reuse",
            PipelineSettings().max_reuse,
        )


def _find_timeout_conflicts(settings: Settings) -> Iterator[Conflict]:
    if settings.pipeline.timeout_factor < MIN_TIMEOUT_FACTOR:
        yield Conflict(
            f"Jobs would time out while starting: pipeline.timeout_factor is "
            f"{settings.pipeline.timeout_factor:g}, expected at least {MIN_TIMEOUT_FACTOR}",
            "pipeline.timeout_factor",
            PipelineSettings().timeout_factor,
        )
    worker = settings.worker
    if worker.heartbeat_timeout_s <= JOB_HEARTBEAT_S and worker.kinds and not worker.command:
        yield Conflict(
            f"Healthy jobs would be killed: worker.heartbeat_timeout_s is "
            f"{worker.heartbeat_timeout_s:g}, but jobs report every {JOB_HEARTBEAT_S:g} s",
            "worker.heartbeat_timeout_s",
            WorkerSettings().heartbeat_timeout_s,
        )
