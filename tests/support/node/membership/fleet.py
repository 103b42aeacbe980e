"""A simulated gossip cluster in virtual time, used by the membership benchmark and tests.

    fleet = Fleet(seed, table, timing, conditions)
    for name in table:
        fleet.start(name)
    fleet.events.run(until)

Nodes run the production gossip core. A connection is a flag at each end, and messages cross the
simulated network as objects. Nodes can be killed, powered off, paused or starved of CPU.
"""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ringrift.node.membership.member_state import Peer, Topology
from ringrift.node.membership.swim import Gossip, OutgoingMessages
from ringrift.node.membership.timing import GossipTiming
from ringrift.sim.network import EventQueue, Network, NetworkConditions
from ringrift.wire.peer import GossipMessage

IDLE_TIMEOUT_S = 20.0
"""Time until a connection to a powered-off node is closed."""
MIN_BACKOFF_S, MAX_BACKOFF_S = 0.2, 10.0
"""Limits of the exponential reconnect backoff."""


@dataclass(slots=True)
class FleetNode:
    """A gossip core and its connections. `paused_until` is 0 while the node is running."""

    name: str
    core: Gossip
    links: set[str] = field(default_factory=set[str])
    paused_until: float = 0.0
    inbox: list[tuple[str, GossipMessage]] = field(default_factory=list[tuple[str, GossipMessage]])
    wakes_at: float = float("inf")


class Fleet:
    """Simulated nodes by name, with a shared member table."""

    def __init__(
        self,
        seed: int,
        table: Mapping[str, Peer],
        timing: GossipTiming,
        conditions: NetworkConditions,
    ) -> None:
        self.events = EventQueue()
        self.rng = random.Random(seed)
        self.nodes: dict[str, FleetNode] = {}
        self.table, self._timing = dict(table), timing
        self.network = Network(self.events, self.rng)
        self.network.conditions = conditions
        self._boots: dict[str, int] = {}

    def start(self, name: str, join_delay: Callable[[], float] | None = None) -> None:
        """Boot a node.

        For a new member, `join_delay` returns the seconds until a peer receives the updated table.
        """
        now = self.events.now
        boot = self._boots[name] = self._boots.get(name, 0) + 1
        core = Gossip(name, boot, self._timing, random.Random(self.rng.random()), now)
        node = self.nodes[name] = FleetNode(name, core)
        self.network.register(name, lambda sender, message: self._deliver(node, sender, message))
        self.dispatch(node, core.set_members(self.table, now))
        probers = Topology("", self.table).probers(name)
        for other in list(self.nodes.values()):
            if join_delay is not None and other is not node:
                self.events.call_later(join_delay(), self._update_members, other)
            if other.name in probers:
                self.events.call_later(0.05 + 0.25 * self.rng.random(), self._connect, node, other)

    def kill(self, name: str) -> None:
        """Kill a node's process, closing its connections and refusing new ones."""
        for other in self._remove(name):
            self.events.call_later(0.001 + 0.05 * self.rng.random(), self._disconnect, other, name)

    def cut_power(self, name: str) -> None:
        """Power off a node. Its connections stay open until they time out."""
        for other in self._remove(name):
            self.events.call_later(IDLE_TIMEOUT_S, self._disconnect, other, name)

    def starve(self, name: str, max_run_s: float, max_pause_s: float, until: float) -> None:
        """Alternately run and pause a node for random intervals."""
        now = self.events.now
        node = self.nodes.get(name)
        if node is None or now > until:
            return
        run_s = max_run_s * self.rng.random()
        pause_s = max_pause_s * self.rng.random()
        self.events.call_later(run_s, self.pause, node, now + run_s + pause_s)
        self.events.call_later(run_s + pause_s, self.starve, name, max_run_s, max_pause_s, until)

    def _remove(self, name: str) -> list[FleetNode]:
        del self.nodes[name]
        return [node for node in self.nodes.values() if name in node.links]

    def _update_members(self, node: FleetNode) -> None:
        if self.nodes.get(node.name) is node:
            self.dispatch(node, node.core.set_members(self.table, self.events.now))

    def _connect(self, one: FleetNode, other: FleetNode) -> None:
        if self._is_running(one) and self._is_running(other):
            for node, peer in ((one, other.name), (other, one.name)):
                node.links.add(peer)
                self.dispatch(node, node.core.on_connected(peer, self.events.now))

    def _disconnect(self, node: FleetNode, peer: str) -> None:
        if self._is_running(node) and peer not in self.nodes and peer in node.links:
            node.links.discard(peer)
            self.dispatch(node, node.core.on_disconnected(peer, self.events.now))
            self._redial(node, peer, MIN_BACKOFF_S)

    def _redial(self, node: FleetNode, peer: str, backoff: float) -> None:
        if self._is_running(node) and peer not in self.nodes:
            self.dispatch(node, node.core.on_redial_failed(peer, self.events.now))
            next_backoff = min(2 * backoff, MAX_BACKOFF_S)
            self.events.call_later(backoff, self._redial, node, peer, next_backoff)

    def _is_running(self, node: FleetNode) -> bool:
        return self.nodes.get(node.name) is node

    def _deliver(self, node: FleetNode, sender: str, message: object) -> None:
        assert isinstance(message, GossipMessage)
        if node.paused_until:
            node.inbox.append((sender, message))
        elif self._is_running(node) and sender in node.links:
            self.dispatch(node, node.core.receive(sender, message, self.events.now))

    def pause(self, node: FleetNode, until: float) -> None:
        """Pause a node until the given time, queueing its incoming messages."""
        node.paused_until = until
        self.events.call_at(until, self._resume, node)

    def _resume(self, node: FleetNode) -> None:
        """Resume a node in the worst-case order: overdue timers fire before queued messages."""
        node.paused_until = 0.0
        if self._is_running(node):
            self.dispatch(node, node.core.tick(self.events.now))
            inbox, node.inbox = node.inbox, []
            for sender, message in inbox:
                self._deliver(node, sender, message)

    def dispatch(self, node: FleetNode, messages: OutgoingMessages) -> None:
        """Send a node's outgoing messages and schedule its next timer."""
        for peer, message in messages:
            if peer in node.links:
                self.network.send(node.name, peer, message)
        if node.core.next_at < node.wakes_at:
            node.wakes_at = node.core.next_at
            self.events.call_at(node.wakes_at, self._wake, node, node.wakes_at)

    def _wake(self, node: FleetNode, scheduled_at: float) -> None:
        if node.wakes_at != scheduled_at or not self._is_running(node):
            return
        node.wakes_at = float("inf")
        if node.paused_until:
            # Overdue timers fire when the node resumes.
            return
        self.dispatch(node, node.core.tick(self.events.now))
