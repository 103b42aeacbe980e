"""Gossip of one node as a pure machine: told what happened and when, it returns what to send."""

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
"""What to send, as (peer, message)."""

FANOUT = 3
"""How many peers are told at once."""
RETRANSMIT_MULTIPLIER = 3
"""A statement is told so many times the logarithm of the members, by each who hears it."""
SOFT_STATE_TRANSMITS = 3
"""A soft state is told so many times by each: nearly all hear it, comparing does the rest."""
NEW_MEMBER_SYNC_S = 10.0
"""So long others are asked again and again of a new member of which nothing is known."""
MAX_INCARNATION = 2**53


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """What this node believes of a member, for `since_s` seconds.

    A member of which nobody has said anything, or nobody is left who might, is unknown.
    """

    status: Status | Literal["unknown"]
    since_s: float
    boot: int = 0
    incarnation: int = 0
    accusers: tuple[str, ...] = ()


class Gossip:
    """Membership and soft state as `me` sees them, in its life `boot`.

    Every call takes the time, in seconds that never go back, and returns what to send; `next_at`
    says when `tick` has something to do. Only members that are linked are ever sent anything.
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
        self._places = Topology(me, {})
        self._met: dict[str, float] = {}
        self._beliefs, self._soft, self.sync_schedule = MemberStates(), SoftStates(), SyncSchedule()
        self._statements: BroadcastQueue[MemberUpdate] = BroadcastQueue(2)
        self._news: BroadcastQueue[str] = BroadcastQueue(1)
        self._telling, self._compare_at, self._said = False, 0.0, 0
        self._sends: OutgoingMessages = []
        self._probing = FailureDetector(
            timing, self._timers, rng, self.health, self.counters, self._links,
            send=self._speak, get_status=self._believed, on_failure=self._failed,
        )  # fmt: skip
        self._plan_compare(rng.random() * self.sync_schedule.interval)

    @property
    def next_at(self) -> float:
        """When `tick` is to be called, at the latest."""
        return self._timers.next_at

    def set_members(self, table: Mapping[str, Peer], now: float) -> OutgoingMessages:
        """Know the members as they are now; who is not among them is forgotten."""
        self._enter(now)
        old = self._places.table
        self._places = Topology(self.me, table)
        for gone in old.keys() - table.keys():
            self._forget(gone)
        self._met = {n: self._met.get(n, now) for n in table if n != self.me}
        self._depend()
        self._probing.set_topology(self._places)
        for belief in list(self._beliefs.by_node.values()):
            if belief.status == "suspect":
                self._await_death(belief)
        for new in sorted(table.keys() - old.keys() - {self.me}):
            if new in self._links:
                self._probing.probe_now(new)
        if self._wonders():
            self._plan_compare(self._rng.random() * self.timing.probe_interval)
        return self._leave()

    def on_connected(self, peer: str, now: float) -> OutgoingMessages:
        """There is a stream to a peer now."""
        self._enter(now)
        self._links.add(peer)
        self._depend()
        self._probing.probe_now(peer)
        if self.sync_schedule.mode == "partitioned":
            self._compare(peer)
        return self._leave()

    def on_disconnected(self, peer: str, now: float) -> OutgoingMessages:
        """There is no stream to a peer any more."""
        self._enter(now)
        self._links.discard(peer)
        self._depend()
        return self._leave()

    def on_redial_failed(self, peer: str, now: float) -> OutgoingMessages:
        """A peer whose stream ended could not be dialled; a voter or anchor has others look."""
        self._enter(now)
        belief, mine = self._beliefs.by_node.get(peer), self._places.table.get(self.me)
        if (
            belief is not None and belief.status != "dead" and not belief.disconnected
            and mine is not None and mine.is_witness and peer not in self._links
        ):  # fmt: skip
            self._probing.probe_now(peer, cut=True)
        return self._leave()

    def publish(self, state: SoftState, now: float) -> OutgoingMessages:
        """Have everybody know how this node is."""
        self._enter(now)
        self._said += 1
        self._hear_soft(SoftStateUpdate(self.me, self._own.boot, self._said, 0, state), self.me)
        return self._leave()

    def receive(self, peer: str, message: GossipMessage, now: float) -> OutgoingMessages:
        """Take in what a peer said."""
        self._enter(now)
        for said in message.statements:
            self._hear(said, peer)
        if not isinstance(message, SyncRequest):
            for soft in message.soft:
                if soft.node != self.me and soft.node in self._places.table:
                    self._hear_soft(soft, peer)
        match message:
            case GossipPacket(word=word):
                if word is not None:
                    self._probing.receive(peer, word)
            case SyncRequest():
                self._fill(peer, message)
            case SyncReply(wants=wants):
                if wants:
                    self._send(peer, SyncReply((self._own,), self._told(wants)))
        return self._leave()

    def tick(self, now: float) -> OutgoingMessages:
        self._enter(now)
        self._timers.run_due()
        return self._leave()

    def member_statuses(self, now: float) -> dict[str, MemberStatus]:
        """What is believed of every other member."""
        return {name: self._standing(name, now) for name in self._met}

    def soft_states(self) -> dict[str, SoftStateRecord]:
        """The newest soft state of every member that has told one, this node among them."""
        return dict(self._soft.by_node)

    def partition(self, now: float) -> Partition:
        """How much of the cluster is seen."""
        standings = (self._standing(name, now) for name in self._met)
        # A suspect has not been missed yet.
        return classify_partition((s.status in ("alive", "suspect"), s.since_s) for s in standings)

    def _standing(self, name: str, now: float) -> MemberStatus:
        belief = self._beliefs.by_node.get(name)
        if belief is None:
            return MemberStatus("unknown", now - self._met[name])
        status: Status | Literal["unknown"] = belief.status
        observers = self._places.probers(name)
        if (
            status != "dead" and observers and self.me not in observers
            and all(self._believed(anchor) == "dead" for anchor in observers)
        ):  # fmt: skip
            status = "unknown"
        said = belief.statement
        accusers = () if belief.status == "alive" else tuple(belief.accusers)
        return MemberStatus(status, now - belief.since, said.boot, said.incarnation, accusers)

    def _believed(self, name: str) -> Status | None:
        belief = self._beliefs.by_node.get(name)
        return None if belief is None else belief.status

    def _enter(self, now: float) -> None:
        self._now = now
        if self._timers.advance(now):
            self.counters.stopped += 1
            self.health.record_failure()

    def _leave(self) -> OutgoingMessages:
        sends, self._sends = self._sends, []
        return sends

    def _send(self, peer: str, message: GossipMessage) -> None:
        if peer in self._links and peer in self._places.table:
            self._sends.append((peer, message))

    def _speak(self, peer: str, word: ProbeMessage | None) -> None:
        """Say a word, and what news there is for the peer, that it is itself accused first."""
        statements = [self._own]
        belief = self._beliefs.by_node.get(peer)
        if belief is not None and belief.status != "alive":
            statements.append(belief.statement)
        told = self._statements.take(peer, MAX_GOSSIP_UPDATES - len(statements))
        statements += [said for said in told if said is not self._own]
        # Soft state makes no traffic of its own: it rides on the pings.
        soft = () if word is None else self._told(self._news.take(peer, MAX_GOSSIP_SOFT_STATES))
        self._send(peer, GossipPacket(word, tuple(statements), soft))

    def _depend(self) -> None:
        always = self._places.relay_clients & self._links
        self._statements.dependents = self._news.dependents = always

    def _forget(self, member: str) -> None:
        belief = self._beliefs.by_node.pop(member, None)
        if belief is not None:
            self._drop(belief)
        self._soft.by_node.pop(member, None)
        self._news.drop((member, ""))

    def _hear(self, said: MemberUpdate, source: str) -> None:
        if said.about == self.me:
            self._hear_of_me(said)
            return
        observers = self._places.probers(said.about)
        if said.about not in self._places.table or (
            said.by != said.about if said.status == "alive" else said.by not in observers
        ):
            self.counters.ignored += 1
            return
        before = self._beliefs.by_node.get(said.about)
        change = self._beliefs.merge(said, self._now, self._timers.active_time)
        if change == "known":
            self._statements.mark_known(source, (said.about, said.by))
            return
        belief = self._beliefs.by_node[said.about]
        if change == "new" and before is not None:
            self._drop(before)
        self._spread(said)
        self._statements.mark_known(source, (said.about, said.by))
        if said.status == "suspect":
            self._await_death(belief)
            if change == "new" and said.by != self.me:
                self._probing.probe_soon(said.about)
        before_s = self.sync_schedule.interval
        self.sync_schedule.update(self.partition(self._now))
        if self.sync_schedule.interval < before_s:
            self._plan_compare(self._rng.random() * self.sync_schedule.interval)

    def _hear_of_me(self, said: MemberUpdate) -> None:
        own = self._own
        if (
            said.status != "alive" and said.boot == own.boot
            and own.incarnation <= said.incarnation < MAX_INCARNATION
        ):  # fmt: skip
            self._own = MemberUpdate(self.me, own.boot, said.incarnation + 1, "alive", self.me)
            self.counters.denied += 1
            self.health.record_failure()
            self._spread(self._own)

    def _spread(self, said: MemberUpdate) -> None:
        times = RETRANSMIT_MULTIPLIER * max(1, len(self._places.table).bit_length())
        key = (said.about, said.by)
        self._statements.put(key, said, times)
        if said.status == "alive":
            self._statements.mark_known(said.about, key)
        self._tell_soon()

    def _drop(self, belief: MemberState) -> None:
        for accuser in belief.accusers:
            self._statements.drop((belief.statement.about, accuser))

    def _tell_soon(self) -> None:
        if not self._telling:
            self._telling = True
            self._timers.call_later(self._rng.random() * self.timing.gossip_interval, self._tell)

    def _tell(self) -> None:
        waiting = self._statements.pending_peers(sorted(self._links & self._places.table.keys()))
        accused = [peer for peer in waiting if self._believed(peer) in ("suspect", "dead")]
        others = [peer for peer in waiting if peer not in accused]
        self._rng.shuffle(others)
        for peer in accused[:1] + others[:FANOUT]:
            self._speak(peer, None)
        self._telling = False
        if len(others) > FANOUT or len(accused) > 1:
            self._telling = True
            self._timers.call_later(self.timing.gossip_interval, self._tell)

    def _failed(self, target: str, cut: bool) -> None:
        """This node could not reach a member: accuse it, if anything is known of it at all."""
        belief = self._beliefs.by_node.get(target)
        if belief is None or belief.status == "dead":
            return
        said = belief.statement
        self.counters.accused += self.me not in belief.accusers
        self._hear(MemberUpdate(target, said.boot, said.incarnation, "suspect", self.me), self.me)
        belief = self._beliefs.by_node[target]
        if cut and belief.status == "suspect":
            belief.disconnected = True
            self._await_death(belief)

    def _await_death(self, belief: MemberState) -> None:
        about = belief.statement.about
        if self.me in self._places.probers(about):
            left = self._dies_at(belief) - self._timers.active_time
            self._timers.call_later(max(0.0, left), self._bury, about, belief)

    def _dies_at(self, belief: MemberState) -> float:
        others = len(self._places.probers(belief.statement.about)) - 1
        wanted = max(0, min(CONFIRMATIONS, others))
        lasts = self.timing.suspicion_timeout(
            len(self._places.table), len(belief.accusers) - 1, wanted
        )
        return belief.since_active + (
            min(lasts, self.timing.disconnect_timeout) if belief.disconnected else lasts
        )

    def _bury(self, about: str, belief: MemberState) -> None:
        if self._beliefs.by_node.get(about) is not belief:
            return
        if self._timers.active_time < self._dies_at(belief) - EPSILON_S:
            # The cluster has grown meanwhile.
            self._await_death(belief)
            return
        said = belief.statement
        self.counters.declared += 1
        self._hear(MemberUpdate(about, said.boot, said.incarnation, "dead", self.me), self.me)

    def _hear_soft(self, soft: SoftStateUpdate, source: str) -> None:
        if self._soft.merge(soft, self._now):
            self._news.put((soft.node, ""), soft.node, SOFT_STATE_TRANSMITS)
        if self._soft.version(soft.node) == (soft.boot, soft.version):
            self._news.mark_known(source, (soft.node, ""))

    def _plan_compare(self, seconds: float) -> None:
        self._compare_at = self._timers.call_later(seconds, self._round)

    def _round(self) -> None:
        if self._timers.active_time < self._compare_at:
            return
        wonders = self._wonders()
        judge = self.sync_schedule.update if wonders else self.sync_schedule.finish_round
        judge(self.partition(self._now))
        peers = sorted(self._links & self._places.probe_targets)
        if peers:
            self._compare(self._rng.choice(peers))
        every_s = self.timing.probe_interval if wonders else self.sync_schedule.interval
        self._plan_compare(every_s * (1.0 + 0.2 * self._rng.random()))

    def _wonders(self) -> bool:
        """Whether a new member is unknown: what was said of it before was not believed."""
        recent = self._now - NEW_MEMBER_SYNC_S
        return any(
            at > recent and name not in self._beliefs.by_node for name, at in self._met.items()
        )

    def _compare(self, peer: str) -> None:
        self.counters.compared += 1
        versions = tuple(
            (node, kept.boot, kept.version) for node, kept in self._soft.by_node.items()
        )
        self._send(peer, SyncRequest(self._everything(), versions))

    def _everything(self) -> tuple[MemberUpdate, ...]:
        return self._own, *(belief.statement for belief in self._beliefs.by_node.values())

    def _fill(self, peer: str, theirs: SyncRequest) -> None:
        """Answer with what the other lacked, a random part of it when it is much."""
        heard = {said.about: precedence(said) for said in theirs.statements}
        statements = tuple(
            said
            for said in self._everything()
            if said.about not in heard or precedence(said) > heard[said.about]
        )
        versions = {node: (boot, version) for node, boot, version in theirs.versions}
        newer = [n for n in self._soft.by_node if self._soft.version(n) > versions.get(n, (-1, -1))]
        older = [n for n in versions if versions[n] > self._soft.version(n)]
        wanted = [node for node in older if node in self._places.table]
        self._send(peer, SyncReply(statements, self._told(self._some(newer)), self._some(wanted)))

    def _some(self, nodes: list[str]) -> tuple[str, ...]:
        return tuple(self._rng.sample(nodes, min(MAX_SYNC_SOFT_STATES, len(nodes))))

    def _told(self, nodes: Iterable[str]) -> tuple[SoftStateUpdate, ...]:
        kept = ((node, self._soft.by_node.get(node)) for node in nodes)
        return tuple(state.to_message(node, self._now) for node, state in kept if state is not None)
