"""The SWIM failure detector: probe scheduling, direct pings and indirect pings.

A probe first pings the member directly. If that times out or there is no connection, it asks other
nodes to ping the member. These helpers always reply, with a `Nack` if necessary, so missing replies
suggest that the fault is local (Lifeguard).
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field

from ringrift.node.membership.member_state import Topology
from ringrift.node.membership.timing import (
    CONFIRMATIONS,
    Counters,
    GossipTiming,
    LocalHealth,
    Timers,
)
from ringrift.wire.peer import Ack, IndirectPing, Nack, Ping, ProbeMessage, Status

INDIRECT_PROBES = 3
"""Number of peers asked to ping a target indirectly."""
MAX_FORWARDED_PINGS = 256
"""Maximum concurrent pings on behalf of other nodes. Further requests get an immediate `Nack`."""
NACK_TIMEOUT_FRACTION = 0.5
"""Fraction of the requester's timeout after which an unanswered indirect ping gets a `Nack`."""


@dataclass(slots=True)
class _Probe:
    """A probe in progress. `pending` holds the `helpers` that have not replied yet."""

    number: int
    target: str
    disconnected: bool
    helpers: frozenset[str] = frozenset()
    pending: set[str] = field(default_factory=set[str])


@dataclass(frozen=True, slots=True)
class _ForwardedPing:
    """A ping to `target` on behalf of `requester`. `number` is the requester's probe number."""

    requester: str
    number: int
    target: str


