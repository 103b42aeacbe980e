"""The core of gossip under a clock, speaking through the streams of the mesh.

Whoever owns the streams tells what comes (`receive`) and what becomes of them (`linked`, `lost`,
`redial_failed`), and `look`s when the member table changed. None of these blocks.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import asdict

from ringrift.node.membership.member_state import Peer, build_peer_table
from ringrift.node.membership.swim import Gossip, MemberStatus, OutgoingMessages
from ringrift.node.membership.timing import PUBLISH_INTERVAL_S, GossipTiming
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.state.members import Member
from ringrift.wire.peer import Ack, GossipMessage, GossipPacket, Ping, SoftState
from ringrift.wire.views import MetricValue

REFRESH_INTERVAL_S = 1.0
HEARTBEAT = GossipPacket(Ping(0), (), ())
"""Sent to each voter every second. SWIM numbers its probes from 1, so it ignores the reply."""
HEARTBEAT_REPLY = GossipPacket(Ack(0), (), ())


class GossipDriver:
    """Gossip of the node `me` in its life `boot`; `send` queues a message for a linked peer.

    `members` gives the member table, and `soft_state` how this node is now.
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
        self._heard_at: dict[str, float] = {}

    def receive(self, peer: str, message: GossipMessage) -> None:
        """A linked peer has said something."""
        now = self._heard_at[peer] = self._clock.now()
        if message == HEARTBEAT:
            self._send(peer, HEARTBEAT_REPLY)
        elif message != HEARTBEAT_REPLY:
            self._carry(self._core.receive(peer, message, now))

    def last_contact_ages(self) -> dict[str, float]:
        """Return the age in seconds of the last message from each peer."""
        now = self._clock.now()
        return {peer: now - at for peer, at in self._heard_at.items()}

    def on_connected(self, peer: str) -> None:
        """There is a stream to a peer now."""
        self._links.add(peer)
        self._send(peer, HEARTBEAT)
        self._carry(self._core.on_connected(peer, self._clock.now()))

    def on_disconnected(self, peer: str) -> None:
        """The stream to a peer has ended."""
        self._links.discard(peer)
        self._carry(self._core.on_disconnected(peer, self._clock.now()))

    def on_redial_failed(self, peer: str) -> None:
        """A peer whose stream had ended could not be dialled."""
        self._carry(self._core.on_redial_failed(peer, self._clock.now()))

    def refresh_members(self) -> None:
        """The member table may have changed."""
        table = build_peer_table(self._members())
        if table != self._table:
            for departed in self._table.keys() - table.keys():
                self._heard_at.pop(departed, None)
            self._table = table
            self._carry(self._core.set_members(table, self._clock.now()))

    async def run(self, pulse: LoopReporter) -> None:
        """Probe, tell and compare until cancelled."""
        looks_at = publishes_at = self._clock.now()
        while True:
            now = self._clock.now()
            if now >= looks_at:
                looks_at = now + REFRESH_INTERVAL_S
                self.refresh_members()
                self._send_heartbeats()
                self._report(pulse, now)
            if now >= publishes_at:
                publishes_at = now + PUBLISH_INTERVAL_S
                self._say(self._core.publish(self._soft_state(), now))
            self._say(self._core.tick(now))
            due = min(looks_at, publishes_at, self._core.next_at)
            await self._wakeup.wait(max(0.0, due - self._clock.now()))

    def member_statuses(self) -> dict[str, MemberStatus]:
        """What is believed of every other member."""
        return self._core.member_statuses(self._clock.now())

    def _send_heartbeats(self) -> None:
        for peer in sorted(self._links):
            # After a restart the table can be empty until there is a leader.
            if peer not in self._table or self._table[peer].is_voter:
                self._send(peer, HEARTBEAT)

    def _report(self, pulse: LoopReporter, now: float) -> None:
        core, standings = self._core, self._core.member_statuses(now)
        seen = Counter(standing.status for standing in standings.values())
        figures: dict[str, MetricValue] = {**seen, "ill_health": core.health.score}
        figures |= asdict(core.counters)
        # Only voters count: any number of workers may be down without a partition.
        voters = [node for node, peer in self._table.items() if peer.is_voter]
        down = sum(node in standings and standings[node].status == "dead" for node in voters)
        if voters and 2 * down >= len(voters):
            reason = f"partitioned: {down} of {len(voters)} voters are unreachable"
            pulse.report(figures, reason, healthy=False)
        else:
            pulse.report(figures, f"{seen['alive']} of {len(standings)} peers are alive")

    def _carry(self, sends: OutgoingMessages) -> None:
        """Say what an event from outside calls for; it may also call for an earlier tick."""
        self._say(sends)
        self._wakeup.notify()

    def _say(self, sends: OutgoingMessages) -> None:
        for peer, message in sends:
            self._core.counters.dropped += not self._send(peer, message)
