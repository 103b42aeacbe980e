"""Compare the CPU time of the served search between this checkout and another, from 0.6.0 on.

    git worktree add ../baseline REVISION
    python -m benchmarks.served_search ../baseline [CONFIG ...] [--positions 200]

Each checkout searches the same positions with its built-in model and level 8's budget, without
tactics. They take turns every few positions, so that both meet the same load. The time per
evaluation includes the lookahead features and the tree. A transposition is not an evaluation.
"""

import argparse
import json
import os
import random
import subprocess
import sys
from pathlib import Path

import numpy as np

from ringrift import load_model
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import CONFIGS, Config
from ringrift.player.levels import LEVELS
from tests.support.paths import ROOT

POSITIONS_PER_TURN = 4
DECISIONS_PER_POSITION = 7

SEARCHER = """
import json, sys, time
import torch
from ringrift import Game
from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.player.options import SearchOptions
from ringrift.player.search import PositionSearch, WinEvaluator
from ringrift.train.network.weights import load_weights

torch.set_num_threads(1)
config, simulations = sys.argv[1], int(sys.argv[2])
tables = Game.new(config).tables
network = load_weights(get_model_path(config), Config.parse(config))[1].eval()
search = PositionSearch(tables, WinEvaluator(network, tables), simulations, lambda _: True)
for line in sys.stdin:
    rows = [Game.from_text(state).row for state in json.loads(line)]
    before, started = search.evaluations, time.process_time()
    for row in rows:
        search.estimate(row, SearchOptions(simulations))
    print(json.dumps([time.process_time() - started, search.evaluations - before]), flush=True)
"""


def sample_positions(config: Config, count: int, seed: int) -> list[str]:
    """Return decisions from the built-in model's games, which start with random turns."""
    model, rng = load_model("builtin", config=config.name), random.Random(seed)
    states: list[str] = []
    game = model.new_game()
    while len(states) < count * DECISIONS_PER_POSITION:
        if game.result is not None:
            game = model.new_game()
        if game.turn <= 2 * config.players or game.count_legal() == 1:
            game.play(rng.choice(game.legal()))
            continue
        if not any(move.startswith("recovery") for move in game.legal()):  # searched in parts
            states.append(game.state)
        game.play(model.best_move(game, level=6, seed=rng.getrandbits(32)))
    return states[::DECISIONS_PER_POSITION]


def start_searcher(checkout: Path, config: Config) -> subprocess.Popen[str]:
    simulations = LEVELS[8].get_simulations(config.name)
    return subprocess.Popen(
        [sys.executable, "-Pc", SEARCHER, config.name, str(simulations)],
        env=os.environ | {"PYTHONPATH": str(checkout)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def time_searches(searcher: subprocess.Popen[str], states: list[str]) -> list[float]:
    """Return the CPU seconds and the evaluations."""
    print(json.dumps(states), file=searcher.stdin, flush=True)
    return json.loads(searcher.stdout.readline() or sys.exit("A searcher exited."))


def compare(other: Path, config: Config, states: list[str]) -> str:
    with start_searcher(ROOT, config) as ours, start_searcher(other, config) as theirs:
        turns = [
            [time_searches(it, states[first : first + POSITIONS_PER_TURN]) for it in (ours, theirs)]
            for first in range(0, len(states), POSITIONS_PER_TURN)
        ]
    timed = np.array(turns[1:])  # The first turn loads the kernels.
    resampled = np.random.default_rng(0).choice(timed, (1000, len(timed))).sum(axis=1)
    costs = resampled[:, :, 0] / resampled[:, :, 1]
    low, high = np.quantile(costs[:, 0] / costs[:, 1], (0.025, 0.975))
    seconds, evaluations = timed.sum(axis=0).T
    ours_us, theirs_us = 1e6 * seconds / evaluations
    return (
        f"{config.name}: {ours_us:.0f} vs {theirs_us:.0f} µs per evaluation, "
        f"ratio {ours_us / theirs_us:.2f} [{low:.2f}, {high:.2f}]; "
        f"{seconds[0] / seconds[1]:.2f} per search"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("other", type=Path)
    parser.add_argument("configs", nargs="*", default=[config.name for config in CONFIGS])
    parser.add_argument("--positions", type=int, default=400, help="a quarter on large boards")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    for config in map(Config.parse, options.configs):
        count = options.positions // (4 if is_large_board(config.name) else 1)
        states = sample_positions(config, count, options.seed)
        print(compare(options.other.resolve(), config, states), flush=True)


if __name__ == "__main__":
    main()
