"""Matches between players that search as `Model.best_move` does, with batched inference."""

from collections.abc import Sequence
from pathlib import Path

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.state import Tables
from ringrift.player.levels import Level
from ringrift.player.search import WinEvaluator, plan_budget
from ringrift.train.base.boards import is_large_board
from ringrift.train.games.match import play_match
from ringrift.train.games.openings import make_value_function
from ringrift.train.games.player import Player, Position
from ringrift.train.network.weights import load_weights
from ringrift.train.search.search import Search
from ringrift.train.stats.scores import Histogram, Score, confidence_interval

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
    """The rules of one game configuration. Its built-in model selects balanced openings."""

    def __init__(self, config: Config, tables: Tables) -> None:
        self.tables = tables
        self._config = config
        self._builtin = self._load_evaluator(builtin.get_model_path(config.name))
        is_large = is_large_board(config.name)
        self._slots = LARGE_BOARD_CONCURRENT_GAMES if is_large else CONCURRENT_GAMES

    def create_player(self, level: Level, model: Path | None = None) -> Player:
        """Return a player for a model file, or for the built-in model."""
        evaluator = self._builtin if model is None else self._load_evaluator(model)
        level = Level(level.get_simulations(self._config.name), level.temperature)
        return LevelPlayer(self.tables, evaluator, level, self._slots)

    def play(self, lone: Player, others: Player, games: int, seed: int) -> Histogram:
        """Play each opening with `lone` in every seat, and return the openings by their wins."""
        match = play_match(
            self.tables,
            lone,
            others,
            seed=seed,
            openings=games // self.tables.players,
            judge=make_value_function(self.tables, self._builtin),
            stopping=lambda: False,
            progress=lambda finished, decisions: None,
            concurrent_games=self._slots,
        )
        assert match is not None
        return match.histogram

    def _load_evaluator(self, model: Path) -> WinEvaluator:
        return WinEvaluator(load_weights(model, self._config)[1], self.tables)


def format_win_rate(histogram: Histogram) -> str:
    """Format a win rate with its 95% interval and the number of games."""
    score, low, high = confidence_interval(histogram)
    return f"{score:.1%} [{100 * low:.1f}, {100 * high:.1f}] of {Score(histogram).games} games"
