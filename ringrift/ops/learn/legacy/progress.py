"""Compute the state of a learning run from its journal events."""

from dataclasses import dataclass, field

from ringrift.ops.learn.legacy.events import (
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
    TrainingFailed,
    TrainingFinished,
    TrainingStarted,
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

    def score(self) -> Score:
        finals = {final for block in self.finals for final in block}
        return Score(self.histogram, len(set(self.openings)), len(finals))


@dataclass(slots=True)
class Candidate:
    """A trained model with its match results and promotion decision."""

    number: int  # 1-based
    trained: TrainingFinished
    pairings: dict[str, Pairing] = field(default_factory=dict[str, Pairing])
    verdict: PromotionDecided | None = None

    @property
    def sha256(self) -> str:
        return self.trained.sha256


@dataclass(slots=True)
class Progress:
    """The state of a run. Totals count each committed game once.

    Attributes:
        seen_rows: Full-search samples available to the last finished training job.
        shards: Shards by hash, oldest first.
        core_s: The core-seconds of all stages.
    """

    settings: Settings
    at_s: float = 0.0
    seen_rows: int = 0
    shards: dict[str, ShardAdded] = field(default_factory=dict[str, ShardAdded])
    candidates: list[Candidate] = field(default_factory=list[Candidate])
    champion: str | None = None
    core_s: float = 0.0
    _ranges: dict[str, list[range]] = field(default_factory=dict[str, list[range]])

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

    def apply(self, event: Event) -> None:
        """Update the state with an event."""
        if not isinstance(event, RunCreated):
            self.at_s = max(self.at_s, event.at_s)
        match event:
            case RunCreated() | RolledBack() | JobStarted():
                pass
            case TrainingStarted() | TrainingFailed() | MatchFailed():
                pass
            case ShardAdded():
                self._add_shard(event)
            case TrainingFinished():
                self.seen_rows = event.seen_rows
                self.candidates.append(Candidate(len(self.candidates) + 1, event))
            case MatchPlayed():
                self._add_match(event)
            case ShardLost():
                self._remove_shard(event.sha256)
            case PromotionDecided():
                self.candidate(event.candidate).verdict = event
                if event.decision == "promoted":
                    self.champion = event.candidate
            case CpuTimeUsed():
                self.core_s += event.core_seconds

    def _add_shard(self, shard: ShardAdded) -> None:
        numbers = range(shard.first_game, shard.first_game + shard.games)
        known = self._ranges.setdefault(shard.run_id, [])
        if any(other.start < numbers.stop and numbers.start < other.stop for other in known):
            return
        known.append(numbers)
        self.shards[shard.sha256] = shard

    def _remove_shard(self, sha256: str) -> None:
        before = 0
        for shard in self.shards.values():
            if shard.sha256 == sha256:
                # Subtract only those samples of this shard that training has seen.
                self.seen_rows -= min(shard.full_rows, max(0, self.seen_rows - before))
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
