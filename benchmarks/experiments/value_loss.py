"""Compare the value loss of the built-in models on fresh games with the loss of guessing.

    python -m benchmarks.experiments.value_loss [CONFIG ...]

Each model plays itself with default settings. The loss is the cross entropy of its win
probabilities, without search, against the winner. It leaves out the last two turns of each game,
whose outcome is easy to predict. The margin is a 95% interval over games.
"""

import argparse
import math
import tempfile
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from benchmarks.builtin_games import play_builtin_games
from ringrift import builtin, load_weights, read_shard
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.state import new_scratch, tables_for
from ringrift.player.search import WinEvaluator
from ringrift.stats.scores import NORMAL_95
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.dataset import Dataset, build_dataset, concatenate_datasets

GAMES = 600
LARGE_BOARD_GAMES = 200
IGNORED_TURNS = 2
BATCH_SIZE = 64


def predict_wins(config: Config, states: NDArray[np.int16]) -> NDArray[np.float32]:
    """Return the built-in model's win probabilities, starting with the seat to move."""
    tables = tables_for(config)
    scratch = new_scratch(tables)
    evaluator = WinEvaluator(load_weights(builtin.get_model_path(config.name), config)[1], tables)
    wins: list[NDArray[np.float32]] = []
    for start in range(0, len(states), BATCH_SIZE):
        batch = states[start : start + BATCH_SIZE]
        planes = np.zeros((len(batch), tables.planes, tables.height, tables.width), np.float32)
        write_batch(tables, batch, planes, scratch)
        evaluator.evaluate(planes)
        wins.append(evaluator.wins.copy())
    return np.concatenate(wins)


def measure_loss(config: Config, data: Dataset) -> tuple[float, float]:
    """Return the mean loss per position, and its 95% margin."""
    rows = np.arange(data.rows)
    rows = rows[data.turn_numbers(rows) <= data.turns[data.game] - IGNORED_TURNS]
    games = data.game[rows]
    winners = (data.ranking[games].argmin(axis=1) - data.seats_to_move(rows)) % config.players
    losses = -np.log(predict_wins(config, data.states[rows])[np.arange(len(rows)), winners])
    mean = float(losses.mean())
    # The positions of a game share its outcome, so each game is one observation.
    residuals = np.bincount(games, losses - mean)
    return mean, NORMAL_95 * float(np.linalg.norm(residuals)) / len(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", type=Config.parse, default=CONFIGS)
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    for config in options.configs:
        games = LARGE_BOARD_GAMES if is_large_board(config.name) else GAMES
        with tempfile.TemporaryDirectory() as out:
            shards = [
                read_shard(it.path) for it in play_builtin_games(config.name, games, Path(out))
            ]
        data = concatenate_datasets([build_dataset(config, *shard) for shard in shards])
        loss, margin = measure_loss(config, data)
        print(
            f"{config.name}: {loss:.3f} ± {margin:.3f} in {data.games} games; guessing has "
            f"{math.log(config.players):.3f}",
            flush=True,
        )


if __name__ == "__main__":
    main()
