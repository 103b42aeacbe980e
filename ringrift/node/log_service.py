"""Serve node logs and job logs, and copy events to the node log."""

from starlette.routing import Route

from ringrift.node.data.history import Recorder
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.runtime.loops import Loop
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.services import ClusterServices, StandaloneServices
from ringrift.wire.views import EventView


class LogService:
    """The routes and background loops of this service."""

    def __init__(
        self,
        base: Bootstrap,
        cluster: StandaloneServices | ClusterServices,
        recorder: Recorder,
        events: EventBus[EventView],
    ) -> None:
        self.routes: list[Route] = []
        self.loops: list[Loop] = []
