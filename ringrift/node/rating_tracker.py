"""Keep model ratings current for the scheduler and the HTTP API."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import structlog

from ringrift.node.pipeline.ratings import RegistrySnapshot, build_models_view, snapshot_registry
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.views import ModelsView

MAX_REFRESH_INTERVAL_S = 60.0
"""How often the view is rebuilt when only the models' ages have changed."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("ratings")


@dataclass(slots=True)
class RatingTracker:
    """Recomputes ratings in a thread whenever the model registry changes.

    Attributes:
        promotion_times: Returns the Unix milliseconds at which each model became champion.
        save: If set, stores the view when a model is added or changes status. It may block.
        models: The latest view of all models, or None until the first view is built.
        revision: The number of views built so far.
    """

    replica: Replica
    promotion_times: Callable[[], Mapping[str, tuple[int, ...]]]
    clock: Clock
    blocking: BlockingRunner
    interval_s: float
    save: Callable[[ModelsView], None] | None = None
    models: ModelsView | None = None
    revision: int = 0

    async def run(self, reporter: LoopReporter) -> None:
        """Refresh `models` until cancelled."""
        # Fitting can take seconds, and a starting node should respond immediately.
        await self._build(self._copy_registry(), rated=False)
        reporter.ready()
        previous, built_at = None, 0.0
        while True:
            registry, now = self._copy_registry(), self.clock.now()
            if registry != previous or now - built_at >= MAX_REFRESH_INTERVAL_S:
                await self._build(registry, rated=True)
                if previous is None or registry.status != previous.status:
                    await self._save()
                previous, built_at = registry, now
                reporter.report({"models": len(registry.status)})
            await self.clock.sleep(self.interval_s)

    async def _save(self) -> None:
        # A starting non-voter has no models yet, and must keep the list from its previous boot.
        if self.save is not None and self.models is not None and self.models.models:
            try:
                await self.blocking(partial(self.save, self.models))
            except OSError as error:
                log.warning("cannot save the list of models", reason=str(error))

    def _copy_registry(self) -> RegistrySnapshot:
        return snapshot_registry(self.replica.state, self.promotion_times())

    async def _build(self, registry: RegistrySnapshot, *, rated: bool) -> None:
        build = partial(build_models_view, registry, self.clock.wall_ms(), rated=rated)
        self.models = await self.blocking(build)
        self.revision += 1
