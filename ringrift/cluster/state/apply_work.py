"""Apply commands that queue work, and those that end a claim or an item without a result."""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import apply_panels, reports
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_claims import is_excused
from ringrift.cluster.state.formats import (
    CHECKED_REPORTS,
    CHECKPOINT_AUTHORS,
    FROZEN_MATCHES,
)
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.queue import Failure
from ringrift.cluster.state.results import Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables, validate_model, validate_usable_model
from ringrift.cluster.state.work import (
    RATING_PREFIX,
    EvaluationWork,
    Item,
    Payload,
    SelfplayWork,
    TrainingWork,
    TransferWork,
    training_track,
)
from ringrift.wire.events import TrainingRolledBack
from ringrift.wire.job import SHA256_LENGTH

MAX_CHECKPOINT_AUTHORS = 32
"""Bounds the size of an item that passes through many short-lived workers."""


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
        tables.parameters.current.format,
    )
    match command.payload:
        case TrainingWork(parent=str() as parent, rollback=str() as reason):
            event = TrainingRolledBack(config=command.config, model=parent, reason=reason)
            return Effect(added.result, (*added.events, event))
        case _:
            return added


def is_frozen(tables: Tables, work: EvaluationWork) -> bool:
    """Return whether a match would change the promotion matches behind a verdict."""
    if tables.parameters.current.format < FROZEN_MATCHES or work.rating or work.task is not UNSET:
        return False
    model = tables.models.rows.get(work.candidate)
    return model is not None and model.verdict is not None


def _redirect_frozen_match(tables: Tables, payload: Payload) -> Payload:
    """Turn a match of a model that has a verdict into a rating match."""
    if not isinstance(payload, EvaluationWork) or not is_frozen(tables, payload):
        return payload
    played = tables.models.rows[payload.candidate].matches.get(RATING_PREFIX + payload.opponent)
    first_opening = 0 if played is None else sum(played.histogram)
    return replace(payload, error=None, first_opening=first_opening, rating="manual")


def _validate_coverage(tables: Tables, command: c.AddWork) -> Refused | None:
    """Refuse a requested training job that would mark future games as already trained on."""
    work = command.payload
    if not checks_reports(tables) or command.by is None or not isinstance(work, TrainingWork):
        return None
    violation = reports.check_coverage(work, tables.shards.totals_for(command.config))
    return None if violation is None else violation.refusal


def checks_reports(tables: Tables) -> bool:
    """Return whether the state format checks reports against the work that was requested."""
    return tables.parameters.current.format >= CHECKED_REPORTS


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
    if checks_reports(tables) and (
        violation := reports.check_payload(row.payload, tables.parameters.current.format)
    ):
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
        tables.parameters.current.format,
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
    if checks_reports(tables) and (violation := reports.check_opening_range(work)):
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


def end_claim(
    tables: Tables, item: int, claim: int, failure: Failure, position: LogPosition
) -> Effect:
    """End an attempt without a result, and requeue or fail its item."""
    refused = tables.work.validate_claim(item, claim)
    if refused is not None:
        return Effect(refused)
    row = tables.work.rows[item]
    if failure.counts:
        assert row.claim is not None, row
        node = row.claim.node
        tables.failures.record(node, row.kind, failure.reason, position.index, position.at_ms)
    if failure.checkpoint is not UNSET and tables.parameters.current.format >= CHECKPOINT_AUTHORS:
        assert row.claim is not None, row
        authors = dict(row.checkpoint_authors or ()) | {row.claim.node: position.index}
        if len(authors) <= MAX_CHECKPOINT_AUTHORS:
            row = replace(row, checkpoint_authors=tuple(authors.items()))
        else:  # The previous checkpoint stays, because the new one could not be withdrawn.
            failure = Failure(failure.reason, failure.counts)
    return tables.work.release(row, position.at_ms, failure)


def return_work(tables: Tables, command: c.ReturnWork, position: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=False, checkpoint=command.left)
    return end_claim(tables, command.item, command.claim, failure, position)


def fail_work(tables: Tables, command: c.FailWork, position: LogPosition) -> Effect:
    failure = Failure(command.reason, counts=True)
    return end_claim(tables, command.item, command.claim, failure, position)


def expire_claim(tables: Tables, command: c.ExpireClaim, position: LogPosition) -> Effect:
    failure = Failure(Message.of("lease_expired"), counts=True)
    return end_claim(tables, command.item, command.claim, failure, position)


def cancel_work(tables: Tables, command: c.CancelWork, position: LogPosition) -> Effect:
    return tables.work.cancel(command.item, position.at_ms)


def reap_claim(tables: Tables, command: c.ReapClaim, position: LogPosition) -> Effect:
    row = tables.work.rows.get(command.item)
    timeout_s = 0 if row is None else row.timeout_s
    failure = Failure(Message.of("item_timed_out", timeout_s=timeout_s), counts=True)
    return end_claim(tables, command.item, command.claim, failure, position)


def release_work(tables: Tables, command: c.ReleaseWork, position: LogPosition) -> Effect:
    item = tables.work.rows.get(command.item)
    if item and item.target and not command.excused and _is_unclaimed_test(tables, item):
        # Otherwise a node that never claims would be awaited for every confirmation.
        reason = Message.of("match_unclaimed")
        tables.failures.record(item.target, item.kind, reason, position.index, position.at_ms)
    return tables.work.relax(command.item, allow_cpu=command.card is True)


def _is_unclaimed_test(tables: Tables, item: Item) -> bool:
    """Return whether an item is a promotion match that its target could claim, but never has."""
    work = item.payload
    is_test = isinstance(work, EvaluationWork) and not work.rating and not work.task
    is_untried = item.state == "pending" and not item.attempts
    if not is_test or not is_untried:
        return False
    target = tables.members.rows[item.target or ""]
    return target.is_schedulable and not is_excused(tables, target, item)


def evict_work(tables: Tables, command: c.EvictWork, position: LogPosition) -> Effect:
    return tables.work.evict(command.items)
