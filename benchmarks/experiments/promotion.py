"""Simulate the error rates and lengths of the promotion test and the self-play gate.

    python -m benchmarks.experiments.promotion [--challengers 10000]

Takes a minute or two on one core. Challengers are simulated as histograms of block scores. The
games in a block share an opening, whose effect is modeled in several ways:

  independent    The opening has no effect.
  bias S         Each seat gets a normally distributed advantage with standard deviation S Elo.
                 Seat rotation cancels it out, which reduces the variance of block scores.
  affinity S     The challenger gets such an advantage in every seat. This increases the variance,
                 so any test needs more games.
  correlation P  In a fraction P of blocks, all games have the same result.
  adversarial    The worst of 20 random score distributions for an equally strong challenger.

`variance` is the block score variance relative to independent games. In every model, a "+30 Elo"
challenger has the expected score of a +30 Elo player, averaged over openings.
"""

import argparse
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from ringrift.train.stats.promotion import (
    SMALL_GAIN_TEST,
    SequentialTest,
    expected_win_rate,
    is_significantly_worse,
    promotion_test,
)

Vector = NDArray[np.float64]
Counts = NDArray[np.int64]

MODELS: dict[str, dict[str, float]] = {
    "independent": {},
    "bias 100": {"bias": 100.0},
    "bias 200": {"bias": 200.0},
    "bias 400": {"bias": 400.0},
    "affinity 100": {"affinity": 100.0},
    "affinity 200": {"affinity": 200.0},
    "correlation .5": {"correlation": 0.5},
    "correlation 1": {"correlation": 1.0},
}
ATTEMPTS = 300
SIMULATED_ATTEMPTS = 10
GAINS = (0, 20, 30, 50, 100)
MIN_CHUNK_BLOCKS = 10
GATE_BLOCKS = 20


@dataclass(frozen=True)
class Outcome:
    """The acceptance rate, and the mean and 95th percentile of games per test."""

    accepted: float
    games: float
    games_95: float


def block_distribution(
    seats: int, elo: float, *, bias: float = 0.0, affinity: float = 0.0, correlation: float = 0.0
) -> Vector:
    """Return the probability of k wins in a block for k = 0..seats, averaged over openings."""
    rng = np.random.default_rng(5)
    openings = 4000 if bias or affinity else 1
    seat_advantage = bias * rng.normal(size=(openings, seats))
    challenger_advantage = affinity * rng.normal(size=openings)
    distribution = np.zeros((openings, seats + 1))
    distribution[:, 0] = 1
    for seat in range(seats):
        strength = seat_advantage.copy()
        strength[:, seat] += elo + challenger_advantage
        weight = 10 ** (strength / 400)
        win = (weight[:, seat] / weight.sum(axis=1))[:, None]
        distribution[:, 1:] = distribution[:, 1:] * (1 - win) + distribution[:, :-1] * win
        distribution[:, :1] *= 1 - win
    mixed = distribution.mean(axis=0)
    score = mean_score(mixed)
    correlated = np.zeros(seats + 1)
    correlated[0], correlated[-1] = 1 - score, score
    return (1 - correlation) * mixed + correlation * correlated


def distribution_with_score(seats: int, score: float, **model: float) -> Vector:
    """Return the block distribution with mean score `score` under an opening model."""
    low, high = -800.0, 800.0
    for _ in range(50):
        middle = (low + high) / 2
        if mean_score(block_distribution(seats, middle, **model)) < score:
            low = middle
        else:
            high = middle
    return block_distribution(seats, (low + high) / 2, **model)


def mean_score(distribution: Vector) -> float:
    return float(distribution @ np.arange(len(distribution))) / (len(distribution) - 1)


def variance_ratio(distribution: Vector) -> float:
    """Return the block score variance relative to that of independent games."""
    seats, score = len(distribution) - 1, mean_score(distribution)
    variance = float(distribution @ (np.arange(seats + 1) / seats - score) ** 2)
    return variance * seats / (score * (1 - score))


