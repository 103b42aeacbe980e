"""Finds why configurations are not played, trained, measured, or get no stronger. Pure."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice

from msgspec.structs import replace

from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.pipeline.deadlines import (
    evaluation_deadline_s,
    median_interval_s,
    recent_shard_times_ms,
    selfplay_deadline_s,
    training_deadline_s,
)
from ringrift.node.pipeline.training import count_new_samples, slots_required
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Item, Kind
from ringrift.wire.actions import RetryWork, SetNodeMode
from ringrift.wire.views import FixStep, ProblemView

PLATEAU_S, PLATEAU_REJECTIONS = 86_400.0, 5
"""A configuration stands still when for a day no network beat the champion, of so many that met
it."""
MAX_QUEUE_WAIT_S = 3600.0
"""How long a fit or a match may wait for nodes that are busy."""

WARMUP_S = 3600.0
"""How long the first networks of a configuration say nothing on how soon there are others."""
QUEUED_BY = {"training": "training-trigger", "evaluation": "evaluation"}
"""The leader's loops that queue fits and matches."""

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
STALL_TITLES: dict[Kind, tuple[str, str]] = {
    "selfplay": ("{} gets no games", "{} get no games"),
    "training": ("{} is not trained", "{} are not trained"),
    "evaluation": ("networks of {} are not measured", "networks of {} are not measured"),
}
"""What it means when a kind of work is not done, for one configuration and for several."""
REPEAT_FAILURE_WINDOW = 3
"""A second failure for the same reason, among so many that ended last, is no bad luck."""
INELIGIBILITY_TEXT: dict[str, tuple[str, str]] = {
    "away": ("is away", "are away"),
    "draining": ("drains", "drain"),
    "unable": ("does no such work", "do no such work"),
    "gpu": ("has no GPU", "have no GPU"),
    "memory": ("has too little memory for it", "have too little memory for it"),
    "excluded": ("failed it before", "failed it before"),
    "target": ("may not, it is kept for another", "may not, it is kept for another"),
}
"""Why a node does not do some work, of one node and of several."""


def find_stalls(
    state: ClusterState, observed: Observation, quiet_s: Mapping[str, float]
) -> Iterator[ProblemView]:
    """One reason for each configuration and kind of work that is not done.

    `quiet_s` is for how long each configuration could have had games, and had none.
    """
    for config in state.configs.rows:
        if not state.configs.is_active(config):
            continue
        yield from _still(state, observed, config)
        for kind in KINDS:
            items = list(state.work.matching(config, kind))
            stuck = _nobody_can(state, observed, items)
            failed = _failed(state, observed, items)
            if failed is not None:
                yield failed if stuck is None else replace(failed, so=stuck.because)
                continue
            if stuck is not None:
                late = stuck
            elif kind == "selfplay":
                late = _no_games(state, config, quiet_s)
            else:
                late = _waits(observed, items) or _late(state, observed, config, kind, items)
            if late is not None:
                yield late


def merge_stalls(state: ClusterState, found: Iterable[ProblemView]) -> Iterator[ProblemView]:
    """Tell in one what several configurations lack because nobody can do it for one reason."""
    lacking: defaultdict[tuple[Kind, str], dict[str, ProblemView]] = defaultdict(dict)
    for each in found:
        item = state.work.rows.get(int(each.about)) if each.kind == "nobody_can" else None
        if item is None:
            yield each
        else:
            lacking[item.kind, each.because][item.config] = each
    for (kind, _), several in lacking.items():
        gravest = min(several.values(), key=lambda each: each.severity != "problem")
        what = STALL_TITLES[kind][len(several) > 1].format(_named(list(several)))
        yield replace(
            gravest, what=what, since_s=max(each.since_s or 0.0 for each in several.values())
        )


def missing_nodes(state: ClusterState, observed: Observation) -> list[Member]:
    """The machines that are away and should not be."""
    return [
        row
        for row in state.members.nodes()
        if observed.is_alive(row.id) is False and row.life is not None and not row.expires
    ]


def _named(configs: list[str]) -> str:
    """Two by their names, of more than two only the first."""
    if len(configs) > 2:
        return f"{configs[0]} and {len(configs) - 1} others"
    return " and ".join(configs)


