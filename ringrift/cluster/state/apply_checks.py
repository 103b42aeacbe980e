"""Apply the results of a node's known-answer check (format 16).

A node that fails is quarantined, and its results since its last pass are withdrawn. This can be
undone: `games undrop` restores its games until they expire, a manual promotion restores a model,
and matches are played again.
"""

from collections.abc import Container, Iterator
from itertools import takewhile

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import apply_files, apply_models, apply_quarantine
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_panels import is_title_holder, spend_tests
from ringrift.cluster.state.formats import RETESTED_PROMOTIONS
from ringrift.cluster.state.members import Conduct, FailedCheck, Member
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.models import Model, Verdict
from ringrift.cluster.state.passed_checks import PassedCheck
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.titles import get_titles, list_holders
from ringrift.cluster.state.work import EvaluationWork, Item
from ringrift.wire.events import AnyEvent, CandidateReopened, CheckFailed, NodeReleased


def pass_check(tables: Tables, command: c.PassCheck, position: LogPosition) -> Effect:
    row = _find_current_boot(tables, command.node, command.boot)
    if isinstance(row, Refused):
        return Effect(row)
    failed = row.failed_check
    if failed is not None and failed.boot == command.boot:
        # An intermittent fault passes most checks, so a pass counts only after a restart.
        return Effect(Refused.of("node_in_quarantine", node=row.id))
    claims = (item.claim.index for item in tables.work.claimed_by(row.id) if item.claim)
    tables.passed_checks.rows[row.id] = PassedCheck(
        index=position.index, oldest_claim=min(claims, default=position.index), at_ms=position.at_ms
    )
    if failed is None:
        return Effect(Done.of("check_passed", node=row.id))
    assert row.conduct is not UNSET
    # The node's audit record outlasts the failed check.
    conduct = replace(row.conduct, is_quarantined=False, check=UNSET)
    tables.members.rows[row.id] = replace(row, conduct=conduct if conduct.model else UNSET)
    return Effect(Done.of("node_released", node=row.id), (NodeReleased(node=row.id),))


def fail_check(tables: Tables, command: c.FailCheck, position: LogPosition) -> Effect:
    row = _find_current_boot(tables, command.node, command.boot)
    if isinstance(row, Refused):
        return Effect(row)
    passed = tables.passed_checks.rows.get(row.id)
    since = command.started_at_index if passed is None else passed.index
    oldest_claim = since if passed is None else passed.oldest_claim
    events: list[AnyEvent] = [CheckFailed(node=row.id, error=command.error)]
    for candidate, test in sorted(tables.tallies.rows.items()):
        if any(row.id in tally.nodes for tally in test.tallies):
            spend_tests(tables, tables.models.rows[candidate].config, test.champion, 1)
    # A pass lifts the quarantine for a failed check, so that must not replace one for an offence.
    if not row.is_quarantined or row.failed_check is not None:
        earlier = row.conduct or Conduct(at_ms=position.at_ms, model=None)
        failed = FailedCheck(boot=command.boot, at_ms=position.at_ms, error=command.error)
        conduct = replace(earlier, check=failed)
        events += apply_quarantine.quarantine(tables, row, conduct, position, oldest_claim)
    for config in sorted(tables.configs.rows):
        events += _drop_games(tables, config, row.id, since, position)
        resumed = _find_suspect_training(tables, config, row.id, since)
        # Dropping the checkpoint is not enough: a node that resumed the job has saved its own.
        events += tables.work.cancel_all(resumed.values(), position.at_ms)
        # A cancelled item could be retried, and keeps the controllers from queuing its job again.
        tables.work.evict(item.id for item in resumed.values() if item.state != "completed")
        events += _reject_models(tables, config, row.id, since, resumed, position)
    if tables.parameters.current.format >= RETESTED_PROMOTIONS:
        events += _reopen_promotions(tables, row.id, since, oldest_claim, position)
    events += _reopen_rejections(tables, row.id, since, oldest_claim)
    return Effect(Done.of("node_quarantined", node=row.id), tuple(events))


def _find_current_boot(tables: Tables, node: str, boot: int) -> Member | Refused:
    row = tables.members.rows.get(node)
    if row is None or not row.is_node or row.boot != boot:
        return Refused.of("boot_not_current", node=node, boot=boot)
    return row


def _drop_games(
    tables: Tables, config: str, node: str, since: int, position: LogPosition
) -> tuple[AnyEvent, ...]:
    recent = takewhile(lambda it: it.index > since, tables.shards.newest_first(config))
    played = tuple(it.facts.sha256 for it in recent if it.maker == node and not it.imported_from)
    selection = f"played on {node} since it last passed the known-answer check"
    drop = c.DropGames(config=config, selection=selection, shards=played, by=node)
    return apply_files.drop_games(tables, drop, position).events


