"""Explain why self-play, training or evaluation has stalled. Performs no I/O."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice

from msgspec.structs import replace

from ringrift.base.format import plural
from ringrift.node.health.codes import BlockCode
from ringrift.node.health.detectors.learning import find_learning_problems
from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.pipeline.cluster.deadlines import (
    compute_evaluation_deadline_s,
    compute_median_interval_s,
    compute_selfplay_deadline_s,
    compute_training_deadline_s,
    recent_shard_times_ms,
)
from ringrift.node.pipeline.training.fine_tuning import estimate_shortfall
from ringrift.node.pipeline.training.training_jobs import count_new_samples, count_required_slots
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Item, Kind
from ringrift.wire.actions import RetryWork, SetNodeMode
from ringrift.wire.views import FixStep, ProblemView
from ringrift.wire.work_kinds import WORK_KINDS

MAX_QUEUE_WAIT_S = 3600.0
"""Time that a training job or evaluation may wait for a free slot."""

WARMUP_S = 3600.0
"""Time after a configuration's first model during which its training rate is not yet reliable."""
QUEUED_BY = {"training": "training-trigger", "evaluation": "evaluation"}
"""The background loop on the leader that queues each kind of work."""

STALL_TITLES: dict[Kind, str] = {
    "selfplay": "self-play is stalled for {}",
    "training": "training is stalled for {}",
    "evaluation": "evaluation is stalled for {}",
}
"""Problem titles by work kind. The placeholder is one or more game configurations."""
REPEAT_FAILURE_WINDOW = 3
"""A failure is persistent if the same error occurs twice among this many recent items."""
INELIGIBILITY_TEXT: dict[str, tuple[str, str]] = {
    "unreachable": ("is unreachable", "are unreachable"),
    BlockCode.DRAINING: ("is draining", "are draining"),
    "quarantined": ("is quarantined", "are quarantined"),
    "unable": ("does not run this kind of work", "do not run this kind of work"),
    "gpu": ("has no GPU", "have no GPU"),
    "memory": ("has insufficient memory", "have insufficient memory"),
    "gpu_memory": ("has insufficient GPU memory", "have insufficient GPU memory"),
    "slow": ("is too slow for its time limit", "are too slow for its time limit"),
    "excluded": ("already failed it", "already failed it"),
    "target": ("is not its target node", "are not its target node"),
}
"""Singular and plural descriptions of the reasons that a node cannot claim an item."""


def find_stalls(
    state: ClusterState, observed: Observation, quiet_s: Mapping[str, float]
) -> Iterator[ProblemView]:
    """Yield each active configuration's learning problems, and at most one stall per work kind.

    `quiet_s` maps each configuration to the time since its last games, counting only the time in
    which self-play was possible.
    """
    for config in state.configs.rows:
        if not state.configs.is_active(config):
            continue
        yield from find_learning_problems(state, observed, config)
        for kind in WORK_KINDS:
            stuck = _detect_unschedulable(state, observed, config, kind)
            failed = _detect_failure(state, observed, config, kind)
            if failed is not None:
                yield failed if stuck is None else replace(failed, so=stuck.because)
                continue
            if stuck is not None:
                stall = stuck
            elif kind == "selfplay":
                stall = _detect_no_games(state, config, quiet_s)
            else:
                items = list(state.work.matching(config, kind))
                stall = _detect_long_wait(observed, items) or _detect_overdue(
                    state, observed, config, kind, items
                )
            if stall is not None:
                yield stall


def merge_stalls(state: ClusterState, problems: Iterable[ProblemView]) -> Iterator[ProblemView]:
    """Merge `nobody_can` problems that have the same work kind and cause."""
    groups: defaultdict[tuple[Kind, str], dict[str, ProblemView]] = defaultdict(dict)
    for problem in problems:
        item = state.work.rows.get(int(problem.about)) if problem.kind == "nobody_can" else None
        if item is None:
            yield problem
        else:
            groups[item.kind, problem.because][item.config] = problem
    for (kind, _), group in groups.items():
        most_severe = min(group.values(), key=lambda problem: problem.severity != "problem")
        what = STALL_TITLES[kind].format(_format_configs(list(group)))
        yield replace(
            most_severe,
            what=what,
            since_s=max(problem.since_s or 0.0 for problem in group.values()),
        )


