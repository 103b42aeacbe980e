"""Measure the machine and the event loop, and record events in the history."""

from msgspec.structs import replace

from ringrift.base.clock import MonotonicClock
from ringrift.node.context import NodeContext
from ringrift.node.runtime.loops import IDLE_LAG_INTERVAL_S, LagWatchdog, Loop
from ringrift.node.service import Service
from ringrift.wire.events import EventLoopBlocked
from ringrift.wire.peer import MAX_UNHEALTHY_LOOPS, SoftState


class HostService(Service):
    """The loops that observe this node. They start early, to cover the start of all others."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        settings = node.settings.node
        self._watchdog = LagWatchdog(
            MonotonicClock(),
            settings.lag_interval_s,
            settings.lag_alarm_ms,
            lambda lag_ms: node.events.publish(EventLoopBlocked(lag_ms=lag_ms)),
            node.activity.is_idle,
        )
        super().__init__(
            [
                Loop("history", "cluster event history", node.recorder.run_feed),
                Loop("local-events", "local event history", node.recorder.run_local),
                Loop(
                    "watchdog",
                    "event loop monitor",
                    self._watchdog.run,
                    max(settings.lag_interval_s, IDLE_LAG_INTERVAL_S),
                ),
                Loop("host", "machine monitor", node.host.run, settings.observe_interval_s),
            ]
        )

    def add_to_gossip(self, soft: SoftState) -> SoftState:
        node = self._node
        state = node.state()
        has_circuits = state.shared_features.gossiped_circuits
        return replace(
            soft,
            loop_lag_ms=self._watchdog.lag_ms,
            sick_loops=tuple(node.supervisor.list_unhealthy()[:MAX_UNHEALTHY_LOOPS]),
            mark=max(state.marks.items(), default=None),
            circuits=node.circuits.counts(node.clock.now()) if has_circuits else None,
        )
