"""Lead evaluation panels from their first stage to a verdict.

The leader chooses the stages and queues their tasks, but cannot choose the results: those are
agreed by the members. `ringrift.train.stats.panel` provides the statistics.
"""

import random
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

from msgspec import UNSET

from ringrift.node.pipeline import evaluation
from ringrift.node.pipeline.expiry import TimeoutTracker, compute_work_timeout_s
from ringrift.node.pipeline.panel_members import (
    draw_members,
    find_panel_candidates,
    list_evaluators,
)
from ringrift.node.runtime.settings import Settings
from ringrift.node.state import commands as c
from ringrift.node.state.models import Model
from ringrift.node.state.panels import OpenStage, Panel
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAX_PENDING, EvaluationWork
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.panel.audits import Finding, list_findings
from ringrift.train.stats.panel.evidence import collect_evidence
from ringrift.train.stats.panel.plan import list_active_members, plan_stage
from ringrift.train.stats.panel.verdict import (
    assess_evidence,
    favours_candidate,
    find_next_opponent,
)
from ringrift.wire.panels import MAX_STAGES, MIN_PANEL_SIZE, Evidence, Terms

NAME: Final = "panels"
MAX_ATTEMPTS: Final = 3
"""The number of tests after which a candidate is left undecided."""
UNREACHABLE_TIMEOUT_S: Final = 120.0
"""The time for which a panel waits for a supermajority of its members to return."""
VOTE_TIMEOUT_S: Final = 300.0
STAGE_TIMEOUT_FACTOR: Final = 2
"""A stage's timeout relative to that of an evaluation job, which may first wait for a slot."""
AUDIT_MEMORY_MS: Final = 7 * 86_400_000
"""A node that fails two audits within this time is quarantined."""


