"""Build a node's `StatusView` from the cluster state and local observations, without I/O."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.node.health.loop_failures import find_ignored_loops
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import has_quorum
from ringrift.node.health.reachability import has_direct_link
from ringrift.node.health.readiness import readiness
from ringrift.node.health.score import score_cluster_health, score_node_resilience
from ringrift.node.health.stages import (
    FETCH_UNIT,
    compute_stage_ages,
    find_last_done_ms,
    is_exporting,
)
from ringrift.node.pipeline.training import count_new_samples
from ringrift.node.state import formats
from ringrift.node.state.members import NODE_ROLES, Member
from ringrift.node.state.models import ConfigRow
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import (
    EvaluationWork,
    Item,
    Kind,
    SelfplayWork,
    TrainingWork,
)
from ringrift.wire.fixes import resolve_fixes
from ringrift.wire.peer import SoftState
from ringrift.wire.views import (
    ConfigView,
    GpuView,
    LoopView,
    MemberView,
    MetricValue,
    ModelsView,
    NodeMode,
    NodeView,
    ProblemView,
    RatingView,
    Readiness,
    StageAgeView,
    StageState,
    StageView,
    StatusView,
    WorkView,
)

T = TypeVar("T")
MAX_WORK_SHOWN = 100
STATES = ("pending", "claimed", "completed", "failed", "cancelled")


@dataclass(frozen=True, slots=True)
class ProcessInfo:
    """The fields of `StatusView` that are constant for the lifetime of the process."""

    cluster: str
    node_id: str
    name: str
    version: str
    profile: str
    pid: int
    build: str | None = None
    ephemeral: bool | None = None
    instance_id: str | None = None
    data: str | None = None
    port_offset: int | None = None


Stage = tuple[StageState, str, dict[str, MetricValue]]
"""A pipeline stage's state, reason and metrics."""


def build_stage_views(state: ClusterState, observed: Observation) -> tuple[StageView, ...]:
    """Return the seven pipeline stages in order.

    A training job starts by exporting a single dataset, so the combination stage is always idle.
    Input files are fetched before a job starts, and the sync stage covers only this node's
    downloads.
    """
    live = [*state.work.claimed(), *state.work.pending()]
    exporting = [item for item in live if is_exporting(item, observed)]
    training = [item for item in live if item.kind == "training" and item not in exporting]
    export: Stage = ("idle", "runs at the start of each training job", {})
    if exporting:
        export = ("running", f"building the dataset for {exporting[0].config}", {})
    stages: dict[str, Stage] = {
        "SELFPLAY": _describe_work_stage(
            state, live, "selfplay", observed, _explain_idle_selfplay(state)
        ),
        "SYNC": _describe_sync_stage(state, observed),
        "NPZ_EXPORT": export,
        "NPZ_COMBINATION": ("idle", "not needed: each training job exports one dataset", {}),
        "TRAINING": _describe_work_stage(
            state, training, "training", observed, _explain_idle_training(state)
        ),
        "EVALUATION": _describe_work_stage(
            state, live, "evaluation", observed, "no candidates to evaluate"
        ),
        "PROMOTION": _describe_promotion_stage(state),
    }
    return tuple(
        StageView(
            name=name,
            state=stage_state,
            reason=reason,
            last_done_age_s=observed.age_s(find_last_done_ms(name, observed.history)),
            figures=metrics,
        )
        for name, (stage_state, reason, metrics) in stages.items()
    )


def _describe_work_stage(
    state: ClusterState, items: list[Item], kind: Kind, observed: Observation, idle: str
) -> Stage:
    running = [item for item in items if item.kind == kind and item.state == "claimed"]
    waiting = [item for item in items if item.kind == kind and item.state == "pending"]
    metrics: dict[str, MetricValue] = {"running": len(running), "pending": len(waiting)}
    blocked = observed.blocked.get(kind) or _describe_paused_configs(state, waiting)
    rates = [
        p.rate
        for item in running
        if item.claim is not None
        and (p := observed.progress.get((item.id, item.claim.index))) is not None
        and p.rate is not None
    ]
    if rates:
        metrics["rate"] = sum(rates)
    if running:
        where = ", ".join(sorted({item.config for item in running}))
        return "running", f"{len(running)} running for {where}", metrics
    if waiting and blocked is not None:
        return "blocked", f"{len(waiting)} blocked: {blocked}", metrics
    if waiting:
        return "waiting", f"{len(waiting)} waiting for a slot", metrics
    return "idle", idle, metrics