def adversarial_distributions(seats: int, count: int) -> Iterator[Vector]:
    """Yield random distributions with mean 1 / seats, each mixing a weak and a strong one."""
    rng = np.random.default_rng(9)
    even, generated = 1 / seats, 0
    while generated < count:
        low, high = rng.dirichlet(np.full(seats + 1, 0.4), size=2)
        a, b = mean_score(low), mean_score(high)
        if a < even < b:
            generated += 1
            share = (even - a) / (b - a)
            yield (1 - share) * low + share * high


def build_test(attempt: int) -> SequentialTest:
    """Return a node's test for an attempt, analyzed as often as its smallest chunks allow."""
    return replace(promotion_test(attempt, SMALL_GAIN_TEST), every=MIN_CHUNK_BLOCKS)


def simulate_tests(
    rng: np.random.Generator,
    distribution: Vector,
    tests: Sequence[SequentialTest],
    count: int,
    *,
    is_outdated: bool = False,
) -> list[Outcome]:
    """Run tests that differ only in their error rate on the same `count` simulated challengers.

    If `is_outdated`, a newer candidate ends a test whenever its ratio is not positive.
    """
    seats = len(distribution) - 1
    schedule = tests[0]
    accepts_at = np.array([test.accepts_at for test in tests])
    rejects_at = np.array([0.0 if is_outdated else test.rejects_at for test in tests])
    histograms = np.zeros((count, seats + 1), dtype=np.int64)
    running = np.ones((count, len(tests)), dtype=np.bool_)
    accepted = np.zeros_like(running)
    games = np.zeros(running.shape, dtype=np.int64)
    blocks = 0
    while (due := schedule.next_analysis(blocks, seats)) > blocks and running.any():
        rows = np.flatnonzero(running.any(axis=1))
        histograms[rows] += rng.multinomial(due - blocks, distribution, size=len(rows))
        ratios = compute_ratios(histograms[rows], schedule)[:, None]
        games[rows] += running[rows] * (due - blocks) * seats
        accepted[rows] |= running[rows] & (ratios >= accepts_at)
        running[rows] &= (rejects_at < ratios) & (ratios < accepts_at)
        blocks = due
    return [
        Outcome(float(passed.mean()), float(lengths.mean()), float(np.quantile(lengths, 0.95)))
        for passed, lengths in zip(accepted.T, games.T, strict=True)
    ]


def compute_ratios(histograms: Counts, test: SequentialTest) -> Vector:
    """Vectorize `SequentialTest.compute_ratio` over histograms of shape [..., seats + 1]."""
    ratios = [log_likelihood_ratios(histograms, elo) for elo in test.alternatives]
    return np.logaddexp.reduce(ratios) - np.log(len(ratios))


def log_likelihood_ratios(histograms: Counts, elo: float) -> Vector:
    """Vectorize `log_likelihood_ratio` over histograms of shape [..., seats + 1]."""
    seats = histograms.shape[-1] - 1
    scores = np.arange(seats + 1) / seats
    even, better = 1 / seats, expected_win_rate(elo, seats)
    blocks = histograms.sum(axis=-1)
    counts = histograms.astype(np.float64)
    score = counts @ scores / blocks
    counts[..., 0] += 0.5
    counts[..., -1] += 0.5
    mean = counts @ scores / (blocks + 1)
    variance = (counts @ scores**2 - (blocks + 1) * mean**2) / blocks
    return blocks * (better - even) * (2 * score - even - better) / (2 * variance)


