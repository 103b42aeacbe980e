"""Measure how strong the served model is under the promotion test, with models of known strength.

    python -m benchmarks.experiments.promotion [--runs 300] [--challengers 10000] [--players 2]

Takes about 15 minutes on one core. The first table gives the outcome of a single test. The second
comes from runs of 80 models through the real controllers and state machine, in which every model is
tested. Games are independent, and a lead counts no more than on the scale of the ratings.

  steady     The run gains 23 Elo in each of two doublings of its games.
  linear     It gains the same 46 Elo at a constant rate.
  defects    As `steady`, but one model in twenty is 150 Elo weaker.
  decline    As `steady` for 40 models, after which it loses 100 Elo.

Each model also differs from its run by a normal error of 8 Elo.
"""

import argparse
import math
import random
from collections.abc import Callable
from statistics import fmean

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import EvaluationWork
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.stats.fixed_length import run_test
from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.scores import Histogram, build_histogram, sum_histograms
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import Ledger, match

MODELS = 80
GAIN_ELO = 46.0
NOISE_ELO = 8.0
CHUNK_OPENINGS = 20
LEADS = (-35, 0, 20, 35, 50, 100)


def rise(model: int) -> float:
    return GAIN_ELO * math.log(1 + 3 * model / MODELS, 4)


def decline(model: int) -> float:
    half = MODELS // 2
    return rise(min(model, half)) - 100 * max(0, model - half) / half


SCENARIOS: dict[str, Callable[[int, random.Random], float]] = {
    "steady": lambda model, rng: rise(model),
    "linear": lambda model, rng: GAIN_ELO * model / MODELS,
    "defects": lambda model, rng: rise(model) - 150 * (rng.random() < 0.05),
    "decline": lambda model, rng: decline(model),
}


def play(rng: random.Random, lead: float, seats: int, openings: int) -> Histogram:
    rate = expected_win_rate(lead, seats)
    wins = [sum(rng.random() < rate for _ in range(seats)) for _ in range(openings)]
    return build_histogram(wins, seats)


def simulate_tests(lead: float, seats: int, challengers: int) -> tuple[float, float]:
    """Return the share of challengers that pass, and their mean number of games."""
    rng = random.Random(0)
    passed = 0
    games = 0
    for _ in range(challengers):
        histogram = sum_histograms([], seats)
        while (result := run_test(histogram)).verdict == "continue":
            histogram = sum_histograms([histogram, play(rng, lead, seats, CHUNK_OPENINGS)], seats)
        passed += result.verdict == "accepted"
        games += result.counted.games
    return passed / challengers, games / challengers


def simulate_run(scenario: str, seats: int, seed: int) -> list[float]:
    """Return the served model's true Elo after each model's test."""
    rng = random.Random(seed)
    config = f"hex8_{seats}p"
    settings = PipelineSettings(configs=(config,), evaluation_share=1.0)
    ledger = Ledger.bootstrap()
    state = ledger.state
    ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    first = ledger.publish(100, config=config)
    ledger.do(c.SetChampion(config=config, model=first, reason="first", by="n"))
    elos = {first: 0.0}
    served: list[float] = []
    for number in range(1, MODELS + 1):
        model = ledger.publish(100 + number, config=config)
        elos[model] = SCENARIOS[scenario](number, rng) + rng.gauss(0, NOISE_ELO)
        while state.models.rows[model].verdict is None:
            for command in schedule_evaluations(state, settings):
                ledger.do(command)
            while state.work.live_count:
                claimed = ledger.claim()
                work = state.work.rows[claimed.items[0]].payload
                assert isinstance(work, EvaluationWork)
                lead = elos[model] - elos.get(work.opponent, -600.0)
                outcome = match(*play(rng, lead, seats, work.openings))
                ledger.do(
                    c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome)
                )
            for command in decide_promotions(state, PromotionSettings()):
                ledger.do(command)
        served.append(elos[state.configs.rows[config].cpu_champion or ""])
    return served


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=300)
    parser.add_argument("--challengers", type=int, default=10_000)
    parser.add_argument("--players", type=int, default=2, choices=(2, 3, 4))
    options = parser.parse_args()
    print("players", *(f"{lead:+12}" for lead in LEADS))
    for seats in (2, 3, 4):
        results = (simulate_tests(lead, seats, options.challengers) for lead in LEADS)
        print(
            f"{seats:7}", *(f"{passed:7.1%} {games:4.0f}" for passed, games in results), flush=True
        )
    print("\nscenario  served: mean  final")
    for scenario in SCENARIOS:
        runs = [simulate_run(scenario, options.players, seed) for seed in range(options.runs)]
        mean = fmean(map(fmean, runs))
        print(f"{scenario:16} {mean:+5.1f}  {fmean(run[-1] for run in runs):+5.1f}", flush=True)


if __name__ == "__main__":
    main()
