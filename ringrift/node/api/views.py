"""Build the `StatusView` of a node from the state and its local observations. Pure."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.node.health.loop_failures import ignored_loops
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import has_quorum
from ringrift.node.health.reachability import has_direct_link
from ringrift.node.health.readiness import readiness
from ringrift.node.health.score import cluster_health, node_resilience
from ringrift.node.health.stages import FETCH_UNIT, is_exporting, last_done_ms, stage_ages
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
    """Who is shown: those fields of `StatusView` that stay the same for the life of the process."""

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
"""How a stage is, why, and its figures."""


def build_stage_views(state: ClusterState, observed: Observation) -> tuple[StageView, ...]:
    """The seven stages of the pipeline, in the order in which a game passes through them.

    A dataset is written by the child that fits, so export is the first part of a training item, and
    in one piece, with nothing to combine. Files are copied when work needs them, before its child
    starts; of that only what this node fetches is known here. The stages say so.
    """
    live = [*state.work.claimed(), *state.work.pending()]
    exporting = [item for item in live if is_exporting(item, observed)]
    fitting = [item for item in live if item.kind == "training" and item not in exporting]
    export: Stage = ("idle", "done by the child that fits, as its first part", {})
    if exporting:
        export = ("running", f"building the dataset of {exporting[0].config}", {})
    stages: dict[str, Stage] = {
        "SELFPLAY": _work_stage(state, live, "selfplay", observed, _why_no_games(state)),
        "SYNC": _sync(state, observed),
        "NPZ_EXPORT": export,
        "NPZ_COMBINATION": ("idle", "the node that fits exports in one piece", {}),
        "TRAINING": _work_stage(state, fitting, "training", observed, _why_no_fit(state)),
        "EVALUATION": _work_stage(
            state, live, "evaluation", observed, "no candidate waits for a match"
        ),
        "PROMOTION": _promotion(state),
    }
    return tuple(
        StageView(
            name=name,
            state=how,
            reason=reason,
            last_done_age_s=observed.age_s(last_done_ms(name, observed.history)),
            figures=figures,
        )
        for name, (how, reason, figures) in stages.items()
    )


def _work_stage(
    state: ClusterState, items: list[Item], kind: Kind, observed: Observation, idle: str
) -> Stage:
    running = [item for item in items if item.kind == kind and item.state == "claimed"]
    waiting = [item for item in items if item.kind == kind and item.state == "pending"]
    figures: dict[str, MetricValue] = {"running": len(running), "pending": len(waiting)}
    blocked = observed.blocked.get(kind) or _all_paused(state, waiting)
    rates = [
        p.rate
        for item in running
        if item.claim is not None
        and (p := observed.progress.get((item.id, item.claim.index))) is not None
        and p.rate is not None
    ]
    if rates:
        figures["rate"] = sum(rates)
    if running:
        where = ", ".join(sorted({item.config for item in running}))
        return "running", f"{len(running)} at work on {where}", figures
    if waiting and blocked is not None:
        return "blocked", f"{len(waiting)} wait: {blocked}", figures
    if waiting:
        return "waiting", f"{len(waiting)} wait for a slot", figures
    return "idle", idle, figures


def _all_paused(state: ClusterState, items: list[Item]) -> str | None:
    """Say which configurations are paused when every one of these items is of such."""
    configs = {item.config for item in items}
    if not configs or any(state.configs.is_active(config) for config in configs):
        return None
    return f"{', '.join(sorted(configs))} {'is' if len(configs) == 1 else 'are'} paused"


def _sync(state: ClusterState, observed: Observation) -> Stage:
    fetching = [
        (key[0], said) for key, said in observed.progress.items() if said.unit == FETCH_UNIT
    ]
    if fetching:
        item, said = fetching[0]
        more = f" (and for {len(fetching) - 1} more)" if len(fetching) > 1 else ""
        reason = f"{said.done} of {said.total} files fetched for #{item}{more}"
        return "running", reason, {}
    alone = sum(1 for _ in state.members.nodes()) <= 1
    reason = "one node: nothing to copy" if alone else "no work here waits for others' files"
    return "idle", reason, {}


def _why_no_games(state: ClusterState) -> str:
    rows = state.configs.rows.values()
    if rows and all(row.mode == "paused" for row in rows):
        return "every configuration is paused"
    return "nothing is queued"


def _why_no_fit(state: ClusterState) -> str:
    news = [
        f"{row.name} has {state.shards.totals_for(row.name).games - row.games_fitted} new games"
        for row in state.configs.rows.values()
    ]
    return "; ".join(news) or "no configuration yet"


def _promotion(state: ClusterState) -> Stage:
    open_now = [m for config in state.configs.rows for m in state.models.with_verdict(config, None)]
    figures: dict[str, MetricValue] = {"undecided": len(open_now)}
    if not open_now:
        return "idle", "every candidate has its verdict", figures
    newest = max(open_now, key=lambda model: model.index)
    reason = f"{newest.sha256[:8]} of {newest.config} has {len(newest.matches)} matches so far"
    return "waiting", reason, figures


def build_status_view(
    state: ClusterState,
    models: ModelsView,
    who: ProcessInfo,
    observed: Observation,
    problems: tuple[ProblemView, ...],
) -> StatusView:
    """Return the whole node on one page."""
    ready = readiness(state, observed)
    healthy, reason = _own_health(state, observed, ready)
    ratings = {model.sha256: model.rating for model in models.models}
    counts, stages = (
        Counter(item.state for item in state.work.rows.values()),
        stage_ages(state, observed),
    )
    status = StatusView(
        **asdict(who),
        at=observed.now_ms / 1000,
        uptime_s=observed.uptime_s,
        leader_id=observed.leader_id,
        term=observed.term,
        voter_quorum_ok=has_quorum(state, observed),
        voters=observed.current_voters(state),
        alive_peers=sum(
            row.id != who.node_id and observed.is_alive(row.id) is True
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
        members=_members(state, observed),
        nodes=tuple(_node(state, row, observed) for row in state.members.nodes()),
        configs=tuple(
            _config(state, row, ratings, observed, stages) for row in state.configs.rows.values()
        ),
        work_counts={name: counts[name] for name in STATES},
        work=tuple(build_work_view(item, observed) for item in select_work_items(state)),
        problems=problems,
        circuits=observed.circuits,
        health=cluster_health(state, observed, problems),
        resilience=node_resilience(state, observed),
        feedback=observed.shares.loops,
        architectures=observed.shares.architectures,
        timing=state.charter.current.timing if state.index else None,
        readiness=ready,
        supported_format=formats.NEWEST,
        active_format=state.charter.current.format if state.index else None,
    )
    own = state.members.rows.get(who.node_id)
    if own is not None and own.ephemeral:  # Set by its join token, whatever its profile says.
        status = msgspec.structs.replace(status, ephemeral=True)
    return resolve_fixes(status)


def _own_health(
    state: ClusterState, observed: Observation, ready: Readiness
) -> tuple[bool | None, str]:
    """Return whether this node is healthy (None if not known yet), and the reason."""
    excused = ignored_loops(state, observed)
    loops = tuple(it for it in observed.loops if it.healthy is not False or it.name not in excused)
    healthy, reason = node_health(loops)
    if healthy is not False and ready == "no_leader":
        is_starting = not observed.joined and not observed.unreachable
        return (None, "starting: no leader yet") if is_starting else (False, "no leader")
    if healthy and ready not in ("ready", "stopping"):
        return None, ready.replace("_", " ")
    return healthy, reason


def node_health(loops: tuple[LoopView, ...]) -> tuple[bool | None, str]:
    """Judge a node by its loops: unhealthy if one is, unknown while one starts; and say which."""
    sick = [loop for loop in loops if loop.healthy is False]
    if sick:
        more = f" (and {len(sick) - 1} more)" if len(sick) > 1 else ""
        return False, f"loop {sick[0].name}: {sick[0].reason}{more}"
    starting = [loop.name for loop in loops if loop.state == "starting"]
    if starting:
        return None, f"starting: {', '.join(starting)}"
    return True, f"{len(loops)} loops run"


def select_work_items(state: ClusterState) -> list[Item]:
    """Return what is worth a line: what is being worked on, what waits, what ended last."""
    live = [*state.work.claimed(), *state.work.pending()]
    ended = [item for item in state.work.rows.values() if not item.live]
    ended.sort(key=lambda item: (item.ended_at_ms or 0, item.id), reverse=True)
    return [*live, *ended][:MAX_WORK_SHOWN]


def build_work_view(item: Item, observed: Observation) -> WorkView:
    """Return a work item; its age counts from its end, its claim, or its start in the queue."""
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
    """Say in a few words what is to be done."""
    match item.payload:
        case SelfplayWork(games=games) if item.state == "pending":
            return f"{games} games by whoever is the generator then"  # the claim fills it in
        case SelfplayWork(games=games, weights=weights):
            player = "an untrained network" if weights is None else weights[:8]
            return f"{games} games by {player}"
        case TrainingWork(shards=shards, parent=parent, new_rows=new_rows, preset=preset):
            kind = "network" if preset is UNSET else preset
            origin = f"a fresh {kind}" if parent is None else parent[:8]
            return f"fit {origin} on {len(shards)} shards ({new_rows} new rows)"
        case EvaluationWork(candidate=candidate, opponent=opponent, openings=openings, error=error):
            most = "" if error is None else "up to "
            return f"{candidate[:8]} against {opponent[:16]} from {most}{openings} openings"


def _node(state: ClusterState, row: Member, observed: Observation) -> NodeView:
    """A machine among the members, with how it is as far as it has said."""
    # The last measurements of a node that is down no longer describe it.
    soft = SoftState() if observed.is_down(row.id) else observed.get_soft_state(row.id)
    computes = row.life is None or bool(row.life.abilities.kinds)
    is_watched = row.id in state.voters and has_direct_link(state, observed.me, row.id)
    return NodeView(
        id=row.id,
        name=row.name,
        votes=row.id in state.voters,
        items=sum(1 for _ in state.work.claimed_by(row.id)),
        mode=_mode(state, row, observed),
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
        gpus_busy_percent=tuple(card.busy_percent for card in soft.gpus),
        sick_loops=soft.sick_loops,
        cards=observed.gpus if row.id == observed.me else _cards(row, soft),
        kinds=None if row.life is None else row.life.abilities.kinds,
        restarting=row.id in observed.restarting,
        silent=is_watched and (row.id in observed.silent or row.id not in observed.linked),
    )


def _cards(row: Member, soft: SoftState) -> tuple[GpuView, ...]:
    """The graphics cards of another machine, all by the name of which it has said one."""
    name = None if row.life is None else row.life.abilities.gpu
    return tuple(
        GpuView(
            name=name or "NVIDIA card",
            busy_percent=card.busy_percent,
            memory_used_bytes=card.memory_used_bytes,
            memory_bytes=card.memory_bytes,
        )
        for card in soft.gpus
    )


def _mode(state: ClusterState, row: Member, observed: Observation) -> NodeMode:
    """What is wanted of a node; it counts as drained when no needed file is left on it alone."""
    mode, can_go = state.node_mode(row.id), observed.drained
    return "draining" if mode == "drained" and can_go is not None and row.id not in can_go else mode


def _members(state: ClusterState, observed: Observation) -> tuple[MemberView, ...]:
    signers = state.members.signers()
    return tuple(
        _member(state, row, observed, only_signer=signers == [row.id])
        for row in state.members.rows.values()
    )


def _member(
    state: ClusterState, row: Member, observed: Observation, *, only_signer: bool
) -> MemberView:
    life = row.life
    return MemberView(
        id=row.id,
        name=row.name,
        role=row.role,
        machine=row.role in NODE_ROLES,
        votes=row.id in state.voters,
        revoked=row.revoked is not None,
        alive=observed.is_alive(row.id),
        mode=_mode(state, row, observed) if row.is_node else row.mode,
        version=None if row.life is None else row.life.version,
        addresses=tuple(map(str, row.reach.addresses)),
        warnings=_warnings(row, observed, only_signer=only_signer),
        supported_format=None if life is None else life.supports,
        ephemeral=row.ephemeral or (None if life is None else _known(life.ephemeral)),
        instance_id=None if life is None else _known(life.instance),
        left=row.left is not None,
        data=None if life is None else _known(life.data),
        port_offset=None if life is None else _known(life.port_offset),
    )


def _known(value: T | UnsetType) -> T | None:
    return None if value is UNSET else value


def _warnings(row: Member, observed: Observation, *, only_signer: bool) -> tuple[str, ...]:
    """What the cluster would lose with a member, each a sentence."""
    if not row.is_node:
        return ()
    found: list[str] = []
    if only_signer:
        found.append(
            "Only this machine can sign certificates. Without it no machine can join, and all "
            "certificates end within 30 days, unless you run `ringrift operator authority` on "
            "another voter."
        )
    if files := observed.sole_replicas.get(row.id, 0):
        many = "A file that training needs is" if files == 1 else f"{files} needed files are"
        found.append(f"{many} on this machine only.")
    return tuple(found)


def _config(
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
