"""Take each candidate from its publication to a verdict.

    published ──> tested ──> promoted or rejected
        └───────────┴──────> undecided: superseded, or its test could not finish

Each track tests one candidate at a time, or two while the test of a GPU model is long. The evidence
comes from a panel (`panels`) or from ordinary matches (`uncertified`). `_check_superseded` has the
two rules by which a newer candidate replaces an older one.
"""

import random
from collections.abc import Iterator
from typing import NamedTuple, Protocol

from msgspec import UNSET

from ringrift.node.pipeline.cluster.tracks import find_track, is_gpu_model
from ringrift.node.pipeline.evaluation.budget import is_likely_winner
from ringrift.node.pipeline.evaluation.evaluators import EvaluatorHistory, Evaluators
from ringrift.node.pipeline.evaluation.matches import (
    build_undecided_verdict,
    find_cpu_opponent,
    find_opponent,
    list_promotion_matches,
)
from ringrift.node.pipeline.evaluation.panel_timers import PanelTimers
from ringrift.node.pipeline.evaluation.panels import PanelSource
from ringrift.node.pipeline.evaluation.uncertified import UncertifiedSource
from ringrift.node.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.node.state.commands import (
    AddWork,
    CancelWork,
    Command,
    Promote,
    Reject,
    SetCpuChampion,
)
from ringrift.node.state.models import Model, Verdict
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAX_PENDING
from ringrift.train.stats.panel.evidence import collect_evidence
from ringrift.wire.panels import MIN_PANEL_SIZE

NAME = "evaluation"
SUPERSEDING_GROWTH = 1.5
"""The factor in training samples by which a test is outdated. It is worth about 50 Elo."""
LONG_TEST_GAMES = 800
"""A test that is undecided after this many games has found less than 50 Elo."""


class EvidenceSource(Protocol):
    """The source of the results that decide one candidate's promotion."""

    model: Model

    def count_undecided_games(self) -> int:
        """Return the games of the test against the champion, or 0 unless it needs more."""
        ...

    def plan(self) -> list[Command]:
        """Return the commands that obtain the next results."""
        ...

    def decide(self) -> Verdict | None:
        """Return the verdict, or None while more results are needed."""
        ...