class PanelController:
    """The leader's panel decisions, with timers for the panels that make no progress.

    Args:
        rng: Draws seeds and audit samples, which members must not be able to predict.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._timers = TimeoutTracker[tuple[str, int, str]]()

    def decide(
        self,
        state: ClusterState,
        settings: Settings,
        unreachable: AbstractSet[str],
        blocked: AbstractSet[str],
        now: float,
        now_ms: int,
    ) -> list[c.Command]:
        """Return the next commands for every candidate that requires a panel.

        Args:
            state: The cluster state.
            settings: The effective settings.
            unreachable: The nodes that gossip considers dead.
            blocked: The nodes that currently decline evaluation work.
            now: Monotonic seconds.
            now_ms: Unix time in milliseconds.
        """
        planner = _Planner(state, settings, unreachable, blocked, now_ms, self._rng)
        if overdue := self._timers.overdue(dict(planner.list_timeouts()), now):
            return [_abandon(state.panels.rows[model], reason) for model, _, reason in overdue[:1]]
        candidates = find_panel_candidates(state, settings, unreachable)
        commands = [
            command
            for config in filter(state.configs.is_active, settings.pipeline.configs)
            for group in (evaluation.group_candidates(state, config) if candidates else ())
            if group[0].sha256 in candidates
            for command in planner.plan_track(group)
        ]
        room = MAX_PENDING["evaluation"] - state.work.pending_counts["evaluation"]
        items = [command for command in commands if isinstance(command, c.AddWork)]
        return [it for it in commands if not isinstance(it, c.AddWork)] + items[: max(0, room)]


@dataclass(frozen=True, slots=True)
class _Planner:
    state: ClusterState
    settings: Settings
    unreachable: AbstractSet[str]
    blocked: AbstractSet[str]
    now_ms: int
    rng: random.Random

    def list_timeouts(self) -> Iterator[tuple[tuple[str, int, str], float]]:
        """Yield ((candidate, step, reason to abandon), timeout) for each running timer."""
        factor = STAGE_TIMEOUT_FACTOR * self.settings.pipeline.timeout_factor
        for panel in self.state.panels.iter_open():
            candidate, config = panel.terms.candidate, panel.terms.config
            if not self.state.configs.is_active(config):
                continue
            if len(self._list_reachable(panel)) < panel.quorum:
                yield (candidate, panel.id, "too few members are reachable"), UNREACHABLE_TIMEOUT_S
            elif panel.current is not None:
                timeout_s = compute_work_timeout_s("evaluation", config, factor)
                yield (candidate, panel.current.id, "a stage timed out"), timeout_s
            elif panel.proposal is not None:
                yield (candidate, panel.id, "the vote timed out"), VOTE_TIMEOUT_S

    def plan_track(self, candidates: Sequence[Model]) -> list[c.Command]:
        """Advance a track's oldest candidate that a newer one does not supersede."""
        *older, newest = candidates
        commands: list[c.Command] = []
        current: Model | None = None
        for model in older:
            if (when := self._check_superseded(model)) is None:
                current = current or model
            else:
                reason = f"superseded by generation {newest.generation} {when}"
                commands += evaluation.abandon_candidate(self.state, model, reason)
        model = current or newest
        panel = self.state.panels.find_open(model.sha256)
        return commands + (self._open(model) if panel is None else self._advance(model, panel))

    def _check_superseded(self, model: Model) -> str | None:
        panel = self.state.panels.find_open(model.sha256)
        if panel is None:
            return "before evaluation" if model.imported is UNSET else None
        if panel.current is not None or panel.terms.champion is None:
            return None
        evidence = collect_evidence(panel.terms, panel.stages, panel.excluded)
        if (
            find_next_opponent(evidence) != panel.terms.champion
            or favours_candidate(evidence)
            or evaluation.count_superseded(self.state, model) >= rules.MAX_SUPERSEDED
        ):
            return None
        games = panel.terms.seats * sum(sum(totals.histogram) for totals in evidence.matches)
        return f"after {games} games"

    def _open(self, model: Model) -> list[c.Command]:
        state, pipeline, promotion = self.state, self.settings.pipeline, self.settings.promotion
        champion, previous = (
            state.configs.rows[model.config].champion,
            state.panels.rows.get(model.sha256),
        )
        restarts = int(champion in model.matches)
        attempt = 1 + restarts + (0 if previous is None else previous.terms.attempt)
        if attempt > MAX_ATTEMPTS:
            return evaluation.abandon_candidate(
                state, model, "its panels repeatedly failed to finish"
            )
        evaluators = list_evaluators(state, model, self.settings, self.unreachable)
        if len(evaluators) < MIN_PANEL_SIZE or not evaluation.may_start_match(
            state, model, pipeline
        ):
            return []
        seed = f"{self.rng.getrandbits(128):032x}"
        baseline = state.models.rows[champion].matches.get(rules.HEURISTIC) if champion else None
        terms = Terms(
            config=model.config,
            candidate=model.sha256,
            champion=champion,
            seed=seed,
            members=draw_members(evaluators, self.blocked, seed, promotion.panel_size),
            attempt=attempt,
            error=evaluation.build_champion_test(state, model, restarts).error,
            simulations=evaluation.choose_match_simulations(state, model.config, pipeline),
            openings=pipeline.evaluation_openings,
            champion_baseline=None if baseline is None else baseline.histogram,
            minimum_games=promotion.minimum_games,
            minimum_openings=promotion.minimum_openings,
            distinct_share=promotion.distinct_share,
        )
        return [c.OpenPanel(terms=terms)]

    def _advance(self, model: Model, panel: Panel) -> list[c.Command]:
        terms, members = panel.terms, len(panel.terms.members)
        if members - len(panel.excluded) < panel.quorum:
            return [_abandon(panel, "too many members were excluded")]
        if panel.current is not None:
            return self._run_stage(panel, panel.current)
        if panel.proposal is not None:
            if sum(vote.approve for vote in panel.votes) >= panel.quorum:
                return [_build_verdict_command(panel, panel.proposal)]
            is_lost = sum(not vote.approve for vote in panel.votes) > members - panel.quorum
            return [_abandon(panel, "its members rejected the proposal")] if is_lost else []
        findings = list_findings(terms, panel.stages)
        if new := [finding for finding in findings if finding.member not in panel.excluded]:
            return [self._fail_audit(terms, finding) for finding in new]
        evidence = collect_evidence(terms, panel.stages, panel.excluded)
        if len(list_active_members(evidence, panel.stages)) < panel.quorum:
            return [_abandon(panel, "too few members deliver results")]
        plan = plan_stage(evidence, panel.stages, self.rng)
        if plan is None:
            if assess_evidence(evidence).decision == "promoted":
                return [c.ProposePromotion(evidence=evidence)]
            return [_build_verdict_command(panel, evidence)]
        if len(panel.stages) >= MAX_STAGES:
            return [_abandon(panel, f"it has no verdict after {MAX_STAGES} stages")]
        is_budgeted = bool(panel.stages) and find_next_opponent(evidence) == (terms.champion or "")
        may_start = not is_budgeted or evaluation.may_start_match(
            self.state, model, self.settings.pipeline
        )
        if not may_start or len(self._list_reachable(panel)) < panel.quorum:
            return []
        number = len(panel.stages)
        return [
            c.StartStage(candidate=model.sha256, number=number, kind=plan.kind, tasks=plan.tasks)
        ]

    def _run_stage(self, panel: Panel, stage: OpenStage) -> list[c.Command]:
        """Queue a stage's tasks, or restart it if its hashgraph cannot finish."""
        terms, rows, pipeline = panel.terms, self.state.members.rows, self.settings.pipeline
        reachable = self._list_reachable(panel)
        present = [m for m in reachable if rows[terms.members[m].node].boot == stage.boots[m]]
        # A member that forked may have filled the graph to its size limit.
        has_excluded_member = any(stage.boots[member] for member in panel.excluded)
        if len(reachable) >= panel.quorum and (len(present) < panel.quorum or has_excluded_member):
            number = len(panel.stages)
            return [
                c.StartStage(
                    candidate=terms.candidate, number=number, kind=stage.kind, tasks=stage.tasks
                )
            ]
        queued = self.state.work.find_panel_tasks(terms.config, stage.id)
        commands: list[c.Command] = []
        for number, task in enumerate(stage.tasks):
            node = terms.members[task.member].node
            if number not in queued and task.member in present and rows[node].is_schedulable:
                work = EvaluationWork.for_task(terms, stage.id, number, stage.tasks)
                factor = pipeline.timeout_factor * max(1, work.openings / terms.openings)
                commands.append(
                    evaluation.build_evaluation_item(terms.config, work, pipeline, factor, node)
                )
        return commands

    def _list_reachable(self, panel: Panel) -> list[int]:
        """Return the positions of the members that can take part in consensus."""
        return [
            at
            for at, member in enumerate(panel.terms.members)
            if at not in panel.excluded
            and member.node not in self.unreachable
            and (row := self.state.members.rows.get(member.node)) is not None
            and row.is_node
        ]

    def _fail_audit(self, terms: Terms, finding: Finding) -> c.FailAudit:
        rows, node = self.state.members.rows, terms.members[finding.member].node
        auditors = (terms.members[auditor].node for auditor in finding.auditors)
        replays = ", ".join(
            f"{wins} on {rows[auditor].name if auditor in rows else auditor}"
            for auditor, wins in zip(auditors, finding.replayed_wins, strict=True)
        )
        earlier = rows[node].conduct if node in rows else UNSET
        return c.FailAudit(
            candidate=terms.candidate,
            node=node,
            finding=c.truncate_reason(
                f"it reported {finding.claimed_wins} wins in {finding.games} games, but replays "
                f"gave {replays}"
            ),
            quarantine=earlier is not UNSET and self.now_ms - earlier.at_ms < AUDIT_MEMORY_MS,
        )


def _abandon(panel: Panel, reason: str) -> c.AbandonPanel:
    return c.AbandonPanel(candidate=panel.terms.candidate, panel=panel.id, reason=reason)


def _build_verdict_command(panel: Panel, evidence: Evidence) -> c.Promote | c.Reject:
    terms = panel.terms
    verdict = evaluation.convert_assessment(assess_evidence(evidence), terms.champion)
    verdict = verdict.with_evidence(evidence, panel.votes)
    command = c.Promote if verdict.decision == "promoted" else c.Reject
    return command(config=terms.config, model=terms.candidate, verdict=verdict)
