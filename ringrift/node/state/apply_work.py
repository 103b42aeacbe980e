"""Apply commands that queue, claim, complete and release work."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Literal

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.state import apply_panels, reports
from ringrift.node.state import commands as c
from ringrift.node.state.capacity import MissingCapability, find_missing_capability
from ringrift.node.state.formats import (
    CHECKED_REPORTS,
    FROZEN_MATCHES,
    LEARNING_CONTROLS,
    PANEL_REFILLS,
)
from ringrift.node.state.members import Member
from ringrift.node.state.messages import Message
from ringrift.node.state.models import MAX_MODELS, Imported, Model
from ringrift.node.state.queue import Failure
from ringrift.node.state.results import Claimed, Done, Effect, Refused
from ringrift.node.state.tables import LogPosition, Tables, validate_model, validate_usable_model
from ringrift.node.state.work import (
    RATING_PREFIX,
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
    TransferOutcome,
    TransferWork,
    training_track,
)
from ringrift.wire.events import EvaluationSubmitted, TrainingRolledBack, WorkClaimed
from ringrift.wire.panels import TaskResult

EXCLUSIVE_KINDS: tuple[Kind, ...] = ("training", "evaluation")
"""Work kinds limited to one item per node and configuration, to spread them across nodes."""

Rejection = Literal[
    "kind",
    "skipped",
    "unable",
    "gpu",
    "memory",
    "gpu_memory",
    "slow",
    "same",
    "excluded",
    "target",
    "paused",
    "waiting",
    "slots",
]
"""The reason that a claim skips a pending item.

    kind        The claim did not request this kind of work.
    skipped     The claim skips this kind of work for the item's configuration.
    unable      The node does not support this kind of work.
    gpu         The item requires a GPU and the node has none.
    memory      The node has too little memory.
    gpu_memory  The node's GPUs have too little memory.
    slow        The node would not finish the item within its timeout.
    same        The node already runs an item of this kind and configuration.
    excluded    The item failed on this node, and another node can run it.
    target      The item targets another node.
    paused      The configuration is paused.
    waiting     A dependency has not completed.
    slots       The item is eligible, but all requested slots are filled.
"""


@dataclass(slots=True)
class Claimant:
    """A node that requests work.

    Attributes:
        skip: The (kind, configuration) pairs that it declines.
        busy: The exclusive (configuration, kind) pairs that it runs.
    """

    member: Member
    kinds: tuple[Kind, ...]
    skip: Collection[tuple[Kind, str]] = ()
    busy: set[tuple[str, Kind]] = field(default_factory=set)

    def record_claim(self, item: Item) -> None:
        """Record that the node holds an item."""
        if item.kind in EXCLUSIVE_KINDS:
            self.busy.add((item.config, item.kind))


def build_claimant(
    tables: Tables, member: Member, kinds: tuple[Kind, ...], skip: Collection[tuple[Kind, str]] = ()
) -> Claimant:
    """Build a claimant that accounts for the member's existing claims."""
    claimant = Claimant(member, kinds, skip)
    for item in tables.work.claimed_by(member.id):
        claimant.record_claim(item)
    return claimant


def claim_work(tables: Tables, command: c.ClaimWork, position: LogPosition) -> Effect:
    node = command.node
    member = tables.members.rows.get(node)
    if member is None or not member.is_node or member.boot != command.boot:
        return Effect(Refused.of("boot_not_current", node=node, boot=command.boot))
    if member.is_quarantined:
        return Effect(Refused.of("node_in_quarantine", node=node))
    if not member.is_schedulable:
        return Effect(Refused.of("node_not_active", node=node, mode=member.mode))
    claimant = build_claimant(tables, member, command.kinds, command.skip or ())
    claim = Claim(position.index, node, command.boot, position.at_ms)
    granted: list[int] = []
    events: list[WorkClaimed] = []
    rejections: dict[str, int] = {}
    for item in list(tables.work.pending()):
        reason = find_rejection(tables, claimant, item)
        if reason is None and len(granted) >= command.slots:
            reason = "slots"
        if reason is not None:
            rejections[reason] = rejections.get(reason, 0) + 1
            continue
        claimant.record_claim(_grant(tables, item, claim, member))
        granted.append(item.id)
        event = WorkClaimed(
            item=item.id, kind=item.kind, config=item.config, node=node, claim=position.index
        )
        events.append(event)
    return Effect(Claimed(position.index, tuple(granted), rejections), tuple(events))


