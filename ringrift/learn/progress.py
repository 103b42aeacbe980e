"""Compute the state of a learning run from its journal events."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from ringrift.learn.events import (
    CpuTimeUsed,
    Event,
    JobStarted,
    MatchFailed,
    MatchPlayed,
    PromotionDecided,
    RolledBack,
    RunCreated,
    Settings,
    ShardAdded,
    ShardLost,
    Stage,
    TrainingFailed,
    TrainingFinished,
    TrainingStarted,
)
from ringrift.stats.schedule import (
    MAX_SAMPLES_PER_GAME,
    WARM_START_SAMPLES,
    long_game_factor,
    training_threshold,
)
from ringrift.stats.scores import Histogram, Score, build_histogram


def is_model(player: str) -> bool:
    """Return whether `player` is a model hash rather than a baseline name."""
    return len(player) == 64


@dataclass(slots=True)
class Pairing:
    """A candidate's results against one opponent, as blocks of games in opening order."""

    rotations: int
    seconds: float = 0.0
    blocks: list[int] = field(default_factory=list[int])
    openings: list[str] = field(default_factory=list[str])
    finals: list[tuple[str, ...]] = field(default_factory=list[tuple[str, ...]])

    @property
    def histogram(self) -> Histogram:
        return build_histogram(self.blocks, self.rotations)

    def score(self, blocks: int | None = None) -> Score:
        """Return the score over the first `blocks` blocks (default: all)."""
        finals = {final for block in self.finals[:blocks] for final in block}
        histogram = build_histogram(self.blocks[:blocks], self.rotations)
        return Score(histogram, len(set(self.openings[:blocks])), len(finals))


@dataclass(slots=True)
class Candidate:
    """A trained model with its match results and promotion decision."""

    number: int  # 1-based
    trained: TrainingFinished
    pairings: dict[str, Pairing] = field(default_factory=dict[str, Pairing])
    match_failure: MatchFailed | None = None
    verdict: PromotionDecided | None = None

    @property
    def sha256(self) -> str:
        return self.trained.sha256


