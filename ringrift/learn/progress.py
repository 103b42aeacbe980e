"""What holds now in a run of learning: its events, folded. Knows no clock and no disk."""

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
from ringrift.train.stats.rating import Histogram, Score, build_histogram
from ringrift.train.stats.window import WARM_START_SAMPLES, rows_due


def is_model(player: str) -> bool:
    """Whether this names a network (its sha256) rather than a baseline."""
    return len(player) == 64


@dataclass(slots=True)
class Pairing:
    """All blocks that a candidate has played against one opponent, in order of their openings."""

    rotations: int
    seconds: float = 0.0
    blocks: list[int] = field(default_factory=list[int])
    openings: list[str] = field(default_factory=list[str])
    finals: list[tuple[str, ...]] = field(default_factory=list[tuple[str, ...]])

    @property
    def histogram(self) -> Histogram:
        return build_histogram(self.blocks, self.rotations)

    def score(self, blocks: int | None = None) -> Score:
        """The first `blocks` blocks, or all, summed up."""
        finals = {final for block in self.finals[:blocks] for final in block}
        histogram = build_histogram(self.blocks[:blocks], self.rotations)
        return Score(histogram, len(set(self.openings[:blocks])), len(finals))


@dataclass(slots=True)
class Candidate:
    """A trained network: how it was made, whom it met, what was decided."""

    number: int  # from 1
    trained: TrainingFinished
    pairings: dict[str, Pairing] = field(default_factory=dict[str, Pairing])
    match_failure: MatchFailed | None = None
    verdict: PromotionDecided | None = None

    @property
    def sha256(self) -> str:
        return self.trained.sha256


@dataclass(slots=True)
class Progress:
    """A run so far. Counts are of acknowledged games only; a game counts once.

    `unfit` counts fits that failed, `clashes` shards that were refused because some of their games
    were there already, `lost` the games of shards that are missing or damaged. `fitting` is how
    many full-search rows the fit that has begun knows of. `shards` are by sha256, oldest first.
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
    lost_shards: int = 0
    training_failures: int = 0
    shards: dict[str, ShardAdded] = field(default_factory=dict[str, ShardAdded])
    candidates: list[Candidate] = field(default_factory=list[Candidate])
    champion: str | None = None
    core_s: dict[Stage, float] = field(default_factory=dict[Stage, float])
    _ranges: dict[str, list[range]] = field(default_factory=dict[str, list[range]])

    @property
    def new_rows(self) -> int:
        """Full-search rows that no fit has seen, nor the one that has begun."""
        return self.full_rows - (self.training_rows or self.seen_rows)

    @property
    def newest(self) -> Candidate | None:
        return self.candidates[-1] if self.candidates else None

    @property
    def required_samples(self) -> int:
        """New full-search rows that the next fit waits for."""
        settings = self.settings
        if settings.warm_start and not self.candidates and self.full_rows < WARM_START_SAMPLES:
            return WARM_START_SAMPLES
        return rows_due(
            self.full_rows,
            share=settings.rows_share,
            first=settings.first_rows,
            most=settings.most_rows,
        )

    @property
    def generator(self) -> str | None:
        """Who played the newest games; None for the untrained network."""
        return next((shard.generator for shard in reversed(self.shards.values())), None)

    def candidate(self, sha256: str) -> Candidate:
        """The newest candidate of that hash; raises KeyError for one that never was."""
        for found in reversed(self.candidates):
            if found.sha256 == sha256:
                return found
        raise KeyError(sha256)

    def display_name(self, player: str) -> str:
        """What people call a baseline or a network of this run."""
        return f"network {self.candidate(player).number}" if is_model(player) else player

    def apply(self, event: Event) -> None:
        """Let `event` have happened."""
        if not isinstance(event, RunCreated):
            self.at_s = max(self.at_s, event.at_s)
        match event:
            case RunCreated() | RolledBack():
                pass
            case JobStarted():
                self.starts = max(self.starts, event.number)
            case ShardAdded():
                self._keep(event)
            case TrainingStarted():
                self.training_rows = event.seen_rows
            case TrainingFinished():
                self.seen_rows, self.training_rows = event.seen_rows, None
                self.candidates.append(Candidate(len(self.candidates) + 1, event))
            case MatchPlayed():
                self._match(event)
            case MatchFailed():
                self.candidate(event.candidate).match_failure = event
            case TrainingFailed():
                self.training_failures += 1
                self.training_rows = None
            case ShardLost():
                self._lose(event.sha256)
            case PromotionDecided():
                self.candidate(event.candidate).verdict = event
                if event.decision == "promoted":
                    self.champion = event.candidate
            case CpuTimeUsed():
                spent = self.core_s.get(event.stage, 0.0)
                self.core_s[event.stage] = spent + event.core_seconds

    def _keep(self, shard: ShardAdded) -> None:
        numbers = range(shard.first_game, shard.first_game + shard.games)
        known = self._ranges.setdefault(shard.run_id, [])
        if any(had.start < numbers.stop and numbers.start < had.stop for had in known):
            self.duplicate_shards += 1
            return
        known.append(numbers)
        self.shards[shard.sha256] = shard
        self.games += shard.games
        self.decisions += shard.decisions
        self.full_rows += shard.full_rows

    def _lose(self, sha256: str) -> None:
        before = 0
        for shard in self.shards.values():
            if shard.sha256 == sha256:
                # Rows are counted as seen, and as given to a fit, in the order of the shards.
                self.seen_rows -= min(shard.full_rows, max(0, self.seen_rows - before))
                if self.training_rows is not None:
                    self.training_rows -= min(shard.full_rows, max(0, self.training_rows - before))
                    if self.training_rows <= self.seen_rows:
                        self.training_rows = None
                self.games -= shard.games
                self.lost_shards += shard.games
                self.decisions -= shard.decisions
                self.full_rows -= shard.full_rows
                del self.shards[sha256]
                return
            before += shard.full_rows

    def _match(self, event: MatchPlayed) -> None:
        pairings = self.candidate(event.candidate).pairings
        pairing = pairings.setdefault(event.opponent, Pairing(event.rotations))
        if event.first_opening != len(pairing.blocks):
            return  # these blocks were handed in once before
        pairing.seconds += event.seconds
        pairing.blocks.extend(event.blocks)
        pairing.openings.extend(event.openings)
        pairing.finals.extend(event.finals)


def replay_events(events: Iterable[Event]) -> Progress | None:
    """The run that these events make; None when there are none.

    Raises ValueError when they do not begin with `RunCreated`.
    """
    progress: Progress | None = None
    for event in events:
        if progress is None:
            if not isinstance(event, RunCreated):
                raise ValueError("the journal does not begin with the founding of a run.")
            progress = Progress(event.settings, event.version)
        progress.apply(event)
    return progress
