"""Measure the effect of each feedback loop on a simulated learner.

    python -m benchmarks.feedback --seeds 32

The real controllers train three game configurations on four slots in virtual time, using the
learner and the planted problems of `tests/support/node/pipeline/toy_learner.py`. Each row compares
a set of loops with no loops on the same seeds. The result is the true Elo of the newest models,
averaged over the second half of the run. In this simulation, 1.4 Elo equal 1% more compute.
"""

import argparse
import statistics
from collections.abc import Sequence
from typing import Final, NamedTuple, get_args

from msgspec.structs import replace

from ringrift.node.state.work import Item
from ringrift.train.stats.scores import t_critical_95
from tests.support.node.pipeline.toy_learner import PIPELINE, Problem, ToyLearner

LOOPS: Final = ("quality", "velocity", "regression", "exploration", "promotion")
HOURS: Final = 12.0


class Strength(NamedTuple):
    """The Elo of the average and of the weakest configuration."""

    mean: float
    weakest: float


class MeasuredLearner(ToyLearner):
    """A simulated learner that integrates each configuration's Elo over the run's second half."""

    def __init__(self, seed: int, problem: Problem, loops: Sequence[str]) -> None:
        switches = {f"feedback_{loop}": loop in loops for loop in LOOPS}
        super().__init__(seed, replace(PIPELINE, **switches), problem=problem)
        self.average_elos = dict.fromkeys(self.curves, 0.0)
        self.measured_h = HOURS / 2

    def complete(self, item: Item, claim: int) -> None:
        elapsed_h = min(HOURS, self.now / 3600) - self.measured_h
        if elapsed_h > 0:
            self.measured_h += elapsed_h
            for config in self.curves:
                newest = next(self.ledger.state.models.newest_first(config)).sha256
                elo = self.elo(config, newest) - self.models[newest].luck
                self.average_elos[config] += elo * elapsed_h / (HOURS / 2)
        super().complete(item, claim)


def measure_strength(seed: int, problem: Problem, loops: Sequence[str]) -> Strength:
    """Run one simulation with only `loops` enabled."""
    learner = MeasuredLearner(seed, problem, loops)
    learner.run(HOURS)
    elos = learner.average_elos.values()
    return Strength(statistics.fmean(elos), min(elos))


def format_difference(treated: Sequence[float], control: Sequence[float]) -> str:
    """Format the mean of paired differences with its 95% confidence interval."""
    differences = [a - b for a, b in zip(treated, control, strict=True)]
    mean = statistics.fmean(differences)
    error = statistics.stdev(differences) / len(differences) ** 0.5
    margin = t_critical_95(len(differences) - 1) * error
    return f"{mean:+.1f} [{mean - margin:+.1f}, {mean + margin:+.1f}]"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seeds", type=int, default=32)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--problem", choices=get_args(Problem), action="append")
    options = parser.parse_args()
    if options.seeds < 3:
        parser.error("--seeds must be at least 3")
    seeds = range(options.first_seed, options.first_seed + options.seeds)
    print("| planted problem | loops | mean Elo | weakest configuration's Elo |")
    print("| --- | --- | --- | --- |")
    for problem in options.problem or get_args(Problem):
        control = [measure_strength(seed, problem, ()) for seed in seeds]
        separately = [(loop,) for loop in LOOPS] if problem == "none" else []
        for loops in [*separately, LOOPS]:
            treated = [measure_strength(seed, problem, loops) for seed in seeds]
            columns = zip(zip(*treated, strict=True), zip(*control, strict=True), strict=True)
            differences = " | ".join(format_difference(*column) for column in columns)
            name = "all five" if loops == LOOPS else f"`{loops[0]}`"
            print(f"| {problem} | {name} | {differences} |", flush=True)


if __name__ == "__main__":
    main()
