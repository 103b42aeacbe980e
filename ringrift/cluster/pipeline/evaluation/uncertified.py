"""Evaluate a candidate with ordinary matches, whose results no panel certifies.

The candidate plays the champion in chunks until its test ends, and then plays the
baselines unless it lost. Without a champion it plays only the baselines. A candidate that beats the
heuristic baseline skips the random baseline.

With `promotion.consensus=auto` and several evaluators, the leader assigns the chunks to different
nodes, and the test must also pass without any one of them.
"""

from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.costs import place_matches, size_match
from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.pipeline.evaluation import matches
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.evaluation.matches import Challenge, list_promotion_matches
from ringrift.cluster.state.commands import AddWork, Command, ReleaseWork
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.models import Check, Verdict
from ringrift.cluster.state.work import MIN_MATCH_OPENINGS, EvaluationOutcome, EvaluationWork
from ringrift.engine.config import Config
from ringrift.stats import promotion as rules
from ringrift.stats.fixed_length import FixedLengthResult, run_confirmation, run_test
from ringrift.stats.promotion import HEURISTIC, RANDOM
from ringrift.stats.scores import Score

CHUNK_OPENINGS: Final = 20
"""A test can end after each chunk. Smaller ones would spend more of their time starting jobs."""
GPU_CHUNK_GAMES: Final = 120
MIN_CONCURRENT_CHUNKS: Final = 3
"""The confirmation ignores one node's games, so three nodes lose a third and two lose half."""
MAX_CONCURRENT_CHUNKS: Final = 8


