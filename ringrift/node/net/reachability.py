"""Keep this node's advertised addresses current, and test whether peers can connect to them."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.link import Link
from ringrift.node.net.peers import NodeAddress, Peers, Reachability
from ringrift.node.runtime.loops import LoopReporter
from ringrift.settings.schema import PeersSettings
from ringrift.wire.peer import DIAL_BACK_PROTOCOL

MAX_PROBERS = 3
MIN_FAILURES = 2
"""Consecutive failed tests after which a node is unreachable."""
RETRY_INTERVAL_S = 1.0
MIN_INTERVAL_S = 15.0
INTERVAL_PER_MEMBER_S = 0.5
"""Limits each voter to two dial-backs per second, whatever the cluster size."""
IDLE_SLOWDOWN = 4
"""How many intervals an idle node waits between tests, each of which costs several handshakes."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("peers")


def choose_probers(state: ClusterState, me: str, links: Mapping[str, Link]) -> list[Link]:
    """Choose the peers that dial back. Voters are used because workers may share a NAT."""
    voters = {row.id for row in state.members.nodes() if row.role == "voter"} - {me}
    return [
        link
        for peer, link in sorted(links.items())
        if link.supports(DIAL_BACK_PROTOCOL) and (peer in voters or not voters)
    ][:MAX_PROBERS]


@dataclass(slots=True)
class ReachabilityDetector:
    """Derive a node's reachability from successive dial-back tests."""

    status: Reachability = "unknown"
    failures: int = 0

    def record(self, results: Collection[bool], *, must_listen: bool) -> None:
        """Record one test, which passes if most responding peers connected.

        Args:
            results: Whether each responding peer connected.
            must_listen: Whether other nodes depend on this one, so that it cannot use relays.
        """
        if not results:
            return
        if 2 * sum(results) > len(results):
            self.status, self.failures = "reachable", 0
            return
        self.failures += 1
        confirmed = self.failures >= MIN_FAILURES and not must_listen
        self.status = "unreachable" if confirmed else "unknown"


class ReachabilityMonitor:
    """Update `peers.address` and, if `peers.inbound` is auto, `peers.reachability`.

    `extra_hosts` returns addresses of this machine that no network interface has.
    """

    def __init__(
        self,
        peers: Peers,
        settings: PeersSettings,
        state: Callable[[], ClusterState],
        extra_hosts: Callable[[], Sequence[str]],
        clock: Clock,
        blocking: BlockingRunner,
        is_idle: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_idle = is_idle
        self._peers, self._settings, self._state = peers, settings, state
        self._extra_hosts, self._clock, self._blocking = extra_hosts, clock, blocking
        self._detector = ReachabilityDetector()

    async def run(self, reporter: LoopReporter) -> None:
        """Periodically refresh this node's addresses and test its reachability until cancelled."""
        reporter.ready(self._describe())
        while True:
            await self._clock.sleep(RETRY_INTERVAL_S)
            await self._refresh_addresses()
            conclusive = self._settings.inbound != "auto" or await self._test_reachability()
            metrics = {
                "status": self._peers.reachability,
                "dial_back": self._detector.status,
                "dial_back_failures": self._detector.failures,
            }
            reporter.report(metrics, self._describe())
            if conclusive:
                members = sum(1 for _ in self._state().members.nodes())
                for _ in range(IDLE_SLOWDOWN):
                    await self._clock.sleep(max(MIN_INTERVAL_S, members * INTERVAL_PER_MEMBER_S))
                    if not self._is_idle():
                        break

    async def _refresh_addresses(self) -> None:
        port, extra = self._peers.address.port, self._extra_hosts()
        address = await self._blocking(
            lambda: NodeAddress.from_settings(self._settings, port, extra)
        )
        if address.reach.addresses:  # Keep the previous addresses while the network is down.
            self._peers.address = address

    async def _test_reachability(self) -> bool:
        """Run one dial-back test. Return False if it was inconclusive and needs a retry."""
        peers, detector = self._peers, self._detector
        results: list[bool] = []

        async def probe(link: Link) -> None:
            result = await peers.router.dial_backs.request(link, peers.address.reach.addresses)
            if result is not None:
                results.append(result.reached)

        async with trio.open_nursery() as nursery:
            for link in choose_probers(self._state(), peers.me, peers.router.mesh.links):
                nursery.start_soon(probe, link)
        detector.record(results, must_listen=self._must_listen())
        if peers.reachability != detector.status:
            peers.reachability = detector.status
            log.info("reachability changed", status=detector.status, reason=self._describe())
        return bool(results) and not 0 < detector.failures < MIN_FAILURES

    def _must_listen(self) -> bool:
        # Every link has an accepting side, so linked voters never all switch to relays.
        links = self._peers.router.mesh.links.values()
        return self._peers.is_voter() and any(not link.dialled for link in links)

    def _describe(self) -> str:
        addresses = ", ".join(map(str, self._peers.address.reach.addresses)) or "any address"
        if self._settings.inbound != "auto":
            return f"not tested, because peers.inbound is {str(self._settings.inbound).lower()}"
        if self._detector.status == "reachable":
            return f"peers can connect to this node (advertised: {addresses})"
        if self._detector.failures:
            return (
                f"uploading files, because peers cannot connect to this node at {addresses}; "
                "if a port is forwarded to it, set peers.advertise to HOST:PORT"
            )
        return "unknown until a peer completes a dial-back test"
