"""Tune the weights of heuristic-2 and heuristic-3 with SPSA.

    python -m benchmarks.experiments.tune_heuristic [--seed 1] [--rounds 1200]

See Spall, "Multivariate stochastic approximation using a simultaneous perturbation gradient
approximation" (1992). Each round perturbs all weights in a random direction and plays against the
opposite perturbation, using new openings from both seats on both small boards. The weights then
take a small step towards the winner. The result is their mean over the second half of the rounds.
The `eliminated` weight sets the scale and is not tuned.
"""

import argparse
import time

import numpy as np

from benchmarks.experiments.heuristic import TimedPlayer, play_game
from ringrift.engine.config import Config
from ringrift.engine.heuristic import WEIGHTS, TurnPlayer, Weights
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import tables_for
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import random_openings

CONFIGS = ("hex8_2p", "square8_2p")
OPENINGS = 2
# Perturbation size for each weight, in evaluation points.
STEPS = {
    "territory": 10.0,
    "hand": 0.5,
    "buried": 0.8,
    "stack": 1.5,
    "cap": 0.4,
    "mobility": 0.05,
    "threat": 0.4,
    "strike": 0.8,
    "marker": 0.3,
    "pair": 0.4,
    "triple": 0.6,
    "bare": 3.0,
}
# Initial and final step size, as a fraction of the perturbation, when one side wins every game.
INITIAL_GAIN, FINAL_GAIN = 0.1, 0.02


def build_weights(values: np.ndarray) -> Weights:
    """Return the default weights with the tuned fields set to `values`."""
    return WEIGHTS._replace(**dict(zip(STEPS, map(float, values), strict=True)))


def compare_weights(candidate: Weights, opponent: Weights, seed: int) -> float:
    """Play a match and return (wins - losses) / games for `candidate`."""
    total = games = 0
    for name in CONFIGS:
        t = tables_for(Config.parse(name))
        players, referee = (TurnPlayer(t, candidate), TurnPlayer(t, opponent)), Referee(t)
        for number, opening in enumerate(random_openings(t, seed, OPENINGS)):
            for seat in range(2):
                seats = [TimedPlayer(players[(seat + q) % 2]) for q in range(2)]
                rng = seed_rng(derive_seed(seed, "game", number, seat))
                winner = play_game(referee, opening.start, seats, rng)
                total += 1 if winner == seat else -1
                games += 1
    return total / games


def main() -> None:
    """Tune the weights, printing them every 50 rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=1200)
    options = parser.parse_args()
    rng, started = np.random.default_rng(options.seed), time.monotonic()
    steps = np.array(list(STEPS.values()))
    values = np.array([getattr(WEIGHTS, name) for name in STEPS])
    second_half: list[np.ndarray] = []
    for number in range(options.rounds):
        perturbation = steps * rng.choice([-1.0, 1.0], len(steps))
        seed = derive_seed(options.seed, "round", number)
        margin = compare_weights(
            build_weights(values + perturbation), build_weights(values - perturbation), seed
        )
        gain = FINAL_GAIN + (INITIAL_GAIN - FINAL_GAIN) * (1 - number / options.rounds)
        values = values + gain * perturbation * margin
        if 2 * number >= options.rounds:
            second_half.append(values)
        if number % 50 == 49:
            print(
                f"{number + 1} rounds, {time.monotonic() - started:.0f} s: {values.round(3)}",
                flush=True,
            )
    print(build_weights(np.mean(second_half, axis=0).round(2)))


if __name__ == "__main__":
    main()