def _grant(tables: Tables, item: Item, claim: Claim, member: Member) -> Item:
    if isinstance(item.payload, SelfplayWork):
        generator = tables.configs.rows[item.config].get_selfplay_model(has_gpu=member.has_gpu)
        item = replace(item, payload=replace(item.payload, weights=generator))
    return tables.work.grant(item, claim)


def find_rejection(tables: Tables, claimant: Claimant, item: Item) -> Rejection | None:
    """Return why a node cannot claim a pending item, or None if it can."""
    if item.kind not in claimant.kinds:
        return "kind"
    if (item.kind, item.config) in claimant.skip:
        return "skipped"
    missing = _find_missing_capability(claimant.member, item)
    if missing is not None:
        return missing
    node = claimant.member.id
    if item.kind in EXCLUSIVE_KINDS and (item.config, item.kind) in claimant.busy:
        return "same"
    if node in item.excluded and not item.panel_task and _has_alternative_node(tables, item):
        return "excluded"
    if item.target not in (None, node):
        return "target"
    if not tables.configs.is_active(item.config):
        return "paused"
    return "waiting" if item.waits_for else None


def _find_missing_capability(member: Member, item: Item) -> MissingCapability | None:
    assert member.life is not None, member
    return find_missing_capability(member.life.abilities, item.kind, item.needs, item.timeout_s)


def _has_alternative_node(tables: Tables, item: Item) -> bool:
    return any(
        row.is_schedulable
        and row.id not in item.excluded
        and _find_missing_capability(row, item) is None
        for row in tables.members.rows.values()
    )


SHA256_LENGTH = 64


def add_work(tables: Tables, command: c.AddWork, position: LogPosition) -> Effect:
    if command.config not in tables.configs.rows:
        return Effect(Refused.of("unknown_config", config=command.config))
    payload = _redirect_frozen_match(tables, command.payload)
    refused = _validate_payload(tables, command.config, payload) or _validate_constraints(
        tables, command
    )
    if isinstance(command.payload, EvaluationWork) and command.payload.task is not UNSET:
        refused = refused or apply_panels.validate_task(tables, command, command.payload)
    refused = refused or _validate_coverage(tables, command)
    if refused is not None:
        return Effect(refused)
    rows = tables.work.rows
    added = tables.work.add(
        Item(
            id=position.index,
            config=command.config,
            priority=command.priority,
            max_attempts=command.max_attempts,
            timeout_s=command.timeout_s,
            payload=payload,
            state="pending",
            attempts=0,
            claim=None,
            error=None,
            queued_at_ms=position.at_ms,
            ended_at_ms=None,
            needs=command.needs,
            waits_for=tuple(item for item in sorted({*command.depends_on}) if rows[item].live),
            target=command.target,
        ),
        tables.charter.current.format,
    )
    match command.payload:
        case TrainingWork(parent=str() as parent, rollback=str() as reason):
            event = TrainingRolledBack(config=command.config, model=parent, reason=reason)
            return Effect(added.result, (*added.events, event))
        case _:
            return added


def _is_frozen(tables: Tables, work: EvaluationWork) -> bool:
    """Return whether a match would change the promotion matches behind a verdict."""
    if tables.charter.current.format < FROZEN_MATCHES or work.rating or work.task is not UNSET:
        return False
    model = tables.models.rows.get(work.candidate)
    return model is not None and model.verdict is not None


def _redirect_frozen_match(tables: Tables, payload: Payload) -> Payload:
    """Turn a match of a model that has a verdict into a rating match."""
    if not isinstance(payload, EvaluationWork) or not _is_frozen(tables, payload):
        return payload
    played = tables.models.rows[payload.candidate].matches.get(RATING_PREFIX + payload.opponent)
    first_opening = 0 if played is None else sum(played.histogram)
    return replace(payload, error=None, first_opening=first_opening, rating="manual")


def _validate_coverage(tables: Tables, command: c.AddWork) -> Refused | None:
    """Refuse a requested training job that would mark future games as already trained on."""
    work = command.payload
    if not _checks_reports(tables) or command.by is None or not isinstance(work, TrainingWork):
        return None
    violation = reports.check_coverage(work, tables.shards.totals_for(command.config))
    return None if violation is None else violation.refusal


def _checks_reports(tables: Tables) -> bool:
    return tables.charter.current.format >= CHECKED_REPORTS


def _validate_constraints(tables: Tables, command: c.AddWork) -> Refused | None:
    """Return a refusal if the item's dependencies or target can never be satisfied."""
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


