"""Serve metrics to remote scrapers and send webhook alerts."""

from starlette.routing import Route

from ringrift.node.api.cache import ViewCache
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.runtime.loops import Loop
from ringrift.node.services import ClusterServices, StandaloneServices


class Monitoring:
    """The routes and background loops of this service."""

    def __init__(
        self,
        base: Bootstrap,
        cluster: StandaloneServices | ClusterServices,
        views: ViewCache,
    ) -> None:
        self.routes: list[Route] = []
        self.loops: list[Loop] = []
