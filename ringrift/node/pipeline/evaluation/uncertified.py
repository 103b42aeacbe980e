"""Evaluate a candidate with ordinary matches, whose results no panel certifies.

The candidate plays the champion in chunks until the sequential test ends, and then plays the
baselines unless it lost. Without a champion it plays only the baselines. A candidate that beats the
heuristic baseline skips the random baseline.

With `promotion.consensus=auto` and several evaluators, the leader assigns the chunks to different
nodes, and the test must also pass without any one of them.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace as replace_test
from functools import cached_property
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.pipeline.cluster.costs import place_matches, size_match
from ringrift.node.pipeline.cluster.tracks import is_gpu_model
from ringrift.node.pipeline.evaluation import matches
from ringrift.node.pipeline.evaluation.budget import may_start_match
from ringrift.node.pipeline.evaluation.evaluators import Evaluators
from ringrift.node.pipeline.evaluation.matches import Challenge, list_promotion_matches
from ringrift.node.state.commands import AddWork, Command, ReleaseWork
from ringrift.node.state.members import Member
from ringrift.node.state.models import Check, Verdict
from ringrift.node.state.work import MIN_MATCH_OPENINGS, EvaluationOutcome, EvaluationWork
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.confirmation import run_confirmation
from ringrift.train.stats.promotion import HEURISTIC, RANDOM, SequentialResult, SequentialTest
from ringrift.train.stats.scores import Score

SEQUENTIAL_TIMEOUT_FACTOR: Final = 4.0
"""The timeout of a whole sequential test relative to that of a fixed-length match."""
MIN_CONCURRENT_CHUNKS: Final = 3
"""The confirmation ignores one node's games, so three nodes lose a third and two lose half."""
CHUNK_GROWTH: Final = 0.25
"""A chunk is at most this fraction of the match so far, which bounds the games after a decision."""
TARGET_CHUNK_S: Final = 20.0
"""Chunks grow with a test until they take this long, because each job takes a second to start."""
MAX_CHUNK_OPENINGS: Final = 200
"""The limit on that growth, which rests on the durations that the nodes report."""