def familywise_error_rate(
    rng: np.random.Generator, distribution: Vector, count: int, length: int = ATTEMPTS
) -> float:
    """Return the probability that any of `length` consecutive equal challengers is promoted.

    Attempts are independent. The rates of the first `SIMULATED_ATTEMPTS` are estimated from `count`
    challengers. The others are too small to estimate, and count with their whole error budget.
    """
    tests = [build_test(attempt) for attempt in range(1, length + 1)]
    outcomes = simulate_tests(rng, distribution, tests[:SIMULATED_ATTEMPTS], count)
    rates = [it.accepted for it in outcomes] + [it.error for it in tests[SIMULATED_ATTEMPTS:]]
    return 1 - float(np.prod(1 - np.array(rates)))


def exclusion_rate(rng: np.random.Generator, distribution: Vector, count: int) -> float:
    """Return the fraction of challengers excluded from self-play after 20 openings."""
    histograms: list[list[int]] = rng.multinomial(GATE_BLOCKS, distribution, size=count).tolist()
    return float(np.mean([is_significantly_worse(tuple(histogram)) for histogram in histograms]))


def _report_promotion(challengers: int) -> None:
    rng = np.random.default_rng(1)
    first = build_test(1)
    print(
        f"Promotion test, {challengers} challengers per result. Error budget: {first.error:.3f} "
        f"for the first attempt. any: at least one of {ATTEMPTS} equal challengers is promoted."
    )
    print(
        f"{'seats':5} {'model':14} {'variance':>8} | {'equal, first':>12} {'games':>5} "
        f"{'any':>6} | {'+30, first':>10} {'games':>5} {'p95':>5}"
    )
    for seats in (2, 3, 4):
        for name, model in MODELS.items():
            equal, better = (
                distribution_with_score(seats, expected_win_rate(elo, seats), **model)
                for elo in (0, 30)
            )
            false_positive = simulate_tests(rng, equal, [first], challengers)[0]
            familywise = familywise_error_rate(rng, equal, challengers)
            power = simulate_tests(rng, better, [first], challengers)[0]
            print(
                f"{seats:5} {name:14} {variance_ratio(equal):8.2f} | "
                f"{false_positive.accepted:12.1%} {false_positive.games:5.0f} {familywise:6.1%} | "
                f"{power.accepted:10.1%} {power.games:5.0f} {power.games_95:5.0f}",
                flush=True,
            )
        rates = [
            simulate_tests(rng, distribution, [first], challengers)[0].accepted
            for distribution in adversarial_distributions(seats, 20)
        ]
        print(f"{seats:5} adversarial: at most {max(rates):.1%}", flush=True)


def _report_gains(challengers: int) -> None:
    rng = np.random.default_rng(3)
    print(f"\nAcceptance rate and mean games (2 seats, independent) at {GAINS} Elo")
    for name, build, is_outdated in (
        ("current", build_test, False),
        ("outdated", build_test, True),
        ("format 14", promotion_test, False),
    ):
        for attempt in (1, 20, ATTEMPTS):
            tests = [build(attempt)]
            outcomes = [
                simulate_tests(
                    rng, block_distribution(2, elo), tests, challengers, is_outdated=is_outdated
                )[0]
                for elo in GAINS
            ]
            cells = "  ".join(f"{o.accepted:6.1%} {o.games:5.0f}" for o in outcomes)
            print(f"{name:9} attempt {attempt:3}: {cells}", flush=True)


def _report_gate(challengers: int) -> None:
    rng = np.random.default_rng(2)
    print("\nSelf-play gate after 20 openings: exclusion rate at 0, -50, -100 and -200 Elo")
    for seats in (2, 3, 4):
        for name, model in MODELS.items():
            excluded = [
                exclusion_rate(
                    rng,
                    distribution_with_score(seats, expected_win_rate(-elo, seats), **model),
                    challengers,
                )
                for elo in (0, 50, 100, 200)
            ]
            print(f"{seats:5} {name:14} " + " ".join(f"{share:6.1%}" for share in excluded))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--challengers", type=int, default=10_000)
    options = parser.parse_args()
    _report_promotion(options.challengers)
    _report_gains(options.challengers)
    _report_gate(min(options.challengers, 1000))


if __name__ == "__main__":
    main()
