"""Apply the results of work: check each report, then record its matches or publish its model."""

from msgspec import UNSET
from msgspec.structs import astuple, replace

from ringrift.base.config_names import count_players
from ringrift.cluster.state import apply_work, reports
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import (
    JOB_DURATIONS,
    LEARNING_CONTROLS,
    PANEL_REFILLS,
    SERVED_TESTS,
)
from ringrift.cluster.state.models import MAX_MODELS, Imported, Model
from ringrift.cluster.state.queue import Failure
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.titles import CPU_CHAMPION, get_title, list_holders
from ringrift.cluster.state.work import (
    EqualTime,
    EqualTimeOutcome,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOutcome,
    SelfplayWork,
    ServedOutcome,
    TrainingOutcome,
    TrainingWork,
    TransferOutcome,
    TransferWork,
    training_track,
)
from ringrift.wire.events import EvaluationSubmitted
from ringrift.wire.panels import TaskResult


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
    if refused is not None:
        return Effect(refused)
    item = tables.work.rows[command.item]
    assert item.claim is not None, item
    if apply_work.checks_reports(tables) and (
        violation := _check_outcome(tables, item, command.outcome)
    ):
        return reject_report(tables, item.id, command.claim, violation, position)
    effect = _complete(
        tables, _with_duration(tables, item, command.outcome), command.outcome, position
    )
    # A panel task is delivered only once the panel agrees on its result.
    if not isinstance(effect.result, Refused) and item.panel_task is None:
        tables.failures.clear(item.claim.node, item.kind)
    return effect


def _with_duration(tables: Tables, item: Item, outcome: Outcome) -> Item:
    """Return the item with its job's duration in the claim. A transfer reports none."""
    if tables.parameters.current.format < JOB_DURATIONS or isinstance(outcome, TransferOutcome):
        return item
    if not 0 <= outcome.seconds <= reports.MAX_JOB_S:
        return item  # An outcome of the wrong kind has not been checked.
    assert item.claim is not None, item
    return replace(item, claim=replace(item.claim, job_ms=int(1000 * outcome.seconds)))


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
    return apply_work.end_claim(
        tables, item, claim, Failure(violation.reason, counts=True), position
    )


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
    seats = count_players(item.config)
    played = sum(outcome.histogram)
    if len(outcome.histogram) != seats + 1 or not played:
        return Effect(Refused.of("histogram_invalid", bins=seats + 1))
    if apply_work.is_frozen(tables, work):
        return tables.work.complete(item, position.at_ms, None)
    is_chunk = work.first_opening is not UNSET
    is_resumable = tables.parameters.current.format >= LEARNING_CONTROLS and work.error is None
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
    if isinstance(work.simulations, EqualTime):
        outcome = EqualTimeOutcome(*astuple(outcome))
    elif work.has_model_opponent and tables.parameters.current.format >= SERVED_TESTS:
        outcome = ServedOutcome(*astuple(outcome))
    recorded = tables.models.record_match(work.candidate, work.match_key, outcome, partial=is_chunk)
    # A candidate has one tally, so a match against the other title holder is not added to it.
    test = tables.tallies.rows.get(work.candidate)
    has_cpu_title = get_title(tables.configs, item.config, CPU_CHAMPION).holder is not None
    is_other = has_cpu_title and test is not None and test.champion != work.match_key
    is_test = work.match_key in list_holders(tables.configs, item.config) and not is_other
    if recorded and is_test and tables.parameters.current.format >= PANEL_REFILLS:
        assert item.claim is not None, item
        tables.tallies.add(work.candidate, work.opponent, item.claim.node, outcome.histogram)
    return Effect(ended.result, ended.events + recorded)


def _publish_model(
    tables: Tables, item: Item, work: TrainingWork, outcome: TrainingOutcome, position: LogPosition
) -> Effect:
    assert item.claim is not None, item
    if len(tables.models.rows) >= MAX_MODELS:
        return Effect(Refused.of("too_many_models", limit=MAX_MODELS))
    totals = tables.shards.totals_for(item.config)
    row = tables.configs.rows[item.config]
    if not work.track:
        # Shards may have been lost since the job was queued.
        games = min(work.games_seen, totals.games)
        rows = min(work.rows_seen, totals.full_rows)
        tables.configs.rows[item.config] = replace(row, games_fitted=games, rows_fitted=rows)
    else:
        architecture = outcome.architecture or None
        spikes = outcome.loss_spikes or 0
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
        training=outcome.with_track(training_track(work)),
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
