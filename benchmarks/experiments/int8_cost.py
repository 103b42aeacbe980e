"""Measure what 8-bit inference costs at an equal search budget, with and without flagged wins.

    python -m benchmarks.experiments.int8_cost CONFIG... [--games 4000] [--simulations 48]

The built-in model plays its own float32 version, with best-first search.
"""

import argparse

import torch

from benchmarks.arena import Arena, format_elo
from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.games.player import Player, SearchPlayer
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.search.search import Budget

CONCURRENT_GAMES = 16


def create_player(config: Config, simulations: int, precision: str, *, flags: bool) -> Player:
    path = builtin.get_model_path(config.name)
    evaluator = load_evaluator(config, path, seed=0, precision=precision, device="cpu")
    # The weights are already rounded, so this now decides only whether flags are trusted.
    evaluator._backend._network.is_quantized = flags
    budget = Budget(simulations, simulations, "best-first")
    return SearchPlayer(tables_for(config), evaluator, budget, slots=CONCURRENT_GAMES)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="+", type=Config.parse)
    parser.add_argument("--games", type=int, default=4000)
    parser.add_argument("--simulations", type=int, default=48)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    torch.set_num_threads(1)
    for config in options.configs:
        arena = Arena(config, tables_for(config))
        exact = create_player(config, options.simulations, "float32", flags=False)
        for label, flags in (("rounding alone", False), ("with flagged wins", True)):
            rounded = create_player(config, options.simulations, "int8", flags=flags)
            histogram = arena.play(rounded, exact, options.games, options.seed, CONCURRENT_GAMES)
            print(f"{config.name}, {label}: {format_elo(histogram)}", flush=True)


if __name__ == "__main__":
    main()