class UncertifiedSource:
    """The evidence of a candidate's ordinary matches. Valid until the state changes."""

    def __init__(self, evaluators: Evaluators, challenge: Challenge) -> None:
        self.model = model = challenge.model
        self._challenge = challenge
        self._evaluators = evaluators
        self._state = evaluators.state
        self._pipeline = evaluators.settings.pipeline
        self._features = self._state.features
        self._champion = challenge.holder
        self._wants_confirmation = evaluators.settings.promotion.consensus == "auto"
        self._seats = Config.parse(model.config).players
        self._matches = list_promotion_matches(self._state, model)
        self._live = [(item, work) for item, work in self._matches if item.live]

    def count_undecided_games(self) -> int:
        result = self._pooled_result
        return result.games if result is not None and result.verdict == "continue" else 0

    def plan(self) -> list[Command]:
        if self._describe_failure() is not None:
            return []
        playing = {work.opponent for _, work in self._live}
        due = [name for name in self.list_remaining_opponents() if name not in playing]
        if self._is_assigned:
            return [*self._release_stranded_matches(), *self._assign_matches(due)]
        if not due or not self._may_start_match():
            return []
        items = [item for opponent in due for item in self._build_items(opponent)]
        return place_matches(self._state, items, self._evaluators.unreachable)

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
        if not self._features.panels:
            return verdict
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
        has_ended = champion in self.model.matches and champion not in playing
        if test == "continue" and has_ended and not self._supports_chunks:
            return ()  # The whole match ended under a weaker test than the current one.
        due = rules.required_opponents(champion, test)
        if HEURISTIC in due and self._features.resumable_matches:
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

    def _may_start_match(self) -> bool:
        """Return whether a match may start. A candidate that has won its test does not wait."""
        has_won = self._champion is not None and self._test_verdict == "accepted"
        ratings = self._evaluators.ratings
        return has_won or may_start_match(self._state, self._challenge, self._pipeline, ratings)

    def _describe_failure(self) -> str | None:
        """Describe a required match that failed permanently or was cancelled, if there is one."""
        retried = {item.retry_of for item, _ in self._matches}
        for item, work in self._matches:
            is_lost = item.state in ("failed", "cancelled") and item.id not in retried
            if is_lost and work.opponent in self.list_remaining_opponents():
                reason = f"match against {work.opponent[:12]} {item.state}"
                return f"{reason}: {item.error}" if item.error else reason
        return None

    @property
    def _supports_chunks(self) -> bool:
        return self._features.partial_matches

    @cached_property
    def _is_assigned(self) -> bool:
        """Whether the leader chooses the node for each match."""
        return (
            self._wants_confirmation
            and self._features.panel_refills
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
    def _test(self) -> SequentialTest:
        test = matches.build_title_test(self._state, self._challenge)
        # Assigned chunks end in any order, so their sum rarely falls on a scheduled analysis.
        return replace_test(test, every=1) if self._is_assigned else test

    @cached_property
    def _pooled_result(self) -> SequentialResult | None:
        """The sequential test on all games so far, or None without a champion."""
        if self._champion is None:
            return None
        played = self.model.matches.get(self._champion)
        histogram = (0,) * (self._seats + 1) if played is None else played.histogram
        return rules.run_sequential_test(histogram, self._test)

    @cached_property
    def _confirmation(self) -> SequentialResult | None:
        """The test without the most favorable node, or None if it is not required or not due."""
        is_required = (
            self._pooled_result is not None
            and self._pooled_result.verdict == "accepted"
            and self._wants_confirmation
            and self._features.panel_refills
            and self._evaluators.can_confirm(self.model)
        )
        if not is_required:
            return None
        tallies = self._state.tallies.list_tallies(self.model.sha256)
        return run_confirmation([tally.histogram for tally in tallies], self._seats, self._test)

    @property
    def _test_verdict(self) -> rules.TestVerdict:
        result = self._confirmation or self._pooled_result
        return "accepted" if result is None else result.verdict

    def _count_openings(self) -> int:
        played = self.model.matches.get(self._champion or "")
        return 0 if played is None else sum(played.histogram)

    def _choose_chunk_openings(self, parts: int = 1) -> int:
        """Return the length of a chunk, or of each of its `parts` that run on different nodes."""
        openings = self._pipeline.evaluation_openings // parts
        played = self.model.matches.get(self._champion or "")
        if played is None or not played.seconds:
            return openings
        growth = min(CHUNK_GROWTH / parts, TARGET_CHUNK_S / played.seconds)
        return max(openings, min(MAX_CHUNK_OPENINGS, int(growth * sum(played.histogram))))

    def _build_work(self, opponent: str) -> EvaluationWork:
        """Build the payload of a baseline match or of a full-length chunk."""
        config = self.model.config
        if opponent == self._champion:
            openings = self._choose_chunk_openings()
            simulations = matches.choose_test_simulations(self._state, config, self._pipeline)
            simulations = matches.choose_equal_time(self._state, self._challenge) or simulations
        else:
            openings = self._pipeline.evaluation_openings
            simulations = matches.choose_match_simulations(self._state, config, self._pipeline)
        return EvaluationWork(self.model.sha256, opponent, openings, simulations)

    def _build_item(self, work: EvaluationWork, factor: float = 1.0) -> AddWork:
        factor *= self._pipeline.timeout_factor
        if work.error is None:
            factor *= max(1, work.openings // self._pipeline.evaluation_openings)
        return matches.build_evaluation_item(self.model.config, work, self._pipeline, factor)

    def _build_items(self, opponent: str) -> list[AddWork]:
        """Build the items for a baseline match or for the next stage of the champion test."""
        work = self._build_work(opponent)
        if opponent != self._champion:
            return [self._build_item(work)]
        if not self._supports_chunks:
            whole = replace(
                work, openings=self._test.max_blocks(self._seats), error=self._test.error
            )
            return [self._build_item(whole, SEQUENTIAL_TIMEOUT_FACTOR)]
        return [
            self._build_item(replace(work, openings=len(chunk), first_opening=chunk.start))
            for chunk in self._plan_chunks(work.openings)
        ]

    def _plan_chunks(self, openings: int) -> list[range]:
        """Return the opening ranges of the chunks to play concurrently.

        There is one chunk per evaluation node, capped at the number of chunks already played,
        because the test may end after any of them.
        """
        start = self._count_openings()
        nodes = matches.count_evaluation_nodes(self._state)
        chunks = [range(start, self._test.chunk_end(start, openings, self._seats))]
        while len(chunks) < min(nodes, start // openings):
            end = chunks[-1].stop
            if end >= self._test.max_blocks(self._seats):
                break
            chunks.append(range(end, self._test.chunk_end(end, openings, self._seats)))
        return chunks

    def _release_stranded_matches(self) -> list[Command]:
        """Offer the pending matches that their node cannot play to all nodes."""
        available = {row.id for row in self._nodes}
        excused = True if self._features.excused_absences else UNSET
        return [
            ReleaseWork(item=item.id, excused=excused)
            for item, _ in self._live
            if item.state == "pending" and item.target is not None and item.target not in available
        ]

    def _assign_matches(self, due: list[str]) -> list[Command]:
        """Assign the next chunks or the next baseline match to the best idle nodes."""
        if self._test_verdict == "continue":
            matches = list(self._list_next_chunks())
        else:
            matches = [(self._build_work(opponent), self._nodes[0]) for opponent in due]
        if not matches or not self._may_start_match():
            return []
        commands: list[Command] = []
        for work, node in matches:
            item = size_match(self._state, self._build_item(work), self._evaluators.unreachable)
            needs = replace(item.needs, gpu=item.needs.gpu and node.has_gpu)
            commands.append(replace(item, needs=needs, target=node.id))
        return commands

    def _list_next_chunks(self) -> Iterator[tuple[EvaluationWork, Member]]:
        assert self._champion is not None
        work = self._build_work(self._champion)
        running = [(item, it) for item, it in self._live if it.opponent == self._champion]
        busy = Counter(item.claim.node if item.claim else item.target for item, _ in running)
        played = self._count_openings()
        # Half-length chunks lose less when a node leaves, and two complete the first analysis.
        openings = self._choose_chunk_openings(parts=2)
        limit = max(MIN_CONCURRENT_CHUNKS, played // (2 * openings))
        nodes = [row for row in self._nodes if not self._is_ahead(row.id)]
        # A CPU's games with a GPU model cost many times more, so only a winner is worth them.
        is_on_gpu = is_gpu_model(self._state, self.model) and any(it.has_gpu for it in self._nodes)
        if is_on_gpu and self._confirmation is None:
            nodes = [row for row in nodes if row.has_gpu]
        # The confirmation may rest on a single slow node, which therefore uses all its slots.
        turns = range(1 if self._confirmation is None else limit)
        idle = [row for turn in turns for row in nodes if busy[row.id] <= turn < row.slots]
        start = played + sum(it.openings for _, it in running)
        for row in idle[: max(0, limit - len(running))]:
            yield replace(work, openings=openings, first_opening=start), row
            start += openings

    def _is_ahead(self, node: str) -> bool:
        """Return whether a pending confirmation needs other nodes' games more than this one's."""
        tallies = self._state.tallies.list_tallies(self.model.sha256)
        own = sum(sum(tally.histogram) for tally in tallies if node in tally.nodes)
        others = sum(sum(tally.histogram) for tally in tallies if node not in tally.nodes)
        return self._confirmation is not None and own > others


def _add_confirmation(verdict: Verdict, result: SequentialResult) -> Verdict:
    check = Check(
        name="confirmed without any one node",
        required=f"log-likelihood ratio >= {result.accepts_at:.2f}",
        actual=f"{result.ratio:.2f} in {result.games} games",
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
