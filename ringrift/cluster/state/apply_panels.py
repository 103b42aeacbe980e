"""Apply commands that run evaluation panels and check their certificates."""

import hashlib
from collections.abc import Callable

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.apply_claims import is_excused
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.panels import OpenStage, Panel
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables, validate_model
from ringrift.cluster.state.tallies import DecidedTest, Tally, UncertifiedTest
from ringrift.cluster.state.titles import list_holders
from ringrift.cluster.state.work import (
    RATING_PREFIX,
    EqualTimeOutcome,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    ServedOutcome,
)
from ringrift.stats.panel.evidence import collect_evidence, list_counted
from ringrift.stats.scores import build_histogram
from ringrift.wire.events import (
    AnyEvent,
    PanelAbandoned,
    PanelFellBack,
    PanelOpened,
    PanelSeatRefilled,
    StageAgreed,
)
from ringrift.wire.panels import (
    MAX_PREDECESSORS,
    MAX_STAGES,
    Certificate,
    Evidence,
    PanelMember,
    Results,
    Stage,
    StageKind,
    Tasks,
    Terms,
)
from ringrift.wire.votes import CertificateError, is_authentic, verify_votes


def open_panel(tables: Tables, command: c.OpenPanel, position: LogPosition) -> Effect:
    terms = command.terms
    refused = validate_model(tables, terms.config, terms.candidate) or _validate_terms(
        tables, terms
    )
    if refused is not None:
        return Effect(refused)
    # Results that were reported without a panel must not count in its verdict.
    cancelled = cancel_matches(
        tables,
        terms.config,
        lambda work: work.candidate == terms.candidate and not work.rating,
        position,
    )
    tables.tallies.discard(terms.candidate)
    panel = Panel(id=position.index, terms=terms, baseline_simulations=command.baseline_simulations)
    save_panel(tables, panel)
    nodes = ", ".join(member.node for member in terms.members)
    event = PanelOpened(config=terms.config, model=terms.candidate, members=nodes)
    return Effect(Done.of("panel_updated", model=terms.candidate[:12]), (event, *cancelled))


def _validate_terms(tables: Tables, terms: Terms) -> Refused | None:
    model = terms.candidate[:12]
    if tables.models.rows[terms.candidate].verdict is not None:
        return Refused.of("verdict_exists", model=model)
    if tables.panels.find_open(terms.candidate) is not None:
        return Refused.of("panel_in_progress", model=model)
    if not is_title_holder(tables, terms.config, terms.champion):
        return Refused.of("verdict_outdated", model=model)
    keys = [member.key for member in terms.members]
    for member in terms.members:
        row = tables.members.rows.get(member.node)
        is_eligible = row is not None and row.is_schedulable and row.panel_key == member.key
        if not is_eligible or keys.count(member.key) > 1:
            return Refused.of("panel_member_invalid", node=member.node)
    return None


def start_stage(tables: Tables, command: c.StartStage, position: LogPosition) -> Effect:
    panel = tables.panels.find_open(command.candidate)
    if panel is None or len(panel.stages) != command.number or command.number >= MAX_STAGES:
        return Effect(_build_outdated_refusal(command.candidate))
    members = panel.terms.members
    if any(task.member >= len(members) for task in command.tasks):
        return Effect(_build_outdated_refusal(command.candidate))
    cancelled = _begin_stage(tables, panel, command.kind, command.tasks, position)
    return Effect(Done.of("panel_updated", model=command.candidate[:12]), cancelled)


def _begin_stage(
    tables: Tables, panel: Panel, kind: StageKind, tasks: Tasks, position: LogPosition
) -> tuple[AnyEvent, ...]:
    cancelled = _cancel_tasks(tables, panel, position)
    rows = (tables.members.rows.get(member.node) for member in panel.terms.members)
    boots = tuple(
        row.boot if row is not None and row.is_node and at not in panel.excluded else 0
        for at, row in enumerate(rows)
    )
    stage = OpenStage(position.index, kind, tasks, boots)
    tables.panels.put(replace(panel, current=stage, proposal=None, votes=()))
    return cancelled


