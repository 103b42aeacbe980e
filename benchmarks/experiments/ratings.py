"""Measure the bias and interval coverage of ratings, using simulated models of known strength.

    python -m benchmarks.experiments.ratings [--runs 50]

Takes about 15 minutes on one core. The replicated state and the evaluation, promotion and rating
controllers are real; only training and games are simulated. Each run ends after 30 promotions.

The first table describes the displayed ratings, with little and with five times as much time for
matches. `bias` is the mean error of the champion's rating, `±` is the mean half-width of its 95%
interval, and `covered` is how often the interval contains the true rating, for the champion and for
all rated models. The last column is a share of all time.

The second table explains the gap between a displayed rating and an independent 600-game match
against the anchor, for runs that end near 1550 Elo. It adds one cause at a time.
"""

import argparse
import math
import random
import statistics
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import product
from typing import NamedTuple

from ringrift.cluster.pipeline.cluster.expiry import evict_finished_work
from ringrift.cluster.pipeline.evaluation import tournament
from ringrift.cluster.pipeline.models.ratings import (
    ANCHOR,
    ANCHOR_ELO,
    SERVED_STRETCH,
    build_models_view,
    collect_matches,
    snapshot_registry,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import EvaluationOutcome, EvaluationWork, Item
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.stats.ladder import load_ladder
from ringrift.stats.promotion import RANDOM
from ringrift.stats.rating import Match, fit_ratings
from ringrift.stats.scores import NORMAL_95, Histogram
from ringrift.wire.views import ModelsView
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import SELFPLAY, Ledger

PROMOTIONS = 30
GAME_S = 1.0
RETAINED_GENERATIONS = 10
BUSY_S, SPARE_S = 600.0, 3_000.0
"""Self-play time per generation. The evaluation budget is then 150 or 750 games."""
FILTERED_SEAT_ADVANTAGE = 240.0
"""The opening filter accepts expected scores up to 80%, which is this advantage in Elo."""
INDEPENDENT_GAMES = 600

GAINS: dict[str, Callable[[int], float]] = {
    "small": lambda generation: 15.0,
    "large": lambda generation: 80.0,
    "fading": lambda generation: 5.0 + 120.0 * 0.75**generation,
}
"""The mean Elo gain of each generation over its parent."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """How simulated models learn and play.

    Attributes:
        gain: A key of `GAINS`.
        luck: Standard deviation of a model's own strength, which its children do not inherit.
        regression_rate: Fraction of training jobs that lose 200 Elo, which later jobs recover.
        seat_advantage: Standard deviation of the advantage that an opening gives the first seat.
        anchor_transfer: Fraction of a model's lead over the anchor that shows against the anchor.
    """

    players: int
    gain: str
    selfplay_s: float = BUSY_S
    first_elo: float = 1_000.0
    luck: float = 20.0
    regression_rate: float = 0.03
    seat_advantage: float = 0.0
    anchor_transfer: float = 1.0


class Run:
    """One configuration on a single node, which alternates between training and evaluation."""

    def __init__(self, scenario: Scenario, seed: int):
        self.scenario, self.rng = scenario, random.Random(seed)
        self.config = f"hex8_{scenario.players}p"
        self.settings = PipelineSettings(configs=(self.config,))
        self.ledger = Ledger.bootstrap()
        self.state = self.ledger.state
        self.ledger.do(c.SetConfigMode(config=self.config, mode="active", by="n"))
        self.elos = {RANDOM: 500.0}
        calibration_error = self.rng.gauss(0, 1)
        for name, rating in load_ladder(self.config).items():
            self.elos[name] = (rating.elo or 0) + calibration_error * (rating.standard_error or 0)
        self._level, self._regression = scenario.first_elo, 0.0

    @property
    def champion(self) -> str:
        return self.state.configs.rows[self.config].champion or ""

    def run(self, promotions: int = PROMOTIONS) -> Run:
        """Train and evaluate models until the given number of promotions."""
        while len(self.state.models.with_verdict(self.config, "promoted")) < promotions:
            self.train()
            while self.play_next_match():
                pass
        return self

    def train(self) -> None:
        scenario, generation = self.scenario, self.state.configs.rows[self.config].generation
        self.record_selfplay(scenario.selfplay_s)
        gain = GAINS[scenario.gain](generation)
        self._level += self.rng.gauss(gain, gain / 2)
        regresses = self.rng.random() < scenario.regression_rate
        self._regression = 0.5 * self._regression + 200.0 * regresses
        model = self.ledger.publish(100 + generation, config=self.config)
        self.elos[model] = self._level - self._regression + self.rng.gauss(0, scenario.luck)
        retention_s = RETAINED_GENERATIONS * scenario.selfplay_s
        self._apply(evict_finished_work(self.state, retention_s, self.ledger.entries[-1].at_ms))

    def record_selfplay(self, seconds: float) -> None:
        """Complete a self-play job, which adds to the budget for matches."""
        item = self.ledger.add(SELFPLAY, config=self.config)
        self.ledger.finish_selfplay(item, self.ledger.claim().claim, seconds)

    def play_next_match(self) -> bool:
        """Run the controllers, and return whether they queued a match, which is then played."""
        state, settings = self.state, self.settings
        self._apply(decide_promotions(state, PromotionSettings()))
        self._apply(schedule_evaluations(state, settings))
        if not state.work.live_count:
            now_ms = self.ledger.entries[-1].at_ms
            self._apply(tournament.schedule_rating_matches(state, settings, self.view(), now_ms))
        item = next(state.work.pending(), None)
        if item is not None:
            self._complete(self.play_item(item))
        return item is not None

    def view(self) -> ModelsView:
        return build_models_view(snapshot_registry(self.state, {}), 0)

    def measure_rating_share(self) -> float:
        """Return the fraction of all time that was spent on rating matches."""
        games = sum(match.games for model in self.view().models for match in model.rating_matches)
        return 1000 * games * GAME_S / self.ledger.clock_offset_ms

    def list_matches(self) -> Sequence[Match]:
        return collect_matches(self.state.models.for_config(self.config))

    def play(self, player: str, opponent: str, openings: int, *, filtered: bool) -> Histogram:
        """Sample a match from the true strengths."""
        scenario, seats = self.scenario, self.scenario.players
        lead = self.elos[player] - self.elos[opponent]
        if opponent == ANCHOR and lead > 0:
            lead *= scenario.anchor_transfer
        if filtered:
            lead *= SERVED_STRETCH
        histogram = [0] * (seats + 1)
        for _ in range(openings):
            advantage = self.rng.gauss(0, scenario.seat_advantage)
            while filtered and abs(advantage) > FILTERED_SEAT_ADVANTAGE:
                advantage = self.rng.gauss(0, scenario.seat_advantage)
            weights = [10 ** (advantage / 400), *[1.0] * (seats - 1)]
            wins = 0
            for weight in weights:
                own = weight * 10 ** (lead / 400)
                wins += self.rng.random() < own / (own + sum(weights) - weight)
            histogram[wins] += 1
        return tuple(histogram)

    def play_item(self, item: Item) -> EvaluationOutcome:
        work = item.payload
        assert isinstance(work, EvaluationWork)
        filtered = work.has_model_opponent
        histogram = self.play(work.candidate, work.opponent, work.openings, filtered=filtered)
        games = work.openings * self.scenario.players
        game_s = GAME_S * work.simulations / self.settings.evaluation_simulations
        return EvaluationOutcome(histogram, work.openings, games, games * game_s)

    def _complete(self, outcome: EvaluationOutcome) -> None:
        claimed = self.ledger.claim()
        self.ledger.clock_offset_ms += int(1000 * outcome.seconds)
        self.ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))

    def _apply(self, commands: Iterable[c.Command]) -> None:
        for command in commands:
            self.ledger.do(command)


class Accuracy(NamedTuple):
    """The champion's error and 95% margin, and the fraction of all intervals that are correct."""

    error: float
    margin: float
    covered: float


def measure_accuracy(run: Run) -> Accuracy:
    ratings = {model.sha256: model.rating for model in run.view().models}
    errors = {
        name: (rating.elo - run.elos[name], NORMAL_95 * rating.standard_error)
        for name, rating in ratings.items()
        if rating.elo is not None and rating.standard_error
    }
    covered = statistics.fmean(abs(error) <= margin for error, margin in errors.values())
    return Accuracy(*errors[run.champion], covered)


def format_accuracy(results: Sequence[Accuracy]) -> str:
    bias, margin, covered = (statistics.fmean(column) for column in zip(*results, strict=True))
    champion = statistics.fmean(abs(result.error) <= result.margin for result in results)
    return f"{bias:+.0f} | {margin:.0f} | {champion:.0%} / {covered:.0%}"


BUDGETS = {"busy": BUSY_S, "spare time": SPARE_S}


def print_coverage(runs: int) -> None:
    print("| players | gain | budget | true Elo | bias | ± | covered | rating matches |")
    print("| --- " * 8 + "|")
    for players, gain, budget in product((2, 4), ("small", "large"), BUDGETS):
        results, elos, shares = list[Accuracy](), list[float](), list[float]()
        for seed in range(runs):
            run = Run(Scenario(players, gain, BUDGETS[budget]), seed).run()
            results.append(measure_accuracy(run))
            elos.append(run.elos[run.champion])
            shares.append(run.measure_rating_share())
        print(
            f"| {players} | {gain} | {budget} | {statistics.fmean(elos):.0f} "
            f"| {format_accuracy(results)} | {statistics.fmean(shares):.1%} |",
            flush=True,
        )


SHORT_RUN, SHORT_RUN_PROMOTIONS = Scenario(2, "fading"), 6
CAUSES = {
    "noise and selection": SHORT_RUN,
    "and the opening filter": replace(SHORT_RUN, seat_advantage=250.0),
    "and non-transitivity": replace(SHORT_RUN, seat_advantage=250.0, anchor_transfer=0.75),
}


def measure_gap(run: Run) -> float:
    """Return the champion's rating minus its rating from an independent match with the anchor."""
    histogram = run.play(run.champion, ANCHOR, INDEPENDENT_GAMES // 2, filtered=False)
    match = Match.from_histogram(run.champion, ANCHOR, histogram)
    independent = fit_ratings([match], ANCHOR, ANCHOR_ELO)[run.champion]
    displayed = next(it.rating for it in run.view().models if it.sha256 == run.champion)
    return (displayed.elo or math.nan) - (independent.elo or math.nan)


def print_gaps(runs: int) -> None:
    print("| causes | true Elo | gap | standard deviation |")
    print("| --- " * 4 + "|")
    for name, scenario in CAUSES.items():
        finished = [Run(scenario, seed).run(SHORT_RUN_PROMOTIONS) for seed in range(runs)]
        elo = statistics.fmean(run.elos[run.champion] for run in finished)
        gaps = [measure_gap(run) for run in finished]
        cells = f"{elo:.0f} | {statistics.fmean(gaps):+.0f} | {statistics.stdev(gaps):.0f}"
        print(f"| {name} | {cells} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--runs", type=int, default=50, help="runs per row; doubled for the gaps")
    options = parser.parse_args()
    if options.runs < 2:
        parser.error(f"--runs must be at least 2, got {options.runs}")
    print_coverage(options.runs)
    print()
    print_gaps(2 * options.runs)


if __name__ == "__main__":
    main()
