"""Looks for other nodes all the time: fills the book of hints, and rings when there is news.

Hints are never liveness and never identity: who answers at an address is proven by its certificate
once connected, and noted in the book.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

import trio

from ringrift.node.membership import addresses as tailscale
from ringrift.node.membership.addresses import (
    AddressBook,
    Hint,
    TailscaleError,
    list_local_addresses,
    parse_seeds,
)
from ringrift.node.membership.mdns import Announcement, Mdns, MdnsError, ServiceCache
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import Loop, LoopReporter, Wakeup
from ringrift.node.runtime.settings import DiscoverySettings

POLL_INTERVAL_S = 60.0
MIN_BACKOFF_S = 5.0
MAX_BACKOFF_S = 120.0
LOOPBACK = ("127.0.0.1", "::1")
MAX_QUERIES_PER_ROUND = 32
"""Names whose records are asked for in one round, one after the other."""


class Discovery:
    """Both sources that are asked again and again, and the operator's own list.

    `me` is what is announced, `listen` the address where streams are accepted, `found` is rung when
    an address is new, and must not block. Making one raises `InvalidSeedError` for a wrong seed.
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
        self._book, self._found = book, on_new_address
        self._clock, self._blocking, self._programs = clock, blocking, programs
        self.userspace_ips: tuple[str, ...] = ()
        """This machine's tailnet addresses, if Tailscale runs without a network interface."""
        book.replace("static", parse_seeds(settings.seeds, me.port), clock.now())

    def loops(self) -> list[Loop]:
        """What is to be kept alive: a loop for each source that the settings want."""
        wanted = (
            (self._settings.mdns, "mdns", self.run_mdns),
            (self._settings.tailscale, "tailscale", self.run_tailscale),
        )
        return [Loop(name, body, POLL_INTERVAL_S) for is_on, name, body in wanted if is_on]

    async def run_tailscale(self, pulse: LoopReporter) -> None:
        """Ask which machines are on, until cancelled."""
        pulse.ready()
        while True:
            try:
                net = await tailscale.query_tailscale(self._me.port, self._clock, self._programs)
            except TailscaleError as error:
                pulse.report(reason=str(error), healthy=False)
            else:
                self.userspace_ips = net.userspace_ips
                self._note(net.hints)
                pulse.report({"machines": net.machines, "online": net.online}, net.reason)
            await self._clock.sleep(POLL_INTERVAL_S)

    async def run_mdns(self, pulse: LoopReporter) -> None:
        """Be announced and listen, until cancelled; what fails is tried again."""
        pulse.ready("announcing this node")
        pause_s = MIN_BACKOFF_S
        while True:
            try:
                await self._be_announced(pulse)
                pause_s = MIN_BACKOFF_S
            except MdnsError as error:
                pulse.report(reason=str(error), healthy=False)
                await self._clock.sleep(pause_s)
                pause_s = min(2 * pause_s, MAX_BACKOFF_S)

    async def _be_announced(self, pulse: LoopReporter) -> None:
        """Be announced and listen for as long as this node's addresses stay the same."""
        addresses = await self._own_addresses()
        if not addresses:
            raise MdnsError("this machine is in no network; connect it to one")
        around, bell = ServiceCache(self._me), Wakeup()
        token = trio.lowlevel.current_trio_token()

        def hear(name: str, gone: bool) -> None:
            around.on_change(name, gone=gone)
            bell.notify()

        changed = partial(token.run_sync_soon, hear)
        interfaces = self._interfaces(addresses)
        mdns = await self._blocking(partial(Mdns, self._me, addresses, interfaces, changed))
        try:
            asked_at = self._clock.now()
            # An interface that comes later is only listened to after a new start.
            while await self._own_addresses() == addresses:
                if self._clock.now() - asked_at >= POLL_INTERVAL_S:
                    asked_at = self._clock.now()
                    around.retry_unresolved()
                for name in around.take_queries(MAX_QUERIES_PER_ROUND):
                    around.record_response(name, await self._blocking(partial(mdns.resolve, name)))
                self._note(around.hints())
                figures = around.metrics()
                pulse.report(figures, _in_words(figures))
                await bell.wait(0.0 if around.has_pending_queries else POLL_INTERVAL_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._blocking(mdns.close)

    async def _own_addresses(self) -> tuple[str, ...]:
        return await self._blocking(partial(list_local_addresses, self._listen))

    def _interfaces(self, addresses: Sequence[str]) -> Sequence[str]:
        """Where to multicast: what only this machine can reach is not told to others."""
        local = all(address in LOOPBACK for address in addresses)
        return self._settings.interfaces or (addresses if local else ())

    def _note(self, hints: Sequence[Hint]) -> None:
        if self._book.add(hints, self._clock.now()):
            self._found()


def _in_words(figures: Mapping[str, int]) -> str:
    nodes, foreign = figures["nodes"], figures["foreign_clusters"]
    others = f", and nodes of {foreign} other cluster(s)" if foreign else ""
    return f"{nodes} other node(s) of this cluster on this network{others}"