def refill_seats(tables: Tables, command: c.RefillSeats, position: LogPosition) -> Effect:
    panel = tables.panels.find_open(command.candidate)
    if panel is None or panel.id != command.panel:
        return Effect(_build_outdated_refusal(command.candidate))
    events: list[AnyEvent] = []
    for seat, node in command.seats:
        row = tables.members.rows.get(node)
        key = row.panel_key if row is not None and row.is_schedulable else None
        if key is None or not may_take_seat(panel, seat, node, key):
            return Effect(Refused.of("panel_member_invalid", node=node))
        terms = panel.terms
        events.append(
            PanelSeatRefilled(
                config=terms.config,
                model=terms.candidate,
                node=node,
                replaced=terms.members[seat].node,
            )
        )
        member = PanelMember(
            node=node,
            key=key,
            first_stage=len(panel.stages),
            predecessors=_list_predecessors(panel, seat, node),
        )
        members = (*terms.members[:seat], member, *terms.members[seat + 1 :])
        panel = replace(panel, terms=replace(terms, members=members), proposal=None, votes=())
    if panel.current is None:
        tables.panels.put(panel)
    else:
        # The tasks stay the same, so that leaving cannot redraw an unfavorable audit sample.
        events += _begin_stage(tables, panel, panel.current.kind, panel.current.tasks, position)
    return Effect(Done.of("panel_updated", model=command.candidate[:12]), tuple(events))


def may_take_seat(panel: Panel, seat: int, node: str, key: str) -> bool:
    """Return whether a node may replace a member.

    The statistics tolerate a number of dishonest seats, so no node may contribute to two.
    """
    terms = panel.terms
    return (
        seat < len(terms.members)
        and seat not in panel.excluded
        and terms.find_seat(node) in (None, seat)
        and all(node != member.node and key != member.key for member in terms.members)
        and len(_list_predecessors(panel, seat, node)) <= MAX_PREDECESSORS
    )


def _list_predecessors(panel: Panel, seat: int, successor: str) -> tuple[str, ...]:
    member = panel.terms.members[seat]
    has_served = (member.first_stage or 0) < len(panel.stages)
    holders = member.holders if has_served else member.predecessors or ()
    return tuple(node for node in holders if node != successor)


def validate_task(tables: Tables, command: c.AddWork, work: EvaluationWork) -> Refused | None:
    """Return a refusal unless an item is exactly a task of an open stage that has no item yet."""
    assert work.task is not UNSET
    panel = tables.panels.find_open(work.candidate)
    stage = None if panel is None else panel.current
    if panel is None or stage is None or work.task.number >= len(stage.tasks):
        return _build_outdated_refusal(work.candidate)
    assignee = panel.terms.members[stage.tasks[work.task.number].member].node
    expected = panel.build_work(stage, work.task.number)
    if (work, command.target) != (expected, assignee):
        return _build_outdated_refusal(work.candidate)
    item = tables.work.find_panel_tasks(command.config, stage.id).get(work.task.number)
    return None if item is None else Refused.of("match_in_progress", item=item.id)


def confirm_stage(tables: Tables, command: c.ConfirmStage, position: LogPosition) -> Effect:
    """Count a member's confirmation, and record the results once a supermajority agrees."""
    panel = tables.panels.find_open(command.candidate)
    stage = None if panel is None else panel.current
    if panel is None or stage is None or stage.id != command.stage:
        return Effect(_build_outdated_refusal(command.candidate))
    terms, member = panel.terms, panel.terms.find_position(command.node)
    if member is None or member in panel.excluded or not stage.boots[member]:
        return Effect(Refused.of("panel_member_invalid", node=command.node))
    if len(command.results) != len(stage.tasks) or not all(
        result is None or result.fits(task, terms)
        for task, result in zip(stage.tasks, command.results, strict=True)
    ):
        return Effect(Refused.of("task_result_invalid"))
    digest = hashlib.sha256(formats.encode(command.results)).digest()
    confirmations = {member: digest} | dict(stage.confirmations)
    done = Done.of("panel_updated", model=command.candidate[:12])
    if list(confirmations.values()).count(digest) < panel.quorum:
        stage = replace(stage, confirmations=tuple(sorted(confirmations.items())))
        tables.panels.put(replace(panel, current=stage))
        return Effect(done)
    cancelled = _cancel_tasks(tables, panel, position)
    _record_deliveries(tables, terms, stage, command.results, position)
    agreed = Stage(stage.kind, stage.tasks, command.results)
    save_panel(tables, replace(panel, stages=(*panel.stages, agreed), current=None))
    event = StageAgreed(
        config=terms.config,
        model=terms.candidate,
        kind=stage.kind,
        games=sum(len(result.wins) for result in command.results if result is not None),
        missing=command.results.count(None),
    )
    return Effect(done, (event, *cancelled))


