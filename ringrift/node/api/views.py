"""Build a node's `StatusView` from the cluster state and local observations, without I/O."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import asdict, dataclass

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.base.quorum import count_quorum
from ringrift.cluster.pipeline.cluster.idle_gpus import explain_idle_gpu
from ringrift.cluster.pipeline.models.cpu_champions import (
    find_cpu_champion,
    find_previous_cpu_champion,
)
from ringrift.cluster.pipeline.models.seeding import find_waiting_configs
from ringrift.cluster.pipeline.training.fine_tuning import estimate_shortfall
from ringrift.cluster.pipeline.training.training_jobs import count_new_samples
from ringrift.cluster.state import formats
from ringrift.cluster.state.members import NODE_ROLES, Member
from ringrift.cluster.state.models import ConfigRow
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import WORK_STATES, Item, Kind
from ringrift.node.api.join_requests import list_join_requests
from ringrift.node.api.peer_views import build_peer_view, get_role
from ringrift.node.api.work_views import build_work_view, select_work_items
from ringrift.node.health.candidates import build_candidate_views
from ringrift.node.health.detectors.reported import find_ignored_loops
from ringrift.node.health.fleet import FleetSummary, Hosting, summarize_fleet
from ringrift.node.health.learning_verdict import add_learning_verdict
from ringrift.node.health.next_step import find_next_step
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.health.queue.waiting import QueueExplainer, count_reasons
from ringrift.node.health.quorum import has_quorum
from ringrift.node.health.reachability import has_direct_link
from ringrift.node.health.readiness import readiness
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.health.score import score_cluster_health, score_node_resilience
from ringrift.node.health.stages import (
    compute_stage_ages,
    find_fetching_items,
    find_last_done_ms,
    is_exporting,
)
from ringrift.node.health.throughput import measure_throughput
from ringrift.node.health.upgrade import build_upgrade_view
from ringrift.wire.fixes import resolve_fixes
from ringrift.wire.impact import describe_files_at_risk
from ringrift.wire.peer import SoftState
from ringrift.wire.views import (
    BackupAgeView,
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
    WaitReasonView,
)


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


def build_stage_views(
    state: ClusterState,
    observed: Observation,
    running: RunningWork,
    waiting: Mapping[int, WaitReasonView],
    games_per_s: float | None,
) -> tuple[StageView, ...]:
    """Return the seven pipeline stages of the whole cluster, in order.

    A training job starts by exporting a single dataset, so the combination stage is always idle.
    The sync stage covers the input files that are fetched before a job starts.

    Args:
        state: The cluster state.
        observed: This node's observations.
        running: The claimed items.
        waiting: The reason for each pending item.
        games_per_s: The cluster's self-play speed.
    """
    reasons = defaultdict[Kind, list[WaitReasonView]](list)
    for item, reason in waiting.items():
        reasons[state.work.rows[item].kind].append(reason)
    exporting = [item for item in running.others if is_exporting(item, observed)]
    training = [it for it in running.others if it.kind == "training" and it not in exporting]
    evaluation = [item for item in running.others if item.kind == "evaluation"]
    export: Stage = ("idle", "runs at the start of each training job", {})
    if exporting:
        export = ("running", f"building the dataset for {exporting[0].config}", {})
    stages: dict[str, Stage] = {
        "SELFPLAY": _describe_work_stage(
            running.selfplay_by_config,
            reasons["selfplay"],
            games_per_s,
            _explain_idle_selfplay(state),
        ),
        "SYNC": _describe_sync_stage(state, observed),
        "NPZ_EXPORT": export,
        "NPZ_COMBINATION": ("idle", "not needed: each training job exports one dataset", {}),
        "TRAINING": _describe_work_stage(
            Counter(item.config for item in training),
            reasons["training"],
            _sum_rates(training, observed),
            _explain_idle_training(state),
        ),
        "EVALUATION": _describe_work_stage(
            Counter(item.config for item in evaluation),
            reasons["evaluation"],
            _sum_rates(evaluation, observed),
            _explain_idle_evaluation(state, observed),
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


def _sum_rates(items: list[Item], observed: Observation) -> float | None:
    reports = filter(None, map(observed.get_progress, items))
    rates = [progress.rate for progress in reports if progress.rate is not None]
    return sum(rates) if rates else None


def _describe_work_stage(
    running: Counter[str], reasons: list[WaitReasonView], rate: float | None, idle: str
) -> Stage:
    """Describe one kind of work, given its running items by configuration.

    The stage is blocked only if all of its pending items are.
    """
    metrics: dict[str, MetricValue] = {"running": running.total(), "pending": len(reasons)}
    if running:
        metrics |= {} if rate is None else {"rate": rate}
        where = ", ".join(sorted(running))
        return "running", f"{running.total()} running for {where}", metrics
    if not reasons:
        return "idle", idle, metrics
    # Describe the item that is next in line.
    if reason := next((each for each in reasons if not each.blocked), None):
        return "waiting", f"{len(reasons)} waiting: {reason.text}", metrics
    return "blocked", f"{len(reasons)} blocked: {reasons[0].text}", metrics


def _describe_sync_stage(state: ClusterState, observed: Observation) -> Stage:
    fetching = find_fetching_items(state, observed)
    if fetching and (progress := observed.get_progress(fetching[0])) is not None:
        more = f" (and for {len(fetching) - 1} more)" if len(fetching) > 1 else ""
        reason = f"{progress.done} of {progress.total} files fetched for #{fetching[0].id}{more}"
        return "running", reason, {}
    is_single_node = sum(1 for _ in state.members.nodes()) <= 1
    reason = "single node: nothing to copy" if is_single_node else "no jobs are waiting for files"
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


def _explain_idle_evaluation(state: ClusterState, observed: Observation) -> str:
    for config in state.configs.rows:
        for candidate in build_candidate_views(state, observed, config):
            return f"{config} generation {candidate.generation} {candidate.text}"
    return "no candidates to evaluate"


def _describe_promotion_stage(state: ClusterState) -> Stage:
    undecided = [
        m for config in state.configs.rows for m in state.models.with_verdict(config, None)
    ]
    metrics: dict[str, MetricValue] = {"undecided": len(undecided)}
    if not undecided:
        return "idle", "no candidates are awaiting a verdict", metrics
    newest = max(undecided, key=lambda model: model.index)
    reason = f"{newest.config} candidate {newest.sha256[:8]}, matches played: {len(newest.matches)}"
    return "waiting", reason, metrics


def build_status_view(
    state: ClusterState,
    models: ModelsView | None,
    process: ProcessInfo,
    observed: Observation,
    problems: tuple[ProblemView, ...],
) -> StatusView:
    """Build the response for `GET /status`."""
    ready = readiness(state, observed)
    healthy, reason = _assess_local_health(state, observed, ready)
    ratings = {} if models is None else {model.sha256: model.rating for model in models.models}
    running = RunningWork.from_state(state)
    stages = compute_stage_ages(state, observed, running)
    waiting = QueueExplainer(state, observed, running).explain_pending()
    throughput = measure_throughput(state, observed, running)
    fleet = summarize_fleet(state, observed)
    nodes = tuple(
        _build_node_view(
            state, row, observed, running, throughput.nodes.get(row.id), fleet.nodes[row.id]
        )
        for row in state.members.nodes()
    )
    peers = {
        node.id: build_peer_view(node, state.members.rows[node.id], observed, running)
        for node in nodes
    }
    settings = observed.shares.settings
    sources = {} if settings is None else find_waiting_configs(state, settings)
    voters = observed.current_voters(state)
    responding = {node.id for node in nodes if node.alive and not node.silent}
    configs = (
        _build_config_view(
            state,
            row,
            ratings,
            observed,
            stages,
            throughput.configs[row.name],
            sources.get(row.name),
        )
        for row in state.configs.rows.values()
    )
    active_first = sorted(configs, key=lambda config: (config.removed, not config.is_scheduled))
    status = StatusView(
        **asdict(process),
        at=observed.now_ms / 1000,
        uptime_s=observed.uptime_s,
        leader_id=observed.leader_id,
        term=observed.term,
        voter_quorum_ok=has_quorum(state, observed),
        voters=voters,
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
        stages=build_stage_views(state, observed, running, waiting, throughput.total),
        loops=observed.loops,
        members=_build_member_views(state, observed, fleet),
        nodes=nodes,
        configs=tuple(add_learning_verdict(it, models, problems) for it in active_first),
        work_counts={name: state.work.count(name) for name in WORK_STATES},
        work=tuple(
            build_work_view(item, observed, waiting) for item in select_work_items(state, running)
        ),
        problems=problems,
        circuits=observed.circuits,
        health=score_cluster_health(state, observed, problems),
        resilience=score_node_resilience(state, observed),
        feedback=observed.shares.loops,
        architectures=observed.shares.architectures,
        timing=state.parameters.current.timing if state.index else None,
        readiness=ready,
        supported_format=formats.NEWEST,
        active_format=state.parameters.current.format if state.index else None,
        wait_reasons=count_reasons(waiting.values()),
        games_per_s=throughput.total,
        replicas=observed.replicas,
        backups=_list_backups(state, observed),
        role=get_role(process.node_id, observed),
        is_leader=observed.leader_id == process.node_id,
        voters_alive=len(responding.intersection(voters)) if voters else None,
        voter_quorum_size=count_quorum(len(voters)) if voters else None,
        self=peers.get(process.node_id),
        peers={node: peer for node, peer in peers.items() if node != process.node_id},
        upgrade=build_upgrade_view(state, observed),
        cost=fleet.cost,
        join_requests=list_join_requests(voters, observed.reports),
        standalone=state.members.is_open and len(nodes) == 1,
    )
    own = state.members.rows.get(process.node_id)
    if own is not None and own.ephemeral:  # Set by its join token, whatever its profile says.
        status = msgspec.structs.replace(status, ephemeral=True)
    return resolve_fixes(status)


def _assess_local_health(
    state: ClusterState, observed: Observation, ready: Readiness
) -> tuple[bool | None, str]:
    """Return whether this node is healthy (None if not known yet), and the reason."""
    excused = find_ignored_loops(state, observed, observed.loops)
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
        return False, f"loop {unhealthy[0].name}: {unhealthy[0].reason}{_count_others(unhealthy)}"
    starting = [loop for loop in loops if loop.state == "starting"]
    if starting:
        return None, f"starting: loop {starting[0].name}{_count_others(starting)}"
    return True, f"{len(loops)} background loops running"


def _count_others(loops: list[LoopView]) -> str:
    return f" (and {len(loops) - 1} more)" if len(loops) > 1 else ""


def _list_backups(state: ClusterState, observed: Observation) -> tuple[BackupAgeView, ...] | None:
    """Return the backups, or None if there are none but a live node has not reported.

    Stale reports count, because a backup keeps aging while its node is down.
    """
    backups: list[BackupAgeView] = []
    is_complete = True
    for row in state.members.nodes():
        received = observed.reports.get(row.id)
        if received is None:
            is_complete &= row.boot_record is None or observed.is_down(row.id)
        elif (backup := received.report.backup) is not None:
            age_s = None if backup.age_s is None else backup.age_s + received.age_s
            backups.append(BackupAgeView(row.id, age_s, backup.interval_s))
    return tuple(backups) if backups or is_complete else None


def _build_node_view(
    state: ClusterState,
    row: Member,
    observed: Observation,
    running: RunningWork,
    games_per_s: float | None,
    hosting: Hosting,
) -> NodeView:
    """Build a node's view from its member record, gossiped metrics and latest report."""
    # The last measurements of a node that is down no longer describe it.
    soft = SoftState() if observed.is_down(row.id) else observed.get_soft_state(row.id)
    abilities = None if row.boot_record is None else row.boot_record.abilities
    computes = abilities is None or bool(abilities.kinds)
    is_watched = row.id in state.voters and has_direct_link(state, observed.me, row.id)
    view = NodeView(
        id=row.id,
        name=row.name,
        votes=row.id in state.voters,
        items=running.count_items(row.id),
        mode=_get_node_mode(state, row, observed),
        quarantined=row.is_quarantined,
        restart_generation=row.restart_generation,
        alive=observed.is_alive(row.id),
        age_s=observed.age_s(row.joined_at_ms),
        version=None if row.boot_record is None else row.boot_record.version,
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
        kinds=None if abilities is None else abilities.kinds,
        restarting=row.id in observed.restarting,
        silent=is_watched and (row.id in observed.silent or row.id not in observed.linked),
        unreachable_s=_get_unreachable_s(row, observed),
        games_per_s=games_per_s,
        cores=None if abilities is None else abilities.cores,
        memory_bytes=None if abilities is None else abilities.memory_bytes,
        open_circuit_count=None if soft.circuits is None else soft.circuits[0],
        circuit_count=None if soft.circuits is None else soft.circuits[1],
        inbound=None if row.boot_record is None or row.key is None else row.reach.inbound,
        signer=None if row.boot_record is None else _unset_to_none(row.boot_record.signs),
        boot=row.boot or None,
        files_at_risk=observed.files_at_risk.get(row.id),
        provider=hosting.provider,
        cost_per_hour=hosting.cost_per_hour,
    )
    received = observed.get_report(row.id)
    view = view if received is None else _add_report(view, received)
    settings = observed.shares.settings
    knows_jobs = received is not None or row.id == observed.me
    if settings is None or not knows_jobs or all(gpu.work for gpu in view.cards):
        return view
    reason = explain_idle_gpu(state, settings, row)
    gpus = (g if g.work else msgspec.structs.replace(g, idle_reason=reason) for g in view.cards)
    return msgspec.structs.replace(view, cards=tuple(gpus))