def configs_expecting_games(
    state: ClusterState, observed: Observation
) -> dict[tuple[str, str], float]:
    """The configurations that should get games now, each with its newest shard: they are active,
    a node has a slot for them, and it is not the turn of others only."""
    if not any(_plays(state, observed, row) for row in state.members.nodes()):
        return {}
    live = (*state.work.pending(), *state.work.claimed())
    having_turns = {item.config for item in live if item.kind == "selfplay"}
    return {
        (config, newest_shard_hash(state, config)): 0.0
        for config in state.configs.rows
        if state.configs.is_active(config) and (config in having_turns or not having_turns)
    }


def newest_shard_hash(state: ClusterState, config: str) -> str:
    """The newest shard of a configuration, empty without any."""
    return next((shard.facts.sha256 for shard in state.shards.newest_first(config)), "")


def _plays(state: ClusterState, observed: Observation, row: Member) -> bool:
    if not row.is_schedulable or row.life is None or observed.is_alive(row.id) is False:
        return False
    able, hindered = row.life.abilities, dict(observed.get_soft_state(row.id).hindered or ())
    others = (item for item in state.work.claimed_by(row.id) if item.kind != "selfplay")
    taken = sum(slots_required(item.kind, able.slots) for item in others)
    return "selfplay" in able.kinds and "selfplay" not in hindered and taken < able.slots


def _nobody_can(
    state: ClusterState, observed: Observation, items: list[Item]
) -> ProblemView | None:
    """Work that waits although no node can do it, with the reasons counted over all nodes."""
    waiting = [item for item in items if item.state == "pending" and not item.waits_for]
    if not waiting or any(item.state == "claimed" for item in items):
        return None
    alike = {(item.needs, item.target, item.excluded): item for item in reversed(waiting)}
    reasons, drains = Counter[str](), list[str]()
    for item in alike.values():
        reasons, drains = Counter[str](), list[str]()
        for row in state.members.nodes():
            reason = _why_not(state, observed, row, item)
            if reason is None:
                return None
            reasons[reason] += 1
            drains += [row.id] if reason == "draining" else []
    told = [
        f"{count} {INELIGIBILITY_TEXT[why][count > 1] if why in INELIGIBILITY_TEXT else f'may not ({why})'}"
        for why, count in reasons.most_common()
    ]
    return ProblemView(
        kind="nobody_can",
        severity="warning" if reasons.keys() == {"draining"} else "problem",
        what=STALL_TITLES[waiting[0].kind][0].format(waiting[0].config),
        because=f"no node can do it: {', '.join(told)}",
        so=f"{len(waiting)} items wait",
        fix=_capacity_fix(state, waiting[0], reasons, drains),
        subject="work",
        about=str(waiting[0].id),
        remedy=SetNodeMode(node=drains[0], mode="active") if drains else None,
    )


def _capacity_fix(
    state: ClusterState, item: Item, reasons: Mapping[str, int], draining: list[str]
) -> tuple[FixStep, ...]:
    """Suggest how to get `item` running, given the `reasons` why no node claims it."""
    if draining:
        return (_run("undrain", member_names(state)[draining[0]]),)
    if item.target is not None or "excluded" in reasons:
        return (FixStep(text="Cancel the item", command=("work", "cancel", str(item.id))),)
    if reasons.keys() - INELIGIBILITY_TEXT.keys():
        return (FixStep(text="Correct the cause on those nodes; work then resumes automatically"),)
    if "gpu" in reasons or "memory" in reasons:
        text = f"Add a worker with {'a GPU' if 'gpu' in reasons else 'more memory'}"
    else:
        text = f"Start a node whose worker.kinds setting includes {item.kind}"
    if state.members.is_open:  # A standalone node cannot create tokens.
        return (FixStep(text=text),)
    command = ("token", "create", "--role", "node")
    return FixStep(text=text), FixStep(text="To add a machine", command=command, voter=True)


def _run(*command: str) -> FixStep:
    return FixStep(text="", command=command)


def _why_not(state: ClusterState, observed: Observation, row: Member, item: Item) -> str | None:
    """Why a machine does not take an item; None when it can, now or once it has a slot free."""
    if observed.is_alive(row.id) is False or row.life is None:
        return "away"
    reason = state.claim_rejection(row.id, item)
    if reason not in (None, "same"):  # Undraining this node would not help.
        return reason
    if not row.is_schedulable:
        return "draining"
    if row.id in observed.restarting:
        return None
    return dict(observed.get_soft_state(row.id).hindered or ()).get(item.kind)


