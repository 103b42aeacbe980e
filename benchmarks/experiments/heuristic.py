"""Measure the strength and CPU time per turn of the heuristic players.

    python -m benchmarks.experiments.heuristic [--seed 1] [--games 400] [--config hex8_2p]
        [MATCH ...]

A MATCH is `player:opponent`, such as `heuristic-2:random-1`. The default is every match that has a
target score. `--config` can be repeated and defaults to all small-board configurations. Each
distinct random opening is played from every seat, and confidence intervals are over openings.

Exits with status 1 if a score or time target is missed.
"""

import argparse
import sys
import time
from dataclasses import dataclass, field

import numpy as np

from ringrift.engine.baselines import Baseline, find_baseline
from ringrift.engine.config import Config
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import SEAT, TURN, Moves, Row, Tables, tables_for
from ringrift.stats.scores import Score, build_histogram, confidence_interval
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, winning_seat
from ringrift.train.games.openings import random_openings

RANDOM, HEURISTIC_1, HEURISTIC_2, HEURISTIC_3 = (
    "random-1",
    "heuristic-1",
    "heuristic-2",
    "heuristic-3",
)
SMALL_CONFIGS = ("hex8_2p", "square8_2p", "hex8_3p", "square8_3p", "hex8_4p", "square8_4p")
MAX_MEAN_TURN_MS = 20.0

# Targets by (player, opponent) and configuration, for the score and its lower confidence bound.
MIN_SCORES = {
    (HEURISTIC_2, RANDOM): dict(zip(SMALL_CONFIGS, (0.98, 0.98, 0.8, 0.8, 0.7, 0.7), strict=True)),
    (HEURISTIC_2, HEURISTIC_1): {"hex8_2p": 0.75, "square8_2p": 0.95},
}
MIN_LOWER_BOUNDS = {(HEURISTIC_3, HEURISTIC_2): {"hex8_2p": 0.5, "square8_2p": 0.5}}


@dataclass
class TimedPlayer:
    """A baseline player that records the CPU seconds of each turn."""

    player: Baseline
    turns: list[float] = field(default_factory=list)
    turn: int = -1

    def choose(self, s: Row, legal: Moves, rng: np.ndarray) -> int:
        """Return the player's move, and add the time taken to the current turn."""
        started = time.process_time()
        index = self.player.choose(s, legal, rng)
        elapsed = time.process_time() - started
        if s[TURN] == self.turn:
            self.turns[-1] += elapsed
        else:
            self.turn = int(s[TURN])
            self.turns.append(elapsed)
        return int(legal[index])

    def __str__(self) -> str:
        turns = np.array(self.turns) * 1e3
        p99 = np.percentile(turns, 99)
        return f"{turns.mean():.2f} ms per turn, p99 {p99:.0f}, max {turns.max():.0f}"


def play_game(referee: Referee, start: Row, seats: list[TimedPlayer], rng: np.ndarray) -> int:
    """Play one game and return the winning seat."""
    s = start.copy()
    for player in seats:
        player.turn = -1
    legal, _ = referee.apply_forced_moves(s)
    while len(legal) > 0:
        move = seats[s[SEAT]].choose(s, referee.legal_moves(s), rng)
        legal, _ = referee.play(s, move)
    return winning_seat(s)


def play_match(
    t: Tables, candidate: Baseline, opponent: Baseline, *, games: int, seed: int
) -> tuple[Score, TimedPlayer, TimedPlayer]:
    """Play `games` games, rounded up to a whole number of openings."""
    referee, timed_player, timed_opponent = (
        Referee(t),
        TimedPlayer(candidate),
        TimedPlayer(opponent),
    )
    blocks: list[int] = []
    for number, opening in enumerate(random_openings(t, seed, -(-games // t.players))):
        won = 0
        for seat in range(t.players):
            seats = [timed_opponent] * t.players
            seats[seat] = timed_player
            won += (
                play_game(
                    referee, opening.start, seats, seed_rng(derive_seed(seed, "game", number, seat))
                )
                == seat
            )
        blocks.append(won)
    return Score(build_histogram(blocks, t.players)), timed_player, timed_opponent


def warm_up() -> None:
    """Compile the kernels so that timings exclude compilation."""
    t = tables_for(Config.parse("hex8_2p"))
    play_match(t, find_baseline(HEURISTIC_3)(t), find_baseline(HEURISTIC_1)(t), games=2, seed=0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--games", type=int, default=400)
    parser.add_argument("--config", action="append")
    parser.add_argument("match", nargs="*")
    options = parser.parse_args()
    warm_up()
    missed = 0
    for name in options.config or SMALL_CONFIGS:
        pairs = [tuple(pair.split(":")) for pair in options.match]
        if not pairs:
            pairs = [
                pair for pair, targets in (MIN_SCORES | MIN_LOWER_BOUNDS).items() if name in targets
            ]
        t = tables_for(Config.parse(name))
        for player, opponent in pairs:
            score, timed_player, timed_opponent = play_match(
                t,
                find_baseline(player)(t),
                find_baseline(opponent)(t),
                games=options.games,
                seed=options.seed,
            )
            win_rate, low, high = confidence_interval(score.histogram)
            print(
                f"{name}: {player} wins {score.wins} of {score.games} against {opponent} = "
                f"{win_rate:.1%} (95% CI {low:.1%} to {high:.1%}, {score.openings} openings)"
            )
            print(f"    {player} {timed_player}\n    {opponent} {timed_opponent}", flush=True)
            passed = win_rate >= MIN_SCORES.get((player, opponent), {}).get(name, 0.0)
            passed = passed and low > MIN_LOWER_BOUNDS.get((player, opponent), {}).get(name, -1.0)
            slow = (
                player == HEURISTIC_2
                and name in SMALL_CONFIGS
                and np.mean(timed_player.turns) > MAX_MEAN_TURN_MS / 1e3
            )
            missed += not passed or slow
    if missed:
        print(f"{missed} matches missed a target.")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