def _add_report(view: NodeView, received: ReceivedReport) -> NodeView:
    """Add a node's report to its view. The report is more recent than gossip."""
    report = received.report
    expires_s = report.certificate_expires_s
    return msgspec.structs.replace(
        view,
        slots_busy=report.slots_busy,
        cards=received.list_gpus(),
        disk_bytes=report.disk_bytes,
        circuits=received.list_circuits(),
        open_circuit_count=report.open_circuit_count,
        circuit_count=report.circuit_count,
        failing_loops=received.list_failing_loops(),
        loop_count=report.loop_count,
        rtt_ms=received.rtt_ms,
        clock_offset_s=received.clock_offset_s,
        certificate_expires_s=None if expires_s is None else round(expires_s - received.age_s),
        readiness=report.readiness,
        format_held=report.format_hold is not None,
    )


def _get_unreachable_s(row: Member, observed: Observation) -> float | None:
    if observed.is_alive(row.id) is not False:
        return None
    standing = observed.standings.get(row.id)
    if standing is not None and standing.status in ("dead", "unknown"):
        return standing.since_s
    return observed.heard_s.get(row.id)  # A silent voter that gossip has not yet declared dead.


def _build_gpu_views(row: Member, soft: SoftState) -> tuple[GpuView, ...]:
    """Build a peer's GPU views from gossip, which has one model name for all GPUs and no jobs."""
    name = None if row.boot_record is None else row.boot_record.abilities.gpu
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
    """Return a node's mode. It remains draining until it is known that it may go."""
    mode = state.node_mode(row.id)
    return "draining" if mode == "drained" and row.id not in observed.drained else mode


