"""Measure the Elo curve's coverage and verdicts on simulated runs of known strength.

    python -m benchmarks.experiments.curves [--seeds 30]

The real controllers schedule the matches, whose results are sampled. Takes a few minutes.
"""

import argparse
import math
from collections import Counter
from collections.abc import Callable

from benchmarks.experiments.ratings import Run, Scenario
from ringrift.node.health.detectors.regressions import detect
from ringrift.node.health.learning_verdict import classify_trend
from ringrift.node.health.scan import Scan
from ringrift.wire.views.curves import build_curve
from tests.support.node.api.views import make_observation

FIRST_GAMES = 4_000
GAMES_PER_MODEL = 1_000
MODELS = 29
"""The last model has seen three doublings of the first one's games."""
STRENGTHS: dict[str, Callable[[float], float]] = {
    "none": lambda doublings: 1500.0,
    "40 per doubling": lambda doublings: 1500 + 40 * doublings,
    "fading": lambda doublings: 1900 - 600 * 0.5**doublings,
    "drop of 200": lambda doublings: 1500 + 40 * doublings - 200 * (doublings > 2.6),
}


class CurveRun(Run):
    """A run whose strength is a function of the doublings of its games."""

    def __init__(self, strength: Callable[[float], float], seed: int) -> None:
        super().__init__(Scenario(players=2, gain="small", luck=10.0), seed)
        self.strength = strength
        self.games = FIRST_GAMES - GAMES_PER_MODEL

    def advance(self, games: int = GAMES_PER_MODEL) -> None:
        """Train a model after further games, and play the matches that the budget allows."""
        self.games += games
        self.record_selfplay(self.scenario.selfplay_s * games / GAMES_PER_MODEL)
        model = self.ledger.publish(self.games, self.games)
        level = self.strength(math.log2(self.games / FIRST_GAMES))
        self.elos[model] = self.rng.gauss(level, self.scenario.luck)
        while self.play_next_match():
            pass


def measure(strength: Callable[[float], float], seeds: range) -> str:
    verdicts = Counter[str]()
    final = Counter[str]()
    covered: list[bool] = []
    covered_raw: list[bool] = []
    improved = 0
    alarms = 0
    for seed in seeds:
        run = CurveRun(strength, seed)
        seen: list[str] = []
        for _ in range(MODELS):
            run.advance()
            is_regressing = any(detect(Scan(run.state, make_observation())))
            alarms += is_regressing
            trend = run.view().trends[run.config]
            seen.append("worse" if is_regressing else classify_trend(trend, run.games))
        verdicts.update(seen)
        final[seen[-1]] += 1
        improved += "improving" in seen
        covered += [it.low <= run.elos[it.sha256] <= it.high for it in build_curve(run.view())]
        covered_raw += [
            abs(it.rating.elo - run.elos[it.sha256]) <= it.rating.margin
            for it in run.view().models
            if it.rating.elo is not None and it.rating.margin is not None
        ]
    return (
        f"band covers {sum(covered) / len(covered):.1%} of {len(covered)} points "
        f"(unsmoothed {sum(covered_raw) / len(covered_raw):.1%}); "
        f"{improved} runs ever improving; {alarms} checks with a regression problem\n"
        f"  all verdicts {dict(verdicts)}\n  last verdicts {dict(final)}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seeds", type=int, default=30, help="runs of each scenario")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    for name, strength in STRENGTHS.items():
        print(f"{name}: {measure(strength, seeds)}", flush=True)


if __name__ == "__main__":
    main()