def _record_deliveries(
    tables: Tables, terms: Terms, stage: OpenStage, results: Results, position: LogPosition
) -> None:
    """End the failure streaks of the members that delivered, and extend those of the others."""
    outcomes = list(zip(stage.tasks, results, strict=True))
    missed = {task.member for task, result in outcomes if result is None}
    for member in sorted({task.member for task in stage.tasks}):
        row = tables.members.rows.get(terms.members[member].node)
        if row is None or not row.is_schedulable or row.boot != stage.boots[member]:
            continue
        if member in missed and _was_kept_from_tasks(tables, terms, stage, row):
            continue
        if member in missed:
            # A job's own error explains more than the missing result does.
            streak = tables.failures.find(row.id, "evaluation")
            error = Message.of("stage_missed") if streak is None else streak.error
            tables.failures.record(row.id, "evaluation", error, position.index, position.at_ms)
        else:
            tables.failures.clear(row.id, "evaluation")


def _was_kept_from_tasks(tables: Tables, terms: Terms, stage: OpenStage, row: Member) -> bool:
    """Return whether a member missed a stage only because it could not claim its tasks."""
    items = tables.work.find_panel_tasks(terms.config, stage.id).values()
    unfinished = [item for item in items if item.target == row.id and item.state != "completed"]
    return bool(unfinished) and all(
        not item.attempts and is_excused(tables, row, item) for item in unfinished
    )


def save_panel(tables: Tables, panel: Panel) -> None:
    """Store a panel, and make its counted results the candidate's promotion matches."""
    tables.panels.put(panel)
    terms = panel.terms
    model = tables.models.rows[terms.candidate]
    matches = {key: match for key, match in model.matches.items() if key.startswith(RATING_PREFIX)}
    for stage in panel.stages:
        for task, result in zip(stage.tasks, stage.results, strict=True):
            if stage.kind != "match" or result is None or task.member in panel.excluded:
                continue
            outcome = _choose_outcome_type(terms, task.opponent)(
                build_histogram(result.count_block_wins(terms.seats), terms.seats),
                result.distinct_openings,
                result.distinct_games,
                float(result.seconds),
                early=task.opponent == terms.champion,
            )
            before = matches.get(task.opponent)
            matches[task.opponent] = outcome if before is None else before.plus(outcome)
    tables.models.rows[terms.candidate] = replace(model, matches=matches)


def _choose_outcome_type(terms: Terms, opponent: str) -> type[EvaluationOutcome]:
    if opponent != terms.champion:
        return EvaluationOutcome
    if terms.champion_simulations:
        return EqualTimeOutcome
    return ServedOutcome if terms.is_served else EvaluationOutcome


def propose_promotion(tables: Tables, command: c.ProposePromotion, position: LogPosition) -> Effect:
    evidence = command.evidence
    candidate = evidence.terms.candidate
    panel = tables.panels.find_open(candidate)
    if panel is None or panel.current is not None or panel.proposal is not None:
        return Effect(_build_outdated_refusal(candidate))
    if (evidence.terms, evidence.excluded) != (panel.terms, panel.excluded):
        return Effect(_build_outdated_refusal(candidate))
    tables.panels.put(replace(panel, proposal=evidence))
    return Effect(Done.of("panel_updated", model=candidate[:12]))


