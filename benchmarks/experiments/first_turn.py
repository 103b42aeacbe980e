"""Compare a model's own first turn with a uniformly random one, without the pie rule.

    python -m benchmarks.experiments.first_turn MODEL [--openings 200] [--games 2]
        [--simulations 16] [--seed 1]

MODEL is a model file or reference. For each kind of first turn, `--openings` turns are drawn
independently, and the model plays every seat in `--games` games from each. The model chooses its
own turn with `Model.best_move` and a new seed each time, and many draws can be the same turn.
The rest of the first two rounds is searched with root noise, so that the games from a turn differ.

The score is seat 1's win rate. Games from one draw are correlated, so the 95% intervals are over
draws. The interval of the difference combines them (Newcombe 1998, method 10).

Exits with status 1 if the model's own first turn scores less than the random one.
"""

import argparse
import math
import sys
import time
from collections.abc import Callable, Sequence

import torch

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import TURN, Row, new_state, tables_for
from ringrift.player.model import Model
from ringrift.registry.errors import ModelError
from ringrift.registry.registry import ModelRegistry
from ringrift.stats.scores import build_histogram, confidence_interval
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, winning_seat
from ringrift.train.games.player import match_budget
from ringrift.train.games.selfplay_openings import play_random_opening
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network.weights import WeightsError
from ringrift.train.search.search import Search, SearchEvaluator
from ringrift.train.training.validation import load_validated_model

SLOTS = 64
SAMPLED_ROUNDS = 2

Interval = tuple[float, float, float]
"""An estimate and its lower and upper 95% bounds."""


class FirstTurnGames:
    """Games in which one model plays every seat."""

    def __init__(
        self, config: Config, evaluator: SearchEvaluator, simulations: int, seed: int
    ) -> None:
        budget = match_budget(simulations)
        assert budget is not None
        self._config = config
        self._tables = tables_for(config)
        self._referee = Referee(self._tables)
        self._budget = budget
        self._seed = seed
        self._search = Search(
            self._tables, evaluator, slots=SLOTS, simulations=simulations, symmetric=True
        )

    def draw_own_turns(self, model: Model, count: int) -> list[Row]:
        states: list[Row] = []
        for number in range(count):
            game = model.new_game()
            seed = derive_seed(self._seed, "own turn", number)
            while game.seat == 1:
                game.play(model.best_move(game, simulations=self._budget.simulations, seed=seed))
            states.append(game.row)
        return states

    def draw_random_turns(self, count: int) -> list[Row]:
        rng = seed_rng(derive_seed(self._seed, "random turn"))
        return [play_random_opening(self._referee, 1, rng)[0] for _ in range(count)]

    def measure(self, name: str, starts: Sequence[Row], games: int) -> Interval:
        """Play `games` games from each start, and print and return seat 1's win rate."""
        blocks = [[start.copy() for _ in range(games)] for start in starts]
        finals = [state for block in blocks for state in block]
        self._play(finals, name, lambda state: winning_seat(state) >= 0)
        wins = [sum(winning_seat(state) == 0 for state in block) for block in blocks]
        score, low, high = confidence_interval(build_histogram(wins, games))
        print(
            f"{name} first turn: seat 1 wins {score:.1%} [{low:.1%}, {high:.1%}] of {len(finals)} "
            f"games; distinct first turns {self._count_distinct(starts)}, "
            f"distinct games {self._count_distinct(finals)}",
            flush=True,
        )
        return score, low, high

    def _play(self, states: Sequence[Row], label: str, is_done: Callable[[Row], bool]) -> None:
        """Advance each state in place until it is done."""
        salts = [derive_seed(self._seed, label, number) for number in range(len(states))]
        rngs = [seed_rng(salt) for salt in salts]
        waiting = iter(range(len(states)))
        running = dict(zip(range(SLOTS), waiting, strict=False))

        def begin(slot: int) -> None:
            number = running[slot]
            is_sampled = 1 < states[number][TURN] <= SAMPLED_ROUNDS * self._tables.players
            noise = rngs[number] if is_sampled else None
            self._search.begin(slot, states[number], self._budget, noise, salt=salts[number])

        for slot in running:
            begin(slot)
        while running:
            for slot in self._search.step():
                decision = self._search.result(slot)
                self._referee.play(states[running[slot]], int(decision.moves[decision.winner]))
                if is_done(states[running[slot]]):
                    if (number := next(waiting, None)) is None:
                        del running[slot]
                        continue
                    running[slot] = number
                begin(slot)

    def _count_distinct(self, states: Sequence[Row]) -> int:
        symmetries = symmetries_for(self._config)
        spare = new_state(self._tables)
        return len({int(canonical_hash(self._tables, symmetries, s, spare)) for s in states})


def subtract(first: Interval, second: Interval) -> Interval:
    """Return the difference of two independent win rates."""
    a, a_low, a_high = first
    b, b_low, b_high = second
    below = math.hypot(a - a_low, b_high - b)
    above = math.hypot(a_high - a, b - b_low)
    return a - b, a - b - below, a - b + above


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("model")
    parser.add_argument("--openings", type=int, default=200)
    parser.add_argument("--games", type=int, default=2)
    parser.add_argument("--simulations", type=int, default=16)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    for name, minimum in (("openings", 2), ("games", 1), ("simulations", 2)):
        if (value := getattr(options, name)) < minimum:
            parser.error(f"Invalid --{name} {value}: expected at least {minimum}.")
    torch.set_num_threads(1)
    try:
        with ModelRegistry.locate(None, None) as registry:
            model = registry.resolve(options.model, None)
        config = Config.parse(model.config)
        _, network = load_validated_model(model.path, config, model.sha256)
    except (ModelError, WeightsError) as error:
        parser.error(str(error))
    print(f"{config.name} model {model.sha256[:12]}, {options.simulations} simulations")
    started = time.process_time()
    games = FirstTurnGames(
        config, Evaluator(network, "float32", "cpu"), options.simulations, options.seed
    )
    player = Model(network, config.name, model.sha256)
    own = games.measure("own", games.draw_own_turns(player, options.openings), options.games)
    uniform = games.measure("random", games.draw_random_turns(options.openings), options.games)
    gain, low, high = (100 * value for value in subtract(own, uniform))
    print(f"own minus random: {gain:+.1f} [{low:+.1f}, {high:+.1f}] percentage points")
    print(f"{time.process_time() - started:.0f} CPU seconds")
    return int(gain < 0)


if __name__ == "__main__":
    sys.exit(main())
