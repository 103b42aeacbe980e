"""The background loop that imports the built-in models that a cluster starts from."""

from collections.abc import Callable
from functools import cache
from typing import Final

from ringrift import builtin
from ringrift.cluster.pipeline.models.initial_models import (
    list_configs_awaiting_builtin,
    list_configs_behind_builtin,
)
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.node.api.actions import ActionHandler
from ringrift.node.api.references import read_builtin_model
from ringrift.node.context import NodeContext
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.wire.actions import SetChampion
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import ModelsView

POLL_INTERVAL_S: Final = 1.0
"""A new cluster's self-play waits for the import, so this delays its first game."""
REASON: Final = "the configuration starts from its built-in model"


class BuiltinImporter(Service):
    """On the leader, imports the built-in models that `pipeline.initial_models` requests.

    `models` returns the rated models, or None before the first rating.
    """

    def __init__(
        self, node: NodeContext, actions: ActionHandler, models: Callable[[], ModelsView | None]
    ) -> None:
        self._node = node
        self._models = models
        self._read_model = cache(read_builtin_model)
        self._timer = node.activity.create_timer()
        self._actions = actions
        self._imported = 0
        super().__init__([Loop("builtin-models", "built-in model import", self.run)])

    async def run(self, reporter: LoopReporter) -> None:
        """Import models until cancelled. A failure makes the loop unhealthy, and is retried."""
        reporter.ready()
        while True:
            failure = await self.import_missing()
            reporter.report({"imported": self._imported}, failure, healthy=not failure)
            await self._timer.wait(POLL_INTERVAL_S)

    async def import_missing(self) -> str:
        """Import every model that is due. Return the last error, or "" if there was none."""
        state = self._node.state()
        if not self._node.is_leader():
            return ""
        failure = ""
        settings = effective_section(state, self._node.settings.pipeline)
        for config in list_configs_awaiting_builtin(state, settings):
            try:
                await self._actions.act(SetChampion(config, builtin.NAME, REASON))
                self._imported += 1
            except RequestError as error:
                failure = f"{config} is waiting for its built-in model. {error}"
        view = self._models()
        for config in list_configs_behind_builtin(state, settings, view.trends if view else {}):
            try:
                # A registered model has had its test, or an operator has rolled it back.
                if self._read_model(config).sha256 not in state.models.rows:
                    await self._actions.import_builtin(config)
                    self._imported += 1
            except RequestError as error:
                failure = f"The built-in model cannot challenge the champion of {config}. {error}"
        return failure