def _failed(state: ClusterState, observed: Observation, items: list[Item]) -> ProblemView | None:
    """The last item of its kind, if it failed for good and nothing of the kind came since.

    One that is tried again is told until a node has claimed it. What fails for the same reason
    again is not mended by one more try.
    """
    ended = sorted(
        (item for item in items if item.ended_at_ms is not None and item.state != "cancelled"),
        key=lambda item: (item.ended_at_ms or 0, item.id),
    )
    last = ended[-1] if ended else None
    if last is None or last.state != "failed":
        return None
    again = next((item for item in items if item.retry_of == last.id and item.live), None)
    if again is not None and again.state == "claimed":
        return None
    same = sum(
        item.error == last.error
        for item in ended[-REPEAT_FAILURE_WINDOW:]
        if item.state == "failed"
    )
    where = [row.id for row in state.members.nodes() if row.id in last.excluded]
    if again is not None:
        fix = (FixStep(text=f"Wait for its retry, which is queued as #{again.id}"),)
    elif same > 1:
        node = where[-1] if where else observed.me
        fix = (
            FixStep(text="Find the cause", command=("doctor",), node=node),
            FixStep(text="Once it is corrected", command=("circuits", "reset", node)),
            _run("work", "retry", str(last.id)),
        )
    else:
        fix = (_run("work", "retry", str(last.id)),)
    games = state.shards.by_age(last.config)[-1:] if last.kind == "selfplay" else []
    if any(state.shards.rows[sha256].at_ms > (last.ended_at_ms or 0) for sha256 in games):
        return None
    return ProblemView(
        kind="work_failed",
        severity="warning" if last.kind == "evaluation" else "problem",
        what=STALL_TITLES[last.kind][0].format(last.config),
        because=f"{last.kind} #{last.id} failed for good: {last.error or 'no reason is known'}",
        so=f"it was tried {last.attempts} times",
        fix=fix,
        subject="work",
        about=str(last.id),
        since_s=observed.age_s(last.ended_at_ms),
        remedy=RetryWork(item=last.id) if again is None and same == 1 else None,
    )


def _waits(observed: Observation, items: list[Item]) -> ProblemView | None:
    """A fit or a match that has waited for long because every node that can do it is busy."""
    waiting = [item for item in items if item.state == "pending" and not item.waits_for]
    if not waiting or any(item.state == "claimed" for item in items):
        return None
    age_s = observed.age_s(waiting[0].queued_at_ms) or 0.0
    if age_s < MAX_QUEUE_WAIT_S:
        return None
    return ProblemView(
        kind="work_waits",
        severity="warning",
        what=STALL_TITLES[waiting[0].kind][0].format(waiting[0].config),
        because=f"{waiting[0].kind} #{waiting[0].id} waits for a node with a free slot",
        fix=(FixStep(text=f"Add workers whose worker.kinds includes {waiting[0].kind}"),),
        subject="work",
        about=str(waiting[0].id),
        since_s=age_s,
    )


def _late(
    state: ClusterState, observed: Observation, config: str, kind: Kind, items: list[Item]
) -> ProblemView | None:
    """A fit or a match that runs for longer than it may, or that is long due and not queued.

    If all is well the leader ends the one within a minute, and queues the other at once.
    """
    late = ProblemView(
        kind="work_late",
        severity="warning" if kind == "evaluation" else "problem",
        what=STALL_TITLES[kind][0].format(config),
        because="",
    )
    for item in items:
        if item.state != "claimed" or item.claim is None:
            continue
        age_s, where = observed.age_s(item.claim.at_ms), state.members.rows[item.claim.node].name
        if age_s is not None and age_s >= item.timeout_s:
            return replace(
                late,
                because=f"{kind} #{item.id} runs on {where} for longer than the "
                f"{item.timeout_s / 60:.0f} min that it may",
                fix=(_run("work", "cancel", str(item.id)),),
                subject="work",
                about=str(item.id),
                since_s=age_s,
            )
    if any(item.live for item in items):
        return None
    if QUEUED_BY[kind] in (observed.get_soft_state(observed.leader_id or "").sick_loops or ()):
        return None  # which is told as such
    due = _fit_due if kind == "training" else _match_due
    since_ms, because = due(state, observed, config) or (None, "")
    if since_ms is None or _is_young(state, observed, config):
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