def find_missing_nodes(state: ClusterState, observed: Observation) -> list[Member]:
    """Return the unreachable nodes, excluding ephemeral ones."""
    return [
        row
        for row in state.members.nodes()
        if observed.is_alive(row.id) is False and row.life is not None and not row.expires
    ]


def _format_configs(configs: list[str]) -> str:
    """List up to two names. Abbreviate more as "a and 2 others"."""
    if len(configs) > 2:
        return f"{configs[0]} and {len(configs) - 1} others"
    return " and ".join(configs)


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


def newest_shard_hash(state: ClusterState, config: str) -> str:
    """Return the hash of a configuration's newest shard, or an empty string if it has none."""
    return next((shard.facts.sha256 for shard in state.shards.newest_first(config)), "")


def _can_run_selfplay(state: ClusterState, observed: Observation, row: Member) -> bool:
    if not row.is_schedulable or row.life is None or observed.is_alive(row.id) is False:
        return False
    abilities, hindered = row.life.abilities, dict(observed.get_soft_state(row.id).hindered or ())
    others = (item for item in state.work.claimed_by(row.id) if item.kind != "selfplay")
    taken = sum(count_required_slots(item.kind, abilities.slots) for item in others)
    return "selfplay" in abilities.kinds and "selfplay" not in hindered and taken < abilities.slots


def _detect_unschedulable(
    state: ClusterState, observed: Observation, config: str, kind: Kind
) -> ProblemView | None:
    """Report pending work that no node can claim, with the number of nodes for each reason."""
    waiting = [item for item in state.work.select("pending", kind, config) if not item.waits_for]
    if not waiting or state.work.count("claimed", kind, config):
        return None
    distinct = {(item.needs, item.target, item.excluded): item for item in reversed(waiting)}
    reasons, draining = Counter[str](), list[str]()
    for item in distinct.values():
        reasons, draining = Counter[str](), list[str]()
        for row in state.members.nodes():
            reason = _get_ineligibility(state, observed, row, item)
            if reason is None:
                return None
            reasons[reason] += 1
            draining += [row.id] if reason == BlockCode.DRAINING else []
    counts = [_format_reason(reason, count) for reason, count in reasons.most_common()]
    return ProblemView(
        kind="nobody_can",
        severity="warning" if reasons.keys() == {BlockCode.DRAINING} else "problem",
        what=STALL_TITLES[waiting[0].kind].format(waiting[0].config),
        because=f"no node can run it: {', '.join(counts)}",
        so=f"{len(waiting)} item{' is' if len(waiting) == 1 else 's are'} pending",
        fix=_suggest_capacity_fix(state, waiting[0], reasons, draining),
        subject="work",
        about=str(waiting[0].id),
        remedy=SetNodeMode(node=draining[0], mode="active") if draining else None,
    )


def _format_reason(reason: str, nodes: int) -> str:
    blocked = (f"is blocked ({reason})", f"are blocked ({reason})")
    return f"{nodes} {INELIGIBILITY_TEXT.get(reason, blocked)[nodes > 1]}"


def _suggest_capacity_fix(
    state: ClusterState, item: Item, reasons: Mapping[str, int], draining: list[str]
) -> tuple[FixStep, ...]:
    """Suggest how to get `item` running, given the `reasons` why no node claims it."""
    if draining:
        return (_build_command_step("undrain", member_names(state)[draining[0]]),)
    if item.target is not None or "excluded" in reasons:
        return (FixStep(text="Cancel the item", command=("work", "cancel", str(item.id))),)
    if reasons.keys() - INELIGIBILITY_TEXT.keys():
        return (FixStep(text="Fix the cause on those nodes; work then resumes automatically"),)
    if reasons.keys() & {"gpu", "gpu_memory", "slow"}:
        text = f"Add a worker with a {'larger ' if 'gpu_memory' in reasons else ''}GPU"
    elif "memory" in reasons:
        text = "Add a worker with more memory"
    else:
        text = f"Start a node whose worker.kinds setting includes {item.kind}"
    if state.members.is_open:  # A standalone node cannot create tokens.
        return (FixStep(text=text),)
    command = ("token", "create", "--role", "node")
    return FixStep(text=text), FixStep(text="To add a machine", command=command, voter=True)