def _find_suspect_training(tables: Tables, config: str, node: str, since: int) -> dict[int, Item]:
    """Return the items, by ID, that build on a checkpoint that a node published after `since`."""
    return {
        item.id: item
        for item in tables.work.matching(config, "training")
        if any(author == node and index > since for author, index in item.checkpoint_authors or ())
    }


def _reject_models(
    tables: Tables,
    config: str,
    node: str,
    since: int,
    resumed: Container[int],
    position: LogPosition,
) -> tuple[AnyEvent, ...]:
    """Reject the models that a node trained and their descendants, unless they were promoted."""
    row = tables.configs.rows[config]
    titles = get_titles(tables.configs, config).values()
    champions = {it for title in titles for it in (title.holder, *title.former)}
    untested = {it for title in titles for it in title.untested}
    recent = takewhile(lambda model: model.index > since, tables.models.newest_first(config))
    rejected: set[str] = set()
    for model in reversed(list(recent)):
        has_trained = (model.maker == node and model.item != 0) or model.item in resumed
        is_suspect = has_trained or model.parent in rejected
        is_promoted = model.promoted or model.sha256 in champions
        if is_suspect and (not is_promoted or model.sha256 in untested):
            rejected.add(model.sha256)
    if not rejected:
        return ()
    reason = Message.of("trainer_failed_check", node=node)
    verdict = Verdict("rejected", row.champion, (), reason, rolled_back=True)
    return apply_models.withdraw_models(tables, config, rejected, verdict, position)


def _reopen_promotions(
    tables: Tables, node: str, since: int, oldest_claim: int, position: LogPosition
) -> Iterator[AnyEvent]:
    """Return each title that only this node vouched for to its previous holder, for a new test.

    With a second evaluator, a promotion was confirmed without any one node, so it stands.
    """
    played = apply_quarantine.list_played_matches(tables, node, oldest_claim)
    recent = {work.candidate for work in played if not work.rating}
    recent |= {model for model, test in tables.tallies.decided.items() if test.index > since}
    suspects = {model for model in recent if _list_evaluators(tables, model) == {node}}
    for config in sorted(tables.configs.rows):
        # A restored holder may owe its title to the same node.
        while holders := suspects.intersection(list_holders(tables.configs, config)):
            suspects -= holders
            reason = Message.of("node_quarantined", node=node)
            yield from apply_models.withdraw_titles(tables, config, holders, reason, position)
            for model in sorted(holders):
                _forget_test(tables, model)
                yield CandidateReopened(config=config, model=model, node=node)


def _list_evaluators(tables: Tables, candidate: str) -> set[str]:
    """Return the nodes behind a model's test, or none if an operator overruled that test."""
    model = tables.models.rows.get(candidate)
    if model is None or (model.verdict and not (model.promoted and model.verdict.checks)):
        return set()
    if (test := tables.tallies.decided.get(candidate)) is not None:
        return {node for tally in test.tallies for node in tally.nodes}
    # Tests against the baselines, and for the CPU title, leave no tallies.
    return {
        item.claim.node
        for item in tables.work.matching(model.config, "evaluation")
        if isinstance(item.payload, EvaluationWork) and item.payload.candidate == candidate
        if item.state == "completed" and item.claim is not None and not item.payload.rating
    }


def _forget_test(tables: Tables, candidate: str) -> None:
    tables.models.reopen(candidate)
    apply_quarantine.evict_cancelled_matches(tables, {candidate})
    if candidate in tables.tallies.decided:
        del tables.tallies.decided[candidate]


def _reopen_rejections(
    tables: Tables, node: str, since: int, oldest_claim: int
) -> Iterator[AnyEvent]:
    """Test the candidates again whose rejection rests on a node's games."""
    decided = tables.tallies.decided
    matches = apply_quarantine.list_played_matches(tables, node, oldest_claim)
    candidates = {work.candidate for work in matches if not work.rating}
    candidates |= {
        candidate
        for candidate, test in decided.items()
        if test.index > since and any(node in tally.nodes for tally in test.tallies)
    }
    for candidate in sorted(candidates):
        model = tables.models.rows.get(candidate)
        if model is not None and _can_reopen(tables, model):
            _forget_test(tables, candidate)
            holder = tables.configs.rows[model.config].champion
            if model.verdict and is_title_holder(tables, model.config, model.verdict.against):
                holder = model.verdict.against
            spend_tests(tables, model.config, holder, 1)
            yield CandidateReopened(config=model.config, model=candidate, node=node)


def _can_reopen(tables: Tables, model: Model) -> bool:
    verdict = model.verdict
    row = tables.configs.rows[model.config]
    return (
        verdict is not None
        and verdict.decision == "rejected"
        and verdict.against in (row.champion, *list_holders(tables.configs, model.config))
        and not model.rolled_back
        and not verdict.archived
        and bool(model.holders)
    )
