"""Puts into the words of the journal what the node of a run has decided. Pure.

The node's log is what counts; the journal is what people and programs read of it. Both survive any
kill by themselves, so whatever the journal lacks is found by comparing the two, whenever that is.
"""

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
from ringrift.node.state.models import Model
from ringrift.node.state.shards import Shard
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Item, TrainingWork
from ringrift.node.worker.jobs import UNTRAINED


def missing_events(state: ClusterState, progress: Progress, at_s: float) -> list[Event]:
    """What was decided and is not in the journal yet, in the order in which it was."""
    told = [*_shards(state, progress, at_s), *_fits(state, progress, at_s)]
    return [
        *(event for _, event in sorted(told, key=lambda each: each[0])),
        *_decisions(state, progress, at_s),
    ]


def _shards(state: ClusterState, progress: Progress, at_s: float) -> list[tuple[int, Event]]:
    """Shards that came, and those whose files are gone: these count for the node, but not here."""
    shards, told = state.shards, progress.shards
    unreadable = {sha256 for sha256, shard in shards.rows.items() if not shard.holders}
    counted = shards.totals_for(progress.settings.config).shards - len(unreadable)
    if counted == len(told) and unreadable.isdisjoint(told):
        return []
    new = [
        (shard.index, _kept(shard, at_s))
        for sha256, shard in shards.rows.items()
        if sha256 not in told and sha256 not in unreadable
    ]
    # Old ones leave the index, too, and count on.
    gone = [
        sha256
        for sha256, shard in told.items()
        if sha256 not in shards.rows and not shards.was_retired(shard.run_id, shard.first_game)
    ]
    lost = [sha256 for sha256 in told if sha256 in unreadable]
    forgotten = len(told) - len(lost) + len(new) - counted
    lost += gone[-forgotten:] if forgotten > 0 else []
    return [*((0, ShardLost(sha256, at_s)) for sha256 in lost), *new]


def _kept(shard: Shard, at_s: float) -> ShardAdded:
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


def _fits(state: ClusterState, progress: Progress, at_s: float) -> list[tuple[int, Event]]:
    """Fits that began, brought a network, or failed for good."""
    config, told = progress.settings.config, list[tuple[int, Event]]()
    known = {candidate.sha256 for candidate in progress.candidates}
    fitting = progress.training_rows is not None
    for model in state.models.for_config(config):
        if model.sha256 not in known:
            if not fitting:
                told.append((model.item, TrainingStarted(model.rows_seen, at_s)))
            told.append((model.index, _trained(model, at_s)))
            fitting = False
    fits = sorted(
        (item for item in state.work.rows.values() if isinstance(item.payload, TrainingWork)),
        key=lambda item: item.id,
    )
    if not fitting:
        return told + (_begun(fits[-1], at_s) if fits and fits[-1].live else [])
    # Where games come fast, the next one is queued before this one is seen to have failed.
    begun = next((item for item in fits if _rows_seen(item) >= (progress.training_rows or 0)), None)
    if begun is not None and not begun.live:
        reason = str(begun.error or f"training #{begun.id} was {begun.state}")
        told.append((begun.id, TrainingFailed(f"training failed: {reason}", at_s)))
    return told


def _rows_seen(item: Item) -> int:
    assert isinstance(item.payload, TrainingWork)
    return item.payload.rows_seen


def _begun(item: Item, at_s: float) -> list[tuple[int, Event]]:
    work = item.payload
    assert isinstance(work, TrainingWork)
    told: list[tuple[int, Event]] = [(item.id, TrainingStarted(work.rows_seen, at_s))]
    if work.rollback is not None and work.parent is not None:
        told.append((item.id, RolledBack(work.parent, work.rollback, at_s)))
    return told


def _trained(model: Model, at_s: float) -> TrainingFinished:
    fit = model.training
    assert fit is not None, model
    return TrainingFinished(
        sha256=model.sha256,
        state_sha256=fit.state,
        parent=model.parent,
        seen_rows=model.rows_seen,
        rows=fit.rows,
        rows_drawn=fit.rows_drawn,
        reuse=fit.reuse,
        policy_loss=fit.policy_loss,
        value_loss=fit.value_loss,
        holdout_policy_loss=fit.holdout_policy_loss,
        holdout_value_loss=fit.holdout_value_loss,
        seconds=fit.seconds,
        at_s=at_s,
    )


def _decisions(state: ClusterState, progress: Progress, at_s: float) -> list[Event]:
    """Matches that could not be played, and decisions on candidates."""
    told: list[Event] = []
    open_ones = {c.sha256: c for c in progress.candidates if c.verdict is None}
    for item in state.work.rows.values():
        work = item.payload
        if item.state == "failed" and isinstance(work, EvaluationWork):
            candidate = open_ones.get(work.candidate)
            if candidate is not None and candidate.match_failure is None:
                told.append(MatchFailed(work.candidate, work.opponent, str(item.error or ""), at_s))
    for model in state.models.for_config(progress.settings.config):
        verdict = model.verdict
        if verdict is not None and (model.sha256 in open_ones or _is_new(model, progress)):
            checks = tuple((c.name, c.required, c.actual, c.passed) for c in verdict.checks)
            told.append(
                PromotionDecided(
                    candidate=model.sha256,
                    decision=verdict.decision,
                    against=verdict.against,
                    checks=checks,
                    at_s=at_s,
                    reason=str(verdict.reason),
                )
            )
    return told


def _is_new(model: Model, progress: Progress) -> bool:
    return all(candidate.sha256 != model.sha256 for candidate in progress.candidates)
