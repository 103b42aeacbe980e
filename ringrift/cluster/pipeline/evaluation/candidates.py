"""Take each candidate from its publication to a verdict.

    published ──> tested ──> promoted or rejected
        └───────────┴──────> undecided: superseded before its test, or the test could not be played

Each title has one test at a time, and `challenges` orders its candidates. The evidence comes from a
panel (`panels`) or from ordinary matches (`uncertified`).
"""

import random
from collections.abc import Iterator
from typing import Protocol

from msgspec import UNSET

from ringrift.cluster.pipeline.evaluation.budget import find_test_deadline_ms
from ringrift.cluster.pipeline.evaluation.challenges import (
    find_challenge,
    has_conflicting_games,
    is_running,
    list_queues,
    wins_championship,
)
from ringrift.cluster.pipeline.evaluation.evaluators import EvaluatorHistory, Evaluators
from ringrift.cluster.pipeline.evaluation.matches import (
    Challenge,
    build_undecided_verdict,
    list_promotion_matches,
)
from ringrift.cluster.pipeline.evaluation.panel_timers import PanelTimers
from ringrift.cluster.pipeline.evaluation.panels import PanelSource
from ringrift.cluster.pipeline.evaluation.uncertified import UncertifiedSource
from ringrift.cluster.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.cluster.state.commands import (
    AddWork,
    CancelWork,
    Command,
    Promote,
    Reject,
    SetCpuChampion,
    StartTest,
)
from ringrift.cluster.state.models import Model, Verdict
from ringrift.cluster.state.work import MAX_PENDING
from ringrift.stats.panel.evidence import collect_evidence
from ringrift.wire.panels import MIN_PANEL_SIZE

NAME = "evaluation"


class EvidenceSource(Protocol):
    """The source of the results that decide one candidate's promotion."""

    def plan(self) -> list[Command]:
        """Return the commands that obtain the next results."""
        ...

    def decide(self) -> Verdict | None:
        """Return the verdict, or None while more results are needed."""
        ...


