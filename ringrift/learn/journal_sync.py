"""Derive missing journal events from the node's state.

The Raft log is the source of truth, and the journal is a view of it for users and scripts. Both are
crash-safe, so comparing them at any time finds the events that the journal lacks.
"""

from ringrift.cluster.state.models import Model
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, Item, TrainingWork
from ringrift.learn.events import (
    Event,
    MatchFailed,
    PromotionDecided,
    RolledBack,
    ShardAdded,
    ShardLost,
    TrainingFailed,
    TrainingFinished,
    TrainingStarted,
)
from ringrift.learn.progress import Progress
from ringrift.node.worker.kinds.selfplay import UNTRAINED


def find_missing_events(state: ClusterState, progress: Progress, at_s: float) -> list[Event]:
    """Return events for committed changes that are not yet in the journal, in order."""
    events = [
        *_build_shard_events(state, progress, at_s),
        *_build_training_events(state, progress, at_s),
    ]
    return [
        *(event for _, event in sorted(events, key=lambda each: each[0])),
        *_build_evaluation_events(state, progress, at_s),
    ]


def _build_shard_events(
    state: ClusterState, progress: Progress, at_s: float
) -> list[tuple[int, Event]]:
    """Return (Raft index, event) pairs for new and lost shards. Lost shards have index 0.

    The journal subtracts lost games from its totals, whereas the node does not.
    """
    shards, recorded = state.shards, progress.shards
    unreadable = {sha256 for sha256, shard in shards.rows.items() if not shard.holders}
    counted = shards.totals_for(progress.settings.config).shards - len(unreadable)
    if counted == len(recorded) and unreadable.isdisjoint(recorded):
        return []
    new = [
        (shard.index, _build_shard_added_event(shard, at_s))
        for sha256, shard in shards.rows.items()
        if sha256 not in recorded and sha256 not in unreadable
    ]
    # Retired shards also leave the index, but their games still count.
    gone = [
        sha256
        for sha256, shard in recorded.items()
        if sha256 not in shards.rows and not shards.was_retired(shard.run_id, shard.first_game)
    ]
    lost = [sha256 for sha256 in recorded if sha256 in unreadable]
    forgotten = len(recorded) - len(lost) + len(new) - counted
    lost += gone[-forgotten:] if forgotten > 0 else []
    return [*((0, ShardLost(sha256, at_s)) for sha256 in lost), *new]


def _build_shard_added_event(shard: Shard, at_s: float) -> ShardAdded:
    facts = shard.facts
    return ShardAdded(
        sha256=facts.sha256,
        bytes=facts.bytes,
        run_id=facts.run_id,
        first_game=facts.first_game,
        games=facts.games,
        decisions=facts.decisions,
        full_rows=facts.full_rows,
        steps=facts.steps,
        generator=None if facts.source == UNTRAINED else facts.source,
        at_s=at_s,
    )


def _build_training_events(
    state: ClusterState, progress: Progress, at_s: float
) -> list[tuple[int, Event]]:
    """Return events for training jobs that started, finished or failed permanently."""
    config, events = progress.settings.config, list[tuple[int, Event]]()
    known = {candidate.sha256 for candidate in progress.candidates}
    is_training = progress.training_rows is not None
    for model in state.models.for_config(config):
        if model.sha256 not in known:
            if not is_training:
                events.append((model.item, TrainingStarted(model.rows_seen, at_s)))
            events.append((model.index, _build_training_finished_event(model, at_s)))
            is_training = False
    jobs = sorted(
        (item for item in state.work.rows.values() if isinstance(item.payload, TrainingWork)),
        key=lambda item: item.id,
    )
    if not is_training:
        return events + (
            _build_training_started_events(jobs[-1], at_s) if jobs and jobs[-1].live else []
        )
    # If games arrive quickly, the next job may be queued before this failure is noticed.
    started = next(
        (item for item in jobs if _rows_seen(item) >= (progress.training_rows or 0)), None
    )
    if started is not None and not started.live:
        reason = str(started.error or f"training #{started.id} was {started.state}")
        events.append((started.id, TrainingFailed(f"training failed: {reason}", at_s)))
    return events


def _rows_seen(item: Item) -> int:
    assert isinstance(item.payload, TrainingWork)
    return item.payload.rows_seen


def _build_training_started_events(item: Item, at_s: float) -> list[tuple[int, Event]]:
    work = item.payload
    assert isinstance(work, TrainingWork)
    events: list[tuple[int, Event]] = [(item.id, TrainingStarted(work.rows_seen, at_s))]
    if work.rollback is not None and work.parent is not None:
        events.append((item.id, RolledBack(work.parent, work.rollback, at_s)))
    return events


def _build_training_finished_event(model: Model, at_s: float) -> TrainingFinished:
    outcome = model.training
    assert outcome is not None, model
    return TrainingFinished(
        sha256=model.sha256,
        state_sha256=outcome.state,
        parent=model.parent,
        seen_rows=model.rows_seen,
        rows=outcome.rows,
        rows_drawn=outcome.rows_drawn,
        reuse=outcome.reuse,
        policy_loss=outcome.policy_loss,
        value_loss=outcome.value_loss,
        holdout_policy_loss=outcome.holdout_policy_loss,
        holdout_value_loss=outcome.holdout_value_loss,
        seconds=outcome.seconds,
        at_s=at_s,
    )


def _build_evaluation_events(state: ClusterState, progress: Progress, at_s: float) -> list[Event]:
    """Return events for failed matches and promotion decisions."""
    events: list[Event] = []
    undecided = {c.sha256: c for c in progress.candidates if c.verdict is None}
    for item in state.work.rows.values():
        work = item.payload
        if item.state == "failed" and isinstance(work, EvaluationWork):
            candidate = undecided.get(work.candidate)
            if candidate is not None and candidate.match_failure is None:
                events.append(
                    MatchFailed(work.candidate, work.opponent, str(item.error or ""), at_s)
                )
    for model in state.models.for_config(progress.settings.config):
        verdict = model.verdict
        if verdict is not None and (model.sha256 in undecided or _is_new(model, progress)):
            checks = tuple((c.name, c.required, c.actual, c.passed) for c in verdict.checks)
            events.append(
                PromotionDecided(
                    candidate=model.sha256,
                    decision=verdict.decision,
                    against=verdict.against,
                    checks=checks,
                    at_s=at_s,
                    reason=str(verdict.reason),
                )
            )
    return events


def _is_new(model: Model, progress: Progress) -> bool:
    return all(candidate.sha256 != model.sha256 for candidate in progress.candidates)