def cast_vote(tables: Tables, command: c.CastVote, position: LogPosition) -> Effect:
    panel, vote = tables.panels.find_open(command.candidate), command.vote
    if panel is None or panel.proposal is None:
        return Effect(_build_outdated_refusal(command.candidate))
    if vote.member in panel.excluded or not is_authentic(panel.proposal, vote):
        return Effect(Refused.of("vote_invalid", model=command.candidate[:12]))
    if all(other.member != vote.member for other in panel.votes):
        tables.panels.put(replace(panel, votes=(*panel.votes, vote)))
    return Effect(Done.of("panel_updated", model=command.candidate[:12]))


def validate_certificate(tables: Tables, candidate: str, verdict: Verdict) -> Refused | None:
    """Return a refusal unless a promotion has the certificate that its panel requires.

    The panel's keys were checked against the member table when it opened. A member that has been
    revoked or quarantined since then no longer counts.
    """
    panel, evidence = tables.panels.find_open(candidate), verdict.evidence
    if panel is None and evidence is UNSET:
        return None
    if panel is None or not evidence or evidence != panel.proposal:
        return Refused.of("certificate_invalid", model=candidate[:12])
    try:
        verify_votes(Certificate(evidence=evidence, votes=verdict.votes or ()))
    except CertificateError:
        return Refused.of("certificate_invalid", model=candidate[:12])
    return None


def abandon_panel(tables: Tables, command: c.AbandonPanel, position: LogPosition) -> Effect:
    panel = tables.panels.find_open(command.candidate)
    if panel is None or panel.id != command.panel:
        return Effect(_build_outdated_refusal(command.candidate))
    cancelled = _cancel_tasks(tables, panel, position)
    if tables.parameters.current.format >= formats.PANEL_REFILLS:
        _record_abandonment(tables, panel.terms, command, position)
    if command.fall_back:
        _fall_back(tables, panel)
    else:
        save_panel(tables, Panel(id=panel.id, terms=panel.terms, is_open=False))
    event_type = PanelFellBack if command.fall_back else PanelAbandoned
    event = event_type(config=panel.terms.config, model=command.candidate, reason=command.reason)
    return Effect(Done.of("panel_updated", model=command.candidate[:12]), (event, *cancelled))


def _record_abandonment(
    tables: Tables, terms: Terms, command: c.AbandonPanel, position: LogPosition
) -> None:
    spend_tests(tables, terms.config, terms.champion, terms.attempt if command.fall_back else 0)
    row = tables.panels.find_abandonments(terms.config, terms.champion)
    tables.panels.abandonments[terms.config] = replace(
        row,
        count=row.count + 1,
        at_ms=position.at_ms,
        reason=command.reason,
        nodes=command.nodes or (),
    )


def spend_tests(tables: Tables, config: str, holder: str | None, tests: int) -> None:
    """Record tests that have no verdict, for the error budget of the formats before 19."""
    if tables.parameters.current.format >= formats.SERVED_TESTS:
        return
    panels = tables.panels
    row = panels.find_abandonments(config, holder)
    others: dict[str, int] = {}
    if tables.parameters.current.format >= formats.TITLES:
        for other in list_holders(tables.configs, config):
            if other != holder and (spent := panels.count_spent_tests(config, other)):
                others[other] = spent
    panels.abandonments[config] = replace(
        row,
        champion=holder,
        spent_tests=panels.count_spent_tests(config, holder) + tests,
        other_spent_tests=others or UNSET,
    )


def is_title_holder(tables: Tables, config: str, model: str | None) -> bool:
    """Return whether a panel may test against `model`, which is None before the first champion."""
    has_cpu_panels = tables.parameters.current.format >= formats.TITLES
    is_champion = model == tables.configs.rows[config].champion
    return is_champion or (has_cpu_panels and model in list_holders(tables.configs, config))


def _fall_back(tables: Tables, panel: Panel) -> None:
    """Replace a panel with an uncertified test that has one tally for each seat."""
    terms = panel.terms
    tallies = collect_tallies(tables, terms.candidate)
    del tables.panels.rows[terms.candidate]
    tables.tallies.rows[terms.candidate] = UncertifiedTest(terms.champion, tallies, True)
    # A baseline match cannot be continued outside the panel, so an incomplete one starts again.
    model = tables.models.rows[terms.candidate]
    matches = {
        key: match
        for key, match in model.matches.items()
        if key == terms.champion
        or key.startswith(RATING_PREFIX)
        or sum(match.histogram) >= terms.openings
    }
    tables.models.rows[terms.candidate] = replace(model, matches=matches)


