"""Explain why self-play, training or evaluation has stalled. Performs no I/O."""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import islice

from ringrift.base.format import plural
from ringrift.cluster.pipeline.cluster.deadlines import (
    compute_evaluation_deadline_s,
    compute_median_interval_s,
    compute_selfplay_deadline_s,
    compute_training_deadline_s,
    recent_shard_times_ms,
)
from ringrift.cluster.pipeline.training.fine_tuning import estimate_shortfall
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.pipeline.training.training_jobs import count_new_samples
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Kind
from ringrift.node.health.detectors.failed_jobs import find_failed_item
from ringrift.node.health.names import format_work_kind
from ringrift.node.health.observed import Observation
from ringrift.node.health.scan import Scan
from ringrift.node.health.stalled import build_stall, describe_unschedulable
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView
from ringrift.wire.work_kinds import WORK_KINDS

MAX_QUEUE_WAIT_S = 3600.0
"""Time that work may wait for a free slot."""

WARMUP_S = 3600.0
"""Time after a configuration's first model during which its training rate is not yet reliable."""
QUEUED_BY = {"training": "training-trigger", "evaluation": "evaluation"}
"""The background loop on the leader that queues each kind of work."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield at most one stall per active configuration and kind of work, unless it has failed."""
    for config in scan.active_configs:
        for kind in WORK_KINDS:
            if find_failed_item(scan.state, config, kind) is not None:
                continue
            stall = describe_unschedulable(scan, config, kind)
            if stall is None and kind == "selfplay":
                stall = _detect_no_games(scan, config)
                if stall is None and is_queued_behind_selfplay(scan.state, config):
                    pending = list(scan.state.work.select("pending", kind, config))
                    stall = _detect_long_wait(scan.observed, pending)
            elif stall is None:
                items = list(scan.state.work.matching(config, kind))
                stall = _detect_long_wait(scan.observed, items)
                stall = stall or _detect_overdue(scan, config, kind, items)
            if stall is not None:
                yield stall


def find_configs_expecting_games(
    state: ClusterState, observed: Observation
) -> dict[tuple[str, str], float]:
    """Return the configurations that should be producing games, as input for a `TimeoutTracker`.

    A configuration qualifies if it is active, a node has a self-play slot, and self-play is not
    scheduled solely for other configurations. Each key includes the newest shard's hash, so new
    games restart the timer.
    """
    if not any(_can_run_selfplay(state, observed, row) for row in state.members.nodes()):
        return {}
    scheduled = {
        config
        for config in state.configs.rows
        if state.work.count("pending", "selfplay", config)
        or state.work.count("claimed", "selfplay", config)
    }
    return {
        (config, newest_shard_hash(state, config)): 0.0
        for config in state.configs.rows
        if state.configs.is_active(config) and (config in scheduled or not scheduled)
    }


def is_queued_behind_selfplay(state: ClusterState, config: str) -> bool:
    """Return whether self-play runs only for other configurations.

    One such job may last as long as the shortest deadline for games, so the wait has its own limit.
    """
    work = state.work
    return bool(work.count("claimed", "selfplay")) and not work.count("claimed", "selfplay", config)


def newest_shard_hash(state: ClusterState, config: str) -> str:
    """Return the hash of a configuration's newest shard, or an empty string if it has none."""
    return next((shard.facts.sha256 for shard in state.shards.newest_first(config)), "")


def _can_run_selfplay(state: ClusterState, observed: Observation, row: Member) -> bool:
    if not row.is_schedulable or row.boot_record is None or observed.is_alive(row.id) is False:
        return False
    abilities = row.boot_record.abilities
    hindered = dict(observed.get_soft_state(row.id).hindered or ())
    others = (item for item in state.work.claimed_by(row.id) if item.kind != "selfplay")
    taken = sum(count_required_slots(item, abilities.slots) for item in others)
    return "selfplay" in abilities.kinds and "selfplay" not in hindered and taken < abilities.slots


def _detect_long_wait(observed: Observation, items: list[Item]) -> ProblemView | None:
    """Report work that has waited too long for a free slot."""
    waiting = [item for item in items if item.state == "pending" and not item.waits_for]
    if not waiting or any(item.state == "claimed" for item in items):
        return None
    age_s = observed.age_s(waiting[0].queued_at_ms) or 0.0
    if age_s < MAX_QUEUE_WAIT_S:
        return None
    item = waiting[0]
    return build_stall(
        kinds.WORK_WAITS,
        item,
        f"{format_work_kind(item.kind)} #{item.id} is waiting for a node with a free slot",
        fix=[FixStep(f"Add workers whose worker.kinds includes {item.kind}")],
        since_s=age_s,
    )