@dataclass(slots=True)
class Progress:
    """The state of a run. Totals count each committed game once.

    Attributes:
        seen_rows: Full-search samples available to the last finished training job.
        training_rows: Full-search samples available to the running training job, if any.
        duplicate_shards: Shards ignored because they overlap with earlier games.
        lost_games: Games in missing or damaged shards.
        shards: Shards by hash, oldest first.
    """

    settings: Settings
    version: str
    at_s: float = 0.0
    starts: int = 0
    games: int = 0
    decisions: int = 0
    full_rows: int = 0
    seen_rows: int = 0
    training_rows: int | None = None
    duplicate_shards: int = 0
    lost_games: int = 0
    shards: dict[str, ShardAdded] = field(default_factory=dict[str, ShardAdded])
    candidates: list[Candidate] = field(default_factory=list[Candidate])
    champion: str | None = None
    core_s: dict[Stage, float] = field(default_factory=dict[Stage, float])
    _ranges: dict[str, list[range]] = field(default_factory=dict[str, list[range]])

    @property
    def new_rows(self) -> int:
        """The number of full-search samples that no finished or running training job covers."""
        return self.full_rows - (self.training_rows or self.seen_rows)

    @property
    def newest(self) -> Candidate | None:
        return self.candidates[-1] if self.candidates else None

    @property
    def required_samples(self) -> int:
        """The number of new full-search samples required for the next training job."""
        settings = self.settings
        if settings.warm_start and not self.candidates and self.full_rows < WARM_START_SAMPLES:
            return WARM_START_SAMPLES
        factor = long_game_factor(self.full_rows, self.games, MAX_SAMPLES_PER_GAME)
        threshold = training_threshold(
            round(self.full_rows / factor),
            share=settings.rows_share,
            first=settings.first_rows,
            most=settings.most_rows,
        )
        return round(threshold * factor)

    @property
    def generator(self) -> str | None:
        """The hash of the latest self-play model, or None if that model is untrained."""
        return next((shard.generator for shard in reversed(self.shards.values())), None)

    def candidate(self, sha256: str) -> Candidate:
        """Return the newest candidate with this hash, or raise KeyError."""
        for found in reversed(self.candidates):
            if found.sha256 == sha256:
                return found
        raise KeyError(sha256)

    def display_name(self, player: str) -> str:
        """Return the user-facing name of a model or baseline."""
        return f"model {self.candidate(player).number}" if is_model(player) else player

    def apply(self, event: Event) -> None:
        """Update the state with an event."""
        if not isinstance(event, RunCreated):
            self.at_s = max(self.at_s, event.at_s)
        match event:
            case RunCreated() | RolledBack():
                pass
            case JobStarted():
                self.starts = max(self.starts, event.number)
            case ShardAdded():
                self._add_shard(event)
            case TrainingStarted():
                self.training_rows = event.seen_rows
            case TrainingFinished():
                self.seen_rows, self.training_rows = event.seen_rows, None
                self.candidates.append(Candidate(len(self.candidates) + 1, event))
            case MatchPlayed():
                self._add_match(event)
            case MatchFailed():
                self.candidate(event.candidate).match_failure = event
            case TrainingFailed():
                self.training_rows = None
            case ShardLost():
                self._remove_shard(event.sha256)
            case PromotionDecided():
                self.candidate(event.candidate).verdict = event
                if event.decision == "promoted":
                    self.champion = event.candidate
            case CpuTimeUsed():
                spent = self.core_s.get(event.stage, 0.0)
                self.core_s[event.stage] = spent + event.core_seconds

    def _add_shard(self, shard: ShardAdded) -> None:
        numbers = range(shard.first_game, shard.first_game + shard.games)
        known = self._ranges.setdefault(shard.run_id, [])
        if any(other.start < numbers.stop and numbers.start < other.stop for other in known):
            self.duplicate_shards += 1
            return
        known.append(numbers)
        self.shards[shard.sha256] = shard
        self.games += shard.games
        self.decisions += shard.decisions
        self.full_rows += shard.full_rows

    def _remove_shard(self, sha256: str) -> None:
        before = 0
        for shard in self.shards.values():
            if shard.sha256 == sha256:
                # Subtract only those samples of this shard that each counter includes.
                self.seen_rows -= min(shard.full_rows, max(0, self.seen_rows - before))
                if self.training_rows is not None:
                    self.training_rows -= min(shard.full_rows, max(0, self.training_rows - before))
                    if self.training_rows <= self.seen_rows:
                        self.training_rows = None
                self.games -= shard.games
                self.lost_games += shard.games
                self.decisions -= shard.decisions
                self.full_rows -= shard.full_rows
                del self.shards[sha256]
                return
            before += shard.full_rows

    def _add_match(self, event: MatchPlayed) -> None:
        pairings = self.candidate(event.candidate).pairings
        pairing = pairings.setdefault(event.opponent, Pairing(event.rotations))
        # A result that was journaled but not committed is played again, possibly further.
        known = len(pairing.blocks) - event.first_opening
        if not 0 <= known < len(event.blocks):
            return
        pairing.seconds += event.seconds
        pairing.blocks.extend(event.blocks[known:])
        pairing.openings.extend(event.openings[known:])
        pairing.finals.extend(event.finals[known:])


def replay_events(events: Iterable[Event]) -> Progress | None:
    """Return the state after `events`, or None if there are no events.

    Raises:
        ValueError: The first event is not `RunCreated`.
    """
    progress: Progress | None = None
    for event in events:
        if progress is None:
            if not isinstance(event, RunCreated):
                raise ValueError("the journal does not start with a run creation event.")
            progress = Progress(event.settings, event.version)
        progress.apply(event)
    return progress
