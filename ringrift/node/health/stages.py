"""Says when each stage of a configuration ended last, and when the next is late. Pure.

A fit fetches what games it lacks, and writes them as its dataset, in one piece: so the stages
before training end with it. Files are also copied at other times, of which nobody keeps account.
"""

from collections.abc import Mapping

from ringrift.node.health.observed import HistorySource, Observation
from ringrift.node.health.stalls import PLATEAU_S
from ringrift.node.pipeline.deadlines import (
    evaluation_deadline_s,
    selfplay_deadline_s,
    training_deadline_s,
)
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Item, Kind
from ringrift.wire.views import StageAgeView

EXPORT_UNIT, SHARDS_UNIT = "rows replayed", "shards replayed"
"""What a training child counts while it builds its dataset; then it counts rows it trains on."""
FETCH_UNIT = "files fetched"
"""What a claim counts while the files that its child needs come from other nodes."""
COMPLETION_EVENTS: Mapping[str, tuple[str, ...]] = {
    "SELFPLAY": ("NEW_GAMES_AVAILABLE",),
    "NPZ_EXPORT": ("TRAINING_COMPLETED",),
    "TRAINING": ("TRAINING_COMPLETED",),
    "EVALUATION": ("EVALUATION_COMPLETED",),
    "PROMOTION": ("MODEL_PROMOTED", "PROMOTION_REJECTED"),
}
"""The events that end a stage."""
TRAINING_STAGES = ("SYNC", "NPZ_EXPORT", "NPZ_COMBINATION", "TRAINING")
_STAGE_OF: Mapping[Kind, str] = {"selfplay": "SELFPLAY", "evaluation": "EVALUATION"}


def last_done_ms(stage: str, past: HistorySource, config: str | None = None) -> int | None:
    """When a stage ended last, of one configuration or of any."""
    times = [past.last_at_ms(event, config) for event in COMPLETION_EVENTS.get(stage, ())]
    return max((time for time in times if time is not None), default=None)


def is_exporting(item: Item, observed: Observation) -> bool:
    """Whether a fit is building its dataset now."""
    return item.kind == "training" and _unit(item, observed) in (EXPORT_UNIT, SHARDS_UNIT)


def _unit(item: Item, observed: Observation) -> str | None:
    """What the child of an item counts now, if it runs on this node."""
    said = None if item.claim is None else observed.progress.get((item.id, item.claim.index))
    return None if said is None else said.unit


def stage_ages(state: ClusterState, observed: Observation) -> dict[str, tuple[StageAgeView, ...]]:
    """The seven stages of every configuration, in the order in which a game passes through them."""
    busy = {(item.config, _stage(item, observed)) for item in state.work.claimed()}
    alive = (row for row in state.members.nodes() if observed.is_alive(row.id))
    others = (observed.age_s(row.joined_at_ms) or 0.0 for row in alive if row.id != observed.me)
    uptime_s = max([observed.uptime_s, *others])
    return {config: _ages(state, observed, config, busy, uptime_s) for config in state.configs.rows}


def _stage(item: Item, observed: Observation) -> str:
    if _unit(item, observed) == FETCH_UNIT:
        return "SYNC"
    if is_exporting(item, observed):
        return "NPZ_EXPORT"
    return _STAGE_OF.get(item.kind, "TRAINING")


def _ages(
    state: ClusterState,
    observed: Observation,
    config: str,
    busy: set[tuple[str, str]],
    uptime_s: float,
) -> tuple[StageAgeView, ...]:
    limits = {
        "SELFPLAY": selfplay_deadline_s(state, config),
        **dict.fromkeys(TRAINING_STAGES, training_deadline_s(state, config)),
        "EVALUATION": evaluation_deadline_s(state, config),
        "PROMOTION": PLATEAU_S,
    }
    return tuple(
        StageAgeView(
            name=name,
            age_s=observed.age_s(
                last_done_ms(
                    "TRAINING" if name in TRAINING_STAGES else name, observed.history, config
                )
            ),
            limit_s=limit_s,
            busy=(config, name) in busy,
            uptime_s=uptime_s,
        )
        for name, limit_s in limits.items()
    )