def _describe_paused_configs(state: ClusterState, items: list[Item]) -> str | None:
    """Describe the items' paused configurations. Return None unless all of them are paused."""
    configs = {item.config for item in items}
    if not configs or any(state.configs.is_active(config) for config in configs):
        return None
    return f"{', '.join(sorted(configs))} {'is' if len(configs) == 1 else 'are'} paused"


def _describe_sync_stage(state: ClusterState, observed: Observation) -> Stage:
    fetching = [
        (key[0], progress)
        for key, progress in observed.progress.items()
        if progress.unit == FETCH_UNIT
    ]
    if fetching:
        item, progress = fetching[0]
        more = f" (and for {len(fetching) - 1} more)" if len(fetching) > 1 else ""
        reason = f"{progress.done} of {progress.total} files fetched for #{item}{more}"
        return "running", reason, {}
    is_single_node = sum(1 for _ in state.members.nodes()) <= 1
    reason = (
        "single node: nothing to copy" if is_single_node else "no local jobs are waiting for files"
    )
    return "idle", reason, {}


def _explain_idle_selfplay(state: ClusterState) -> str:
    rows = state.configs.rows.values()
    if rows and all(row.mode == "paused" for row in rows):
        return "every configuration is paused"
    return "nothing is queued"


def _explain_idle_training(state: ClusterState) -> str:
    summaries = [
        f"{row.name} has {state.shards.totals_for(row.name).games - row.games_fitted} new games"
        for row in state.configs.rows.values()
    ]
    return "; ".join(summaries) or "no configuration yet"


def _describe_promotion_stage(state: ClusterState) -> Stage:
    undecided = [
        m for config in state.configs.rows for m in state.models.with_verdict(config, None)
    ]
    metrics: dict[str, MetricValue] = {"undecided": len(undecided)}
    if not undecided:
        return "idle", "no candidates are awaiting a verdict", metrics
    newest = max(undecided, key=lambda model: model.index)
    reason = f"{newest.sha256[:8]} of {newest.config} has {len(newest.matches)} matches so far"
    return "waiting", reason, metrics


def build_status_view(
    state: ClusterState,
    models: ModelsView,
    process: ProcessInfo,
    observed: Observation,
    problems: tuple[ProblemView, ...],
) -> StatusView:
    """Build the response for `GET /status`."""
    ready = readiness(state, observed)
    healthy, reason = _assess_local_health(state, observed, ready)
    ratings = {model.sha256: model.rating for model in models.models}
    counts, stages = (
        Counter(item.state for item in state.work.rows.values()),
        compute_stage_ages(state, observed),
    )
    status = StatusView(
        **asdict(process),
        at=observed.now_ms / 1000,
        uptime_s=observed.uptime_s,
        leader_id=observed.leader_id,
        term=observed.term,
        voter_quorum_ok=has_quorum(state, observed),
        voters=observed.current_voters(state),
        alive_peers=sum(
            row.id != process.node_id and observed.is_alive(row.id) is True
            for row in state.members.nodes()
        ),
        commit_index=observed.commit_index,
        applied_index=observed.applied_index,
        applied_age_s=observed.applied_age_s,
        state_digest=f"{state.index}:{state.digest()}",
        healthy=healthy,
        reason=reason,
        stages=build_stage_views(state, observed),
        loops=observed.loops,
        members=_build_member_views(state, observed),
        nodes=tuple(_build_node_view(state, row, observed) for row in state.members.nodes()),
        configs=tuple(
            _build_config_view(state, row, ratings, observed, stages)
            for row in state.configs.rows.values()
        ),
        work_counts={name: counts[name] for name in STATES},
        work=tuple(build_work_view(item, observed) for item in select_work_items(state)),
        problems=problems,
        circuits=observed.circuits,
        health=score_cluster_health(state, observed, problems),
        resilience=score_node_resilience(state, observed),
        feedback=observed.shares.loops,
        architectures=observed.shares.architectures,
        timing=state.charter.current.timing if state.index else None,
        readiness=ready,
        supported_format=formats.NEWEST,
        active_format=state.charter.current.format if state.index else None,
    )
    own = state.members.rows.get(process.node_id)
    if own is not None and own.ephemeral:  # Set by its join token, whatever its profile says.
        status = msgspec.structs.replace(status, ephemeral=True)
    return resolve_fixes(status)


