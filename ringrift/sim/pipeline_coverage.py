"""What a run exercised, and the checks that need the counts of many seeds."""

import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Final, get_args

from ringrift.base.format import format_duration, format_size
from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.state import MAX_STATE_BYTES
from ringrift.sim.hardware_report import HardwareReport

COMMAND_NAMES: Final[tuple[str, ...]] = tuple(kind.__name__ for kind in get_args(Command))
MIN_SEEDS_FOR_ALL_COMMANDS: Final = 100
FALSE_PROMOTION_RATE: Final = 0.2
"""The margin of the test lets about one equal candidate in seven pass."""
FALSE_ALARM_RATE: Final = 1e-6
"""The chance that a correct pipeline fails the check of its false promotion rate."""
EVENT_LABELS: Final = {
    "games": "self-play games",
    "models": "trained models",
    "promotions": "promotions",
    "certified": "certified promotions",
    "equal_tested": "verdicts on equal candidates",
    "equal_promoted": "promotions of equal candidates",
    "stalls_explained": "stalls that health explained",
    "workers_replaced": "workers replaced",
    "leader_changes": "leader changes",
    "upgrades": "upgrades",
    "limit_values": "reports with limit values",
    "forbidden": "proposals that access rules rejected",
}


@dataclass(slots=True)
class PipelineCounts:
    """The counts of one seed, or the sum of several.

    Attributes:
        events: Counts by the keys of `EVENT_LABELS`.
        applied: Commands that took effect, by name. Refused commands do not count.
        longest_wait_s: The longest time for which a clearly stronger candidate waited for a
            promotion while progress was expected.
        hardware: The measurements of each seed that ran on modeled hardware.
    """

    events: Counter[str] = field(default_factory=Counter[str])
    applied: Counter[str] = field(default_factory=Counter[str])
    simulated_s: float = 0.0
    peak_state_bytes: int = 0
    longest_wait_s: float = 0.0
    hardware: list[HardwareReport] = field(default_factory=list[HardwareReport])

    def add(self, seed: PipelineCounts) -> None:
        self.events.update(seed.events)
        self.applied.update(seed.applied)
        self.hardware += seed.hardware
        self.simulated_s += seed.simulated_s
        self.peak_state_bytes = max(self.peak_state_bytes, seed.peak_state_bytes)
        self.longest_wait_s = max(self.longest_wait_s, seed.longest_wait_s)

    def list_unapplied(self) -> list[str]:
        """Return the names of the commands that never took effect."""
        return [name for name in COMMAND_NAMES if not self.applied[name]]

    def totals(self) -> dict[str, int]:
        return {
            **{name: self.events[name] for name in EVENT_LABELS},
            "longest_wait_s": round(self.longest_wait_s),
            "peak_state_bytes": self.peak_state_bytes,
            "max_state_bytes": MAX_STATE_BYTES,
        }

    def find_coverage_gaps(self, seeds: int) -> list[str]:
        """Return a message if `seeds` is enough to apply every command, but did not."""
        unapplied = self.list_unapplied()
        if seeds < MIN_SEEDS_FOR_ALL_COMMANDS or self.hardware or not unapplied:
            return []
        return [f"{', '.join(unapplied)}: never applied in {seeds} seeds."]

    def find_rate_violations(self) -> list[str]:
        """Return a message if chance cannot explain the promotions of equal candidates."""
        tested = self.events["equal_tested"]
        promoted = self.events["equal_promoted"]
        if _bound_binomial_tail(promoted, tested, FALSE_PROMOTION_RATE) >= FALSE_ALARM_RATE:
            return []
        limit = f"{FALSE_PROMOTION_RATE:.0%}"
        return [f"{promoted} of {tested} equal candidates were promoted, expected at most {limit}."]

    def format_lines(self) -> list[str]:
        if self.hardware:
            return [line for report in self.hardware for line in report.format_lines()]
        unapplied = self.list_unapplied()
        size = format_size(self.peak_state_bytes)
        share = f"{self.peak_state_bytes / MAX_STATE_BYTES:.0%} of the limit"
        applied = len(COMMAND_NAMES) - len(unapplied)
        return [
            *(f"{label:38}{self.events[name]:>10}" for name, label in EVENT_LABELS.items()),
            f"{'longest wait for a promotion':38}{format_duration(self.longest_wait_s):>10}",
            f"{'peak state size':38}{size:>10}   {share}",
            f"{'command types applied':38}{applied:>10}   of {len(COMMAND_NAMES)}",
            *([f"not applied: {', '.join(unapplied)}"] if unapplied else []),
        ]


def _bound_binomial_tail(successes: int, trials: int, rate: float) -> float:
    """Return the Chernoff bound on the chance of at least `successes` in `trials`."""
    expected = trials * rate
    if successes <= expected:
        return 1.0
    return math.exp(successes - expected - successes * math.log(successes / expected))
