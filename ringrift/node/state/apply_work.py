"""What commands about work do: who may claim what, how a claim ends, what a completion brings."""

from dataclasses import dataclass, field
from typing import Literal

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.state import commands as c
from ringrift.node.state.members import Member
from ringrift.node.state.messages import Message
from ringrift.node.state.models import MAX_MODELS, Model
from ringrift.node.state.queue import Failure
from ringrift.node.state.results import Claimed, Done, Effect, Refused
from ringrift.node.state.tables import LogPosition, Tables, validate_model, validate_usable_model
from ringrift.node.state.work import (
    Claim,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Kind,
    Outcome,
    Payload,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
    live_item_limit,
)
from ringrift.wire.events import TrainingRolledBack, WorkClaimed

EXCLUSIVE_KINDS: tuple[Kind, ...] = ("training", "evaluation")
"""Kinds of which a node does one of a configuration at a time, so that others take their share."""

Rejection = Literal[
    "kind", "unable", "gpu", "memory", "same", "excluded", "target", "paused", "waiting", "slots"
]
"""Why a pending item is passed over:

    kind      the claim does not ask for that kind
    unable    the node never said that it does that kind
    gpu       it needs a GPU, which the node has not
    memory    it needs more memory than the node has
    same      the node does one of that kind and configuration already
    excluded  the node failed it, and another member could do it
    target    it is meant for another node
    paused    its configuration is paused
    waiting   something it depends on is not completed
    slots     nothing is wrong with it, but the claim is full
"""


@dataclass(slots=True)
class Claimant:
    """A node that asks for work, and what it has of the kinds done one at a time."""

    member: Member
    kinds: tuple[Kind, ...]
    busy: set[tuple[str, Kind]] = field(default_factory=set)

    def record_claim(self, item: Item) -> None:
        """The node has this item."""
        if item.kind in EXCLUSIVE_KINDS:
            self.busy.add((item.config, item.kind))


def build_claimant(tables: Tables, member: Member, kinds: tuple[Kind, ...]) -> Claimant:
    """A member as one that asks for these kinds."""
    asking = Claimant(member, kinds)
    for item in tables.work.claimed_by(member.id):
        asking.record_claim(item)
    return asking


def claim_work(tables: Tables, command: c.ClaimWork, place: LogPosition) -> Effect:
    node = command.node
    member = tables.members.rows.get(node)
    if member is None or not member.is_node or member.boot != command.boot:
        return Effect(Refused.of("boot_not_current", node=node, boot=command.boot))
    if not member.is_schedulable:
        return Effect(Refused.of("node_not_active", node=node, mode=member.mode))
    asking = build_claimant(tables, member, command.kinds)
    claim = Claim(place.index, node, command.boot, place.at_ms)
    granted: list[int] = []
    events: list[WorkClaimed] = []
    rejections: dict[str, int] = {}
    for item in list(tables.work.pending()):
        reason = find_rejection(tables, asking, item)
        if reason is None and len(granted) >= command.slots:
            reason = "slots"
        if reason is not None:
            rejections[reason] = rejections.get(reason, 0) + 1
            continue
        asking.record_claim(_granted(tables, item, claim))
        granted.append(item.id)
        event = WorkClaimed(
            item=item.id, kind=item.kind, config=item.config, node=node, claim=place.index
        )
        events.append(event)
    return Effect(Claimed(place.index, tuple(granted), rejections), tuple(events))


def _granted(tables: Tables, item: Item, claim: Claim) -> Item:
    if isinstance(item.payload, SelfplayWork):
        generator = tables.configs.rows[item.config].generator
        item = replace(item, payload=replace(item.payload, weights=generator))
    return tables.work.grant(item, claim)


def find_rejection(tables: Tables, asking: Claimant, item: Item) -> Rejection | None:
    """Why a node may not have a pending item, None when it may."""
    if item.kind not in asking.kinds:
        return "kind"
    lacking = _lacking(asking.member, item)
    if lacking is not None:
        return lacking
    node = asking.member.id
    if item.kind in EXCLUSIVE_KINDS and (item.config, item.kind) in asking.busy:
        return "same"
    if node in item.excluded and _another_can(tables, item):
        return "excluded"
    if item.target not in (None, node):
        return "target"
    if not tables.configs.is_active(item.config):
        return "paused"
    return "waiting" if item.waits_for else None


def _lacking(member: Member, item: Item) -> Literal["unable", "gpu", "memory"] | None:
    assert member.life is not None, member
    able = member.life.abilities
    if item.kind not in able.kinds:
        return "unable"
    if item.needs.gpu and able.gpu is None:
        return "gpu"
    return "memory" if item.needs.memory_bytes > able.memory_bytes else None


