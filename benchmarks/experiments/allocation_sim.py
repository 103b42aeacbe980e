"""Simulate one node training all twelve configurations, and check that none is starved.

    python -m benchmarks.experiments.allocation_sim [--days 14] [--seed 1]

The replicated state, controllers and health thresholds are real. Time, games and playing strength
come from `tests/support/node/pipeline/toy_learner.py`, with four slots. For each configuration,
prints the target and actual shares of self-play time and the fraction of time that each stage was
overdue.

Exits with status 1 if a stage was overdue more than 5% of the time, or a share missed its target by
more than 2 percentage points.
"""

import argparse
import sys
from collections import Counter
from dataclasses import dataclass, field

from msgspec.structs import replace

from ringrift.node.health.observed import Observation
from ringrift.node.health.stages import compute_stage_ages
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.work import Item, SelfplayWork
from ringrift.wire.peer import SoftState
from tests.support.node.pipeline.toy_learner import (
    REFRESH_INTERVAL_S,
    SLOTS,
    LearningCurve,
    ToyLearner,
)

# Two-player learning curves. The first value is the cost of a game in slot-seconds.
BOARDS = {
    "hex8": LearningCurve(0.7, 60.0, 17),
    "square8": LearningCurve(1.0, 100.0, 20),
    "square19": LearningCurve(25.0, 100.0, 80),
    "hexagonal": LearningCurve(50.0, 100.0, 100),
}
CURVES = {
    f"{board}_{seats}p": curve._replace(game_s=curve.game_s * seats / 2)
    for board, curve in BOARDS.items()
    for seats in (2, 3, 4)
}
STAGES = ("SELFPLAY", "TRAINING", "EVALUATION")
MAX_OVERDUE_FRACTION = 0.05
MAX_SELFPLAY_S = 0.9 * 7_200
"""Time after which a self-play job submits partial results."""


@dataclass
class FakeHistory:
    """A fake history that records when each event last occurred."""

    last: dict[tuple[str, str | None], int] = field(default_factory=dict)

    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return self.last.get((event, config))


class AllocationSimulation(ToyLearner):
    """A simulated learner that tracks self-play time and overdue stages per configuration."""

    def __init__(self, seed: int) -> None:
        settings = PipelineSettings(configs=tuple(CURVES))
        super().__init__(seed, settings, curves=CURVES)
        self.selfplay_s, self.target_shares, self.samples = Counter[str](), Counter[str](), 0
        self.overdue = Counter[tuple[str, str]]()
        self.history = FakeHistory()

    def duration_s(self, item: Item) -> float:
        if isinstance(item.payload, SelfplayWork):
            return min(super().duration_s(item), MAX_SELFPLAY_S)
        return super().duration_s(item)

    def do(self, command: c.Command) -> object:
        self.ledger.clock_offset_ms = int(1000 * self.now) - len(self.ledger.entries)
        applied = self.ledger.apply(command)
        for event in applied.events:
            config = getattr(event, "config", None)
            self.history.last[event.__struct_config__.tag, config] = int(1000 * self.now)
        return applied.result

    def complete(self, item: Item, claim: int) -> None:
        if isinstance(item.payload, SelfplayWork):
            started_s = item.claim.at_ms / 1000
            games = max(1, int((self.now - started_s) / CURVES[item.config].game_s))
            games = min(games, item.payload.games)
            item = replace(item, payload=replace(item.payload, games=games))
            self.selfplay_s[item.config] += self.now - started_s
        super().complete(item, claim)
        samples_due = int(self.now // REFRESH_INTERVAL_S)
        while self.samples < samples_due:
            self.samples += 1
            self.sample()

    def sample(self) -> None:
        for config, view in self.shares().views.items():
            self.target_shares[config] += view.wanted
        observed = Observation(
            me="n", now_ms=int(1000 * self.now), uptime_s=self.now, leader_id="n", term=1,
            commit_index=1, applied_index=1, applied_age_s=None, loops=(), progress={},
            local=SoftState(slots=SLOTS, slots_busy=SLOTS), history=self.history,
        )  # fmt: skip
        for config, ages in compute_stage_ages(self.ledger.state, observed).items():
            for age in ages:
                if age.age_s is not None and age.age_s > age.limit_s and not age.busy:
                    self.overdue[config, age.name] += 1


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--days", type=float, default=14.0)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    simulation = AllocationSimulation(options.seed)
    simulation.run(24 * options.days)
    state, passed = simulation.ledger.state, True
    print(
        "| config | games | models | Elo | target share | actual share "
        "| self-play overdue | training overdue | evaluation overdue |"
    )
    print("| --- | --- | --- | --- | --- | --- | --- | --- | --- |")
    for config in CURVES:
        target = simulation.target_shares[config] / simulation.target_shares.total()
        actual = simulation.selfplay_s[config] / simulation.selfplay_s.total()
        overdue = [simulation.overdue[config, stage] / simulation.samples for stage in STAGES]
        passed = passed and abs(target - actual) <= 0.02 and max(overdue) <= MAX_OVERDUE_FRACTION
        cells = [
            config,
            f"{state.shards.totals_for(config).games:,}",
            str(len(state.models.for_config(config))),
            f"{simulation.champion_elo(config):.0f}",
            f"{target:.1%}",
            f"{actual:.1%}",
            *(f"{fraction:.1%}" for fraction in overdue),
        ]
        print(f"| {' | '.join(cells)} |")
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
