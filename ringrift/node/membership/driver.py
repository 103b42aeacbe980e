"""Run the gossip protocol on a clock and the mesh's peer connections.

The owner of the connections calls `receive`, `on_connected`, `on_disconnected` and
`on_redial_failed`, and calls `refresh_members` when the member table changes. None of these block.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import asdict

from ringrift.base.clock import Clock
from ringrift.base.quorum import count_quorum
from ringrift.cluster.state.members import Member
from ringrift.node.membership.member_state import Peer, build_peer_table
from ringrift.node.membership.swim import Gossip, MemberStatus, OutgoingMessages
from ringrift.node.membership.timing import PUBLISH_INTERVAL_S, GossipTiming
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.wire.peer import Ack, GossipMessage, GossipPacket, Ping, SoftState
from ringrift.wire.views import MetricValue

REFRESH_INTERVAL_S = 1.0
HEARTBEAT = GossipPacket(Ping(0), (), ())
"""A ping sent to each voter every second. SWIM probe numbers start at 1, so 0 never collides."""
HEARTBEAT_REPLY = GossipPacket(Ack(0), (), ())


class GossipDriver:
    """The gossip service for one boot of node `me`.

    Args:
        send: Queues a message for a connected peer and returns False if it was dropped.
        members: Returns the member table.
        soft_state: Returns this node's current soft state.
    """

    def __init__(
        self,
        me: str,
        boot: int,
        timing: GossipTiming,
        clock: Clock,
        rng: random.Random,
        *,
        send: Callable[[str, GossipMessage], bool],
        members: Callable[[], Iterable[Member]],
        soft_state: Callable[[], SoftState],
    ) -> None:
        self._clock, self._send, self._wakeup = clock, send, Wakeup()
        self._members, self._soft_state = members, soft_state
        self._core = Gossip(me, boot, timing, rng, clock.now())
        self.soft_states, self.counters = self._core.soft_states, self._core.counters
        self._table: dict[str, Peer] = {}
        self._links: set[str] = set()
        self._last_contact: dict[str, float] = {}

    def receive(self, peer: str, message: GossipMessage) -> None:
        """Process a gossip message from a connected peer."""
        now = self._last_contact[peer] = self._clock.now()
        if message == HEARTBEAT:
            self._send(peer, HEARTBEAT_REPLY)
        elif message != HEARTBEAT_REPLY:
            self._send_and_wake(self._core.receive(peer, message, now))

    def last_contact_ages(self) -> dict[str, float]:
        """Return the age in seconds of the last message from each peer."""
        now = self._clock.now()
        return {peer: now - at for peer, at in self._last_contact.items()}

    def on_connected(self, peer: str) -> None:
        """Handle a new connection to a peer."""
        self._links.add(peer)
        self._send(peer, HEARTBEAT)
        self._send_and_wake(self._core.on_connected(peer, self._clock.now()))

    def on_disconnected(self, peer: str) -> None:
        """Handle the loss of a peer connection."""
        self._links.discard(peer)
        self._send_and_wake(self._core.on_disconnected(peer, self._clock.now()))

    def on_redial_failed(self, peer: str) -> None:
        """Handle a failed attempt to reconnect to a peer."""
        self._send_and_wake(self._core.on_redial_failed(peer, self._clock.now()))

    def refresh_members(self) -> None:
        """Reload the member table and apply any changes."""
        table = build_peer_table(self._members())
        if table != self._table:
            for departed in self._table.keys() - table.keys():
                self._last_contact.pop(departed, None)
            self._table = table
            self._send_and_wake(self._core.set_members(table, self._clock.now()))

    async def run(self, reporter: LoopReporter) -> None:
        """Run probes, gossip and anti-entropy until cancelled."""
        refresh_at = publish_at = self._clock.now()
        while True:
            now = self._clock.now()
            if now >= refresh_at:
                refresh_at = now + REFRESH_INTERVAL_S
                self.refresh_members()
                self._send_heartbeats()
                self._report_health(reporter, now)
            if now >= publish_at:
                publish_at = now + PUBLISH_INTERVAL_S
                self._send_all(self._core.publish(self._soft_state(), now))
            self._send_all(self._core.tick(now))
            due = min(refresh_at, publish_at, self._core.next_at)
            await self._wakeup.wait(max(0.0, due - self._clock.now()))

    def member_statuses(self) -> dict[str, MemberStatus]:
        """Return this node's view of every other member."""
        return self._core.member_statuses(self._clock.now())

    def _send_heartbeats(self) -> None:
        for peer in sorted(self._links):
            # After a restart, the member table can be empty until there is a leader.
            if peer not in self._table or self._table[peer].is_voter:
                self._send(peer, HEARTBEAT)

    def _report_health(self, reporter: LoopReporter, now: float) -> None:
        core, statuses = self._core, self._core.member_statuses(now)
        counts = Counter(member.status for member in statuses.values())
        metrics: dict[str, MetricValue] = {**counts, "ill_health": core.health.score}
        metrics |= asdict(core.counters)
        # Only voters count: any number of workers may be down without a partition.
        voters = [node for node, peer in self._table.items() if peer.is_voter]
        down = sum(node in statuses and statuses[node].status == "dead" for node in voters)
        if voters and len(voters) - down < count_quorum(len(voters)):
            reason = f"partitioned: {down} of {len(voters)} voters are unreachable"
            reporter.report(metrics, reason, healthy=False)
        else:
            reporter.report(metrics, f"{counts['alive']} of {len(statuses)} peers are alive")

    def _send_and_wake(self, messages: OutgoingMessages) -> None:
        """Send messages and wake the loop, because the next tick may now be earlier."""
        self._send_all(messages)
        self._wakeup.notify()

    def _send_all(self, messages: OutgoingMessages) -> None:
        for peer, message in messages:
            self._core.counters.dropped += not self._send(peer, message)
