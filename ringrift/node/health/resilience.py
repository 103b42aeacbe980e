"""Scores an installation from 0 to 1, with its terms, and ranks memory pressure in tiers. Pure.

    NORMAL --60 %--> CAUTION --70 %--> WARNING --80 %--> CRITICAL --90 %--> EMERGENCY

Memory gets into a tier after `samples` measurements in a row at or above its mark, and out of it
after as many below its mark less `hysteresis`.

In the score, a term that is not known makes the whole unknown, because a default in its place would
be an invention; a lost quorum is CRITICAL whatever else is well.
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
"""What a tier is worth in the resilience score."""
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
    "; at most .44 (CRITICAL) while the quorum is lost; unknown while a term is unknown"
)


@dataclass(frozen=True, slots=True)
class MemoryPressure:
    """The tier now, and how many measurements in a row have asked for another one."""

    thresholds: tuple[float, float, float, float]
    hysteresis: float
    samples: int
    tier: Tier = "NORMAL"
    streak: int = 0

    def with_sample(self, percent: float) -> "MemoryPressure":
        """Return the state after one more measurement of the used share, in %.

        One change of tier goes all the way to the tier that the newest measurement asks for.
        """
        wanted = self._wanted(percent)
        if wanted == self.tier:
            return replace(self, streak=0)
        rising = TIERS.index(wanted) > TIERS.index(self.tier)
        # Counted up while rising and down while falling, so that a turn starts from one again.
        streak = max(self.streak, 0) + 1 if rising else min(self.streak, 0) - 1
        if abs(streak) < self.samples:
            return replace(self, streak=streak)
        return replace(self, tier=wanted, streak=0)

    def _wanted(self, percent: float) -> Tier:
        """Return the tier for one measurement, given the tier that would have to be left."""
        now = TIERS.index(self.tier)
        up = sum(percent >= mark for mark in self.thresholds)
        down = sum(percent >= mark - self.hysteresis for mark in self.thresholds)
        return TIERS[up if up > now else min(down, now)]


Level = Literal["HEALTHY", "WARNING", "DEGRADED", "CRITICAL"]


@dataclass(frozen=True, slots=True)
class Resilience:
    """A score with the terms it was made of, each 0…1 or None when not known."""

    score: float | None
    components: dict[str, float | None]


def compute_resilience(
    memory: Tier | None, leader_known: bool, quorum_held: bool, loops: tuple[bool | None, ...]
) -> Resilience:
    """Score an installation.

    `loops` holds the health of every loop; None in it means starting, or ended on purpose, which
    neither helps nor harms.
    """
    judged = [healthy for healthy in loops if healthy is not None]
    components: dict[str, float | None] = {
        "memory": None if memory is None else TIER_SCORES[memory],
        "coordinator": 1.0 if leader_known else NO_LEADER_SCORE,
        "quorum": float(quorum_held),
        "daemons": sum(judged) / len(judged) if judged else None,
    }
    known = {name: value for name, value in components.items() if value is not None}
    if len(known) < len(components):
        return Resilience(None, components)
    score = sum(WEIGHTS[name] * value for name, value in known.items())
    if not quorum_held:
        score = min(score, MAX_SCORE_WITHOUT_QUORUM)
    return Resilience(score, components)


def classify_score(score: float) -> Level:
    """Name a score."""
    if score < CRITICAL_BELOW:
        return "CRITICAL"
    if score < DEGRADED_BELOW:
        return "DEGRADED"
    return "WARNING" if score < WARNING_BELOW else "HEALTHY"
