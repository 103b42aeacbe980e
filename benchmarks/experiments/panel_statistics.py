"""Measure the error rates and cost of evaluation panels with simulated games and liars.

Usage: python -m benchmarks.experiments.panel_statistics [--trials N] [--sizes 4 7 13]
        [--config hex8_2p]

The liars collude. Each cell shows the worst of nine strategies. The peer for the cost is the
sequential test without a panel. The cost counts games, plus a fixed overhead for each job.
"""

import argparse
import random
from statistics import mean

from ringrift.train.stats.promotion import (
    SMALL_GAIN_TEST,
    expected_win_rate,
    promotion_test,
    run_sequential_test,
)
from ringrift.train.stats.scores import build_histogram
from ringrift.wire.panels import count_tolerated_faults
from tests.support.node.hashgraph.panel_trials import (
    Attack,
    Trial,
    TrialResult,
    list_attacks,
    make_terms,
)

CHUNK_OPENINGS = 20
SUBTLE_FLIP_RATE = 0.15
JOB_OVERHEAD_GAMES = 3.5
"""Measured with `scout` on `hex8_2p`: startup, and the small batches at the end of a job."""


def count_uncertified_games(seed: int, elo: float, seats: int, nodes: int) -> int:
    """Count the games of a test without a panel, whose chunks run on `nodes` nodes."""
    rng, test, blocks = random.Random(seed), promotion_test(1, SMALL_GAIN_TEST), list[int]()
    rate = expected_win_rate(elo, seats)
    while True:
        end = len(blocks)
        for _ in range(max(1, min(nodes, end // CHUNK_OPENINGS))):
            end = min(test.chunk_end(end, CHUNK_OPENINGS, seats), test.max_blocks(seats))
        while len(blocks) < end:
            blocks.append(sum(rng.random() < rate for _ in range(seats)))
        verdict = run_sequential_test(build_histogram(blocks, seats), test).verdict
        if verdict != "continue":
            return seats * (len(blocks) + CHUNK_OPENINGS * (verdict == "accepted"))


def estimate_cost(result: TrialResult) -> float:
    return result.games + JOB_OVERHEAD_GAMES * sum(len(stage.tasks) for stage in result.stages)


def report_cost(size: int, config: str, trials: int) -> None:
    terms = make_terms(size, config)
    for elo in (0, 50, 100):
        peer = mean(count_uncertified_games(s, elo, terms.seats, size) for s in range(trials))
        peer_cost = peer * (1 + JOB_OVERHEAD_GAMES / (CHUNK_OPENINGS * terms.seats))
        cells = [f"n={size:<2} honest {elo:+4} Elo: without a panel {peer:4.0f} games"]
        for name, mixed in (("same backend", False), ("mixed", True)):
            results = [Trial(seed, terms, elo, mixed=mixed).run() for seed in range(trials)]
            cells.append(
                f"{name} games x{mean(it.games for it in results) / peer:.2f}, "
                f"cost x{mean(map(estimate_cost, results)) / peer_cost:.2f}, "
                f"{mean(it.promoted for it in results):.1%} promoted, "
                f"{sum(len(it.accused) for it in results)} accused"
            )
        print("; ".join(cells), flush=True)


def report_attacks(size: int, config: str, trials: int) -> None:
    terms, liars = make_terms(size, config), max(1, count_tolerated_faults(size))
    for mixed in (False, True):
        cells, framed = [f"n={size:<2} {liars} liars, {'mixed' if mixed else 'same backend'}"], 0
        for elo, choose_worst in ((0, max), (100, min)):
            rates: list[float] = []
            for attack in list_attacks(helps=elo == 0):
                if attack.withholds and size == 3:
                    continue  # Three members cannot finish without all three.
                runs = [Trial(s, terms, elo, liars, attack, mixed=mixed) for s in range(trials)]
                results = [run.run() for run in runs]
                framed += sum(
                    len(it.accused - run.liars) for run, it in zip(runs, results, strict=True)
                )
                rates.append(mean(it.promoted for it in results))
            cells.append(f"{elo:+} Elo promoted {choose_worst(rates):.1%}")
        print("; ".join([*cells, f"{framed} honest members accused"]), flush=True)


def report_subtle_liar(size: int, config: str, trials: int) -> None:
    """Print how often a moderate gain is promoted while one member hides a few of its wins."""
    terms = make_terms(size, config)
    attack = Attack(helps=False, flip_rate=SUBTLE_FLIP_RATE)
    honest = [Trial(seed, terms, 50, mixed=True).run() for seed in range(trials)]
    attacked = [Trial(seed, terms, 50, 1, attack, mixed=True).run() for seed in range(trials)]
    print(
        f"n={size:<2} mixed, +50 Elo promoted {mean(it.promoted for it in honest):.1%}; with one "
        f"member that hides {SUBTLE_FLIP_RATE:.0%} of the wins "
        f"{mean(it.promoted for it in attacked):.1%}, caught in "
        f"{mean(bool(it.accused) for it in attacked):.1%}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--trials", type=int, default=1000)
    parser.add_argument("--sizes", type=int, nargs="+", default=[4, 7, 13])
    parser.add_argument("--config", default="hex8_2p")
    arguments = parser.parse_args()
    for size in arguments.sizes:
        report_cost(size, arguments.config, arguments.trials)
        report_attacks(size, arguments.config, arguments.trials)
        report_subtle_liar(size, arguments.config, arguments.trials)


if __name__ == "__main__":
    main()
