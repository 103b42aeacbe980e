"""Matches between players that choose their moves as `Model.best_move` does."""

from collections.abc import Sequence
from pathlib import Path

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.game import Game
from ringrift.engine.notation import parse_move
from ringrift.engine.rng import randbelow
from ringrift.engine.state import Tables
from ringrift.player.analyzer_cache import AnalyzerCache
from ringrift.player.levels import Level
from ringrift.player.options import Deadline
from ringrift.player.search import WinEvaluator
from ringrift.stats.comparison import Comparison, estimate_difference
from ringrift.stats.scores import Histogram, Score, confidence_interval
from ringrift.train.games.match import play_match
from ringrift.train.games.openings import make_value_function
from ringrift.train.games.player import Player, Position, SearchPlayer, match_budget
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import Network
from ringrift.train.network.weights import load_weights


class LevelPlayer:
    """Chooses moves at one level."""

    def __init__(self, tables: Tables, network: Network, level: Level) -> None:
        self._tables = tables
        self._analyzers = AnalyzerCache(network)
        self._level = level

    def choose(self, positions: Sequence[Position]) -> list[int]:
        return [self._choose_move(position) for position in positions]

    def _choose_move(self, position: Position) -> int:
        game = Game(self._tables, position.state.copy())
        seed = int(randbelow(position.rng, 1 << 30))
        analysis = self._analyzers.analyze(game, self._level, seed, Deadline())
        return parse_move(self._tables, position.state, analysis.moves[0].move)


class Arena:
    """The rules of one game configuration. Its built-in model selects balanced openings."""

    def __init__(self, config: Config, tables: Tables) -> None:
        self.tables = tables
        self._config = config
        self._builtin = load_weights(builtin.get_model_path(config.name), config)[1]

    def create_player(self, level: Level, model: Path | None = None) -> Player:
        """Return a player for a model file, or for the built-in model."""
        network = self._builtin if model is None else load_weights(model, self._config)[1]
        return LevelPlayer(self.tables, network, level)

    def create_match_player(self, simulations: int, model: Path) -> Player:
        """Return a player with the search of promotion matches, which batches its games."""
        budget = match_budget(simulations)
        assert budget is not None
        evaluator = Evaluator(load_weights(model, self._config)[1], "float32", "cpu")
        return SearchPlayer(self.tables, evaluator, budget, slots=64)

    def play(
        self, lone: Player, others: Player, games: int, seed: int, concurrent_games: int = 1
    ) -> Histogram:
        """Play each opening with `lone` in every seat, and return the openings by their wins.

        A `LevelPlayer` has one tree, whose evaluations it reuses only if it plays one game at once.
        """
        match = play_match(
            self.tables,
            lone,
            others,
            seed=seed,
            openings=games // self.tables.players,
            judge=make_value_function(self.tables, WinEvaluator(self._builtin, self.tables)),
            stopping=lambda: False,
            progress=lambda finished, decisions: None,
            concurrent_games=concurrent_games,
        )
        assert match is not None
        return match.histogram


def format_win_rate(histogram: Histogram) -> str:
    """Format a win rate with its 95% interval and the number of games."""
    score, low, high = confidence_interval(histogram)
    return f"{score:.1%} [{100 * low:.1f}, {100 * high:.1f}] of {Score(histogram).games} games"


def format_elo(histogram: Histogram) -> str:
    """Format the lone player's Elo lead with its 95% interval and the number of games."""
    lead = estimate_difference(histogram)
    return f"{Comparison(lead.elo, lead.low, lead.high)} Elo in {lead.games} games"