def _another_can(tables: Tables, item: Item) -> bool:
    return any(
        row.is_schedulable and row.id not in item.excluded and _lacking(row, item) is None
        for row in tables.members.rows.values()
    )


SHA256_LENGTH = 64


def add_work(tables: Tables, command: c.AddWork, place: LogPosition) -> Effect:
    if command.config not in tables.configs.rows:
        return Effect(Refused.of("unknown_config", config=command.config))
    refused = _unfounded(tables, command.config, command.payload) or _unreachable(tables, command)
    if refused is not None:
        return Effect(refused)
    rows = tables.work.rows
    added = tables.work.add(
        Item(
            id=place.index,
            config=command.config,
            priority=command.priority,
            max_attempts=command.max_attempts,
            timeout_s=command.timeout_s,
            payload=command.payload,
            state="pending",
            attempts=0,
            claim=None,
            error=None,
            queued_at_ms=place.at_ms,
            ended_at_ms=None,
            needs=command.needs,
            waits_for=tuple(item for item in sorted({*command.depends_on}) if rows[item].live),
            target=command.target,
        ),
        live_item_limit(tables.charter.current.format),
    )
    match command.payload:
        case TrainingWork(parent=str() as parent, rollback=str() as reason):
            event = TrainingRolledBack(config=command.config, model=parent, reason=reason)
            return Effect(added.result, (*added.events, event))
        case _:
            return added


def _unreachable(tables: Tables, command: c.AddWork) -> Refused | None:
    """Why an item could never be claimed, or None when it could."""
    for other in command.depends_on:
        row = tables.work.rows.get(other)
        if row is None:
            return Refused.of("unknown_dependency", item=other)
        if not row.live and row.state != "completed":
            return Refused.of("dependency_unsuccessful", item=other, state=row.state)
    if command.target is not None:
        member = tables.members.rows.get(command.target)
        if member is None or not member.is_node:
            return Refused.of("unknown_target", node=command.target)
    return None


def retry_work(tables: Tables, command: c.RetryWork, place: LogPosition) -> Effect:
    row = tables.work.rows.get(command.item)
    if row is None:
        return Effect(Refused.of("unknown_item", item=command.item))
    if row.state not in ("failed", "cancelled"):
        return Effect(Refused.of("item_not_retryable", item=row.id, state=row.state))
    for other in tables.work.live(row.config, row.kind):
        if other.retry_of == row.id:
            return Effect(Refused.of("item_already_retried", item=row.id, retry=other.id))
    refused = _unfounded(tables, row.config, row.payload)
    if refused is not None:
        return Effect(refused)
    return tables.work.add(
        replace(
            row,
            id=place.index,
            state="pending",
            attempts=0,
            error=None,
            queued_at_ms=place.at_ms,
            ended_at_ms=None,
            waits_for=(),
            target=None,
            excluded=(),
            retry_of=row.id,
        ),
        live_item_limit(tables.charter.current.format),
    )


def _unfounded(tables: Tables, config: str, payload: Payload) -> Refused | None:
    """Why work makes no sense in this state, or None when it does."""
    match payload:
        case SelfplayWork(weights=weights):
            return None if weights is None else validate_model(tables, config, weights)
        case TrainingWork(shards=shards, parent=parent):
            for open_item in tables.work.live(config, "training"):
                return Refused.of("training_in_progress", config=config, item=open_item.id)
            for shard in shards:
                row = tables.shards.rows.get(shard)
                if row is None or row.dropped or row.facts.config != config:
                    return Refused.of("unknown_shard", config=config, shard=shard[:12])
            return None if parent is None else validate_usable_model(tables, config, parent)
        case EvaluationWork(candidate=candidate, opponent=opponent) as work:
            refused = validate_model(tables, config, candidate)
            if refused is None and len(opponent) == SHA256_LENGTH:
                refused = validate_model(tables, config, opponent)
            return refused or _played_already(tables, config, work)


def _played_already(tables: Tables, config: str, work: EvaluationWork) -> Refused | None:
    """Why a match, or this piece of it, is not to be played: no opening counts twice."""
    candidate, opponent = work.candidate, work.opponent
    played = tables.models.rows[candidate].matches.get(opponent)
    taken = {
        item.id: item.payload.openings
        for item in tables.work.live(config, "evaluation")
        if isinstance(item.payload, EvaluationWork)
        and (item.payload.candidate, item.payload.opponent) == (candidate, opponent)
    }
    if work.first_opening is not UNSET:
        free = sum(taken.values()) + (0 if played is None else sum(played.histogram))
        if work.first_opening == free:
            return None
        return Refused.of("match_offset_invalid", opening=free)
    if played is not None:
        return Refused.of("match_already_played", candidate=candidate[:12], opponent=opponent[:12])
    for item in taken:
        return Refused.of("match_in_progress", item=item)
    return None


