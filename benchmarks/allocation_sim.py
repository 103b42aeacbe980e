"""Have one machine train all twelve configurations for two simulated weeks: does each get its turn?

    PYTHONPATH=.:tests .venv/bin/python benchmarks/allocation_sim.py [--days 14] [--seed 1]

Real are the replicated state, all that the leader decides, and the limits of health; time, games
and strength are those of `tests/node/pipeline/toy_learner.py`, on four slots. For each it prints
games, networks, Elo, the part of selfplay's time that it was to have and had, and in which part of
the two weeks games, a fit or a match were late, as a node counts that. Exit status 1 when that was
more than a twentieth, or a share was wrong by more than two hundredths.
"""

import argparse
import sys
from collections import Counter
from dataclasses import dataclass, field

from msgspec.structs import replace

from ringrift.node.health.observed import Observation
from ringrift.node.health.stages import stage_ages
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.work import Item, SelfplayWork
from ringrift.wire.peer import SoftState
from tests.node.pipeline.toy_learner import REFRESH_INTERVAL_S, SLOTS, LearningCurve, ToyLearner

# Seconds of a slot for a game of two seats, and how slowly networks get stronger.
BOARDS = {
    "hex8": LearningCurve(0.7, 60.0, 17),
    "square8": LearningCurve(1.0, 100.0, 20),
    "square19": LearningCurve(25.0, 100.0, 80),
    "hexagonal": LearningCurve(50.0, 100.0, 100),
}
TRUTHS = {
    f"{board}_{seats}p": truth._replace(game_s=truth.game_s * seats / 2)
    for board, truth in BOARDS.items()
    for seats in (2, 3, 4)
}
STAGES = ("SELFPLAY", "TRAINING", "EVALUATION")
LATE = 0.05
LONGEST_S = 0.9 * 7_200
"""Then selfplay hands in what it has."""


@dataclass
class Events:
    """When what happened last, as a node's recorder knows it."""

    last: dict[tuple[str, str | None], int] = field(default_factory=dict)

    def games_per_s(self, config: str) -> float | None:
        return None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return self.last.get((event, config))


class Fortnight(ToyLearner):
    """The toy with all configurations, which keeps account of time and waiting."""

    def __init__(self, seed: int) -> None:
        settings = PipelineSettings(configs=tuple(TRUTHS))
        super().__init__(seed, settings, curves=TRUTHS)
        self.spent, self.due, self.looks = Counter[str](), Counter[str](), 0
        self.late = Counter[tuple[str, str]]()
        self.past = Events()

    def length_s(self, item: Item) -> float:
        if isinstance(item.payload, SelfplayWork):
            return min(super().duration_s(item), LONGEST_S)
        return super().duration_s(item)

    def do(self, command: c.Command) -> object:
        self.ledger.clock_offset_ms = int(1000 * self.now) - len(self.ledger.entries)
        applied = self.ledger.apply(command)
        for event in applied.events:
            config = getattr(event, "config", None)
            self.past.last[event.__struct_config__.tag, config] = int(1000 * self.now)
        return applied.result

    def end(self, item: Item, claim: int) -> None:
        if isinstance(item.payload, SelfplayWork):
            began_s = item.claim.at_ms / 1000
            games = max(1, int((self.now - began_s) / TRUTHS[item.config].game_s))
            games = min(games, item.payload.games)
            item = replace(item, payload=replace(item.payload, games=games))
            self.spent[item.config] += self.now - began_s
        super().complete(item, claim)
        look = int(self.now // REFRESH_INTERVAL_S)
        while self.looks < look:
            self.looks += 1
            self.look()

    def look(self) -> None:
        for config, view in self.shares().views.items():
            self.due[config] += view.wanted
        observed = Observation(
            me="n", now_ms=int(1000 * self.now), uptime_s=self.now, leader_id="n", term=1,
            commit_index=1, applied_index=1, applied_age_s=None, loops=(), progress={},
            local=SoftState(slots=SLOTS, slots_busy=SLOTS), history=self.past,
        )  # fmt: skip
        for config, ages in stage_ages(self.ledger.state, observed).items():
            for age in ages:
                if age.age_s is not None and age.age_s > age.limit_s and not age.busy:
                    self.late[config, age.name] += 1


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--days", type=float, default=14.0)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    toy = Fortnight(options.seed)
    toy.run(24 * options.days)
    state, well = toy.ledger.state, True
    print("| config | games | networks | Elo | share | had | late games | late fit | late match |")
    print("| --- | --- | --- | --- | --- | --- | --- | --- | --- |")
    for config in TRUTHS:
        wanted = toy.due[config] / toy.due.total()
        had = toy.spent[config] / toy.spent.total()
        late = [toy.late[config, stage] / toy.looks for stage in STAGES]
        well = well and abs(wanted - had) <= 0.02 and max(late) <= LATE
        cells = [
            config, f"{state.shards.totals_for(config).games:,}", str(len(state.models.for_config(config))),
            f"{toy.champion_elo(config):.0f}", f"{wanted:.1%}", f"{had:.1%}",
            *(f"{part:.1%}" for part in late),
        ]  # fmt: skip
        print(f"| {' | '.join(cells)} |")
    sys.exit(0 if well else 1)


if __name__ == "__main__":
    main()