def _assess_local_health(
    state: ClusterState, observed: Observation, ready: Readiness
) -> tuple[bool | None, str]:
    """Return whether this node is healthy (None if not known yet), and the reason."""
    excused = find_ignored_loops(state, observed)
    loops = tuple(it for it in observed.loops if it.healthy is not False or it.name not in excused)
    healthy, reason = assess_node_health(loops)
    if healthy is not False and ready == "no_leader":
        is_starting = not observed.joined and not observed.unreachable
        return (None, "starting: no leader yet") if is_starting else (False, "no leader")
    if healthy and ready not in ("ready", "stopping"):
        return None, ready.replace("_", " ")
    return healthy, reason


def assess_node_health(loops: tuple[LoopView, ...]) -> tuple[bool | None, str]:
    """Return a node's health and the reason, based on its background loops.

    The node is unhealthy if any loop is. Otherwise its health is None while a loop is starting.
    """
    unhealthy = [loop for loop in loops if loop.healthy is False]
    if unhealthy:
        more = f" (and {len(unhealthy) - 1} more)" if len(unhealthy) > 1 else ""
        return False, f"loop {unhealthy[0].name}: {unhealthy[0].reason}{more}"
    starting = [loop.name for loop in loops if loop.state == "starting"]
    if starting:
        return None, f"starting: {', '.join(starting)}"
    return True, f"{len(loops)} background loops running"


def select_work_items(state: ClusterState) -> list[Item]:
    """Return up to `MAX_WORK_SHOWN` items: claimed, then pending, then recently finished."""
    live = [*state.work.claimed(), *state.work.pending()]
    ended = [item for item in state.work.rows.values() if not item.live]
    ended.sort(key=lambda item: (item.ended_at_ms or 0, item.id), reverse=True)
    return [*live, *ended][:MAX_WORK_SHOWN]


def build_work_view(item: Item, observed: Observation) -> WorkView:
    """Build a work item's view. Its age is the time since it ended, was claimed or was queued."""
    claim = item.claim
    claimed_ms = claim.at_ms if claim is not None else None
    key = (item.id, claim.index) if claim is not None else None
    return WorkView(
        id=item.id,
        kind=item.kind,
        config=item.config,
        state=item.state,
        priority=item.priority,
        attempts=item.attempts,
        max_attempts=item.max_attempts,
        node=claim.node if claim is not None else None,
        claim=claim.index if claim is not None else None,
        summary=summarize_work(item),
        error=None if item.error is None else str(item.error),
        target=item.target,
        age_s=observed.age_s(item.ended_at_ms or claimed_ms or item.queued_at_ms),
        progress=observed.progress.get(key) if key is not None else None,
    )


def summarize_work(item: Item) -> str:
    """Return a one-line description of a work item."""
    match item.payload:
        case SelfplayWork(games=games) if item.state == "pending":
            return f"{games} games with the current self-play model"  # Chosen at claim time.
        case SelfplayWork(games=games, weights=weights):
            player = "an untrained model" if weights is None else weights[:8]
            return f"{games} games with {player}"
        case TrainingWork(shards=shards, parent=parent, new_rows=new_rows, preset=preset):
            kind = "model" if preset is UNSET else f"{preset} model"
            origin = f"a new {kind}" if parent is None else parent[:8]
            return f"train {origin} on {len(shards)} shards ({new_rows} new samples)"
        case EvaluationWork(candidate=candidate, opponent=opponent, openings=openings, error=error):
            qualifier = "" if error is None else "up to "
            return f"{candidate[:8]} against {opponent[:16]} from {qualifier}{openings} openings"


def _build_node_view(state: ClusterState, row: Member, observed: Observation) -> NodeView:
    """Build a node's view from its member record and latest gossiped metrics."""
    # The last measurements of a node that is down no longer describe it.
    soft = SoftState() if observed.is_down(row.id) else observed.get_soft_state(row.id)
    computes = row.life is None or bool(row.life.abilities.kinds)
    is_watched = row.id in state.voters and has_direct_link(state, observed.me, row.id)
    return NodeView(
        id=row.id,
        name=row.name,
        votes=row.id in state.voters,
        items=sum(1 for _ in state.work.claimed_by(row.id)),
        mode=_get_node_mode(state, row, observed),
        restart_generation=row.restart_generation,
        alive=observed.is_alive(row.id),
        age_s=observed.age_s(row.joined_at_ms),
        version=None if row.life is None else row.life.version,
        slots=soft.slots if computes else 0,
        slots_busy=soft.slots_busy,
        cpu_percent=soft.cpu_percent,
        memory_percent=soft.memory_percent,
        memory_pressure_tier=soft.memory_tier,
        disk_free_bytes=soft.disk_free_bytes,
        loop_lag_ms=soft.loop_lag_ms,
        gpus_busy_percent=tuple(gpu.busy_percent for gpu in soft.gpus),
        sick_loops=soft.sick_loops,
        cards=observed.gpus if row.id == observed.me else _build_gpu_views(row, soft),
        kinds=None if row.life is None else row.life.abilities.kinds,
        restarting=row.id in observed.restarting,
        silent=is_watched and (row.id in observed.silent or row.id not in observed.linked),
    )