def retry_work(tables: Tables, command: c.RetryWork, position: LogPosition) -> Effect:
    row = tables.work.rows.get(command.item)
    if row is None:
        return Effect(Refused.of("unknown_item", item=command.item))
    if row.state not in ("failed", "cancelled"):
        return Effect(Refused.of("item_not_retryable", item=row.id, state=row.state))
    if row.panel_task is not None:
        return Effect(Refused.of("task_not_retryable", item=row.id))
    for other in tables.work.live(row.config, row.kind):
        if other.retry_of == row.id:
            return Effect(Refused.of("item_already_retried", item=row.id, retry=other.id))
    if _checks_reports(tables) and (violation := reports.check_payload(row.payload)):
        return Effect(violation.refusal)
    payload = _redirect_frozen_match(tables, row.payload)
    refused = _validate_payload(tables, row.config, payload)
    if refused is not None:
        return Effect(refused)
    return tables.work.add(
        replace(
            row,
            id=position.index,
            payload=payload,
            state="pending",
            attempts=0,
            error=None,
            queued_at_ms=position.at_ms,
            ended_at_ms=None,
            waits_for=(),
            target=None,
            excluded=(),
            retry_of=row.id,
        ),
        tables.charter.current.format,
    )


def _validate_payload(tables: Tables, config: str, payload: Payload) -> Refused | None:
    """Return a refusal if the payload has invalid references or duplicates other work."""
    if isinstance(payload, TrainingWork | TransferWork):
        for open_item in tables.work.live(config, "training"):
            if training_track(open_item.payload) == training_track(payload):
                return Refused.of("training_in_progress", config=config, item=open_item.id)
    match payload:
        case SelfplayWork(weights=weights):
            return None if weights is None else validate_model(tables, config, weights)
        case TrainingWork(shards=shards, parent=parent):
            for shard in shards:
                row = tables.shards.rows.get(shard)
                if row is None or row.dropped or row.facts.config != config:
                    return Refused.of("unknown_shard", config=config, shard=shard[:12])
            return None if parent is None else validate_usable_model(tables, config, parent)
        case TransferWork(source=source, source_config=source_config):
            return validate_usable_model(tables, source_config, source)
        case EvaluationWork(candidate=candidate, opponent=opponent) as work:
            refused = validate_model(tables, config, candidate)
            if refused is None and len(opponent) == SHA256_LENGTH:
                refused = validate_model(tables, config, opponent)
            return refused or _validate_openings(tables, config, work)


def _validate_openings(tables: Tables, config: str, work: EvaluationWork) -> Refused | None:
    """Return a refusal if a match or chunk would repeat or skip an opening."""
    candidate, opponent = work.candidate, work.opponent
    if work.task is not UNSET:
        return None
    if _checks_reports(tables) and (violation := reports.check_opening_range(work)):
        return violation.refusal
    if not work.rating and tables.panels.find_open(candidate) is not None:
        return Refused.of("panel_in_progress", model=candidate[:12])
    played = tables.models.rows[candidate].matches.get(work.match_key)
    taken = {
        item.id: item.payload.openings
        for item in tables.work.live(config, "evaluation")
        if isinstance(item.payload, EvaluationWork)
        and (item.payload.candidate, item.payload.match_key) == (candidate, work.match_key)
    }
    if work.rating and taken:
        # Cancelling one of several concurrent chunks would make a later chunk repeat openings.
        return Refused.of("match_in_progress", item=min(taken))
    if work.first_opening is not UNSET:
        next_opening = sum(taken.values()) + (0 if played is None else sum(played.histogram))
        if work.first_opening == next_opening:
            return None
        return Refused.of("match_offset_invalid", opening=next_opening)
    if played is not None:
        return Refused.of("match_already_played", candidate=candidate[:12], opponent=opponent[:12])
    for item in taken:
        return Refused.of("match_in_progress", item=item)
    return None


def complete_work(tables: Tables, command: c.CompleteWork, position: LogPosition) -> Effect:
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
    assert item.claim is not None, item
    if _checks_reports(tables) and (violation := _check_outcome(tables, item, command.outcome)):
        return reject_report(tables, item.id, command.claim, violation, position)
    effect = _complete(tables, item, command.outcome, position)
    # A panel task is delivered only once the panel agrees on its result.
    if not isinstance(effect.result, Refused) and item.panel_task is None:
        tables.failures.clear(item.claim.node, item.kind)
    return effect