class CandidateLifecycle:
    """The leader's decisions about candidates. Call `observe` before each decision.

    Args:
        rng: Draws the panels' seeds and audit samples, which members must not be able to predict.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._term = 0
        self._history = EvaluatorHistory()
        self._timers = PanelTimers()

    def observe(self, evaluators: Evaluators, term: int, now: float, now_ms: int) -> Candidates:
        """Update the leader's timers, and return the decisions for the current state.

        Args:
            evaluators: The cluster state, the effective settings and what gossip reports.
            term: The Raft term. A new term restarts every timer.
            now: Monotonic seconds.
            now_ms: Unix time in milliseconds.
        """
        if term != self._term:
            self._term = term
            self._history = EvaluatorHistory()
            self._timers = PanelTimers()
        evaluators = self._history.observe(evaluators, now)
        self._timers.observe(evaluators, now)
        return Candidates(evaluators, self._timers, self._rng, now_ms)


class Candidates:
    """The decisions about every candidate in one state, one method for each controller."""

    def __init__(
        self, evaluators: Evaluators, timers: PanelTimers, rng: random.Random, now_ms: int
    ) -> None:
        self._evaluators = evaluators
        self._state = evaluators.state
        self._timers = timers
        self._rng = rng
        self._now_ms = now_ms

    def schedule_matches(self) -> list[Command]:
        """Return commands that supersede candidates and queue the uncertified matches."""
        commands: list[Command] = []
        for challenge, skipped in self._iter_tests():
            for model, reason in skipped:
                commands += self._reject(model, build_undecided_verdict(self._state, model, reason))
            commands += self._plan(challenge, UncertifiedSource)
        return self._limit_to_queue(commands)

    def lead_panels(self) -> list[Command]:
        """Return commands that open panels and advance them."""
        plans = (self._plan(challenge, PanelSource) for challenge, _ in self._iter_tests())
        return self._limit_to_queue([command for plan in plans for command in plan])

    def record_verdicts(self) -> list[Command]:
        """Return commands that record every verdict that is ready, even for paused work."""
        state = self._state
        commands: list[Command] = []
        for config in sorted(state.configs.rows):
            for model in state.models.with_verdict(config, None):
                challenge = find_challenge(state, model)
                if not is_running(state, challenge) or has_conflicting_games(state, challenge):
                    continue
                if (verdict := self._choose_source(challenge).decide()) is not None:
                    has_won = verdict.decision == "promoted"
                    commands += (
                        self._promote(challenge, verdict)
                        if has_won
                        else self._reject(model, verdict)
                    )
                    break  # A verdict can change the other title's test, so that waits for a run.
        return commands

    def _iter_tests(self) -> Iterator[tuple[Challenge | None, list[tuple[Model, str]]]]:
        """Yield each title's current or next test, and the candidates that it supersedes."""
        pipeline = self._evaluators.settings.pipeline
        unstarted = list_configs_awaiting_builtin(self._state, pipeline)
        configs = (config for config in pipeline.configs if config not in unstarted)
        for config in filter(self._state.configs.is_active, configs):
            for challengers, skipped in list_queues(self._state, config):
                if challengers and (reason := self._check_superseded(*challengers)):
                    skipped.append((challengers.pop(0).model, reason))
                if len(challengers) > 1:
                    challengers.sort(key=self._rank)
                yield next(iter(challengers), None), skipped

    def _rank(self, challenge: Challenge) -> tuple[bool, ...]:
        """Rank a running test first, then a queued one, and then those that a node can play."""
        if is_running(self._state, challenge):
            return ()
        return not self._is_queued(challenge), not self._has_evaluator(challenge)

    def _is_queued(self, challenge: Challenge) -> bool:
        return any(item.live for item, _ in list_promotion_matches(self._state, challenge.model))

    def _check_superseded(self, current: Challenge, *waiting: Challenge) -> str | None:
        """Return why a test that no node can play ends undecided, or None if it continues."""
        newer = [it for it in waiting if it.model.generation > current.model.generation]
        if not newer or not is_running(self._state, current) or self._has_evaluator(current):
            return None
        if not any(map(self._has_evaluator, newer)):
            return None
        generation = newer[-1].model.generation
        return f"superseded by generation {generation}, because no node can play its matches"

    def _has_evaluator(self, challenge: Challenge) -> bool:
        return bool(self._evaluators.list_available(challenge.model))

    def _plan(self, challenge: Challenge | None, kind: type[EvidenceSource]) -> list[Command]:
        """Advance a test if its source is of this kind, and record its title as it starts."""
        if challenge is None or not isinstance(source := self._choose_source(challenge), kind):
            return []
        has_started = is_running(self._state, challenge) or self._is_queued(challenge)
        pipeline = self._evaluators.settings.pipeline
        unreachable = self._evaluators.unreachable
        if not has_started and find_test_deadline_ms(
            self._state, challenge, pipeline, unreachable, self._now_ms
        ):
            return []
        model, title, holder = challenge
        commands = source.plan()
        is_recorded = (title, holder) in self._state.models.title_tests.get(
            model.sha256, {}
        ).items()
        if not commands or is_recorded:
            return commands
        start = StartTest(config=model.config, model=model.sha256, title=title, holder=holder)
        return [start, *commands]

    def _choose_source(self, challenge: Challenge) -> EvidenceSource:
        if self._needs_panel(challenge):
            return PanelSource(self._evaluators, challenge, self._timers, self._rng, self._now_ms)
        return UncertifiedSource(self._evaluators, challenge)

    def _needs_panel(self, challenge: Challenge) -> bool:
        model = challenge.model
        state = self._state
        mode = self._evaluators.settings.promotion.consensus
        if mode == "required" or state.panels.find_open(model.sha256) is not None:
            return True
        # A panel would discard the games of an uncertified test, so that test runs to its end.
        is_uncertified = (
            model.sha256 in state.panels.rows
            or model.sha256 in state.tallies.rows
            or self._is_queued(challenge)
        )
        if mode == "off" or is_uncertified:
            return False
        return len(self._evaluators.list_seatable(model)) >= MIN_PANEL_SIZE

    def _reject(self, model: Model, verdict: Verdict) -> list[Command]:
        panel = self._state.panels.rows.get(model.sha256)
        if panel is not None and verdict.evidence is UNSET and not verdict.checks:
            evidence = collect_evidence(panel.terms, panel.stages, panel.excluded)
            verdict = verdict.with_evidence(evidence)
        rejection = Reject(config=model.config, model=model.sha256, verdict=verdict)
        return [*self._cancel_matches(model), rejection]

    def _promote(self, challenge: Challenge, verdict: Verdict) -> list[Command]:
        """Transfer a title. The winner of the CPU title alone remains a candidate for champion."""
        state = self._state
        model = challenge.model
        commands = self._cancel_matches(model)
        if wins_championship(state, challenge):
            return [*commands, Promote(config=model.config, model=model.sha256, verdict=verdict)]
        loser = state.models.rows[challenge.holder or ""]
        if loser.copies and not model.copies:
            # It would be replaced immediately, and win again with the same games.
            return self._reject(model, build_undecided_verdict(state, model, "its file is lost"))
        commands.append(
            SetCpuChampion(
                config=model.config,
                model=model.sha256,
                previous=loser.sha256,
                reason=str(verdict.reason),
                verdict=verdict,
            )
        )
        if loser.verdict is None:
            reason = f"replaced as CPU champion by generation {model.generation}"
            commands += self._reject(loser, build_undecided_verdict(state, loser, reason))
        return commands

    def _cancel_matches(self, model: Model) -> list[Command]:
        matches = list_promotion_matches(self._state, model)
        return [CancelWork(item=item.id, by=NAME) for item, _ in matches if item.live]

    def _limit_to_queue(self, commands: list[Command]) -> list[Command]:
        """Omit the items that do not fit in the queue. A later run adds them."""
        room = MAX_PENDING["evaluation"] - self._state.work.pending_counts["evaluation"]
        items = [command for command in commands if isinstance(command, AddWork)]
        others = [command for command in commands if not isinstance(command, AddWork)]
        return [*others, *items[: max(0, room)]]
