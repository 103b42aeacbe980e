"""Play each difficulty level of a built-in model against the player listed before it.

    python -m benchmarks.levels hex8_2p random-1 1 2 3 4 5 6 7 8 9 10
    python -m benchmarks.levels square19_2p 1 4 7 10 --games 20
    python -m benchmarks.levels hex8_4p heuristic-2 6 --web-rules

A player is a level or a baseline. The later player takes each seat in turn from balanced openings,
and the earlier one takes the other seats. The games of a match share inference batches, but use
the same budget and noise as `Model.best_move`.
"""

import argparse
from collections.abc import Sequence
from itertools import pairwise

import torch

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.state import Tables, tables_for
from ringrift.player.levels import Level, get_level
from ringrift.player.search import WinEvaluator, plan_budget
from ringrift.serve.webgame.positions import get_default_rules
from ringrift.train.base.boards import is_large_board
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.games.match import play_match
from ringrift.train.games.openings import make_value_function
from ringrift.train.games.player import Player, Position, baseline
from ringrift.train.network.weights import load_weights
from ringrift.train.search.search import Search
from ringrift.train.stats.scores import confidence_interval

CONCURRENT_GAMES = 32
LARGE_BOARD_CONCURRENT_GAMES = 8


class LevelPlayer:
    """Chooses moves for a batch of games at one level."""

    def __init__(self, tables: Tables, evaluator: WinEvaluator, level: Level, slots: int) -> None:
        self._search = Search(tables, evaluator, slots=slots, simulations=level.simulations)
        self._level = level

    def choose(self, positions: Sequence[Position]) -> list[int]:
        budget = plan_budget(self._level.simulations)
        for slot, position in enumerate(positions):
            self._search.begin(
                slot, position.state, budget, position.rng, temperature=self._level.temperature
            )
        while len(self._search.step()) < len(positions):
            pass
        decisions = [self._search.result(slot) for slot in range(len(positions))]
        return [int(decision.moves[decision.winner]) for decision in decisions]


class Arena:
    """The rules and the built-in model of one game configuration."""

    def __init__(self, config: Config, *, web_rules: bool) -> None:
        self._config = config
        self._tables = create_web_tables(config) if web_rules else tables_for(config)
        _, network = load_weights(builtin.get_model_path(config.name), config)
        self._evaluator = WinEvaluator(network, self._tables)
        is_large = is_large_board(config.name)
        self._slots = LARGE_BOARD_CONCURRENT_GAMES if is_large else CONCURRENT_GAMES

    def play(self, lone: Level | str, others: Level | str, games: int, seed: int) -> str:
        """Return the win rate of `lone` and its 95% interval."""
        match = play_match(
            self._tables,
            self._create_player(lone),
            self._create_player(others),
            seed=seed,
            openings=games // self._tables.players,
            judge=make_value_function(self._tables, self._evaluator),
            stopping=lambda: False,
            progress=lambda finished, decisions: None,
            concurrent_games=self._slots,
        )
        assert match is not None
        score, low, high = confidence_interval(match.histogram)
        return f"{score:.1%} [{100 * low:.1f}, {100 * high:.1f}] of {match.score.games} games"

    def _create_player(self, player: Level | str) -> Player:
        if isinstance(player, str):
            return baseline(player, self._tables)
        level = Level(player.get_simulations(self._config.name), player.temperature)
        return LevelPlayer(self._tables, self._evaluator, level, self._slots)


def create_web_tables(config: Config) -> Tables:
    rules = get_default_rules(config, is_sandbox=True)
    return tables_for(
        config, line_length=rules.line_length, territory_threshold=rules.territory_threshold
    )


def parse_player(name: str) -> Level | str:
    return get_level(int(name)) if name.isdigit() else name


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
    arena = Arena(options.config, web_rules=options.web_rules)
    for weaker, stronger in pairwise(options.players):
        score = arena.play(
            parse_player(stronger), parse_player(weaker), options.games, options.seed
        )
        print(f"{options.config.name}: {stronger} against {weaker}: {score}", flush=True)


if __name__ == "__main__":
    main()
