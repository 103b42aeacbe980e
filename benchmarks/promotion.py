"""Simulate the error rates and lengths of the promotion test and the self-play gate.

    python benchmarks/promotion.py [--challengers 10000]

Takes a minute or two on one core. Challengers are simulated as histograms of block scores. The
games in a block share an opening, whose effect is modelled in several ways:

  independent    The opening has no effect.
  bias S         Each seat gets a normally distributed advantage with standard deviation S Elo.
                 Seat rotation cancels it out, which reduces the variance of block scores.
  affinity S     The challenger gets such an advantage in every seat. This increases the variance,
                 so any test needs more games.
  correlation P  In a fraction P of blocks, all games have the same result.
  adversarial    The worst of 20 random score distributions for an equally strong challenger.

`variance` is the block score variance relative to independent games. In every model, a "+50 Elo"
challenger has the expected score of a +50 Elo player, averaged over openings.
"""

import argparse
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from ringrift.train.stats.promotion import (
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
ATTEMPTS = 20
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


def simulate_tests(
    rng: np.random.Generator, distribution: Vector, tests: Sequence[SequentialTest], count: int
) -> list[Outcome]:
    """Run each test on the same `count` simulated challengers."""
    seats, blocks = len(distribution) - 1, [0]
    while (due := tests[0].next_analysis(blocks[-1], seats)) > blocks[-1]:
        blocks.append(due)
    steps = [rng.multinomial(n, distribution, size=count) for n in np.diff(blocks)]
    ratios = log_likelihood_ratios(np.cumsum(np.stack(steps, axis=1), axis=1), tests[0].elo)
    games = np.array(blocks[1:]) * seats
    outcomes: list[Outcome] = []
    for test in tests:
        accepted = ratios >= test.accepts_at
        ended = accepted | (ratios <= test.rejects_at)
        ended[:, -1] = True
        first = ended.argmax(axis=1)
        lengths = games[first]
        outcomes.append(
            Outcome(
                float(accepted[np.arange(count), first].mean()),
                float(lengths.mean()),
                float(np.quantile(lengths, 0.95)),
            )
        )
    return outcomes


def simulate_preempted_tests(
    rng: np.random.Generator, distribution: Vector, test: SequentialTest, count: int
) -> Outcome:
    """Simulate tests while a newer candidate is always waiting, as in `ringrift learn`.

    After every `GATE_BLOCKS` blocks, a test is abandoned unless its log-likelihood ratio is
    positive.
    """
    seats = len(distribution) - 1
    last = test.max_blocks(seats)
    blocks = np.arange(test.first_look, last + 1, test.every)
    steps = np.diff(blocks, prepend=0)
    drawn = np.stack([rng.multinomial(n, distribution, size=count) for n in steps], axis=1)
    ratios = log_likelihood_ratios(np.cumsum(drawn, axis=1), test.elo)
    accepted = ratios >= test.accepts_at
    preempted = (ratios <= 0) & (blocks % GATE_BLOCKS == 0)
    ended = accepted | preempted | (ratios <= test.rejects_at)
    ended[:, -1] = True
    first = ended.argmax(axis=1)
    lengths = blocks[first] * seats
    return Outcome(
        float(accepted[np.arange(count), first].mean()),
        float(lengths.mean()),
        float(np.quantile(lengths, 0.95)),
    )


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

    Attempts are independent, and each attempt's rate is estimated from `count` challengers.
    """
    outcomes = simulate_tests(
        rng, distribution, [promotion_test(k) for k in range(1, length + 1)], count
    )
    return 1 - float(np.prod([1 - outcome.accepted for outcome in outcomes]))


def exclusion_rate(rng: np.random.Generator, distribution: Vector, count: int) -> float:
    """Return the fraction of challengers excluded from self-play after 20 openings."""
    histograms: list[list[int]] = rng.multinomial(GATE_BLOCKS, distribution, size=count).tolist()
    return float(np.mean([is_significantly_worse(tuple(histogram)) for histogram in histograms]))


def _report_promotion(challengers: int) -> None:
    rng = np.random.default_rng(1)
    first, fifth = promotion_test(1), promotion_test(5)
    print(
        f"Promotion test, {challengers} challengers per result. Error budget: {first.error:.3f} "
        f"for the first attempt, {fifth.error:.5f} for the fifth. "
        f"any: at least one of {ATTEMPTS} equal challengers is promoted."
    )
    print(
        f"{'seats':5} {'model':14} {'variance':>8} | {'equal, first':>12} {'games':>5} "
        f"{'any':>6} | {'+50, first':>10} {'games':>5} {'p95':>5} | {'+100, fifth':>11} games"
    )
    for seats in (2, 3, 4):
        for name, model in MODELS.items():
            equal, better, strong = (
                distribution_with_score(seats, expected_win_rate(elo, seats), **model)
                for elo in (0, 50, 100)
            )
            false_positive = simulate_tests(rng, equal, [first], challengers)[0]
            familywise = familywise_error_rate(rng, equal, challengers)
            power = simulate_tests(rng, better, [first], challengers)[0]
            fifth_power = simulate_tests(rng, strong, [fifth], challengers)[0]
            print(
                f"{seats:5} {name:14} {variance_ratio(equal):8.2f} | "
                f"{false_positive.accepted:12.1%} {false_positive.games:5.0f} {familywise:6.1%} | "
                f"{power.accepted:10.1%} {power.games:5.0f} {power.games_95:5.0f} | "
                f"{fifth_power.accepted:11.1%} {fifth_power.games:5.0f}",
                flush=True,
            )
        rates = [
            simulate_tests(rng, distribution, [first], challengers)[0].accepted
            for distribution in adversarial_distributions(seats, 20)
        ]
        print(f"{seats:5} adversarial: at most {max(rates):.1%}", flush=True)


def _report_preemption(challengers: int) -> None:
    rng = np.random.default_rng(3)
    print("\nWith a newer candidate waiting (2 seats, independent): acceptance rate, mean games")
    for attempt in (1, 2, 5, 10):
        outcomes = [
            simulate_preempted_tests(
                rng, block_distribution(2, float(elo)), promotion_test(attempt), challengers
            )
            for elo in (0, 50, 100, 200)
        ]
        cells = "  ".join(f"{o.accepted:6.2%} {o.games:4.0f}" for o in outcomes)
        print(f"attempt {attempt:2}, equal, +50, +100, +200 Elo: {cells}")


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
    _report_preemption(options.challengers)
    _report_gate(min(options.challengers, 1000))


if __name__ == "__main__":
    main()