def _detect_overdue(scan: Scan, config: str, kind: Kind, items: list[Item]) -> ProblemView | None:
    """Report a training job or evaluation that exceeded its timeout or is overdue but not queued.

    A healthy leader stops timed-out work within a minute, and queues due work immediately.
    """
    observed = scan.observed
    build = partial(
        build_stall, kinds.WORK_LATE, severity="warning" if kind == "evaluation" else None
    )
    for item in items:
        if item.state != "claimed" or item.claim is None:
            continue
        age_s = observed.age_s(item.claim.at_ms)
        if age_s is not None and age_s >= item.timeout_s:
            return build(
                item,
                f"{kind} #{item.id} on {scan.names[item.claim.node]} has exceeded its "
                f"{item.timeout_s / 60:.0f} min timeout",
                fix=[FixStep("", ("work", "cancel", str(item.id)))],
                since_s=age_s,
            )
    if any(item.live for item in items):
        return None
    if QUEUED_BY[kind] in (observed.get_soft_state(observed.leader_id or "").sick_loops or ()):
        return None  # The failing loop is reported instead.
    due = _check_training_overdue if kind == "training" else _check_evaluation_overdue
    since_ms, because = due(scan, config) or (None, "")
    if since_ms is None or _is_warming_up(scan.state, observed, config):
        return None
    step = FixStep(f"Check the leader's {QUEUED_BY[kind]} loop", ("status",), observed.leader_id)
    return build((kind, config), because, fix=[step], since_s=observed.age_s(since_ms))


def _is_warming_up(state: ClusterState, observed: Observation, config: str) -> bool:
    """Return whether a configuration's first model is less than `WARMUP_S` old."""
    first = state.models.for_config(config)[:1]
    return any((observed.age_s(model.at_ms) or 0.0) < WARMUP_S for model in first)


def _check_training_overdue(scan: Scan, config: str) -> tuple[int, str] | None:
    """Return when the wait began (in ms) and a reason, if training is overdue.

    Training is not overdue if its inputs are on unreachable nodes, which are reported instead.
    """
    state = scan.state
    observed = scan.observed
    due = observed.shares.required_samples.get(config)
    samples = count_new_samples(state, config)
    unreachable = frozenset(row.id for row in scan.missing_nodes)
    if due is None or samples < due or not _has_training_inputs(state, config, unreachable):
        return None
    # `due` is cached, so it may predate the promotion of an imported or transferred model.
    settings = observed.shares.settings
    if settings is not None and estimate_shortfall(state, config, settings) is not None:
        return None
    models = [model.at_ms for model in islice(state.models.newest_first(config), 1)]
    games = [state.shards.rows[sha256].at_ms for sha256 in state.shards.by_age(config)[:1]]
    since_ms = next(iter(models or games), None)
    if since_ms is None or (observed.age_s(since_ms) or 0.0) < compute_training_deadline_s(
        state, config
    ):
        return None
    return since_ms, f"{samples:,} new samples are ready, but no training job is queued"


def _has_training_inputs(state: ClusterState, config: str, unreachable: AbstractSet[str]) -> bool:
    """Return whether reachable nodes store training games and, if required, a parent model."""
    models = state.models.for_config(config)
    available = state.available_models(unreachable)
    games = state.shards.newest_first(config)
    return (not models or any(model.sha256 in available for model in models)) and any(
        state.has_reachable_holder(shard.holders, unreachable) for shard in games
    )


def _check_evaluation_overdue(scan: Scan, config: str) -> tuple[int, str] | None:
    """Return when the wait began (in ms) and a reason, if an evaluation is overdue.

    A candidate may wait while evaluation has used up its share of time. The wait is measured up to
    the newest shard, so that a self-play stall is not also reported as an evaluation stall.
    """
    state = scan.state
    waiting = state.models.with_verdict(config, None)[:1]
    waiting = [model for model in waiting if model.sha256 not in scan.observed.over_budget]
    newest = next(state.shards.newest_first(config), None)
    if config not in scan.observed.shares.required_samples or not waiting or newest is None:
        return None
    ended = (item.ended_at_ms or 0 for item in state.work.matching(config, "evaluation"))
    since_ms = max(waiting[0].at_ms, *ended, 0)
    if newest.at_ms - since_ms < 1000 * compute_evaluation_deadline_s(state, config):
        return None
    return since_ms, f"no evaluation is queued for generation {waiting[0].generation}"


def _detect_no_games(scan: Scan, config: str) -> ProblemView | None:
    """Report an unusually long time without new games while self-play is possible."""
    quiet_s = scan.quiet_s.get(config, 0.0)
    if quiet_s < compute_selfplay_deadline_s(scan.state, config):
        return None
    usual_s = compute_median_interval_s(recent_shard_times_ms(scan.state, config))
    running = scan.state.work.count("claimed", "selfplay", config)
    return build_stall(
        kinds.NO_GAMES,
        ("selfplay", config),
        f"no games have arrived from {plural(running, 'running job')}"
        if running
        else "no node has claimed self-play work",
        so="" if usual_s is None else f"games usually arrive every {usual_s / 60:.0f} min",
        fix=[FixStep("Look for failed work", ("events", "--match", config))],
        since_s=quiet_s,
    )
