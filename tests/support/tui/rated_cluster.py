"""A synthetic cluster whose ratings and verdict come from a simulated run."""

from msgspec.structs import replace

from benchmarks.experiments.curves import CurveRun
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.node.health.detectors.regressions import detect
from ringrift.node.health.learning_verdict import add_learning_verdict
from ringrift.node.health.scan import Scan
from ringrift.wire.views import CostView, StageAgeView
from tests.support.node.api.views import make_observation, make_status
from tests.support.tui.synthetic_cluster import SyntheticCluster


class RatedCluster(SyntheticCluster):
    """Plays one game per second for $3.60 an hour, and last did so `idle_s` ago."""

    def __init__(self, run: CurveRun, idle_s: int = 0) -> None:
        super().__init__()
        now_ms = run.ledger.entries[-1].at_ms + 1000 * idle_s
        self._models = build_models_view(snapshot_registry(run.state, {}), now_ms)
        stages = (StageAgeView("SELFPLAY", idle_s, 600, busy=False),)
        (config,) = make_status(run.ledger).configs
        config = replace(config, games=run.games, games_per_s=float(not idle_s), stages=stages)
        self._regressions = tuple(detect(Scan(run.state, make_observation())))
        self._config = add_learning_verdict(config, self._models, self._regressions)

    def status(self):
        cost = CostView(3.6, 1, 0)
        return replace(
            super().status(), configs=(self._config,), problems=self._regressions, cost=cost
        )
