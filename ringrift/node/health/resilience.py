"""Classify memory pressure into tiers and score a node's resilience from 0 to 1. Performs no I/O.

    NORMAL --60%--> CAUTION --70%--> WARNING --80%--> CRITICAL --90%--> EMERGENCY

A tier is entered after `samples` consecutive readings at or above its threshold, and left after the
same number of readings below the threshold minus `hysteresis`.

The score is unknown if any component is unknown, because a default would be misleading. A lost
quorum is CRITICAL regardless of the other components.
"""

from dataclasses import dataclass, replace
from typing import Literal

Tier = Literal["NORMAL", "CAUTION", "WARNING", "CRITICAL", "EMERGENCY"]
TIERS: tuple[Tier, ...] = ("NORMAL", "CAUTION", "WARNING", "CRITICAL", "EMERGENCY")

TIER_SCORES: dict[Tier, float] = {
    "NORMAL": 1.0,
    "CAUTION": 0.75,
    "WARNING": 0.5,
    "CRITICAL": 0.25,
    "EMERGENCY": 0.0,
}
"""The memory component of the resilience score for each tier."""
WEIGHTS = {"memory": 0.30, "coordinator": 0.30, "quorum": 0.25, "daemons": 0.15}
WARNING_BELOW = 0.85
DEGRADED_BELOW = 0.65
CRITICAL_BELOW = 0.45
MAX_SCORE_WITHOUT_QUORUM = 0.44
NO_LEADER_SCORE = 0.3
FORMULA = (
    "0.30·memory (NORMAL 1, CAUTION .75, WARNING .5, CRITICAL .25, EMERGENCY 0)"
    " + 0.30·coordinator (a leader is known 1, none .3)"
    " + 0.25·quorum (held 1, lost 0)"
    " + 0.15·daemons (healthy loops / loops that should run)"
    "; at most .44 (CRITICAL) while the quorum is lost; unknown if any component is unknown"
)


@dataclass(frozen=True, slots=True)
class MemoryEmergency:
    """A reading at or above the EMERGENCY threshold, taken at monotonic time `sampled_at`."""

    percent: float
    sampled_at: float


@dataclass(frozen=True, slots=True)
class MemoryPressure:
    """The current memory tier, and the number of consecutive readings outside it."""

    thresholds: tuple[float, float, float, float]
    hysteresis: float
    samples: int
    tier: Tier = "NORMAL"
    streak: int = 0

    def with_sample(self, percent: float, max_tier: Tier = "EMERGENCY") -> MemoryPressure:
        """Return the state after another reading of memory usage, in percent.

        A change goes directly to the tier of the latest reading, skipping any tiers in between.
        `max_tier` limits the tier on systems where high usage need not mean a shortage.
        """
        target = min(self._classify(percent), max_tier, key=TIERS.index)
        if target == self.tier:
            return replace(self, streak=0)
        rising = TIERS.index(target) > TIERS.index(self.tier)
        # The streak is signed, so a change of direction restarts the count.
        streak = max(self.streak, 0) + 1 if rising else min(self.streak, 0) - 1
        if abs(streak) < self.samples:
            return replace(self, streak=streak)
        return replace(self, tier=target, streak=0)

    def is_emergency(self, percent: float) -> bool:
        """Return whether the tier is EMERGENCY and a reading confirms it, without hysteresis."""
        return self.tier == "EMERGENCY" and percent >= self.thresholds[-1]

    def _classify(self, percent: float) -> Tier:
        """Return the tier for one reading, applying hysteresis to the current tier."""
        current = TIERS.index(self.tier)
        up = sum(percent >= threshold for threshold in self.thresholds)
        down = sum(percent >= threshold - self.hysteresis for threshold in self.thresholds)
        return TIERS[up if up > current else min(down, current)]


Level = Literal["HEALTHY", "WARNING", "DEGRADED", "CRITICAL"]


@dataclass(frozen=True, slots=True)
class Resilience:
    """A score and its components, each from 0 to 1 or None if unknown."""

    score: float | None
    components: dict[str, float | None]


def compute_resilience(
    memory: Tier | None, leader_known: bool, quorum_held: bool, loops: tuple[bool | None, ...]
) -> Resilience:
    """Compute a node's resilience score.

    `loops` holds the health of each background loop. None means that the loop is starting or was
    stopped deliberately, and does not affect the score.
    """
    running = [healthy for healthy in loops if healthy is not None]
    components: dict[str, float | None] = {
        "memory": None if memory is None else TIER_SCORES[memory],
        "coordinator": 1.0 if leader_known else NO_LEADER_SCORE,
        "quorum": float(quorum_held),
        "daemons": sum(running) / len(running) if running else None,
    }
    known = {name: value for name, value in components.items() if value is not None}
    if len(known) < len(components):
        return Resilience(None, components)
    score = sum(WEIGHTS[name] * value for name, value in known.items())
    if not quorum_held:
        score = min(score, MAX_SCORE_WITHOUT_QUORUM)
    return Resilience(score, components)


def classify_score(score: float) -> Level:
    """Return the health level for a score."""
    if score < CRITICAL_BELOW:
        return "CRITICAL"
    if score < DEGRADED_BELOW:
        return "DEGRADED"
    return "WARNING" if score < WARNING_BELOW else "HEALTHY"
