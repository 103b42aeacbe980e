"""Continuous peer discovery: fill the address book and report new addresses.

A hint proves neither liveness nor identity. The node at an address is identified by its certificate
after connecting, and the result is recorded in the address book.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

import trio

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import plural
from ringrift.node.membership import tailscale
from ringrift.node.membership.addresses import AddressBook, Hint, list_local_addresses, parse_seeds
from ringrift.node.membership.mdns import Announcement, Mdns, MdnsError, ServiceCache
from ringrift.node.membership.tailnet_machine import TailnetMachine
from ringrift.node.runtime.loops import Loop, LoopReporter, Wakeup
from ringrift.settings.schema import DiscoverySettings

POLL_INTERVAL_S = 60.0
MIN_BACKOFF_S = 5.0
MAX_BACKOFF_S = 120.0
LOOPBACK = ("127.0.0.1", "::1")
MAX_QUERIES_PER_ROUND = 32
"""Maximum number of mDNS names resolved, sequentially, in one round."""


class Discovery:
    """Peer discovery through mDNS, Tailscale and static seeds.

    Args:
        me: This node's mDNS announcement.
        listen: The address that the peer port listens on.
        on_new_address: Called when a new address is discovered. It must not block.

    Raises:
        InvalidSeedError: A configured seed is malformed.
    """

    def __init__(
        self,
        me: Announcement,
        listen: str,
        settings: DiscoverySettings,
        book: AddressBook,
        on_new_address: Callable[[], None],
        clock: Clock,
        blocking: BlockingRunner,
        programs: Sequence[str] = tailscale.TAILSCALE_PROGRAMS,
    ) -> None:
        self._me, self._listen, self._settings = me, listen, settings
        self._book, self._on_new_address = book, on_new_address
        self._clock, self._blocking, self._programs = clock, blocking, programs
        self.userspace_ips: tuple[str, ...] = ()
        """This machine's tailnet addresses, if Tailscale runs without a network interface."""
        self.tailnet: Mapping[str, TailnetMachine] = {}
        """The machines in the tailnet by IP address, or none if Tailscale is unavailable."""
        book.replace("static", parse_seeds(settings.seeds, me.port), clock.now())

    def loops(self) -> list[Loop]:
        """Return a background loop for each enabled discovery source."""
        sources = (
            (self._settings.mdns, "mdns", "mDNS discovery", self.run_mdns),
            (self._settings.tailscale, "tailscale", "Tailscale discovery", self.run_tailscale),
        )
        return [
            Loop(name, shown, body, POLL_INTERVAL_S)
            for enabled, name, shown, body in sources
            if enabled
        ]

    async def run_tailscale(self, reporter: LoopReporter) -> None:
        """Poll Tailscale for online machines until cancelled."""
        reporter.ready()
        while True:
            try:
                net = await tailscale.query_tailscale(self._me.port, self._clock, self._programs)
            except tailscale.TailscaleError as error:
                self.tailnet = {}
                reporter.report(reason=str(error), healthy=False)
            else:
                self.userspace_ips, self.tailnet = net.userspace_ips, net.by_address
                self._add_hints(net.hints)
                reporter.report({"machines": net.machines, "online": net.online}, net.reason)
            await self._clock.sleep(POLL_INTERVAL_S)

    async def run_mdns(self, reporter: LoopReporter) -> None:
        """Announce this node and browse for peers until cancelled, backing off on errors."""
        reporter.ready("announcing this node")
        failures = 0
        while True:
            try:
                await self._announce_and_browse(reporter)
                failures = 0
            except MdnsError as error:
                reporter.report(reason=str(error), healthy=False)
                failures += 1
                await self._clock.sleep(compute_backoff_s(failures, MIN_BACKOFF_S, MAX_BACKOFF_S))

    async def _announce_and_browse(self, reporter: LoopReporter) -> None:
        """Announce this node and browse for peers over mDNS until a local address changes."""
        addresses = await self._list_addresses()
        if not addresses:
            raise MdnsError("this machine has no network address; connect it to a network")
        cache, wakeup = ServiceCache(self._me), Wakeup()
        token = trio.lowlevel.current_trio_token()

        def on_change(name: str, gone: bool) -> None:
            cache.on_change(name, gone=gone)
            wakeup.notify()

        changed = partial(token.run_sync_soon, on_change)
        interfaces = select_interfaces(self._settings, addresses)
        mdns = await self._blocking(partial(Mdns, self._me, addresses, interfaces, changed))
        try:
            retried_at = self._clock.now()
            # mDNS must be restarted to listen on a new interface.
            while await self._list_addresses() == addresses:
                if self._clock.now() - retried_at >= POLL_INTERVAL_S:
                    retried_at = self._clock.now()
                    cache.retry_unresolved()
                for name in cache.take_queries(MAX_QUERIES_PER_ROUND):
                    cache.record_response(name, await self._blocking(partial(mdns.resolve, name)))
                self._add_hints(cache.hints())
                metrics = cache.metrics()
                reporter.report(metrics, _format_status(metrics))
                await wakeup.wait(0.0 if cache.has_pending_queries else POLL_INTERVAL_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._blocking(mdns.close)

    async def _list_addresses(self) -> tuple[str, ...]:
        return await self._blocking(partial(list_local_addresses, self._listen, limit=None))

    def _add_hints(self, hints: Sequence[Hint]) -> None:
        if self._book.add(hints, self._clock.now()):
            self._on_new_address()


def select_interfaces(settings: DiscoverySettings, addresses: Sequence[str]) -> Sequence[str]:
    """Return the multicast interfaces. A loopback-only node uses only loopback."""
    local = all(address in LOOPBACK for address in addresses)
    return settings.interfaces or (addresses if local else ())


def _format_status(metrics: Mapping[str, int]) -> str:
    nodes, foreign = metrics["nodes"], metrics["foreign_clusters"]
    others = f", and nodes of {plural(foreign, 'other cluster')}" if foreign else ""
    return f"{plural(nodes, 'other node')} of this cluster on this network{others}"