def _build_command_step(*command: str) -> FixStep:
    return FixStep(text="", command=command)


def _get_ineligibility(
    state: ClusterState, observed: Observation, row: Member, item: Item
) -> str | None:
    """Return why a node cannot claim an item, or None if it can once it has a free slot."""
    if observed.is_alive(row.id) is False or row.life is None:
        return "unreachable"
    reason = state.explain_claim_rejection(row.id, item)
    if reason not in (None, "same"):  # Undraining this node would not help.
        return reason
    if row.is_quarantined:
        return "quarantined"
    if not row.is_schedulable:
        return BlockCode.DRAINING
    if row.id in observed.restarting:
        return None
    return dict(observed.get_soft_state(row.id).hindered or ()).get(item.kind)


def _detect_failure(
    state: ClusterState, observed: Observation, config: str, kind: Kind
) -> ProblemView | None:
    """Report the most recent item if it failed permanently and no similar work succeeded since.

    The failure is reported until a node claims its retry. If the same error keeps occurring, a
    retry alone is not offered as the fix.
    """
    finished = (item for item in state.work.finished(kind, config) if item.state != "cancelled")
    recent = list(islice(finished, REPEAT_FAILURE_WINDOW))
    last = recent[0] if recent else None
    # A panel continues without a failed task. The node's circuit breaker reports the failures.
    if last is None or last.state != "failed" or last.panel_task is not None:
        return None
    retry = next((item for item in state.work.live(config, kind) if item.retry_of == last.id), None)
    if retry is not None and retry.state == "claimed":
        return None
    repeats = sum(item.error == last.error for item in recent if item.state == "failed")
    failed_on = [row.id for row in state.members.nodes() if row.id in last.excluded]
    if retry is not None:
        fix = (FixStep(text=f"Wait for its retry, which is queued as #{retry.id}"),)
    elif repeats > 1:
        node = failed_on[-1] if failed_on else observed.me
        fix = (
            FixStep(text="Find the cause", command=("doctor",), node=node),
            FixStep(text="Fix it, then retry", command=("circuits", "reset", node)),
            _build_command_step("work", "retry", str(last.id)),
        )
    else:
        fix = (_build_command_step("work", "retry", str(last.id)),)
    newest = next(state.shards.newest_first(config), None) if kind == "selfplay" else None
    if newest is not None and newest.at_ms > (last.ended_at_ms or 0):
        return None
    return ProblemView(
        kind="work_failed",
        severity="warning" if last.kind == "evaluation" else "problem",
        what=STALL_TITLES[last.kind].format(last.config),
        because=f"{last.kind} #{last.id} failed permanently: {last.error or 'unknown error'}",
        so=f"it was abandoned after {plural(last.attempts, 'attempt')}",
        fix=fix,
        subject="work",
        about=str(last.id),
        since_s=observed.age_s(last.ended_at_ms),
        remedy=RetryWork(item=last.id) if retry is None and repeats == 1 else None,
    )


def _detect_long_wait(observed: Observation, items: list[Item]) -> ProblemView | None:
    """Report a training job or evaluation that has waited too long for a free slot."""
    waiting = [item for item in items if item.state == "pending" and not item.waits_for]
    if not waiting or any(item.state == "claimed" for item in items):
        return None
    age_s = observed.age_s(waiting[0].queued_at_ms) or 0.0
    if age_s < MAX_QUEUE_WAIT_S:
        return None
    return ProblemView(
        kind="work_waits",
        severity="warning",
        what=STALL_TITLES[waiting[0].kind].format(waiting[0].config),
        because=f"{waiting[0].kind} #{waiting[0].id} is waiting for a node with a free slot",
        fix=(FixStep(text=f"Add workers whose worker.kinds includes {waiting[0].kind}"),),
        subject="work",
        about=str(waiting[0].id),
        since_s=age_s,
    )


