"""Lead a candidate's evaluation panel from its first stage to a verdict.

The leader chooses the members and stages and queues the tasks, but cannot choose the results: those
are agreed by the members. `ringrift.stats.panel` provides the statistics.
"""

import random
from collections.abc import Iterable
from functools import cached_property
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.evaluation import matches
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.evaluation.panel_timers import (
    PanelTimers,
    list_reachable_members,
    list_unfinished_members,
)
from ringrift.cluster.pipeline.evaluation.speeds import find_slow_evaluators
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_panels import may_take_seat
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.panels import OpenStage, Panel
from ringrift.cluster.state.work import EqualTime
from ringrift.stats.panel.audits import Finding, list_findings
from ringrift.stats.panel.evidence import collect_evidence
from ringrift.stats.panel.plan import MIN_CHAMPION_OPENINGS, list_active_members, plan_stage
from ringrift.stats.panel.verdict import assess_evidence
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.sequential import SMALL_GAIN_TEST
from ringrift.wire.job import SERVED_SEED_PREFIX, UNDECIDED_SEED_PREFIX
from ringrift.wire.panels import (
    MAX_STAGES,
    MIN_PANEL_SIZE,
    Evidence,
    PanelMember,
    Terms,
    compute_straggler_timeout_s,
)

NAME: Final = "panels"
MAX_ATTEMPTS: Final = 3
"""The number of panels after which a candidate is left undecided if consensus is required."""
UNREACHABLE_TIMEOUT_S: Final = 120.0
"""The time for which a required panel waits for its members before it is drawn again."""
FALLBACK_TIMEOUT_S: Final = 30.0
"""The time for which an optional panel waits for its members. It covers the restart of a node."""
MAX_STAGE_RESTARTS: Final = 2
"""A stage that needs more restarts lasts about as long as the members stay."""
VOTE_TIMEOUT_S: Final = 300.0
"""A vote needs no games, so this is long enough for a member to restart."""
STAGE_TIMEOUT_FACTOR: Final = 2
"""A stage's timeout relative to that of an evaluation job, which may first wait for a slot."""
GPU_TASK_GAMES: Final = 80
"""Less than a full batch, because a member that leaves loses its whole task."""
AUDIT_MEMORY_MS: Final = 7 * 86_400_000
"""A node that fails two audits within this time is quarantined."""


