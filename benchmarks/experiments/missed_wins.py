"""Measure what the lookahead's missed wins cost a search.

    python -m benchmarks.experiments.missed_wins CONFIG... [--games 100] [--simulations 32]

The built-in model plays itself at equal simulations. One seat runs the win finder at every leaf
that starts a turn, and that time is not counted. Its gain estimates what a better lookahead could
add to this model. All seats take a win at the root, as the served player does.
"""

import argparse
from collections.abc import Sequence

import numpy as np
import torch

from benchmarks.arena import Arena, format_elo
from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.state import PART, PHASE, RING_PLACEMENT, Tables, tables_for
from ringrift.train.games.player import Position
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.search.search import Budget, Search
from ringrift.train.tactics.wins import WinFinder


class WinCheckingPlayer:
    """A player that searches one position at a time, and can run the win finder at leaves."""

    def __init__(
        self, tables: Tables, model: Evaluator, simulations: int, *, check_leaves: bool
    ) -> None:
        self._model = model
        self._check_leaves = check_leaves
        self._finder = WinFinder(tables)
        self._budget = Budget(simulations, simulations, "best-first")
        self._search = Search(tables, self, slots=1, simulations=simulations)
        self.checked_leaves = 0
        self.missed_wins = 0

    def evaluate(self, planes: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        logits, values = self._model.evaluate(planes)
        forest = self._search._forest
        leaf = forest.leaf[0]
        state = forest.state[0, leaf]
        starts_turn = leaf > 0 and state[PHASE] == RING_PLACEMENT and state[PART] == 0
        if self._check_leaves and starts_turn and values[0, 0] < 0.99:
            self.checked_leaves += 1
            if self._finder.find(state.copy()).line:
                self.missed_wins += 1
                values[0] = np.eye(values.shape[1])[0]
        return logits, values

    def choose(self, positions: Sequence[Position]) -> list[int]:
        return [self._choose_move(position) for position in positions]

    def _choose_move(self, position: Position) -> int:
        if line := self._finder.find(position.state.copy()).line:
            return line[0]
        self._search.begin(0, position.state, self._budget, None)
        self._search.finish()
        decision = self._search.result(0)
        return int(decision.moves[decision.winner])


def measure(config: Config, options: argparse.Namespace) -> str:
    tables = tables_for(config)
    model = load_evaluator(config, builtin.get_model_path(config.name), seed=0, device="cpu")
    exact = WinCheckingPlayer(tables, model, options.simulations, check_leaves=True)
    plain = WinCheckingPlayer(tables, model, options.simulations, check_leaves=False)
    histogram = Arena(config, tables).play(exact, plain, options.games, options.seed)
    return (
        f"{config.name}: {format_elo(histogram)}; "
        f"{exact.missed_wins} missed wins at {exact.checked_leaves} leaves"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="+", type=Config.parse)
    parser.add_argument("--games", type=int, default=100)
    parser.add_argument("--simulations", type=int, default=32)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    torch.set_num_threads(1)
    for config in options.configs:
        print(measure(config, options), flush=True)


if __name__ == "__main__":
    main()
