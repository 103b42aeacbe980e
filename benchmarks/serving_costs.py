"""Measure each preset's CPU time per simulation, relative to `scout`, for `SERVING_COSTS`.

    python -m benchmarks.serving_costs [CONFIG ...] [--positions 20]

Each preset searches the same positions in turn. A size of `scout` copies the built-in model, so it
visits the same leaves, whose lookahead costs the same. The other presets are untrained.
"""

import argparse
import random
import time
from hashlib import sha256

import torch

from ringrift import Game, builtin, load_model
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.player.first_turn import is_first_turn
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.search.search import Budget, Search
from ringrift.train.training.new_networks import create_network
from ringrift.wire.job import TrainingJob, Weights
from ringrift.wire.presets import (
    LOOKAHEAD_PRESETS,
    LOOKAHEAD_TRUNKS,
    SERVABLE_PRESETS,
    SERVING_COSTS,
)

SIMULATIONS = 256


def create_search(config: Config, preset: str) -> Search:
    path = builtin.get_model_path(config.name)
    job = TrainingJob(
        config.name,
        "0" * 32,
        out_dir=".",
        shards=(),
        new_rows=0,
        preset=preset,
        lookahead=preset in LOOKAHEAD_PRESETS or preset in LOOKAHEAD_TRUNKS,
        lookahead_version=2,
        teacher=Weights(sha256(path.read_bytes()).hexdigest(), str(path)),
    )
    network, imitated = create_network(job, config)
    assert imitated is None or preset not in LOOKAHEAD_PRESETS, f"cannot copy into {preset}"
    evaluator = Evaluator(network.eval(), "auto", "cpu")
    return Search(tables_for(config), evaluator, slots=1, simulations=SIMULATIONS)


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


def time_search(search: Search, position: Game) -> float:
    started = time.process_time()
    search.begin(0, position.row, Budget(SIMULATIONS, SIMULATIONS, "best-first"), None)
    while not search.step():
        pass
    search.result(0)
    return time.process_time() - started


def measure_costs(searches: dict[str, Search], positions: list[Game]) -> dict[str, float]:
    warm_up, *timed = positions
    for search in searches.values():
        time_search(search, warm_up)
        search.simulations = 0
    seconds = dict.fromkeys(searches, 0.0)
    for position in timed:
        for preset, search in searches.items():
            seconds[preset] += time_search(search, position)
    costs = {preset: seconds[preset] / it.simulations for preset, it in searches.items()}
    return {preset: cost / costs["scout"] for preset, cost in costs.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", default=[f"{board}_2p" for board in SERVING_COSTS])
    parser.add_argument("--positions", type=int, default=20)
    options = parser.parse_args()
    torch.set_num_threads(1)
    for config in map(Config.parse, options.configs):
        searches = {preset: create_search(config, preset) for preset in SERVABLE_PRESETS}
        costs = measure_costs(searches, sample_positions(config, 1 + options.positions))
        for preset, cost in costs.items():
            charged = SERVING_COSTS[config.board][preset]
            print(f"{config.name} {preset}: {cost:.2f}, charged as {charged:g}", flush=True)


if __name__ == "__main__":
    main()
