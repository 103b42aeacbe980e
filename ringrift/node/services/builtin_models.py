"""The background loop that imports the built-in models into a new cluster."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from ringrift.node.net.access import RequestError
from ringrift.node.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.node.pipeline.shared import effective_section
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.formats import FINE_TUNING
from ringrift.node.state.state import ClusterState

POLL_INTERVAL_S: Final = 1.0
"""A new cluster's self-play waits for the import, so this delays its first game."""


@dataclass(slots=True, kw_only=True)
class BuiltinImporter:
    """Imports the built-in models that `pipeline.initial_models` requests, while it is the leader.

    Attributes:
        profile: This node's own settings, without the cluster settings applied.
        import_builtin: Imports one configuration's model, or raises `RequestError`.
    """

    state: Callable[[], ClusterState]
    is_leader: Callable[[], bool]
    profile: PipelineSettings
    import_builtin: Callable[[str], Awaitable[object]]
    clock: Clock
    _imported: int = 0

    async def run(self, reporter: LoopReporter) -> None:
        """Import models until cancelled. A failure makes the loop unhealthy, and is retried."""
        reporter.ready()
        while True:
            failure = await self.import_missing()
            reporter.report({"imported": self._imported}, failure, healthy=not failure)
            await self.clock.sleep(POLL_INTERVAL_S)

    async def import_missing(self) -> str:
        """Import every model that is due. Return the last error, or "" if there was none."""
        state = self.state()
        if not self.is_leader() or state.charter.current.format < FINE_TUNING:
            return ""
        failure = ""
        for config in list_configs_awaiting_builtin(state, effective_section(state, self.profile)):
            try:
                await self.import_builtin(config)
                self._imported += 1
            except RequestError as error:
                failure = f"{config} is waiting for its built-in model. {error}"
        return failure