def _check_outcome(tables: Tables, item: Item, outcome: Outcome) -> reports.Violation | None:
    """Check an outcome, and for a chunk also the match that it would be added to."""
    violation = reports.check_outcome(item, outcome)
    match violation, item.payload, outcome:
        case None, EvaluationWork() as work, EvaluationOutcome():
            before = tables.models.rows[work.candidate].matches.get(work.match_key)
            return before and reports.check_match_total(item.config, before.plus(outcome))
        case _:
            return violation


def reject_report(
    tables: Tables, item: int, claim: int, violation: reports.Violation, position: LogPosition
) -> Effect:
    """Fail the attempt that reported an impossible value. Its registered shards are kept."""
    return _end_claim(tables, item, claim, Failure(violation.reason, counts=True), position)


def _complete(tables: Tables, item: Item, outcome: Outcome, position: LogPosition) -> Effect:
    match item.payload, outcome:
        case SelfplayWork(), SelfplayOutcome():
            return tables.work.complete(item, position.at_ms, outcome)
        case TrainingWork() as work, TrainingOutcome():
            return _publish_model(tables, item, work, outcome, position)
        case TransferWork() as work, TransferOutcome():
            return _publish_transferred_model(tables, item, work, outcome, position)
        case EvaluationWork() as work, TaskResult() if work.task is not UNSET:
            return _complete_task(tables, item, work, outcome, position)
        case EvaluationWork() as work, EvaluationOutcome() if work.task is UNSET:
            return _record_match(tables, item, work, outcome, position)
        case _:
            return Effect(Refused.of("outcome_kind_mismatch", item=item.id, kind=item.kind))


def _complete_task(
    tables: Tables, item: Item, work: EvaluationWork, result: TaskResult, position: LogPosition
) -> Effect:
    """Complete a panel task without recording its result, which the panel must agree on first."""
    assert item.claim is not None, item
    event = EvaluationSubmitted(
        config=item.config,
        model=work.candidate,
        opponent=work.opponent,
        node=item.claim.node,
        wins=result.wins.count("1"),
        games=len(result.wins),
    )
    ended = tables.work.complete(item, position.at_ms, None)
    return Effect(ended.result, (*ended.events, event))


def _record_match(
    tables: Tables,
    item: Item,
    work: EvaluationWork,
    outcome: EvaluationOutcome,
    position: LogPosition,
) -> Effect:
    """Record a match result. If the job stopped early, requeue the item with the remainder."""
    seats, played = int(item.config.rpartition("_")[2][:1]), sum(outcome.histogram)
    if len(outcome.histogram) != seats + 1 or not played:
        return Effect(Refused.of("histogram_invalid", bins=seats + 1))
    if _is_frozen(tables, work):
        return tables.work.complete(item, position.at_ms, None)
    is_chunk = work.first_opening is not UNSET
    is_resumable = tables.charter.current.format >= LEARNING_CONTROLS and work.error is None
    if is_resumable and played < work.openings:
        remainder = replace(item, payload=work.skip_openings(played))
        stopped = Failure(f"stopped after {played} of {work.openings} openings", counts=False)
        ended = tables.work.release(remainder, position.at_ms, stopped)
    else:
        ended = tables.work.complete(item, position.at_ms, None)
    # Before format 12, only sequential tests were played in chunks.
    starts_test = work.first_opening == 0 and not work.rating
    if starts_test if is_resumable else is_chunk:
        outcome = replace(outcome, early=True)
    recorded = tables.models.record_match(work.candidate, work.match_key, outcome, partial=is_chunk)
    is_test = work.match_key == tables.configs.rows[item.config].champion
    if recorded and is_test and tables.charter.current.format >= PANEL_REFILLS:
        assert item.claim is not None, item
        tables.tallies.add(work.candidate, work.opponent, item.claim.node, outcome.histogram)
    return Effect(ended.result, ended.events + recorded)


def _publish_model(
    tables: Tables, item: Item, work: TrainingWork, outcome: TrainingOutcome, position: LogPosition
) -> Effect:
    assert item.claim is not None, item
    if len(tables.models.rows) >= MAX_MODELS:
        return Effect(Refused.of("too_many_models", limit=MAX_MODELS))
    totals, row = tables.shards.totals_for(item.config), tables.configs.rows[item.config]
    if not work.track:
        # Shards may have been lost since the job was queued.
        games, rows = min(work.games_seen, totals.games), min(work.rows_seen, totals.full_rows)
        tables.configs.rows[item.config] = replace(row, games_fitted=games, rows_fitted=rows)
    else:
        architecture, spikes = outcome.architecture or None, outcome.loss_spikes or 0
        outcome = replace(outcome, architecture=architecture, loss_spikes=spikes)
    model = Model(
        sha256=outcome.model,
        config=item.config,
        generation=row.generation + 1,
        parent=work.parent,
        index=position.index,
        at_ms=position.at_ms,
        item=item.id,
        maker=item.claim.node,
        games_seen=work.games_seen,
        rows_seen=work.rows_seen,
        training=replace(outcome, track=work.track or UNSET),
    )
    return _complete_with_model(tables, item, model)


