"""Analyze games with one network, under whichever rules each game has."""

import copy
import threading
from collections.abc import Sequence

from ringrift.engine.game import Game
from ringrift.engine.kernels import position_hash
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import Tables
from ringrift.player.analysis import Analysis
from ringrift.player.analyzer import Analyzer
from ringrift.player.levels import Level
from ringrift.player.options import Deadline, SearchOptions
from ringrift.train.network import Network

MAX_RULE_SETS = 4
"""The search trees that a model keeps: for the standard rules, and the web game's two callers."""


class AnalyzerCache:
    """An analyzer for each recently used set of rules. Calls from several threads run in turn.

    Args:
        network: The network, which is copied.
    """

    def __init__(self, network: Network) -> None:
        self._network = copy.deepcopy(network)
        self._analyzers: dict[tuple[int, ...], Analyzer] = {}
        self._lock = threading.Lock()

    def analyze(
        self,
        game: Game,
        strength: Level,
        seed: int | None,
        deadline: Deadline,
        codes: Sequence[int] | None = None,
        *,
        reuse_tree: bool = False,
    ) -> Analysis:
        """Like `Model.analyze`, but with move codes, and without checking the position or rules.

        Args:
            game: The game, which is not modified.
            strength: The search budget and temperature.
            seed: Random seed, or None for no randomness.
            deadline: Ends the search early.
            codes: The engine's codes of the legal moves to choose from. The default is all.
            reuse_tree: Add to the visits of the previous search, if it reached the position.
        """
        t = game.tables
        row = game.row
        rng = None if seed is None else seed_rng(seed ^ int(position_hash(t, row)))
        simulations = strength.get_simulations(game.config)
        options = SearchOptions(simulations, rng, strength.temperature, deadline, reuse_tree)
        with self._lock:
            return self._get_analyzer(t).analyze(row, options, codes)

    def _get_analyzer(self, t: Tables) -> Analyzer:
        rules = (t.rings, t.threshold, t.lps_rounds, t.pool, t.line, t.territory)
        analyzer = self._analyzers.pop(rules, None) or Analyzer(self._network, t)
        self._analyzers[rules] = analyzer  # The least recently used rules come first.
        if len(self._analyzers) > MAX_RULE_SETS:
            del self._analyzers[next(iter(self._analyzers))]
        return analyzer
