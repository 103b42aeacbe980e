"""Find clusters through mDNS, Tailscale and seeds, from a machine that is not a member.

Every result is an untrusted hint. Only a token's root or a confirmed code identifies a cluster.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from http import HTTPStatus

import httpx
import trio

from ringrift.base.clock import SystemClock
from ringrift.base.errors import as_user_error
from ringrift.base.format import join_names
from ringrift.client.addresses import peer_url, tls_context
from ringrift.client.errors import ClientError, InvalidResponseError
from ringrift.client.racing import race
from ringrift.client.responses import decode_response, parse_error_response
from ringrift.node.membership import mdns
from ringrift.node.membership.addresses import InvalidSeedError, list_local_addresses, parse_seeds
from ringrift.node.membership.discovery import select_interfaces
from ringrift.node.membership.tailscale import TailscaleError, query_tailscale
from ringrift.settings.schema import Settings
from ringrift.wire import certificates
from ringrift.wire.join import MAX_JOIN_BYTES, Place
from ringrift.wire.pairing import CLUSTER_PATH, ClusterInfo
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.text import printable
from ringrift.wire.transports import AsyncTransport

BROWSE_S = 2.5
"""Time to collect mDNS responses. It covers a repeated query, in case the first one is lost."""
PROBE_TIMEOUT_S = 4.0
SEARCH_TIMEOUT_S = 20.0
MAX_CONCURRENT_PROBES = 64


@dataclass(slots=True)
class SearchResult:
    """The nodes that a search found.

    Attributes:
        nodes: Each responding address's description of its cluster, fastest first.
        announced: The cluster ID of each address in mDNS. Earlier releases appear only here.
        blocked: The addresses that did not respond, as happens when a firewall drops the port.
        notes: What each source reported, and why an announced or given address failed.
    """

    nodes: dict[Place, ClusterInfo] = field(default_factory=dict[Place, ClusterInfo])
    announced: dict[Place, str] = field(default_factory=dict[Place, str])
    blocked: list[Place] = field(default_factory=list[Place])
    notes: list[str] = field(default_factory=list[str])

    def list_clusters(self) -> list[tuple[Place, ClusterInfo]]:
        """Return one node of each cluster, preferably one that accepts join requests."""
        clusters: dict[tuple[str, str], tuple[Place, ClusterInfo]] = {}
        for place, info in sorted(self.nodes.items(), key=lambda it: it[1].refusal is not None):
            # Any machine can claim a cluster's ID, so the root also distinguishes clusters.
            clusters.setdefault((info.cluster, info.root), (place, info))
        return [clusters[key] for key in sorted(clusters)]

    def list_places(self, cluster: str) -> list[Place]:
        """Return the addresses that claim to belong to a cluster."""
        claims = {place: info.cluster for place, info in self.nodes.items()} | self.announced
        return [place for place, claimed in claims.items() if claimed == cluster]


def format_cluster(place: Place, info: ClusterInfo) -> str:
    """Name a cluster by its ID and one of its nodes."""
    return printable(f"cluster {info.cluster[:8]} ({info.node} at {place})")


def parse_place(text: str, settings: Settings, option: str) -> Place:
    """Parse `HOST` or `HOST:PORT`. Raises `UserError`, naming `option`."""
    with as_user_error(InvalidSeedError, option=option):
        (hint,) = parse_seeds([text], settings.peers.port)
    return Place(hint.host, hint.port)


def search_clusters(
    settings: Settings, only: Place | None = None, timeout_s: float = SEARCH_TIMEOUT_S
) -> SearchResult:
    """Query the enabled discovery sources, or `only` that address."""
    seeds = [parse_place(seed, settings, "discovery.seeds") for seed in settings.discovery.seeds]
    search = _Search(settings)

    async def run() -> None:
        with trio.move_on_after(timeout_s) as scope:
            async with trio.open_nursery() as nursery:
                for place in seeds if only is None else [only]:
                    nursery.start_soon(search.probe, place, search.result.notes.append)
                if only is None:
                    nursery.start_soon(search.browse_mdns, nursery)
                    nursery.start_soon(search.query_tailnet)
        if scope.cancelled_caught:
            search.result.notes.append(f"The search stopped after {timeout_s:g} s")

    # `race` uses a daemon thread. In this thread, a signal handler that exits would break trio.
    race([run], trio.run)
    return search.result


class _Search:
    def __init__(self, settings: Settings) -> None:
        self.result = SearchResult()
        self._settings = settings
        self._proxy = parse_proxy(settings.peers.proxy)
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_PROBES)
        self._context = tls_context()
        self._context.verify_mode = ssl.CERT_NONE  # The response is the first sight of the root.

    async def browse_mdns(self, nursery: trio.Nursery) -> None:
        settings = self._settings
        notes = self.result.notes
        if not settings.discovery.mdns:
            notes.append("mDNS: discovery.mdns is false")
            return
        names: set[str] = set()

        def on_change(name: str, is_gone: bool) -> None:
            if not is_gone and len(names) < mdns.MAX_NAMES:
                names.add(name)

        addresses = list_local_addresses(settings.peers.listen)
        interfaces = select_interfaces(settings.discovery, addresses)
        try:
            browser = await trio.to_thread.run_sync(mdns.Mdns, None, (), interfaces, on_change)
        except mdns.MdnsError as error:
            notes.append(f"mDNS: {error}")
            return
        try:
            await trio.sleep(BROWSE_S)
            for name in sorted(names):
                records = await trio.to_thread.run_sync(browser.resolve, name)
                if records is not None and (parsed := mdns.parse_records(records)):
                    announcement, hosts = parsed
                    for place in (Place(host, announcement.port) for host in hosts):
                        self.result.announced[place] = announcement.cluster_id
                        nursery.start_soon(self.probe, place, notes.append)
        finally:
            browser.close()
        if not self.result.announced:
            notes.append("mDNS: no cluster is announced on this network")

    async def query_tailnet(self) -> None:
        notes = self.result.notes
        if not self._settings.discovery.tailscale:
            notes.append("Tailscale: discovery.tailscale is false")
            return
        try:
            tailnet = await query_tailscale(self._settings.peers.port, SystemClock())
        except TailscaleError as error:
            notes.append(f"Tailscale: {error}")
            return
        notes.append(f"Tailscale: {tailnet.reason}")
        places = [Place(hint.host, hint.port) for hint in tailnet.hints]
        async with trio.open_nursery() as nursery:
            for place in places:
                nursery.start_soon(self.probe, place)
        # Most machines of a tailnet run no node. They refuse the connection, and are not listed.
        if blocked := [place.host for place in places if place in self.result.blocked]:
            notes.append(
                f"Tailscale: no response on port {self._settings.peers.port} from "
                f"{join_names(blocked)}; check the tailnet's access rules"
            )

    async def probe(self, place: Place, on_failure: Callable[[str], None] | None = None) -> None:
        failure = "no response; check its firewall"
        async with self._limiter:
            with trio.move_on_after(PROBE_TIMEOUT_S) as scope:
                try:
                    self.result.nodes[place] = await self._fetch_info(place)
                except (httpx.HTTPError, httpx.InvalidURL, OSError) as error:
                    failure = f"cannot connect ({error})"
                except (ClientError, certificates.CertificateError) as error:
                    failure = str(error)
                else:
                    return
        if scope.cancelled_caught:
            self.result.blocked.append(place)
        if on_failure is not None:
            on_failure(f"{place}: {failure}")

    async def _fetch_info(self, place: Place) -> ClusterInfo:
        body = bytearray()
        transport = AsyncTransport(self._context, self._proxy)
        async with (
            httpx.AsyncClient(transport=transport, trust_env=False) as http,
            http.stream("GET", f"{peer_url(place)}{CLUSTER_PATH}") as response,
        ):
            async for chunk in response.aiter_raw():
                body += chunk
                if len(body) > MAX_JOIN_BYTES:
                    raise InvalidResponseError("the response is too long")
        if response.status_code == HTTPStatus.UNAUTHORIZED:
            raise ClientError("its release admits machines only with a token")
        if response.is_error:
            raise parse_error_response(response.status_code, bytes(body))
        info = decode_response(body, ClusterInfo)
        certificates.read_root(info.root.encode())
        return info
