"""Play each difficulty level of a built-in model against the player listed before it.

    python -m benchmarks.levels hex8_2p random-1 1 2 3 4 5 6 7 8 9 10
    python -m benchmarks.levels square19_2p 1 4 7 10 --games 20
    python -m benchmarks.levels hex8_4p heuristic-2 6 --web-rules

A player is a level or a baseline. The later player takes each seat in turn from balanced openings,
and the earlier one takes the other seats. A level chooses its moves as `Model.best_move` does.
"""

import argparse
from itertools import pairwise

import torch

from benchmarks.arena import Arena, format_win_rate
from ringrift.engine.config import Config
from ringrift.engine.state import Tables, tables_for
from ringrift.player.levels import get_level
from ringrift.serve.webgame.positions import get_default_rules
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.games.player import Player, baseline


def create_web_tables(config: Config) -> Tables:
    rules = get_default_rules(config, is_sandbox=True)
    return tables_for(
        config, line_length=rules.line_length, territory_threshold=rules.territory_threshold
    )


def create_player(arena: Arena, name: str) -> Player:
    if name.isdigit():
        return arena.create_player(get_level(int(name)))
    return baseline(name, arena.tables)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("config", type=Config.parse)
    parser.add_argument("players", nargs="+", help="levels and baselines, weakest first")
    parser.add_argument("--games", type=int, default=200, help="per match")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--web-rules", action="store_true", help="use the web game's rules")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    config = options.config
    arena = Arena(config, create_web_tables(config) if options.web_rules else tables_for(config))
    for weaker, stronger in pairwise(options.players):
        lone = create_player(arena, stronger)
        histogram = arena.play(lone, create_player(arena, weaker), options.games, options.seed)
        print(
            f"{config.name}: {stronger} against {weaker}: {format_win_rate(histogram)}", flush=True
        )


if __name__ == "__main__":
    main()