def _detect_overdue(
    state: ClusterState, observed: Observation, config: str, kind: Kind, items: list[Item]
) -> ProblemView | None:
    """Report a training job or evaluation that exceeded its timeout or is overdue but not queued.

    A healthy leader stops timed-out work within a minute, and queues due work immediately.
    """
    late = ProblemView(
        kind="work_late",
        severity="warning" if kind == "evaluation" else "problem",
        what=STALL_TITLES[kind].format(config),
        because="",
    )
    for item in items:
        if item.state != "claimed" or item.claim is None:
            continue
        age_s, node_name = (
            observed.age_s(item.claim.at_ms),
            state.members.rows[item.claim.node].name,
        )
        if age_s is not None and age_s >= item.timeout_s:
            return replace(
                late,
                because=f"{kind} #{item.id} on {node_name} has exceeded its "
                f"{item.timeout_s / 60:.0f} min timeout",
                fix=(_build_command_step("work", "cancel", str(item.id)),),
                subject="work",
                about=str(item.id),
                since_s=age_s,
            )
    if any(item.live for item in items):
        return None
    if QUEUED_BY[kind] in (observed.get_soft_state(observed.leader_id or "").sick_loops or ()):
        return None  # The failing loop is reported instead.
    due = _check_training_overdue if kind == "training" else _check_evaluation_overdue
    since_ms, because = due(state, observed, config) or (None, "")
    if since_ms is None or _is_warming_up(state, observed, config):
        return None
    return replace(
        late,
        because=because,
        fix=(
            FixStep(
                text=f"Check the leader's {QUEUED_BY[kind]} loop",
                command=("status",),
                node=observed.leader_id,
            ),
        ),
        subject="config",
        about=config,
        since_s=observed.age_s(since_ms),
    )


def _is_warming_up(state: ClusterState, observed: Observation, config: str) -> bool:
    """Return whether a configuration's first model is less than `WARMUP_S` old."""
    first = state.models.for_config(config)[:1]
    return any((observed.age_s(model.at_ms) or 0.0) < WARMUP_S for model in first)


def _check_training_overdue(
    state: ClusterState, observed: Observation, config: str
) -> tuple[int, str] | None:
    """Return when the wait began (in ms) and a reason, if training is overdue.

    Training is not overdue if its inputs are on unreachable nodes, which are reported instead.
    """
    due, samples = observed.shares.required_samples.get(config), count_new_samples(state, config)
    unreachable = frozenset(row.id for row in find_missing_nodes(state, observed))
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
    models, available = state.models.for_config(config), state.available_models(unreachable)
    games = state.shards.newest_first(config)
    return (not models or any(model.sha256 in available for model in models)) and any(
        state.has_reachable_holder(shard.holders, unreachable) for shard in games
    )


def _check_evaluation_overdue(
    state: ClusterState, observed: Observation, config: str
) -> tuple[int, str] | None:
    """Return when the wait began (in ms) and a reason, if an evaluation is overdue.

    A candidate may wait while evaluation has used up its share of time. The wait is measured up to
    the newest shard, so that a self-play stall is not also reported as an evaluation stall.
    """
    waiting = state.models.with_verdict(config, None)[:1]
    newest = next(state.shards.newest_first(config), None)
    if config not in observed.shares.required_samples or not waiting or newest is None:
        return None
    ended = (item.ended_at_ms or 0 for item in state.work.matching(config, "evaluation"))
    since_ms = max(waiting[0].at_ms, *ended, 0)
    if newest.at_ms - since_ms < 1000 * compute_evaluation_deadline_s(state, config):
        return None
    return since_ms, f"no evaluation is queued for generation {waiting[0].generation}"


def _detect_no_games(
    state: ClusterState, config: str, quiet_s: Mapping[str, float]
) -> ProblemView | None:
    """Report an unusually long time without new games while self-play is possible."""
    if quiet_s.get(config, 0.0) < compute_selfplay_deadline_s(state, config):
        return None
    usual_s = compute_median_interval_s(recent_shard_times_ms(state, config))
    running = state.work.count("claimed", "selfplay", config)
    return ProblemView(
        kind="no_games",
        severity="problem",
        what=STALL_TITLES["selfplay"].format(config),
        because=f"no games have arrived from {running} running job(s)"
        if running
        else "no node has claimed self-play work",
        so="" if usual_s is None else f"games usually arrive every {usual_s / 60:.0f} min",
        fix=(FixStep(text="Look for failed work", command=("events", "--match", config)),),
        subject="config",
        about=config,
        since_s=quiet_s[config],
    )