class UncertifiedSource:
    """The evidence of a candidate's ordinary matches. Valid until the state changes."""

    def __init__(self, evaluators: Evaluators, challenge: Challenge) -> None:
        self.model = model = challenge.model
        self._challenge = challenge
        self._evaluators = evaluators
        self._state = evaluators.state
        self._pipeline = evaluators.settings.pipeline
        self._champion = challenge.holder
        self._wants_confirmation = evaluators.settings.promotion.consensus == "auto"
        self._seats = Config.parse(model.config).players
        self._matches = list_promotion_matches(self._state, model)
        self._live = [(item, work) for item, work in self._matches if item.live]

    def plan(self) -> list[Command]:
        if self._describe_failure() is not None:
            return []
        if self._is_assigned:
            return [*self._release_stranded_matches(), *self._assign_matches()]
        slots = sum(row.slots for row in self._nodes)
        on_gpu = matches.count_gpu_openings(self._state, self._challenge, GPU_CHUNK_GAMES)
        works = self._list_next_matches(on_gpu or CHUNK_OPENINGS, max_running=max(1, slots))
        return place_matches(
            self._state, map(self._build_item, works), self._evaluators.unreachable
        )

    def decide(self) -> Verdict | None:
        if (failure := self._describe_failure()) is not None:
            return matches.build_undecided_verdict(self._state, self.model, failure)
        if self.list_remaining_opponents():
            return None
        settings = self._evaluators.settings.promotion
        champion = self._state.models.rows.get(self._champion or "")
        baseline = None if champion is None else champion.matches.get(HEURISTIC)
        assessment = rules.promotion_verdict(
            self._seats,
            _to_score(self.model.matches.get(RANDOM)),
            _to_score(self.model.matches.get(HEURISTIC)),
            _to_score(self.model.matches.get(self._champion or "")),
            rules.PromotionSettings(
                minimum_games=settings.minimum_games,
                minimum_openings=settings.minimum_openings,
                distinct_share=settings.distinct_share,
            ),
            has_champion=champion is not None,
            champion_against_heuristic=_to_score(baseline),
            result=self._pooled_result,
        )
        verdict = matches.convert_assessment(assessment, self._champion)
        if self._confirmation is not None:
            verdict = _add_confirmation(verdict, self._confirmation)
        nodes = {item.claim.node for item, _ in self._matches if item.claim is not None}
        for tally in self._state.tallies.list_tallies(self.model.sha256):
            nodes.update(tally.nodes)
        # The games of a quarantined node have been discarded.
        nodes -= {row.id for row in self._state.members.rows.values() if row.is_quarantined}
        return replace(verdict, rolled_back=False, nodes=len(nodes))

    def list_remaining_opponents(self) -> tuple[str, ...]:
        """Return the opponents that the candidate must still play before it gets a verdict.

        Every chunk that has started counts, because a chunk's duration can correlate with its
        result.
        """
        champion = self._champion
        playing = {work.opponent for _, work in self._live}
        test = "continue" if champion in playing else self._test_verdict
        due = rules.required_opponents(champion, test)
        if HEURISTIC in due:
            return self._list_next_baseline()
        return tuple(name for name in due if name == champion or name not in self.model.matches)

    def _list_next_baseline(self) -> tuple[str, ...]:
        """Return the heuristic baseline, then the random one unless the heuristic was beaten."""
        playing = {work.opponent for _, work in self._live}
        for name in (HEURISTIC, RANDOM):
            score = _to_score(self.model.matches.get(name))
            if score is None or score.openings < MIN_MATCH_OPENINGS or name in playing:
                return (name,)
            if rules.is_significantly_better(score):
                break
        return ()

    def _describe_failure(self) -> str | None:
        """Describe a required match that failed permanently or was cancelled, if there is one."""
        retried = {item.retry_of for item, _ in self._matches}
        for item, work in self._matches:
            is_lost = item.state in ("failed", "cancelled") and item.id not in retried
            if is_lost and work.opponent in self.list_remaining_opponents():
                reason = f"match against {work.opponent[:12]} {item.state}"
                return f"{reason}: {item.error}" if item.error else reason
        return None

    @cached_property
    def _is_assigned(self) -> bool:
        """Whether the leader chooses the node for each match."""
        return (
            self._wants_confirmation
            and bool(self._nodes)
            and (
                self._evaluators.can_confirm(self.model)
                or sum(row.is_node for row in self._evaluators.list_capable(self.model)) > 1
            )
        )

    @cached_property
    def _nodes(self) -> list[Member]:
        return self._evaluators.list_available(self.model)

    @cached_property
    def _pooled_result(self) -> FixedLengthResult | None:
        """The test on all games so far, or None without a champion."""
        if self._champion is None:
            return None
        played = self.model.matches.get(self._champion)
        return run_test((0,) * (self._seats + 1) if played is None else played.histogram)

    @cached_property
    def _confirmation(self) -> FixedLengthResult | None:
        """The test without the most favorable node, or None if it is not required or not due."""
        is_required = (
            self._pooled_result is not None
            and self._pooled_result.verdict == "accepted"
            and self._wants_confirmation
            and self._evaluators.can_confirm(self.model)
        )
        if not is_required:
            return None
        tallies = self._state.tallies.list_tallies(self.model.sha256)
        return run_confirmation([tally.histogram for tally in tallies], self._seats)

    @property
    def _test_verdict(self) -> rules.TestVerdict:
        result = self._confirmation or self._pooled_result
        return "accepted" if result is None else result.verdict

    def _list_next_matches(
        self, openings: int, *, min_running: int = 1, max_running: int
    ) -> Iterator[EvaluationWork]:
        """Yield the test's next chunks of `openings` each, or else the due baseline matches.

        The running chunks are no longer than the test so far, because it may end after any of them.
        """
        result = self._confirmation or self._pooled_result
        if result is None or result.verdict != "continue":
            yield from self._list_baseline_matches()
            return
        assert self._champion is not None and self._pooled_result is not None
        simulations = matches.choose_test_simulations(self._state, self._challenge, self._pipeline)
        work = EvaluationWork(self.model.sha256, self._champion, openings, simulations)
        running = [it.openings for _, it in self._live if it.opponent == self._champion]
        played = self._pooled_result.counted.openings
        limit = min(max_running, max(min_running, played // openings))
        starts = range(played + sum(running), played + result.openings_left, openings)
        for start in starts[: max(0, limit - len(running))]:
            yield replace(work, first_opening=start, openings=min(openings, starts.stop - start))

    def _list_baseline_matches(self) -> Iterator[EvaluationWork]:
        playing = {work.opponent for _, work in self._live}
        openings = self._pipeline.evaluation_openings
        simulations = matches.choose_match_simulations(
            self._state, self.model.config, self._pipeline
        )
        for name in self.list_remaining_opponents():
            if name not in playing:
                yield EvaluationWork(self.model.sha256, name, openings, simulations)

    def _build_item(self, work: EvaluationWork) -> AddWork:
        length = max(1, work.openings // self._pipeline.evaluation_openings)
        factor = length * self._pipeline.timeout_factor
        return matches.build_evaluation_item(self.model.config, work, self._pipeline, factor)

    def _release_stranded_matches(self) -> list[Command]:
        """Offer the pending matches that their node cannot play to all nodes."""
        available = {row.id for row in self._nodes}
        return [
            ReleaseWork(item=item.id, excused=True)
            for item, _ in self._live
            if item.state == "pending" and item.target is not None and item.target not in available
        ]

    def _assign_matches(self) -> Iterator[Command]:
        """Assign the next chunks or the next baseline match to the best idle nodes."""
        nodes = self._list_idle_slots() if self._test_verdict == "continue" else self._nodes
        # Half-length chunks lose less when a node leaves, and two are enough to end a clear test.
        works = self._list_next_matches(
            CHUNK_OPENINGS // 2,
            min_running=MIN_CONCURRENT_CHUNKS,
            max_running=MAX_CONCURRENT_CHUNKS,
        )
        for work, node in zip(works, nodes, strict=False):
            item = size_match(self._state, self._build_item(work), self._evaluators.unreachable)
            needs = replace(item.needs, gpu=item.needs.gpu and node.has_gpu)
            yield replace(item, needs=needs, target=node.id)

    def _list_idle_slots(self) -> list[Member]:
        """Return a node for each chunk that it could start, so that all nodes get a turn first."""
        busy = Counter(item.claim.node if item.claim else item.target for item, _ in self._live)
        nodes = [row for row in self._nodes if not self._is_ahead(row.id)]
        # A CPU's games with a GPU model cost many times more, so only a winner is worth them.
        is_on_gpu = is_gpu_model(self._state, self.model) and any(it.has_gpu for it in self._nodes)
        if is_on_gpu and self._confirmation is None:
            nodes = [row for row in nodes if row.has_gpu]
        # The confirmation may rest on a single slow node, which therefore uses all its slots.
        turns = range(1 if self._confirmation is None else MAX_CONCURRENT_CHUNKS)
        return [row for turn in turns for row in nodes if busy[row.id] <= turn < row.slots]

    def _is_ahead(self, node: str) -> bool:
        """Return whether a pending confirmation needs other nodes' games more than this one's."""
        tallies = self._state.tallies.list_tallies(self.model.sha256)
        own = sum(sum(tally.histogram) for tally in tallies if node in tally.nodes)
        others = sum(sum(tally.histogram) for tally in tallies if node not in tally.nodes)
        return self._confirmation is not None and own > others


def _add_confirmation(verdict: Verdict, result: FixedLengthResult) -> Verdict:
    check = Check(
        name="confirmed without any one node",
        required=result.required,
        actual=result.describe(None),
        passed=result.verdict == "accepted",
    )
    verdict = replace(verdict, checks=(*verdict.checks, check))
    if check.passed:
        return verdict
    reason = f"{check.name}: {check.actual} (required: {check.required})"
    return replace(verdict, decision="rejected", reason=reason)


def _to_score(match: EvaluationOutcome | None) -> Score | None:
    if match is None:
        return None
    return Score(match.histogram, match.distinct_openings, match.distinct_games)