class PanelSource:
    """The evidence of a candidate's panel, which may not be open yet. Valid for one state."""

    def __init__(
        self,
        evaluators: Evaluators,
        challenge: matches.Challenge,
        timers: PanelTimers,
        rng: random.Random,
        now_ms: int,
    ) -> None:
        self.model = model = challenge.model
        self._challenge = challenge
        self._evaluators = evaluators
        self._state = evaluators.state
        self._settings = evaluators.settings
        self._timers = timers
        self._rng = rng
        self._now_ms = now_ms
        self._panel = self._state.panels.find_open(model.sha256)
        self._champion = challenge.holder
        self._is_required = self._settings.promotion.consensus == "required"
        # Only the panels that opened before the upgrade to format 19 use a sequential test.
        self._test = SMALL_GAIN_TEST

    def plan(self) -> list[c.Command]:
        panel = self._panel
        if panel is None:
            return self._open()
        if len(panel.terms.members) - len(panel.excluded) < panel.quorum:
            return self._abandon(panel, "too many members were excluded", panel.excluded)
        if panel.current is not None:
            return self._run_stage(panel, panel.current)
        if panel.proposal is not None:
            return self._run_vote(panel)
        return self._start_next_step(panel)

    def decide(self) -> Verdict | None:
        panel = self._panel
        if panel is None:
            if self._count_attempts() < MAX_ATTEMPTS:
                return None
            reason = "its panels repeatedly failed to finish"
            return matches.build_undecided_verdict(self._state, self.model, reason)
        if panel.proposal is not None:
            is_approved = sum(vote.approve for vote in panel.votes) >= panel.quorum
            return self._build_verdict(panel, panel.proposal) if is_approved else None
        if panel.current is not None or self._list_new_findings(panel):
            return None
        # Only the existence of a next stage matters here, so its sample may be predictable.
        if plan_stage(self._evidence, panel.stages, random.Random(0), self._test) is not None:
            return None
        verdict = self._build_verdict(panel, self._evidence)
        return None if verdict.decision == "promoted" else verdict

    @cached_property
    def _evidence(self) -> Evidence:
        assert self._panel is not None
        return collect_evidence(self._panel.terms, self._panel.stages, self._panel.excluded)

    def _build_verdict(self, panel: Panel, evidence: Evidence) -> Verdict:
        assessment = assess_evidence(evidence, self._test)
        verdict = matches.convert_assessment(assessment, panel.terms.champion)
        return verdict.with_evidence(evidence, panel.votes)

    def _count_attempts(self) -> int:
        """Count the tests that the candidate has started against the champion."""
        previous = self._state.panels.rows.get(self.model.sha256)
        panels = 0 if previous is None else previous.terms.attempt
        return panels + int(self._champion in self.model.matches)

    def _open(self) -> list[c.Command]:
        state = self._state
        model = self.model
        pipeline = self._settings.pipeline
        promotion = self._settings.promotion
        if self._count_attempts() >= MAX_ATTEMPTS:
            return []
        if len(self._evaluators.list_seatable(model)) < MIN_PANEL_SIZE:
            return []
        seed = self._draw_seed()
        nodes = self._evaluators.list_seatable(model, seed)
        # Slow and then failing nodes rank last, and are seated only to reach the minimum size.
        slow = find_slow_evaluators(state, self._now_ms)
        failing = {row.id for row in nodes if self._evaluators.is_failing(row.id)}
        nodes.sort(key=lambda row: (row.id in failing, row.id in slow))
        reliable = sum(row.id not in failing and row.id not in slow for row in nodes)
        size = max(MIN_PANEL_SIZE, min(promotion.panel_size, reliable))
        champion = state.models.rows.get(self._champion or "")
        baseline = None if champion is None else champion.matches.get(HEURISTIC)
        simulations = matches.choose_match_simulations(state, model.config, pipeline)
        terms = Terms(
            config=model.config,
            candidate=model.sha256,
            champion=self._champion,
            seed=seed,
            members=tuple(
                PanelMember(node=row.id, key=row.panel_key) for row in nodes[:size] if row.panel_key
            ),
            attempt=self._count_attempts() + 1,
            simulations=simulations,
            openings=pipeline.evaluation_openings,
            champion_baseline=None if baseline is None else baseline.histogram,
            minimum_games=promotion.minimum_games,
            minimum_openings=promotion.minimum_openings,
            distinct_share=promotion.distinct_share,
        )
        budget = matches.choose_test_simulations(state, self._challenge, pipeline)
        if budget == simulations:
            return [c.OpenPanel(terms=terms)]
        if isinstance(budget, EqualTime):
            terms = replace(
                terms, simulations=budget.candidate, champion_simulations=budget.opponent
            )
        else:
            terms = replace(terms, simulations=budget)
        return [c.OpenPanel(terms=terms, baseline_simulations=simulations)]

    def _draw_seed(self) -> str:
        """Return a seed whose prefix names the newest test and openings that all members know."""
        is_served = self._state.features.served_tests
        prefix = SERVED_SEED_PREFIX if is_served else UNDECIDED_SEED_PREFIX
        return prefix + f"{self._rng.getrandbits(128):032x}"[len(prefix) :]

    def _start_next_step(self, panel: Panel) -> list[c.Command]:
        """Refill the seats, then start the next stage or the vote."""
        terms = panel.terms
        evidence = self._evidence
        if findings := self._list_new_findings(panel):
            return [self._fail_audit(terms, finding) for finding in findings]
        on_gpu = matches.count_gpu_openings(self._state, self._challenge, GPU_TASK_GAMES)
        size = on_gpu or MIN_CHAMPION_OPENINGS
        plan = plan_stage(evidence, panel.stages, self._rng, self._test, size)
        if plan is None:
            if assess_evidence(evidence, self._test).decision != "promoted":
                return []
            return self._restore_quorum(panel) or [c.ProposePromotion(evidence=evidence)]
        active = list_active_members(evidence, panel.stages)
        vacant = [
            seat
            for seat, member in enumerate(terms.members)
            if seat not in active
            or (row := self._state.members.rows.get(member.node)) is None
            or not self._evaluators.is_healthy(row)
        ]
        if refill := self._refill(panel, vacant):
            return [refill]
        if len(active) < panel.quorum or not plan.tasks:
            return self._abandon(panel, "too few members deliver results", vacant)
        if len(panel.stages) >= MAX_STAGES:
            return self._abandon(panel, f"it has no verdict after {MAX_STAGES} stages", vacant)
        if len(list_reachable_members(self._evaluators, panel)) < panel.quorum:
            return self._restore_quorum(panel)
        failing = [it for it in vacant if self._evaluators.is_failing(terms.members[it].node)]
        if not self._is_required and len(terms.members) - len(failing) < panel.quorum:
            return self._abandon(panel, "too few members deliver results", failing)
        number = len(panel.stages)
        return [
            c.StartStage(candidate=terms.candidate, number=number, kind=plan.kind, tasks=plan.tasks)
        ]

    def _run_stage(self, panel: Panel, stage: OpenStage) -> list[c.Command]:
        """Queue a stage's tasks, or restart it if its hashgraph cannot finish."""
        terms = panel.terms
        rows = self._state.members.rows
        reachable = list_reachable_members(self._evaluators, panel)
        present = [it for it in reachable if rows[terms.members[it].node].boot == stage.boots[it]]
        # A member that forked may have filled the graph to its size limit.
        has_excluded_member = any(stage.boots[member] for member in panel.excluded)
        if len(present) < panel.quorum or has_excluded_member:
            if not self._is_required and self._timers.count_restarts(panel) >= MAX_STAGE_RESTARTS:
                absent = _list_others(panel, present)
                return self._abandon(panel, "its members keep leaving during a stage", absent)
            if len(reachable) < panel.quorum:
                return self._restore_quorum(panel)
            restart = c.StartStage(
                candidate=terms.candidate,
                number=len(panel.stages),
                kind=stage.kind,
                tasks=stage.tasks,
            )
            return [self._refill(panel, _list_others(panel, reachable)) or restart]
        if queue := self._queue_tasks(panel, stage, present):
            return queue
        return self._cancel_hopeless_tasks(panel, stage) or self._check_stage_timeouts(panel, stage)

    def _queue_tasks(self, panel: Panel, stage: OpenStage, present: list[int]) -> list[c.Command]:
        terms = panel.terms
        pipeline = self._settings.pipeline
        queued = self._state.work.find_panel_tasks(terms.config, stage.id)
        commands: list[c.Command] = []
        for number, task in enumerate(stage.tasks):
            node = terms.members[task.member].node
            if number in queued or task.member not in present:
                continue
            if self._state.members.rows[node].is_schedulable:
                work = panel.build_work(stage, number)
                factor = pipeline.timeout_factor * max(1, work.openings / terms.openings)
                commands.append(
                    matches.build_evaluation_item(terms.config, work, pipeline, factor, node)
                )
        return commands

    def _cancel_hopeless_tasks(self, panel: Panel, stage: OpenStage) -> list[c.Command]:
        """Cancel the tasks of failing and straggling members, which then report no result.

        A required panel without a spare node waits for its stragglers, because it needs them.
        """
        waited_s = self._timers.measure(panel, "stragglers")
        needed_s = self._timers.measure(panel, "stage") - waited_s
        is_late = waited_s >= compute_straggler_timeout_s(needed_s)
        unfinished = list_unfinished_members(self._state, panel, stage)
        if is_late and self._is_required:
            is_late = self._refill(panel, sorted(unfinished)) is not None

        def is_failing(node: str) -> bool:
            streak = self._state.failures.find(node, "evaluation")
            return streak is not None and streak.is_failing and streak.index > stage.id

        items = self._state.work.find_panel_tasks(panel.terms.config, stage.id)
        return [
            c.CancelWork(item=item.id, by=NAME)
            for _, item in sorted(items.items())
            if item.live and (is_late or is_failing(item.target or ""))
        ]

    def _check_stage_timeouts(self, panel: Panel, stage: OpenStage) -> list[c.Command]:
        stage_s = self._timers.measure(panel, "stage")
        waited_s = self._timers.measure(panel, "agreement")
        # The members first wait for each other, for as long as they would for a straggler.
        if waited_s >= compute_straggler_timeout_s(stage_s - waited_s) + VOTE_TIMEOUT_S:
            silent = _list_others(panel, (member for member, _ in stage.confirmations))
            return self._abandon(panel, "its members did not agree on a stage", silent)
        factor = STAGE_TIMEOUT_FACTOR * self._settings.pipeline.timeout_factor
        if stage_s >= compute_work_timeout_s("evaluation", panel.terms.config, factor):
            late = list_unfinished_members(self._state, panel, stage)
            return self._abandon(panel, "a stage timed out", late)
        return []

    def _run_vote(self, panel: Panel) -> list[c.Command]:
        approvers = [vote.member for vote in panel.votes if vote.approve]
        objectors = [vote.member for vote in panel.votes if not vote.approve]
        if len(approvers) >= panel.quorum:
            return []
        if len(objectors) > len(panel.terms.members) - panel.quorum:
            return self._abandon(panel, "its members rejected the proposal", objectors)
        if self._timers.measure(panel, "vote") >= VOTE_TIMEOUT_S:
            return self._abandon(panel, "the vote timed out", _list_others(panel, approvers))
        return self._restore_quorum(panel)

    def _restore_quorum(self, panel: Panel) -> list[c.Command]:
        """Replace the absent members if a supermajority needs them, or else wait or give up."""
        reachable = list_reachable_members(self._evaluators, panel)
        if len(reachable) >= panel.quorum:
            return []
        absent = _list_others(panel, reachable)
        refill = self._refill(panel, absent)
        if refill is not None and len(reachable) + len(refill.seats) >= panel.quorum:
            return [refill]
        waited_s = self._timers.measure(panel, "quorum")
        if self._is_required:
            # Without enough nodes for a new panel, this one keeps its stages and waits.
            can_redraw = len(self._evaluators.list_seatable(self.model)) >= MIN_PANEL_SIZE
            gives_up = can_redraw and waited_s >= UNREACHABLE_TIMEOUT_S
        else:
            gives_up = waited_s >= FALLBACK_TIMEOUT_S
        return self._abandon(panel, "too few members are reachable", absent) if gives_up else []

    def _refill(self, panel: Panel, vacant: Iterable[int]) -> c.RefillSeats | None:
        """Return the command that gives as many seats as possible to healthy nodes, if any."""
        vacant = list(vacant)
        if not vacant:
            return None
        nodes = self._evaluators.list_seatable(self.model, panel.terms.seed)
        spares = {row.id: row.panel_key for row in nodes if self._evaluators.is_healthy(row)}
        seats: list[tuple[int, str]] = []
        for seat in vacant:
            for node, key in spares.items():
                if key is not None and may_take_seat(panel, seat, node, key):
                    seats.append((seat, node))
                    del spares[node]
                    break
        if not seats:
            return None
        return c.RefillSeats(candidate=panel.terms.candidate, panel=panel.id, seats=tuple(seats))

    def _abandon(self, panel: Panel, reason: str, seats: Iterable[int]) -> list[c.Command]:
        """Close a panel because of the members in `seats`."""
        nodes = tuple(panel.terms.members[seat].node for seat in sorted(seats))
        return [
            c.AbandonPanel(
                candidate=panel.terms.candidate,
                panel=panel.id,
                reason=reason,
                nodes=nodes,
                fall_back=not self._is_required,
            )
        ]

    def _list_new_findings(self, panel: Panel) -> list[Finding]:
        findings = list_findings(panel.terms, panel.stages)
        return [finding for finding in findings if finding.member not in panel.excluded]

    def _fail_audit(self, terms: Terms, finding: Finding) -> c.FailAudit:
        rows = self._state.members.rows
        node = terms.members[finding.member].node
        auditors = (terms.members[auditor].node for auditor in finding.auditors)
        replays = ", ".join(
            f"{wins} on {rows[auditor].name if auditor in rows else auditor}"
            for auditor, wins in zip(auditors, finding.replayed_wins, strict=True)
        )
        earlier = rows[node].conduct if node in rows else UNSET
        is_repeated = (
            earlier is not UNSET
            and earlier.model is not None
            and self._now_ms - earlier.at_ms < AUDIT_MEMORY_MS
        )
        return c.FailAudit(
            candidate=terms.candidate,
            node=node,
            finding=c.truncate_reason(
                f"it reported {finding.claimed_wins} wins in {finding.games} games, but replays "
                f"gave {replays}"
            ),
            quarantine=is_repeated,
        )


def _list_others(panel: Panel, seats: Iterable[int]) -> list[int]:
    """Return the positions that are not in `seats`."""
    return sorted({*range(len(panel.terms.members))}.difference(seats))
