"""The SWIM protocol without I/O: takes events and the time, and returns messages to send."""

import random
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Literal

from ringrift.node.membership.member_state import (
    BroadcastQueue,
    MemberState,
    MemberStates,
    Peer,
    SoftStateRecord,
    SoftStates,
    Topology,
    precedence,
)
from ringrift.node.membership.probing import FailureDetector
from ringrift.node.membership.timing import (
    CONFIRMATIONS,
    EPSILON_S,
    Counters,
    GossipTiming,
    LocalHealth,
    Partition,
    SyncSchedule,
    Timers,
    classify_partition,
)
from ringrift.wire.peer import (
    MAX_GOSSIP_SOFT_STATES,
    MAX_GOSSIP_UPDATES,
    MAX_SYNC_SOFT_STATES,
    GossipMessage,
    GossipPacket,
    MemberUpdate,
    ProbeMessage,
    SoftState,
    SoftStateUpdate,
    Status,
    SyncReply,
    SyncRequest,
)

OutgoingMessages = list[tuple[str, GossipMessage]]
"""Messages to send, as (peer, message) pairs."""

FANOUT = 3
"""Number of peers contacted per gossip round."""
RETRANSMIT_MULTIPLIER = 3
"""Each node sends a member update about `RETRANSMIT_MULTIPLIER * log2(cluster size)` times."""
SOFT_STATE_TRANSMITS = 3
"""Number of times each node sends a soft state update. Anti-entropy repairs missed updates."""
NEW_MEMBER_SYNC_S = 10.0
"""How long to sync at a faster rate while a new member's status is unknown."""
MAX_INCARNATION = 2**53


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """A member's status as seen by this node. `since_s` is the age of the status in seconds.

    The status is unknown if no update about the member has arrived, or if every node that can probe
    the member is dead.
    """

    status: Status | Literal["unknown"]
    since_s: float
    boot: int = 0
    incarnation: int = 0
    accusers: tuple[str, ...] = ()