def _publish_transferred_model(
    tables: Tables, item: Item, work: TransferWork, outcome: TransferOutcome, position: LogPosition
) -> Effect:
    assert item.claim is not None, item
    if len(tables.models.rows) >= MAX_MODELS:
        return Effect(Refused.of("too_many_models", limit=MAX_MODELS))
    model = Model(
        sha256=outcome.model,
        config=item.config,
        generation=tables.configs.rows[item.config].generation + 1,
        parent=work.source,
        index=position.index,
        at_ms=position.at_ms,
        item=item.id,
        maker=item.claim.node,
        games_seen=0,
        rows_seen=0,
        training=None,
        copies=(item.claim.node,),
        state_copies=(),
        imported=Imported(work.source_config, work.by, outcome.bytes, None, outcome.architecture),
    )
    return _complete_with_model(tables, item, model)


def _complete_with_model(tables: Tables, item: Item, model: Model) -> Effect:
    """Complete an item and publish its model, unless an identical model exists."""
    events = tables.work.complete(item, model.at_ms, None).events
    if model.sha256 in tables.models.rows:
        return Effect(Done.of("model_unchanged", model=model.sha256[:12]), events)
    row = tables.configs.rows[item.config]
    tables.configs.rows[item.config] = replace(row, generation=model.generation)
    return Effect(
        Done.of("model_published", config=item.config, generation=model.generation),
        events + tables.models.publish(model),
    )


def _end_claim(
    tables: Tables, item: int, claim: int, failure: Failure, position: LogPosition
) -> Effect:
    refused = tables.work.validate_claim(item, claim)
    if refused is not None:
        return Effect(refused)
    row = tables.work.rows[item]
    if failure.counts:
        assert row.claim is not None, row
        node = row.claim.node
        tables.failures.record(node, row.kind, failure.reason, position.index, position.at_ms)
    return tables.work.release(row, position.at_ms, failure)


def return_work(tables: Tables, command: c.ReturnWork, position: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=False, checkpoint=command.left)
    return _end_claim(tables, command.item, command.claim, failure, position)


def fail_work(tables: Tables, command: c.FailWork, position: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=True)
    return _end_claim(tables, command.item, command.claim, failure, position)


def expire_claim(tables: Tables, command: c.ExpireClaim, position: LogPosition) -> Effect:
    failure = Failure(Message.of("lease_expired"), counts=True)
    return _end_claim(tables, command.item, command.claim, failure, position)


def cancel_work(tables: Tables, command: c.CancelWork, position: LogPosition) -> Effect:
    return tables.work.cancel(command.item, position.at_ms)


def reap_claim(tables: Tables, command: c.ReapClaim, position: LogPosition) -> Effect:
    row = tables.work.rows.get(command.item)
    timeout_s = 0 if row is None else row.timeout_s
    failure = Failure(Message.of("item_timed_out", timeout_s=timeout_s), counts=True)
    return _end_claim(tables, command.item, command.claim, failure, position)


def release_work(tables: Tables, command: c.ReleaseWork, position: LogPosition) -> Effect:
    item = tables.work.rows.get(command.item)
    if item is not None and item.target is not None and _is_unclaimed_test(tables, item):
        # Otherwise a node that never claims would be awaited for every confirmation.
        reason = Message.of("match_unclaimed")
        tables.failures.record(item.target, item.kind, reason, position.index, position.at_ms)
    return tables.work.relax(command.item, allow_cpu=command.card is True)


def _is_unclaimed_test(tables: Tables, item: Item) -> bool:
    """Return whether an item is a promotion match that its active target has never claimed."""
    work = item.payload
    is_test = isinstance(work, EvaluationWork) and not work.rating and not work.task
    is_untried = item.state == "pending" and not item.attempts
    return is_test and is_untried and tables.members.rows[item.target or ""].is_schedulable


def evict_work(tables: Tables, command: c.EvictWork, position: LogPosition) -> Effect:
    return tables.work.evict(command.items)