def complete_work(tables: Tables, command: c.CompleteWork, place: LogPosition) -> Effect:
    item = tables.work.rows.get(command.item)
    if (
        item is not None
        and item.state == "completed"
        and item.claim is not None
        and item.claim.index == command.claim
    ):
        return Effect(Done.of("item_completed", kind=item.kind, item=item.id))
    refused = tables.work.validate_claim(command.item, command.claim)
    if refused is not None or item is None:
        return Effect(refused or Refused.of("unknown_item", item=command.item))
    return _complete(tables, item, command.outcome, place)


def _complete(tables: Tables, item: Item, outcome: Outcome, place: LogPosition) -> Effect:
    match item.payload, outcome:
        case SelfplayWork(), SelfplayOutcome():
            return tables.work.complete(item, place.at_ms, outcome)
        case TrainingWork() as work, TrainingOutcome():
            return _publish(tables, item, work, outcome, place)
        case EvaluationWork() as work, EvaluationOutcome():
            seats = int(item.config.rpartition("_")[2][:1])
            if len(outcome.histogram) != seats + 1 or not sum(outcome.histogram):
                return Effect(Refused.of("histogram_invalid", bins=seats + 1))
            done = tables.work.complete(item, place.at_ms, None)
            recorded = tables.models.record_match(
                work.candidate, work.opponent, outcome, piece=work.first_opening is not UNSET
            )
            return Effect(done.result, done.events + recorded)
        case _:
            return Effect(Refused.of("outcome_kind_mismatch", item=item.id, kind=item.kind))


def _publish(
    tables: Tables, item: Item, work: TrainingWork, outcome: TrainingOutcome, place: LogPosition
) -> Effect:
    assert item.claim is not None, item
    if len(tables.models.rows) >= MAX_MODELS:
        return Effect(Refused.of("too_many_models", limit=MAX_MODELS))
    totals = tables.shards.totals_for(item.config)
    row = replace(
        tables.configs.rows[item.config],
        # Some of what it saw may have been lost meanwhile.
        games_fitted=min(work.games_seen, totals.games),
        rows_fitted=min(work.rows_seen, totals.full_rows),
    )
    events = tables.work.complete(item, place.at_ms, None).events
    if outcome.model in tables.models.rows:
        tables.configs.rows[item.config] = row
        return Effect(Done.of("model_unchanged", model=outcome.model[:12]), events)
    row = replace(row, generation=row.generation + 1)
    tables.configs.rows[item.config] = row
    published = tables.models.publish(
        Model(
            sha256=outcome.model,
            config=item.config,
            generation=row.generation,
            parent=work.parent,
            index=place.index,
            at_ms=place.at_ms,
            item=item.id,
            maker=item.claim.node,
            games_seen=work.games_seen,
            rows_seen=work.rows_seen,
            training=outcome,
        )
    )
    return Effect(
        Done.of("model_published", config=item.config, generation=row.generation),
        events + published,
    )


def _end_claim(
    tables: Tables, item: int, claim: int, failure: Failure, place: LogPosition
) -> Effect:
    refused = tables.work.validate_claim(item, claim)
    if refused is not None:
        return Effect(refused)
    return tables.work.release(tables.work.rows[item], place.at_ms, failure)


def return_work(tables: Tables, command: c.ReturnWork, place: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=False, checkpoint=command.left)
    return _end_claim(tables, command.item, command.claim, failure, place)


def fail_work(tables: Tables, command: c.FailWork, place: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=True)
    return _end_claim(tables, command.item, command.claim, failure, place)


def expire_claim(tables: Tables, command: c.ExpireClaim, place: LogPosition) -> Effect:
    failure = Failure(Message.of("lease_expired"), counts=True)
    return _end_claim(tables, command.item, command.claim, failure, place)


def cancel_work(tables: Tables, command: c.CancelWork, place: LogPosition) -> Effect:
    return tables.work.cancel(command.item, place.at_ms)


def reap_claim(tables: Tables, command: c.ReapClaim, place: LogPosition) -> Effect:
    row = tables.work.rows.get(command.item)
    timeout_s = 0 if row is None else row.timeout_s
    failure = Failure(Message.of("item_timed_out", timeout_s=timeout_s), counts=True)
    return _end_claim(tables, command.item, command.claim, failure, place)


def release_work(tables: Tables, command: c.ReleaseWork, place: LogPosition) -> Effect:
    return tables.work.relax(command.item, allow_cpu=command.card is True)


def evict_work(tables: Tables, command: c.EvictWork, place: LogPosition) -> Effect:
    return tables.work.evict(command.items)