class Gossip:
    """Membership and soft state as seen by one boot of node `me`.

    Each input method takes a monotonic time in seconds and returns the messages to send. Call
    `tick` by `next_at`. Messages are addressed only to connected members.
    """

    def __init__(
        self, me: str, boot: int, timing: GossipTiming, rng: random.Random, now: float
    ) -> None:
        self.me, self.timing, self.counters = me, timing, Counters()
        self.health = LocalHealth(timing.max_health_score)
        self._own = MemberUpdate(me, boot, 0, "alive", me)
        self._rng, self._now = rng, now
        self._timers = Timers(now, timing.pause_threshold, timing.ping_timeout)
        self._links: set[str] = set()
        self._topology = Topology(me, {})
        self._added_at: dict[str, float] = {}
        self._members, self._soft, self.sync_schedule = MemberStates(), SoftStates(), SyncSchedule()
        self._statements: BroadcastQueue[MemberUpdate] = BroadcastQueue(2)
        self._soft_broadcasts: BroadcastQueue[str] = BroadcastQueue(1)
        self._gossip_scheduled, self._sync_at, self._soft_version = False, 0.0, 0
        self._outbox: OutgoingMessages = []
        self._detector = FailureDetector(
            timing,
            self._timers,
            rng,
            self.health,
            self.counters,
            self._links,
            send=self._send_with_updates,
            get_status=self._get_status,
            on_failure=self._on_probe_failed,
        )
        self._schedule_sync(rng.random() * self.sync_schedule.interval)

    @property
    def next_at(self) -> float:
        """The time by which `tick` must next be called."""
        return self._timers.next_at

    def set_members(self, table: Mapping[str, Peer], now: float) -> OutgoingMessages:
        """Replace the member table, discarding the state of removed members."""
        self._advance_time(now)
        old = self._topology.table
        self._topology = Topology(self.me, table)
        for removed in old.keys() - table.keys():
            self._remove_member(removed)
        self._added_at = {n: self._added_at.get(n, now) for n in table if n != self.me}
        self._update_dependents()
        self._detector.set_topology(self._topology)
        for member_state in list(self._members.by_node.values()):
            if member_state.status == "suspect":
                self._start_suspicion_timer(member_state)
        for new in sorted(table.keys() - old.keys() - {self.me}):
            if new in self._links:
                self._detector.probe_now(new)
        if self._has_unknown_new_member():
            self._schedule_sync(self._rng.random() * self.timing.probe_interval)
        return self._drain_outbox()

    def on_connected(self, peer: str, now: float) -> OutgoingMessages:
        """Handle a new connection to a peer."""
        self._advance_time(now)
        self._links.add(peer)
        self._update_dependents()
        self._detector.probe_now(peer)
        if self.sync_schedule.mode == "partitioned":
            self._start_sync(peer)
        return self._drain_outbox()

    def on_disconnected(self, peer: str, now: float) -> OutgoingMessages:
        """Handle the loss of a peer connection."""
        self._advance_time(now)
        self._links.discard(peer)
        self._update_dependents()
        return self._drain_outbox()

    def on_redial_failed(self, peer: str, now: float) -> OutgoingMessages:
        """Handle a failed reconnect. A voter or relay starts an indirect probe immediately."""
        self._advance_time(now)
        member_state, own_entry = self._members.by_node.get(peer), self._topology.table.get(self.me)
        if (
            member_state is not None
            and member_state.status != "dead"
            and not member_state.disconnected
            and own_entry is not None
            and own_entry.is_witness
            and peer not in self._links
        ):
            self._detector.probe_now(peer, disconnected=True)
        return self._drain_outbox()

    def publish(self, state: SoftState, now: float) -> OutgoingMessages:
        """Publish a new version of this node's soft state."""
        self._advance_time(now)
        self._soft_version += 1
        self._merge_soft_state(
            SoftStateUpdate(self.me, self._own.boot, self._soft_version, 0, state), self.me
        )
        return self._drain_outbox()

    def receive(self, peer: str, message: GossipMessage, now: float) -> OutgoingMessages:
        """Process a gossip message from a peer and return the messages to send."""
        self._advance_time(now)
        for statement in message.statements:
            self._merge_member_update(statement, peer)
        if not isinstance(message, SyncRequest):
            for soft in message.soft:
                if soft.node != self.me and soft.node in self._topology.table:
                    self._merge_soft_state(soft, peer)
        match message:
            case GossipPacket(word=probe):
                if probe is not None:
                    self._detector.receive(peer, probe)
            case SyncRequest():
                self._reply_to_sync(peer, message)
            case SyncReply(wants=wants):
                if wants:
                    self._send(peer, SyncReply((self._own,), self._build_soft_state_updates(wants)))
        return self._drain_outbox()

    def tick(self, now: float) -> OutgoingMessages:
        self._advance_time(now)
        self._timers.run_due()
        return self._drain_outbox()

    def member_statuses(self, now: float) -> dict[str, MemberStatus]:
        """Return this node's view of every other member."""
        return {name: self._build_member_status(name, now) for name in self._added_at}

    def soft_states(self) -> dict[str, SoftStateRecord]:
        """Return the latest soft state of each member, including this node."""
        return dict(self._soft.by_node)

    def partition(self, now: float) -> Partition:
        """Classify how much of the cluster this node can reach."""
        statuses = (self._build_member_status(name, now) for name in self._added_at)
        # Suspects still count as reachable.
        return classify_partition((s.status in ("alive", "suspect"), s.since_s) for s in statuses)

    def _build_member_status(self, name: str, now: float) -> MemberStatus:
        member_state = self._members.by_node.get(name)
        if member_state is None:
            return MemberStatus("unknown", now - self._added_at[name])
        status: Status | Literal["unknown"] = member_state.status
        probers = self._topology.probers(name)
        if (
            status != "dead"
            and probers
            and self.me not in probers
            and all(self._get_status(prober) == "dead" for prober in probers)
        ):
            status = "unknown"
        statement = member_state.statement
        accusers = () if member_state.status == "alive" else tuple(member_state.accusers)
        return MemberStatus(
            status, now - member_state.since, statement.boot, statement.incarnation, accusers
        )

    def _get_status(self, name: str) -> Status | None:
        member_state = self._members.by_node.get(name)
        return None if member_state is None else member_state.status

    def _advance_time(self, now: float) -> None:
        self._now = now
        if self._timers.advance(now):
            self.counters.stopped += 1
            self.health.record_failure()

    def _drain_outbox(self) -> OutgoingMessages:
        messages, self._outbox = self._outbox, []
        return messages

    def _send(self, peer: str, message: GossipMessage) -> None:
        if peer in self._links and peer in self._topology.table:
            self._outbox.append((peer, message))

    def _send_with_updates(self, peer: str, probe: ProbeMessage | None) -> None:
        """Send a message with piggybacked updates, putting any suspicion of the recipient first."""
        statements = [self._own]
        member_state = self._members.by_node.get(peer)
        if member_state is not None and member_state.status != "alive":
            statements.append(member_state.statement)
        updates = self._statements.take(peer, MAX_GOSSIP_UPDATES - len(statements))
        statements += [statement for statement in updates if statement is not self._own]
        # Soft state is only piggybacked on probe messages, so it adds no messages.
        soft = (
            ()
            if probe is None
            else self._build_soft_state_updates(
                self._soft_broadcasts.take(peer, MAX_GOSSIP_SOFT_STATES)
            )
        )
        self._send(peer, GossipPacket(probe, tuple(statements), soft))

    def _update_dependents(self) -> None:
        dependents = self._topology.relay_clients & self._links
        self._statements.dependents = self._soft_broadcasts.dependents = dependents

    def _remove_member(self, member: str) -> None:
        member_state = self._members.by_node.pop(member, None)
        if member_state is not None:
            self._cancel_broadcasts(member_state)
        self._soft.by_node.pop(member, None)
        self._soft_broadcasts.drop((member, ""))

    def _merge_member_update(self, statement: MemberUpdate, source: str) -> None:
        if statement.about == self.me:
            self._maybe_refute(statement)
            return
        probers = self._topology.probers(statement.about)
        if statement.about not in self._topology.table or (
            statement.by != statement.about
            if statement.status == "alive"
            else statement.by not in probers
        ):
            self.counters.ignored += 1
            return
        previous = self._members.by_node.get(statement.about)
        change = self._members.merge(statement, self._now, self._timers.active_time)
        if change == "known":
            self._statements.mark_known(source, (statement.about, statement.by))
            return
        member_state = self._members.by_node[statement.about]
        if change == "new" and previous is not None:
            self._cancel_broadcasts(previous)
        self._broadcast(statement)
        self._statements.mark_known(source, (statement.about, statement.by))
        if statement.status == "suspect":
            self._start_suspicion_timer(member_state)
            if change == "new" and statement.by != self.me:
                self._detector.probe_soon(statement.about)
        previous_interval = self.sync_schedule.interval
        self.sync_schedule.update(self.partition(self._now))
        if self.sync_schedule.interval < previous_interval:
            self._schedule_sync(self._rng.random() * self.sync_schedule.interval)

    def _maybe_refute(self, statement: MemberUpdate) -> None:
        own = self._own
        if (
            statement.status != "alive"
            and statement.boot == own.boot
            and own.incarnation <= statement.incarnation < MAX_INCARNATION
        ):
            self._own = MemberUpdate(self.me, own.boot, statement.incarnation + 1, "alive", self.me)
            self.counters.denied += 1
            self.health.record_failure()
            self._broadcast(self._own)

    def _broadcast(self, statement: MemberUpdate) -> None:
        times = RETRANSMIT_MULTIPLIER * max(1, len(self._topology.table).bit_length())
        key = (statement.about, statement.by)
        self._statements.put(key, statement, times)
        if statement.status == "alive":
            self._statements.mark_known(statement.about, key)
        self._schedule_gossip()

    def _cancel_broadcasts(self, member_state: MemberState) -> None:
        for accuser in member_state.accusers:
            self._statements.drop((member_state.statement.about, accuser))

    def _schedule_gossip(self) -> None:
        if not self._gossip_scheduled:
            self._gossip_scheduled = True
            self._timers.call_later(
                self._rng.random() * self.timing.gossip_interval, self._run_gossip_round
            )

    def _run_gossip_round(self) -> None:
        waiting = self._statements.pending_peers(sorted(self._links & self._topology.table.keys()))
        accused = [peer for peer in waiting if self._get_status(peer) in ("suspect", "dead")]
        others = [peer for peer in waiting if peer not in accused]
        self._rng.shuffle(others)
        for peer in accused[:1] + others[:FANOUT]:
            self._send_with_updates(peer, None)
        self._gossip_scheduled = False
        if len(others) > FANOUT or len(accused) > 1:
            self._gossip_scheduled = True
            self._timers.call_later(self.timing.gossip_interval, self._run_gossip_round)

    def _on_probe_failed(self, target: str, disconnected: bool) -> None:
        """Suspect a member after a failed probe, unless it is unknown or already dead."""
        member_state = self._members.by_node.get(target)
        if member_state is None or member_state.status == "dead":
            return
        statement = member_state.statement
        self.counters.accused += self.me not in member_state.accusers
        self._merge_member_update(
            MemberUpdate(target, statement.boot, statement.incarnation, "suspect", self.me), self.me
        )
        member_state = self._members.by_node[target]
        if disconnected and member_state.status == "suspect":
            member_state.disconnected = True
            self._start_suspicion_timer(member_state)

    def _start_suspicion_timer(self, member_state: MemberState) -> None:
        about = member_state.statement.about
        if self.me in self._topology.probers(about):
            remaining = self._compute_suspicion_deadline(member_state) - self._timers.active_time
            self._timers.call_later(
                max(0.0, remaining), self._on_suspicion_timeout, about, member_state
            )

    def _compute_suspicion_deadline(self, member_state: MemberState) -> float:
        others = len(self._topology.probers(member_state.statement.about)) - 1
        wanted = max(0, min(CONFIRMATIONS, others))
        timeout = self.timing.compute_suspicion_timeout(
            len(self._topology.table), len(member_state.accusers) - 1, wanted
        )
        return member_state.since_active + (
            min(timeout, self.timing.disconnect_timeout) if member_state.disconnected else timeout
        )

    def _on_suspicion_timeout(self, about: str, member_state: MemberState) -> None:
        if self._members.by_node.get(about) is not member_state:
            return
        if self._timers.active_time < self._compute_suspicion_deadline(member_state) - EPSILON_S:
            # The cluster has grown since the timer was set, which extends the timeout.
            self._start_suspicion_timer(member_state)
            return
        statement = member_state.statement
        self.counters.declared += 1
        self._merge_member_update(
            MemberUpdate(about, statement.boot, statement.incarnation, "dead", self.me), self.me
        )

    def _merge_soft_state(self, soft: SoftStateUpdate, source: str) -> None:
        if self._soft.merge(soft, self._now):
            self._soft_broadcasts.put((soft.node, ""), soft.node, SOFT_STATE_TRANSMITS)
        if self._soft.version(soft.node) == (soft.boot, soft.version):
            self._soft_broadcasts.mark_known(source, (soft.node, ""))

    def _schedule_sync(self, seconds: float) -> None:
        self._sync_at = self._timers.call_later(seconds, self._run_sync_round)

    def _run_sync_round(self) -> None:
        if self._timers.active_time < self._sync_at:
            return
        catching_up = self._has_unknown_new_member()
        update = self.sync_schedule.update if catching_up else self.sync_schedule.finish_round
        update(self.partition(self._now))
        peers = sorted(self._links & self._topology.probe_targets)
        if peers:
            self._start_sync(self._rng.choice(peers))
        interval_s = self.timing.probe_interval if catching_up else self.sync_schedule.interval
        self._schedule_sync(interval_s * (1.0 + 0.2 * self._rng.random()))

    def _has_unknown_new_member(self) -> bool:
        """Return whether the status of any recently added member is still unknown.

        Updates that arrive before a member is added to the member table are ignored.
        """
        recent = self._now - NEW_MEMBER_SYNC_S
        return any(
            at > recent and name not in self._members.by_node for name, at in self._added_at.items()
        )

    def _start_sync(self, peer: str) -> None:
        self.counters.compared += 1
        versions = tuple(
            (node, record.boot, record.version) for node, record in self._soft.by_node.items()
        )
        self._send(peer, SyncRequest(self._list_member_updates(), versions))

    def _list_member_updates(self) -> tuple[MemberUpdate, ...]:
        return self._own, *(
            member_state.statement for member_state in self._members.by_node.values()
        )

    def _reply_to_sync(self, peer: str, request: SyncRequest) -> None:
        """Reply with the state that the peer lacks, sampling soft states if there are too many."""
        remote = {statement.about: precedence(statement) for statement in request.statements}
        statements = tuple(
            statement
            for statement in self._list_member_updates()
            if statement.about not in remote or precedence(statement) > remote[statement.about]
        )
        versions = {node: (boot, version) for node, boot, version in request.versions}
        newer = [n for n in self._soft.by_node if self._soft.version(n) > versions.get(n, (-1, -1))]
        older = [n for n in versions if versions[n] > self._soft.version(n)]
        wanted = [node for node in older if node in self._topology.table]
        self._send(
            peer,
            SyncReply(
                statements,
                self._build_soft_state_updates(self._sample_nodes(newer)),
                self._sample_nodes(wanted),
            ),
        )

    def _sample_nodes(self, nodes: list[str]) -> tuple[str, ...]:
        return tuple(self._rng.sample(nodes, min(MAX_SYNC_SOFT_STATES, len(nodes))))

    def _build_soft_state_updates(self, nodes: Iterable[str]) -> tuple[SoftStateUpdate, ...]:
        records = ((node, self._soft.by_node.get(node)) for node in nodes)
        return tuple(
            state.to_message(node, self._now) for node, state in records if state is not None
        )
