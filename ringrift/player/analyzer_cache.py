"""Analyze games with one network, under whichever rules each game has."""

import copy
import pickle
from collections.abc import Sequence
from functools import partial

from msgspec.structs import asdict

from ringrift.base.bounded import KIB
from ringrift.base.forking import ForkSafeLock, PerProcess
from ringrift.engine.config import Config
from ringrift.engine.game import Game
from ringrift.engine.kernels import position_hash
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import Tables
from ringrift.player.analysis import Analysis
from ringrift.player.analyzer import Analyzer
from ringrift.player.levels import Level
from ringrift.player.memory import Lease, SearchMemory
from ringrift.player.options import Deadline, SearchOptions
from ringrift.player.search import AnyNetwork
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.cpu.fused import can_fuse
from ringrift.train.network.architecture import PRESETS
from ringrift.train.onnx.session import OnnxNetwork
from ringrift.train.tactics.walk import NO_LIMITS, MoveLimits
from ringrift.wire.job import Preset
from ringrift.wire.presets import GROWTH_STEPS, SERVING_COSTS

MAX_RULE_SETS = 4
"""The search trees that a model keeps: for the standard rules, and the web game's two callers."""
_FUSED_WEIGHT_COPIES = 5
"""Besides the folded weights, fused kernels have transformed ones, up to four times as large."""
_BUFFER_BYTES_PER_CELL = 16 * KIB
"""An analyzer's lookup tables, and the part of its scratch buffers that is used."""

_Rules = tuple[int, ...]


class AnalyzerCache:
    """An analyzer for each recently used set of rules. Calls from several threads run in turn.

    Args:
        network: The network, which is copied.

    Attributes:
        memory: The limit that the analyzers share with those of other models, if any.
    """

    @default_torch_modes()
    def __init__(self, network: AnyNetwork) -> None:
        self._network = copy.deepcopy(network)
        # Another thread may be in the middle of a search when the process forks.
        self._local_analyzers = PerProcess[dict[_Rules, Analyzer]]()
        self._leases: dict[_Rules, Lease] = {}
        self._lock = ForkSafeLock()
        self.memory: SearchMemory | None = None
        self._weight_bytes = _estimate_weight_bytes(network)
        self._growth_step: Preset | None = _find_growth_step(network)

    def __reduce__(self) -> tuple[object, ...]:
        # `multiprocessing` would move the tensors to shared memory, and open a file for each.
        return _unpickle_cache, (pickle.dumps(self._network),)

    @property
    def _analyzers(self) -> dict[_Rules, Analyzer]:
        return self._local_analyzers.get(dict)

    @default_torch_modes()
    def analyze(
        self,
        game: Game,
        strength: Level,
        seed: int | None,
        deadline: Deadline,
        codes: Sequence[int] | None = None,
        *,
        reuse_tree: bool = False,
        limits: MoveLimits = NO_LIMITS,
    ) -> Analysis:
        """Like `Model.analyze`, but with move codes, and without checking the position or rules.

        Args:
            game: The game, which is not modified.
            strength: The search budget and temperature.
            seed: Random seed, or None for no randomness.
            deadline: Ends the search early.
            codes: The engine's codes of the legal moves to choose from. The default is all.
            reuse_tree: Add to the visits of the previous search, if it reached the position.
            limits: The moves that the player cannot use later in this turn.
        """
        t = game.tables
        row = game.row
        rng = None if seed is None else seed_rng(seed ^ int(position_hash(t, row)))
        simulations = strength.get_simulations(game.config, self._get_cost(game.config))
        options = SearchOptions(
            simulations,
            rng,
            strength.temperature,
            deadline,
            reuse_tree,
            limits,
            strength.avoids_early_wins,
        )
        with self._lock:
            return self._get_analyzer(t).analyze(row, options, codes)

    def _get_cost(self, config: str) -> float:
        """Return a grown network's serving time relative to `scout`, and 1 for any other."""
        return SERVING_COSTS[Config.parse(config).board].get(self._growth_step, 1.0)

    def _get_analyzer(self, t: Tables) -> Analyzer:
        rules = (t.rings, t.threshold, t.lps_rounds, t.pool, t.line, t.territory)
        analyzer = self._analyzers.pop(rules, None) or self._create_analyzer(t, rules)
        self._analyzers[rules] = analyzer  # The least recently used rules come first.
        if len(self._analyzers) > MAX_RULE_SETS:
            self._discard(next(iter(self._analyzers)))
        return analyzer

    def _create_analyzer(self, t: Tables, rules: _Rules) -> Analyzer:
        if self.memory is None:
            return Analyzer(self._network, t, _allow_any_tree)
        fixed_bytes = self._weight_bytes + _BUFFER_BYTES_PER_CELL * t.cells
        lease = Lease(self.memory, fixed_bytes, partial(self._discard, rules))
        lease.reserve_tree(0)
        self._leases[rules] = lease
        return Analyzer(self._network, t, lease.reserve_tree)

    def _discard(self, rules: _Rules) -> None:
        self._analyzers.pop(rules, None)
        if (lease := self._leases.pop(rules, None)) is not None:
            lease.release()


def _estimate_weight_bytes(network: AnyNetwork) -> int:
    if isinstance(network, OnnxNetwork):
        return network.nbytes
    copies = _FUSED_WEIGHT_COPIES if can_fuse(network.architecture) else 1
    return copies * sum(tensor.nbytes for tensor in network.state_dict().values())


def _find_growth_step(network: AnyNetwork) -> Preset | None:
    if isinstance(network, OnnxNetwork):
        return None
    fields = asdict(network.architecture).items()
    for preset in GROWTH_STEPS:
        if PRESETS[preset].items() <= fields:
            return preset
    return None


@default_torch_modes()
def _unpickle_cache(network: bytes) -> AnalyzerCache:
    return AnalyzerCache(pickle.loads(network))


def _allow_any_tree(_size_bytes: int) -> bool:
    return True