class FailureDetector:
    """The failure detector of one node.

    Args:
        links: The connected peers, kept up to date by the caller.
        send: Sends a probe message to a connected peer.
        get_status: Returns a member's current status, if known.
        on_failure: Called with the target of a failed probe and whether its disconnection was
            confirmed.
    """

    def __init__(
        self,
        timing: GossipTiming,
        timers: Timers,
        rng: random.Random,
        health: LocalHealth,
        counters: Counters,
        links: set[str],
        *,
        send: Callable[[str, ProbeMessage], None],
        get_status: Callable[[str], Status | None],
        on_failure: Callable[[str, bool], None],
    ) -> None:
        self._timing, self._timers, self._rng = timing, timers, rng
        self._health, self._counters, self._links = health, counters, links
        self._send, self._get_status, self._on_failure = send, get_status, on_failure
        self._topology = Topology("", {})
        self._due: dict[str, float] = {}
        self._last_number = 0
        self._probes: dict[int, _Probe] = {}
        self._by_target: dict[str, _Probe] = {}
        self._forwarded: dict[int, _ForwardedPing] = {}

    def set_topology(self, topology: Topology) -> None:
        """Update the probe schedule to cover exactly this node's probe targets."""
        self._topology = topology
        for target in [target for target in self._due if target not in topology.probe_targets]:
            del self._due[target]
            self._remove_probe(target)
        for target in sorted(topology.probe_targets - self._due.keys()):
            self._schedule_probe(target, self._rng.random() * self._next_probe_delay(target))

    def probe_soon(self, target: str) -> None:
        """Schedule an extra probe of a suspect member to confirm the suspicion within one interval.

        Regular probes keep their schedule, because resetting it would synchronize the probers.
        """
        probers = len(self._topology.probers(target))
        within = self._timing.probe_interval * max(1.0, probers / (2 * CONFIRMATIONS))
        self._timers.call_later(self._rng.random() * within, self._probe_if_suspect, target)

    def probe_now(self, target: str, *, disconnected: bool = False) -> None:
        """Probe a member immediately, replacing any probe in progress.

        `disconnected` means that the connection closed and redialing failed.
        """
        current = self._by_target.get(target)
        if target not in self._due or (
            disconnected and current is not None and current.disconnected
        ):
            return
        self._remove_probe(target)
        self._last_number += 1
        self._counters.probes += 1
        probe = _Probe(self._last_number, target, disconnected)
        self._probes[probe.number] = self._by_target[target] = probe
        multiplier = self._health.multiplier
        self._timers.call_later(self._timing.probe_interval * multiplier, self._fail_probe, probe)
        if target in self._links:
            self._send(target, Ping(probe.number))
            self._timers.call_later(
                self._timing.ping_timeout * multiplier, self._probe_indirectly, probe
            )
        else:
            self._probe_indirectly(probe)

    def receive(self, peer: str, message: ProbeMessage) -> None:
        """Process a ping, indirect ping request, ack or nack."""
        match message:
            case Ping(probe=number):
                self._send(peer, Ack(number))
            case IndirectPing():
                self._forward_ping(peer, message)
            case Ack(probe=number):
                self._on_ack(peer, number)
            case Nack(probe=number):
                probe = self._probes.get(number)
                if probe is not None:
                    probe.pending.discard(peer)
                    # All helpers sent a nack and there is no direct connection, so fail early.
                    if probe.disconnected and probe.helpers and not probe.pending:
                        self._fail_probe(probe)

    def _next_probe_delay(self, target: str) -> float:
        probers = max(1, len(self._topology.probers(target)))
        jitter = 0.75 + 0.5 * self._rng.random()
        return self._timing.probe_interval * probers * self._health.multiplier * jitter

    def _schedule_probe(self, target: str, seconds: float) -> None:
        self._due[target] = self._timers.active_time + seconds
        self._timers.call_later(seconds, self._run_scheduled_probe, target, self._due[target])

    def _run_scheduled_probe(self, target: str, planned: float) -> None:
        if self._due.get(target) == planned:
            self._schedule_probe(target, self._next_probe_delay(target))
            reachable = target in self._links or self._get_status(target) in ("alive", "suspect")
            if target not in self._by_target and reachable:
                self.probe_now(target)

    def _probe_if_suspect(self, target: str) -> None:
        if target not in self._by_target and self._get_status(target) == "suspect":
            self.probe_now(target)

    def _remove_probe(self, target: str) -> None:
        probe = self._by_target.pop(target, None)
        if probe is not None:
            del self._probes[probe.number]

    def _probe_indirectly(self, probe: _Probe) -> None:
        if self._by_target.get(probe.target) is not probe:
            return
        candidates = sorted(
            peer
            for peer in self._topology.probers(probe.target) & self._links
            if self._get_status(peer) == "alive"
        )
        chosen = self._rng.sample(candidates, min(INDIRECT_PROBES, len(candidates)))
        probe.helpers, probe.pending = frozenset(chosen), set(chosen)
        self._counters.indirect += bool(chosen)
        remaining = (
            self._timing.probe_interval - self._timing.ping_timeout
        ) * self._health.multiplier
        for helper in chosen:
            self._send(helper, IndirectPing(probe.number, probe.target, int(1000 * remaining)))

    def _fail_probe(self, probe: _Probe) -> None:
        if self._by_target.get(probe.target) is not probe:
            return
        self._remove_probe(probe.target)
        self._counters.failed += 1
        self._health.record_failure(len(probe.pending) if probe.helpers else 1)
        self._on_failure(
            probe.target, probe.disconnected and len(probe.pending) < len(probe.helpers)
        )

    def _on_ack(self, peer: str, number: int) -> None:
        forwarded = self._forwarded.get(number)
        if forwarded is not None and peer == forwarded.target:
            del self._forwarded[number]
            self._send(forwarded.requester, Ack(forwarded.number))
        probe = self._probes.get(number)
        if probe is not None and (peer == probe.target or peer in probe.helpers):
            self._remove_probe(probe.target)
            self._health.record_success()

    def _forward_ping(self, requester: str, message: IndirectPing) -> None:
        if message.target not in self._links or len(self._forwarded) >= MAX_FORWARDED_PINGS:
            self._send(requester, Nack(message.probe))
            return
        self._last_number += 1
        self._forwarded[self._last_number] = _ForwardedPing(
            requester, message.probe, message.target
        )
        timeout = message.patience_ms / 1000
        self._timers.call_later(NACK_TIMEOUT_FRACTION * timeout, self._send_nack, self._last_number)
        self._timers.call_later(2 * timeout, self._forwarded.pop, self._last_number, None)
        self._send(message.target, Ping(self._last_number))

    def _send_nack(self, number: int) -> None:
        forwarded = self._forwarded.get(number)
        if forwarded is not None:
            self._send(forwarded.requester, Nack(forwarded.number))