def _build_member_views(
    state: ClusterState, observed: Observation, fleet: FleetSummary
) -> tuple[MemberView, ...]:
    signers = state.members.signers()
    return tuple(
        _build_member_view(
            state,
            row,
            observed,
            fleet.nodes.get(row.id, Hosting()),
            only_signer=signers == [row.id],
        )
        for row in state.members.rows.values()
    )


def _build_member_view(
    state: ClusterState, row: Member, observed: Observation, hosting: Hosting, *, only_signer: bool
) -> MemberView:
    boot = row.boot_record
    return MemberView(
        id=row.id,
        name=row.name,
        role=row.role,
        machine=row.role in NODE_ROLES,
        votes=row.id in state.voters,
        revoked=row.revoked is not None,
        alive=observed.is_alive(row.id),
        mode=_get_node_mode(state, row, observed) if row.is_node else row.mode,
        version=None if row.boot_record is None else row.boot_record.version,
        addresses=tuple(map(str, row.reach.addresses)),
        warnings=_build_member_warnings(row, observed, only_signer=only_signer),
        supported_format=None if boot is None else boot.supports,
        ephemeral=row.ephemeral or (None if boot is None else _unset_to_none(boot.ephemeral)),
        instance_id=None if boot is None else _unset_to_none(boot.instance),
        left=row.left is not None,
        data=None if boot is None else _unset_to_none(boot.data),
        port_offset=None if boot is None else _unset_to_none(boot.port_offset),
        quarantined=row.is_quarantined,
        panel_key=row.panel_key,
        provider_instance_id=hosting.instance_id,
        provider=hosting.provider,
        cost_per_hour=hosting.cost_per_hour,
    )


