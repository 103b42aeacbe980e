"""Keep model ratings current while the leader's controllers or an API client use them.

Fitting thousands of models is expensive, so a node that is not the leader fits nothing until a
client reads the ratings, and stops soon after the last request.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.pipeline.models.ratings import (
    ModelCatalog,
    Ratings,
    RegistrySnapshot,
    apply_ratings,
    collect_registry_matches,
    fit_config_ratings,
    snapshot_registry,
)
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import list_holders
from ringrift.node.model_list import SavedModelList, build_saved_list
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.stats.rating import RatingFit
from ringrift.wire.views import ModelsView

MAX_REFRESH_INTERVAL_S = 60.0
"""How often the view is rebuilt when only the models' ages have changed."""
READ_DURATION_S = 10.0
"""Time after a client's request for which the view is kept current. The dashboard polls sooner."""
CATCH_UP_TIMEOUT_S = 3.0
"""The longest that a request to an idle node waits for ratings. Clients time out after 5 s."""
FIT_INTERVAL_S_PER_MODEL = 0.01
BUILD_INTERVAL_S_PER_MODEL = 0.001
"""Minimum times between fits and between views, which limit each to about 2% of a core.

Their cost grows with the number of models, so a small cluster is not delayed at all.
"""

SAVE_INTERVAL_S_PER_MODEL = 0.02
"""The same for saving the list of models, unless a champion has changed."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("ratings")


@dataclass(slots=True)
class RatingTracker:
    """Rebuilds the view of all models in a thread, while it is in use.

    Attributes:
        promotion_times: Returns the Unix milliseconds at which each model became champion.
        is_leader: Returns whether this node runs the controllers, which need ratings.
        save: If set, stores the models when one is added or changes status. It may block.
        models: The latest view, or None before the first. It is stale on an idle node.
        revision: The number of views built so far.
        fits: The number of times that the ratings were fitted.
    """

    replica: Replica
    promotion_times: Callable[[], Mapping[str, tuple[int, ...]]]
    clock: Clock
    blocking: BlockingRunner
    interval_s: float
    is_leader: Callable[[], bool] = lambda: False
    save: Callable[[SavedModelList], None] | None = None
    wakeup: Wakeup = field(default_factory=Wakeup)
    models: ModelsView | None = None
    revision: int = 0
    fits: int = 0
    _catalog: ModelCatalog = field(default_factory=ModelCatalog)
    _ratings: Ratings = field(default_factory=dict[str, RatingFit])
    _built_inputs: object = None
    _built_at: float = -math.inf
    _fitted_models: int | None = None
    _fitted_champions: list[str | None] = field(default_factory=list[str | None])
    _fitted_at: float = -math.inf
    _saved_statuses: object = None
    _saved_champions: object = None
    _saved_at: float = -math.inf
    _read_until: float = -math.inf
    _caught_up: trio.Event | None = None

    async def watch(self) -> None:
        """Note that a client reads the ratings. After an idle period, wait for current ones."""
        if self._caught_up is None and (self.models is None or not self._is_in_use()):
            self._caught_up = trio.Event()
            self.wakeup.notify()
        self._read_until = self.clock.now() + READ_DURATION_S
        if self._caught_up is not None:
            with self.clock.move_on_after(CATCH_UP_TIMEOUT_S):
                await self._caught_up.wait()

    async def run(self, reporter: LoopReporter) -> None:
        """Refresh `models` until cancelled."""
        reporter.ready()
        while True:
            waiting = self._caught_up
            is_in_use = waiting is not None or self._is_in_use()
            if is_in_use:
                await self._refresh(is_awaited=waiting is not None)
            if waiting is not None:
                self._caught_up = None
                waiting.set()
            await self._save()
            reporter.report(
                {"models": len(self.replica.state.models.rows), "fits": self.fits},
                "running" if is_in_use else "idle until a client reads the ratings",
            )
            await self.wakeup.wait(self.interval_s)

    def _is_in_use(self) -> bool:
        return self.is_leader() or self.clock.now() < self._read_until

    async def _refresh(self, *, is_awaited: bool) -> None:
        """Refit the ratings and rebuild the view, if their inputs changed and they are due."""
        state = self.replica.state
        now = self.clock.now()
        size = len(state.models.rows)
        models = state.models.rows.total()
        champions = [row.champion for row in state.configs.rows.values()]
        # A new champion is rare, and its rating is the most visible one.
        needs_fit = champions != self._fitted_champions or (
            models != self._fitted_models
            and now - self._fitted_at >= size * FIT_INTERVAL_S_PER_MODEL
        )
        tables = (state.models, state.configs, state.panels, state.members)
        inputs = [table.rows.total() for table in tables], self.promotion_times()
        age_s = now - self._built_at
        is_due = is_awaited or age_s >= size * BUILD_INTERVAL_S_PER_MODEL
        is_outdated = inputs != self._built_inputs or age_s >= MAX_REFRESH_INTERVAL_S
        if not needs_fit and not (is_due and is_outdated):
            return
        registry = snapshot_registry(state, self.promotion_times())
        if needs_fit:
            if self.models is None:  # On a busy machine, the first fit can outlast a request.
                await self._rebuild(registry)
            self._ratings = await self.blocking(
                lambda: fit_config_ratings(collect_registry_matches(registry))
            )
            self._fitted_models = models
            self._fitted_champions = champions
            self._fitted_at = now
            self.fits += 1
        await self._rebuild(registry)
        self._built_inputs = inputs
        self._built_at = now

    async def _rebuild(self, registry: RegistrySnapshot) -> None:
        self.models = await self.blocking(partial(self._build, registry, self.clock.wall_ms()))
        self.revision += 1

    def _build(self, registry: RegistrySnapshot, now_ms: int) -> ModelsView:
        view = self._catalog.describe(registry, now_ms)
        return apply_ratings(view, self._ratings, registry.teachers)

    async def _save(self) -> None:
        state = self.replica.state
        save = self.save
        # A starting non-voter has no models yet, and must keep the list from its previous boot.
        if save is None or not state.models.rows:
            return
        statuses = _summarize_statuses(state)
        champions = _summarize_champions(state)
        age_s = self.clock.now() - self._saved_at
        is_due = age_s >= len(state.models.rows) * SAVE_INTERVAL_S_PER_MODEL
        if champions == self._saved_champions and not (is_due and statuses != self._saved_statuses):
            return
        self._saved_statuses = statuses
        self._saved_champions = champions
        self._saved_at = self.clock.now()
        registry = snapshot_registry(state, self.promotion_times())
        now_ms = self.clock.wall_ms()
        try:
            await self.blocking(
                lambda: save(build_saved_list(self._build(registry, now_ms), registry))
            )
        except OSError as error:
            log.warning("cannot save the list of models", reason=str(error))


def _is_endorsed(state: ClusterState, sha256: str | None) -> bool:
    model = state.models.rows.get(sha256 or "")
    return bool(model and model.verdict and model.verdict.endorsement)


def _summarize_champions(state: ClusterState) -> object:
    """Return a value that changes when a champion is replaced or endorsed."""
    return [
        (list_holders(state.configs, row.name), _is_endorsed(state, row.champion))
        for row in state.configs.rows.values()
    ]


def _summarize_statuses(state: ClusterState) -> object:
    """Return a value that changes when a model is added or removed, or changes status."""
    return len(state.models.rows), [
        (
            row.generation,
            row.generator,
            row.cpu_generator,
            len(state.models.with_verdict(row.name, None)),
        )
        for row in state.configs.rows.values()
    ]
