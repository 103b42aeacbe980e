"""Measure each preset's CPU time per served move, relative to `scout`, for `SERVING_COSTS`.

    python -m benchmarks.serving_costs [CONFIG ...] [--positions 20]

An untrained model of each preset searches the same positions in turn, with the budget of an
equal-time test.
"""

import argparse
import random
import tempfile
import time
from pathlib import Path

import torch

from ringrift import Game, Model, builtin, load_model
from ringrift.engine.config import Config
from ringrift.player.first_turn import is_first_turn
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.presets import (
    LOOKAHEAD_PRESETS,
    LOOKAHEAD_TRUNKS,
    SERVABLE_PRESETS,
    SERVING_COSTS,
)

SIMULATIONS = 256


def create_model(config: Config, preset: str, directory: Path) -> Model:
    has_lookahead = preset in LOOKAHEAD_PRESETS or preset in LOOKAHEAD_TRUNKS
    options = {"outlook": True, "lookahead_version": 2} if has_lookahead else {}
    network = initial_network(config, 0, preset, **options)
    info = WeightsInfo(
        config=config.name, architecture=network.architecture, parent=None, run_id="0" * 32
    )
    return load_model(save_weights(directory, network, info).path)


def sample_positions(config: Config, count: int) -> list[Game]:
    """Return decisions from the built-in model's games. A first turn has its own search."""
    player = load_model(builtin.get_model_path(config.name))
    positions: list[Game] = []
    for seed in range(count):
        game = Game.new(config.name)
        decisions: list[Game] = []
        while legal := game.count_legal():
            if legal > 1 and not is_first_turn(game.tables, game.row):
                decisions.append(game.copy())
            game.play(player.best_move(game, level=4, seed=seed))
        positions.append(random.Random(seed).choice(decisions))
    return positions


def measure_costs(models: dict[str, Model], positions: list[Game]) -> dict[str, float]:
    seconds = dict.fromkeys(models, 0.0)
    for model in models.values():
        model.best_move(positions[0], simulations=SIMULATIONS)
    for position in positions:
        for preset, model in models.items():
            started = time.process_time()
            model.best_move(position, simulations=SIMULATIONS)
            seconds[preset] += time.process_time() - started
    return {preset: it / seconds["scout"] for preset, it in seconds.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", default=[f"{board}_2p" for board in SERVING_COSTS])
    parser.add_argument("--positions", type=int, default=20)
    options = parser.parse_args()
    torch.set_num_threads(1)
    for config in map(Config.parse, options.configs):
        with tempfile.TemporaryDirectory() as directory:
            models = {it: create_model(config, it, Path(directory)) for it in SERVABLE_PRESETS}
            costs = measure_costs(models, sample_positions(config, options.positions))
        for preset, cost in costs.items():
            charged = SERVING_COSTS[config.board][preset]
            print(f"{config.name} {preset}: {cost:.2f}, charged as {charged:g}", flush=True)


if __name__ == "__main__":
    main()