def _build_gpu_views(row: Member, soft: SoftState) -> tuple[GpuView, ...]:
    """Build a peer's GPU views. Peers report only one model name, which is used for every GPU."""
    name = None if row.life is None else row.life.abilities.gpu
    return tuple(
        GpuView(
            name=name or "NVIDIA GPU",
            busy_percent=gpu.busy_percent,
            memory_used_bytes=gpu.memory_used_bytes,
            memory_bytes=gpu.memory_bytes,
        )
        for gpu in soft.gpus
    )


def _get_node_mode(state: ClusterState, row: Member, observed: Observation) -> NodeMode:
    """Return a node's mode. It remains draining while it has the only replica of a needed file."""
    mode, evacuated = state.node_mode(row.id), observed.drained
    return (
        "draining"
        if mode == "drained" and evacuated is not None and row.id not in evacuated
        else mode
    )


def _build_member_views(state: ClusterState, observed: Observation) -> tuple[MemberView, ...]:
    signers = state.members.signers()
    return tuple(
        _build_member_view(state, row, observed, only_signer=signers == [row.id])
        for row in state.members.rows.values()
    )


def _build_member_view(
    state: ClusterState, row: Member, observed: Observation, *, only_signer: bool
) -> MemberView:
    boot = row.life
    return MemberView(
        id=row.id,
        name=row.name,
        role=row.role,
        machine=row.role in NODE_ROLES,
        votes=row.id in state.voters,
        revoked=row.revoked is not None,
        alive=observed.is_alive(row.id),
        mode=_get_node_mode(state, row, observed) if row.is_node else row.mode,
        version=None if row.life is None else row.life.version,
        addresses=tuple(map(str, row.reach.addresses)),
        warnings=_build_member_warnings(row, observed, only_signer=only_signer),
        supported_format=None if boot is None else boot.supports,
        ephemeral=row.ephemeral or (None if boot is None else _unset_to_none(boot.ephemeral)),
        instance_id=None if boot is None else _unset_to_none(boot.instance),
        left=row.left is not None,
        data=None if boot is None else _unset_to_none(boot.data),
        port_offset=None if boot is None else _unset_to_none(boot.port_offset),
    )


def _unset_to_none(value: T | UnsetType) -> T | None:
    return None if value is UNSET else value


def _build_member_warnings(
    row: Member, observed: Observation, *, only_signer: bool
) -> tuple[str, ...]:
    """Describe the consequences of losing a member."""
    if not row.is_node:
        return ()
    warnings: list[str] = []
    if only_signer:
        warnings.append(
            "Only this node can sign certificates. Without it, no node can join and all "
            "certificates expire within 30 days. Run `ringrift operator authority` on another "
            "voter to add a signer."
        )
    if files := observed.sole_replicas.get(row.id, 0):
        subject = "1 required file is" if files == 1 else f"{files} required files are"
        warnings.append(f"{subject} stored only on this node.")
    return tuple(warnings)


def _build_config_view(
    state: ClusterState,
    row: ConfigRow,
    ratings: dict[str, RatingView],
    observed: Observation,
    stages: Mapping[str, tuple[StageAgeView, ...]],
) -> ConfigView:
    totals = state.shards.totals_for(row.name)
    before = state.models.champion_before(row)
    return ConfigView(
        name=row.name,
        mode=row.mode,
        games=totals.games,
        shards=totals.shards,
        full_rows=totals.full_rows,
        games_per_s=observed.history.games_per_s(row.name),
        generation=row.generation,
        generator=row.generator,
        champion=row.champion,
        champion_rating=ratings.get(row.champion) if row.champion is not None else None,
        games_since_training=totals.games - row.games_fitted,
        champion_before=None if before is None else before.sha256,
        share=observed.shares.views.get(row.name),
        stages=stages[row.name],
        new_rows=count_new_samples(state, row.name),
        rows_due=observed.shares.required_samples.get(row.name),
    )
