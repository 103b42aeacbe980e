"""Report when each pipeline stage last completed and when it becomes overdue. Performs no I/O.

One training job fetches missing games, builds the dataset and trains, so those stages complete
together. Background replication is not counted as a sync.
"""

from collections.abc import Mapping

from ringrift.cluster.pipeline.cluster.deadlines import (
    MAX_EVALUATION_DEADLINE_S,
    compute_evaluation_deadline_s,
    compute_selfplay_deadline_s,
    compute_training_deadline_s,
)
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Kind
from ringrift.node.health.detectors.learning import PLATEAU_S
from ringrift.node.health.observed import HistorySource, Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.wire.job import EXPORT_UNIT, FETCH_UNIT, SHARDS_UNIT
from ringrift.wire.views import StageAgeView

COMPLETION_EVENTS: Mapping[str, tuple[str, ...]] = {
    "SELFPLAY": ("NEW_GAMES_AVAILABLE",),
    "NPZ_EXPORT": ("TRAINING_COMPLETED",),
    "TRAINING": ("TRAINING_COMPLETED",),
    "EVALUATION": ("EVALUATION_COMPLETED",),
    "PROMOTION": ("MODEL_PROMOTED", "PROMOTION_REJECTED", "CANDIDATE_SKIPPED"),
}
"""The events that mark the completion of each stage."""
TRAINING_STAGES = ("SYNC", "NPZ_EXPORT", "NPZ_COMBINATION", "TRAINING")
_STAGE_BY_KIND: Mapping[Kind, str] = {"selfplay": "SELFPLAY", "evaluation": "EVALUATION"}


def find_last_done_ms(stage: str, past: HistorySource, config: str | None = None) -> int | None:
    """Return when a stage last completed, for one configuration or for any."""
    times = [past.last_at_ms(event, config) for event in COMPLETION_EVENTS.get(stage, ())]
    return max((time for time in times if time is not None), default=None)


def is_exporting(item: Item, observed: Observation) -> bool:
    """Return whether the item is a training job that is building its dataset."""
    return item.kind == "training" and _get_progress_unit(item, observed) in (
        EXPORT_UNIT,
        SHARDS_UNIT,
    )


def _get_progress_unit(item: Item, observed: Observation) -> str | None:
    progress = observed.get_progress(item)
    return None if progress is None else progress.unit


def find_fetching_items(state: ClusterState, observed: Observation) -> list[Item]:
    """Return the running items whose nodes are still fetching input files, oldest first."""
    items = map(state.work.rows.get, sorted(set(observed.list_jobs_in_unit(FETCH_UNIT))))
    return [item for item in items if item and _get_progress_unit(item, observed) == FETCH_UNIT]


def compute_stage_ages(
    state: ClusterState, observed: Observation, running: RunningWork | None = None
) -> dict[str, tuple[StageAgeView, ...]]:
    """Return the ages of the seven stages of each configuration, in pipeline order."""
    running = running or RunningWork.from_state(state)
    busy = {(config, "SELFPLAY") for config in running.selfplay_by_config}
    busy |= {(item.config, _get_stage(item, observed)) for item in running.others}
    alive = (row for row in state.members.nodes() if observed.is_alive(row.id))
    others = (observed.age_s(row.joined_at_ms) or 0.0 for row in alive if row.id != observed.me)
    uptime_s = max([observed.uptime_s, *others])
    return {
        config: _build_stage_ages(state, observed, config, busy, uptime_s)
        for config in state.configs.rows
    }


def _get_stage(item: Item, observed: Observation) -> str:
    if item.kind in _STAGE_BY_KIND:
        return _STAGE_BY_KIND[item.kind]
    if _get_progress_unit(item, observed) == FETCH_UNIT:
        return "SYNC"
    return "NPZ_EXPORT" if is_exporting(item, observed) else "TRAINING"


def _build_stage_ages(
    state: ClusterState,
    observed: Observation,
    config: str,
    busy: set[tuple[str, str]],
    uptime_s: float,
) -> tuple[StageAgeView, ...]:
    evaluation_s = compute_evaluation_deadline_s(state, config)
    if any(it.sha256 in observed.over_budget for it in state.models.with_verdict(config, None)):
        evaluation_s = MAX_EVALUATION_DEADLINE_S
    limits = {
        "SELFPLAY": compute_selfplay_deadline_s(state, config),
        **dict.fromkeys(TRAINING_STAGES, compute_training_deadline_s(state, config)),
        "EVALUATION": evaluation_s,
        "PROMOTION": PLATEAU_S,
    }
    return tuple(
        StageAgeView(
            name=name,
            age_s=observed.age_s(
                find_last_done_ms(
                    "TRAINING" if name in TRAINING_STAGES else name, observed.history, config
                )
            ),
            limit_s=limit_s,
            busy=(config, name) in busy,
            uptime_s=uptime_s,
        )
        for name, limit_s in limits.items()
    )