def collect_tallies(tables: Tables, candidate: str) -> tuple[Tally, ...]:
    """Return each evaluator's results against the champion, with or without a panel."""
    panel = tables.panels.find_open(candidate)
    if panel is None:
        return tables.tallies.list_tallies(candidate)
    return tally_evidence(collect_evidence(panel.terms, panel.stages, panel.excluded))


def tally_evidence(evidence: Evidence) -> tuple[Tally, ...]:
    """Return one tally for each seat whose results against the champion count."""
    terms = evidence.terms
    return tuple(
        Tally(terms.members[totals.member].holders, totals.histogram)
        for totals in list_counted(evidence, terms.champion)
    )


def keep_tallies(tables: Tables, candidate: str, verdict: Verdict, position: LogPosition) -> None:
    """Keep the tallies behind a verdict, before `remove_obsolete_tests` removes the test."""
    if tables.parameters.current.format < formats.DECIDED_TALLIES:
        return
    if tallies := collect_tallies(tables, candidate):
        tables.tallies.keep(candidate, DecidedTest(position.index, verdict.against, tallies))


def exclude_member(tables: Tables, panel: Panel, member: int) -> None:
    """Discard a member's results. A proposal that relied on them is withdrawn."""
    if member not in panel.excluded:
        excluded = tuple(sorted((*panel.excluded, member)))
        save_panel(tables, replace(panel, excluded=excluded, proposal=None, votes=()))


def exclude_node(tables: Tables, node: str) -> None:
    """Discard a node's results in every open panel."""
    for panel in tables.panels.iter_open():
        if (member := panel.terms.find_seat(node)) is not None:
            exclude_member(tables, panel, member)


def remove_obsolete_tests(
    tables: Tables, config: str, position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Remove the panels and tallies whose candidate has a verdict or whose champion has changed."""
    events: list[AnyEvent] = []
    holders = (tables.configs.rows[config].champion, *list_holders(tables.configs, config))
    for candidate, panel in sorted(tables.panels.rows.items()):
        is_decided = tables.models.rows[candidate].verdict is not None
        is_current = is_title_holder(tables, config, panel.terms.champion)
        if panel.terms.config == config and (is_decided or not is_current):
            events += _cancel_tasks(tables, panel, position)
            del tables.panels.rows[candidate]
            verdict = tables.models.rows[candidate].verdict
            if (
                panel.is_open
                and verdict
                and verdict.decision != "undecided"
                and verdict.evidence is not UNSET
            ):
                end_abandonments(tables, config)
    for candidate, test in sorted(tables.tallies.rows.items()):
        model = tables.models.rows[candidate]
        is_current = test.champion in holders
        if model.config == config and (model.verdict is not None or not is_current):
            tables.tallies.discard(candidate)
    return tuple(events)


def end_abandonments(tables: Tables, config: str) -> None:
    """Restart a configuration's count of abandoned panels, because one has reached a verdict."""
    if (row := tables.panels.abandonments.get(config)) is not None:
        tables.panels.abandonments[config] = replace(row, count=0)


def cancel_matches(
    tables: Tables, config: str, matches: Callable[[EvaluationWork], bool], position: LogPosition
) -> tuple[AnyEvent, ...]:
    """Cancel a configuration's unfinished evaluation items that satisfy a condition."""

    def is_selected(item: Item) -> bool:
        return isinstance(item.payload, EvaluationWork) and matches(item.payload)

    live = tables.work.live(config, "evaluation")
    return tables.work.cancel_all(filter(is_selected, live), position.at_ms)


def _cancel_tasks(tables: Tables, panel: Panel, position: LogPosition) -> tuple[AnyEvent, ...]:
    terms = panel.terms
    return cancel_matches(
        tables,
        terms.config,
        lambda work: work.candidate == terms.candidate and work.task is not UNSET,
        position,
    )


def _build_outdated_refusal(candidate: str) -> Refused:
    return Refused.of("panel_outdated", model=candidate[:12])