class _Track(NamedTuple):
    """A current test of a track, and the older candidates that it supersedes with the reasons."""

    source: EvidenceSource
    superseded: list[tuple[Model, str]]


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

    def observe(self, evaluators: Evaluators, term: int, now: float, now_ms: int) -> "Candidates":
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
        for source, superseded in self._iter_active_tracks():
            for model, reason in superseded:
                commands += self._record(model, build_undecided_verdict(self._state, model, reason))
            if isinstance(source, UncertifiedSource):
                commands += source.plan()
        return self._limit_to_queue(commands)

    def lead_panels(self) -> list[Command]:
        """Return commands that open panels and advance them."""
        sources = (track.source for track in self._iter_active_tracks())
        panels = (source for source in sources if isinstance(source, PanelSource))
        return self._limit_to_queue([command for source in panels for command in source.plan()])

    def record_verdicts(self) -> list[Command]:
        """Return commands that record every verdict that is ready, even for paused work."""
        commands: list[Command] = []
        for config in sorted(self._state.configs.rows):
            for model in self._state.models.with_verdict(config, None):
                if self._has_started(model) and (verdict := self._choose_source(model).decide()):
                    commands += self._record(model, verdict)
        return commands

    def _iter_active_tracks(self) -> Iterator[_Track]:
        pipeline = self._evaluators.settings.pipeline
        unstarted = list_configs_awaiting_builtin(self._state, pipeline)
        configs = (config for config in pipeline.configs if config not in unstarted)
        for config in filter(self._state.configs.is_active, configs):
            for *older, newest in group_candidates(self._state, config):
                sources: list[EvidenceSource] = []
                superseded: list[tuple[Model, str]] = []
                for model in older:
                    if (when := self._check_superseded(model, newest)) is not None:
                        reason = f"superseded by generation {newest.generation} {when}"
                        superseded.append((model, reason))
                    else:
                        sources.append(self._choose_source(model))
                first, *waiting = *sources, self._choose_source(newest)
                yield _Track(first, superseded)
                if waiting and _allows_second_test(self._state, first):
                    yield _Track(waiting[0], [])

    def _check_superseded(self, model: Model, newest: Model) -> str | None:
        """Return the point at which a newer candidate ends a test, or None if it continues.

        1. A trained candidate has not begun to play the current title holder.
        2. Its test is undecided, without a clear lead, and the newest candidate is far ahead in
           training.

        A limit on games would be simpler, but small gains show only in long tests, and every new
        test uses part of the error budget.
        """
        has_started = self._has_started(model)
        # Training keeps producing candidates, but an imported model gets only one chance.
        if model.imported is UNSET and (not has_started or self._must_restart(model)):
            return "after the champion changed" if has_started else "before evaluation"
        if _is_outdated(self._state, model, newest) and not is_likely_winner(self._state, model):
            games = self._choose_source(model).count_undecided_games()
            return f"after {games} games" if games else None
        return None

    def _must_restart(self, model: Model) -> bool:
        """Return whether a candidate has played only champions that have since been replaced."""
        state = self._state
        opponents = {
            *model.matches,
            *(it.opponent for _, it in list_promotion_matches(state, model)),
        }
        if (panel := state.panels.rows.get(model.sha256)) is not None:
            opponents.add(panel.terms.champion or "")
        current = find_opponent(state, model)
        return current not in opponents and any(name in state.models.rows for name in opponents)

    def _has_started(self, model: Model) -> bool:
        state = self._state
        return (
            bool(model.matches)
            or model.sha256 in state.panels.rows
            or model.sha256 in state.tallies.rows
            or any(item.state != "pending" for item, _ in list_promotion_matches(state, model))
        )

    def _choose_source(self, model: Model) -> EvidenceSource:
        if self._needs_panel(model):
            return PanelSource(self._evaluators, model, self._timers, self._rng, self._now_ms)
        return UncertifiedSource(self._evaluators, model)

    def _needs_panel(self, model: Model) -> bool:
        state = self._state
        mode = self._evaluators.settings.promotion.consensus
        if mode == "required" or state.panels.find_open(model.sha256) is not None:
            return True
        # A panel would discard the games of an uncertified test, so that test runs to its end.
        is_uncertified = (
            model.sha256 in state.panels.rows
            or model.sha256 in state.tallies.rows
            or any(item.live for item, _ in list_promotion_matches(state, model))
        )
        if mode == "off" or is_uncertified:
            return False
        return len(self._evaluators.list_seatable(model)) >= MIN_PANEL_SIZE

    def _record(self, model: Model, verdict: Verdict) -> list[Command]:
        """Cancel a candidate's remaining matches and record its verdict."""
        matches = list_promotion_matches(self._state, model)
        cancels = [CancelWork(item=item.id, by=NAME) for item, _ in matches if item.live]
        if verdict.decision == "promoted" and find_cpu_opponent(self._state, model):
            return [*cancels, *self._replace_cpu_champion(model, verdict)]
        panel = self._state.panels.rows.get(model.sha256)
        if panel is not None and verdict.evidence is UNSET and not verdict.checks:
            evidence = collect_evidence(panel.terms, panel.stages, panel.excluded)
            verdict = verdict.with_evidence(evidence)
        command = Promote if verdict.decision == "promoted" else Reject
        return [*cancels, command(config=model.config, model=model.sha256, verdict=verdict)]

    def _replace_cpu_champion(self, winner: Model, verdict: Verdict) -> list[Command]:
        """Transfer the title. The winner remains a candidate, and the loser's candidacy ends."""
        loser = self._state.models.rows[verdict.against or ""]
        change = SetCpuChampion(
            config=winner.config,
            model=winner.sha256,
            previous=loser.sha256,
            reason=str(verdict.reason),
            verdict=verdict if verdict.evidence else UNSET,
        )
        if loser.verdict is not None:
            return [change]
        reason = f"replaced as CPU champion by generation {winner.generation}"
        return [change, *self._record(loser, build_undecided_verdict(self._state, loser, reason))]

    def _limit_to_queue(self, commands: list[Command]) -> list[Command]:
        """Omit the items that do not fit in the queue. A later run adds them."""
        room = MAX_PENDING["evaluation"] - self._state.work.pending_counts["evaluation"]
        items = [command for command in commands if isinstance(command, AddWork)]
        others = [command for command in commands if not isinstance(command, AddWork)]
        return [*others, *items[: max(0, room)]]


def group_candidates(state: ClusterState, config: str) -> list[list[Model]]:
    """Return each track's models that have no verdict, oldest first.

    The CPU champion is a group of its own, so that its slow match does not delay its successors.
    """
    cpu_champion = state.configs.rows[config].cpu_champion
    tracks: dict[str | None, list[Model]] = {}
    for candidate in state.models.with_verdict(config, None):
        track = None if candidate.sha256 == cpu_champion else find_track(state, candidate)
        tracks.setdefault(track, []).append(candidate)
    return list(tracks.values())


def _allows_second_test(state: ClusterState, first: EvidenceSource) -> bool:
    """Return whether a later candidate is tested beside a track's first.

    A small gain of a GPU model can take hours to prove, and must not hold up a large one. Doing so
    for small models too, and pausing the older test, did not shorten the longest simulated waits.
    """
    return is_gpu_model(state, first.model) and first.count_undecided_games() >= LONG_TEST_GAMES


def _is_outdated(state: ClusterState, model: Model, newest: Model) -> bool:
    """Return whether the newest candidate is imported, or has trained on many more samples."""
    if newest.imported is not UNSET:
        return True
    # An imported model has no sample count, so it ages like the model that was trained before it.
    earlier = (
        m for m in state.models.newest_first(model.config) if m.generation <= model.generation
    )
    samples = next((m.rows_seen for m in earlier if m.imported is UNSET), 0)
    return newest.rows_seen >= SUPERSEDING_GROWTH * samples