def _is_young(state: ClusterState, observed: Observation, config: str) -> bool:
    """Whether a configuration got its first network so lately that its pace says little."""
    first = state.models.for_config(config)[:1]
    return any((observed.age_s(model.at_ms) or 0.0) < WARMUP_S for model in first)


def _fit_due(state: ClusterState, observed: Observation, config: str) -> tuple[int, str] | None:
    """Since when there was no new network although a fit has rows enough, if that is long.

    Files that it needs may be on machines that are away, which is told as such.
    """
    due, rows = observed.shares.required_samples.get(config), count_new_samples(state, config)
    away = frozenset(row.id for row in missing_nodes(state, observed))
    if due is None or rows < due or not _at_hand(state, config, away):
        return None
    networks = [model.at_ms for model in islice(state.models.newest_first(config), 1)]
    games = [state.shards.rows[sha256].at_ms for sha256 in state.shards.by_age(config)[:1]]
    since_ms = next(iter(networks or games), None)
    if since_ms is None or (observed.age_s(since_ms) or 0.0) < training_deadline_s(state, config):
        return None
    return since_ms, f"{rows:,} new rows are enough for a fit, and none is queued"


def _at_hand(state: ClusterState, config: str, away: AbstractSet[str]) -> bool:
    """Whether a fit can have games, and a network to go on from if there is any."""
    networks, here = state.models.for_config(config), state.available_models(away)
    games = state.shards.newest_first(config)
    return (not networks or any(model.sha256 in here for model in networks)) and any(
        state.has_reachable_holder(shard.holders, away) for shard in games
    )


def _match_due(state: ClusterState, observed: Observation, config: str) -> tuple[int, str] | None:
    """Since when a candidate waits for a match, if that is long.

    It may wait while matches had their share of the time, but not for as long as that by the
    newest games. If there are none of these, that is what is wrong.
    """
    waiting = state.models.with_verdict(config, None)[:1]
    newest = next(state.shards.newest_first(config), None)
    if config not in observed.shares.required_samples or not waiting or newest is None:
        return None
    ended = (item.ended_at_ms or 0 for item in state.work.matching(config, "evaluation"))
    since_ms = max(waiting[0].at_ms, *ended, 0)
    if newest.at_ms - since_ms < 1000 * evaluation_deadline_s(state, config):
        return None
    return since_ms, f"generation {waiting[0].generation} waits for a match, and none is queued"


def _no_games(state: ClusterState, config: str, quiet_s: Mapping[str, float]) -> ProblemView | None:
    """No new games for much longer than usual, although there are nodes that play."""
    if quiet_s.get(config, 0.0) < selfplay_deadline_s(state, config):
        return None
    usual_s = median_interval_s(recent_shard_times_ms(state, config))
    running = [it for it in state.work.live(config, "selfplay") if it.state == "claimed"]
    return ProblemView(
        kind="no_games",
        severity="problem",
        what=STALL_TITLES["selfplay"][0].format(config),
        because=f"{len(running)} items are at work and hand in nothing"
        if running
        else "no node claims any of them",
        so="" if usual_s is None else f"usually there are new ones every {usual_s / 60:.0f} min",
        fix=(FixStep(text="Look for failed work", command=("events", "--match", config)),),
        subject="config",
        about=config,
        since_s=quiet_s[config],
    )


def _still(state: ClusterState, observed: Observation, config: str) -> Iterator[ProblemView]:
    """A day in which networks met the champion, and none beat it."""
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None:
        return
    in_vain = [
        model
        for model in state.models.with_verdict(config, "rejected")
        if model.verdict is not None and model.verdict.against == champion.sha256
    ]
    age_s = observed.age_s(in_vain[0].at_ms) if in_vain else None
    if age_s is not None and age_s >= PLATEAU_S and len(in_vain) >= PLATEAU_REJECTIONS:
        yield ProblemView(
            kind="no_stronger",
            severity="warning",
            what=f"{config} gets no stronger",
            because=f"{len(in_vain)} networks have met generation {champion.generation}, and none "
            "has beaten it",
            fix=(
                FixStep(text="Check its Elo curve", command=("tui", "--screen", "models")),
                FixStep(text="More games, longer searches or a larger network may help"),
            ),
            subject="config",
            about=config,
            since_s=age_s,
        )