def _unset_to_none[T](value: T | UnsetType) -> T | None:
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
    if files := observed.files_at_risk.get(row.id):
        warnings.append(f"{describe_files_at_risk('This node', files)}.")
    return tuple(warnings)


def _build_config_view(
    state: ClusterState,
    row: ConfigRow,
    ratings: dict[str, RatingView],
    observed: Observation,
    stages: Mapping[str, tuple[StageAgeView, ...]],
    games_per_s: float | None,
    waits_for: str | None,
) -> ConfigView:
    totals = state.shards.totals_for(row.name)
    cpu_champion = find_cpu_champion(state, row)
    cpu_before = find_previous_cpu_champion(state, row)
    settings = observed.shares.settings
    shortfall = None if settings is None else estimate_shortfall(state, row.name, settings)
    view = ConfigView(
        name=row.name,
        mode=row.mode,
        games=totals.games,
        shards=totals.shards,
        full_rows=totals.full_rows,
        games_per_s=games_per_s,
        live_games_per_s=games_per_s,
        generation=row.generation,
        generator=row.generator,
        champion=row.champion,
        champion_rating=ratings.get(row.champion) if row.champion is not None else None,
        games_since_training=totals.games - row.games_fitted,
        champion_before=state.find_restored_champion(row.name),
        share=observed.shares.views.get(row.name),
        stages=stages[row.name],
        new_rows=count_new_samples(state, row.name),
        rows_due=observed.shares.required_samples.get(row.name),
        game_stats=observed.game_stats.get(row.name),
        waits_for=waits_for,
        removed=settings is not None and row.name not in settings.configs,
        fine_tuning_games_due=None if shortfall is None else shortfall.games,
        candidates=build_candidate_views(state, observed, row.name),
        cpu_champion=None if cpu_champion is None else cpu_champion.sha256,
        cpu_champion_before=None if cpu_before is None else cpu_before.sha256,
        served_generation=None if cpu_champion is None else cpu_champion.generation,
        served_rating=None if cpu_champion is None else ratings.get(cpu_champion.sha256),
    )
    return msgspec.structs.replace(view, next_step=find_next_step(state, view, observed.now_ms))
