"""The background loops of each kind of node, and the callers that may use each route.

A change to `ACCESS` changes who can read or modify a cluster, so review it as a security change.
"""

import datetime as dt
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import httpx
import pytest
import trio
from msgspec.structs import replace
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from ringrift.base.clock import SystemClock
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.cache import ViewCache
from ringrift.node.context import NodeContext
from ringrift.node.lifecycle.bootstrap import bootstrap, random_hex
from ringrift.node.lifecycle.create import create_cluster
from ringrift.node.lifecycle.format_snapshot import SnapshottingProposer
from ringrift.node.lifecycle.member import Membership
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.net import local_peer
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.node import Node
from ringrift.node.service import Service
from ringrift.node.services import builtin_models
from ringrift.node.services.backups import Backups
from ringrift.node.services.transfers import PeerTransfers
from ringrift.settings.directory import NodePaths, write_identity
from ringrift.settings.schema import Settings
from ringrift.wire.certificates import Subject
from tests.support.cluster.state.cluster import Ledger, join_command

KINDS = ("standalone", "voter", "non-voter", "embedded")
ALL = set(KINDS)
SERVERS = ALL - {"embedded"}
MEMBERS = {"voter", "non-voter"}

LOOPS = [
    ("replica feed", ALL),
    ("data-directory installation profile", SERVERS),
    ("restart event-log history local-events watchdog host", ALL),
    ("ratings views", ALL),
    ("reports", MEMBERS),
    ("day identity", ALL),
    ("exports", MEMBERS),
    ("alerts probes http http-exposed", SERVERS),
    ("operators", ALL),
    ("peers door gossip agreement fetch credentials seeds mdns tailscale", MEMBERS),
    ("reachability push receipts", MEMBERS),
    ("signer autopilot", {"voter"}),
    ("standing autonomy backstop format-hold membership format format-check", ALL),
    ("consensus", MEMBERS),
    ("worker answer-check leases", ALL),
    ("self-restart", SERVERS),
    ("copies retention", ALL),
    ("evidence-files", ALL - {"non-voter"}),
    ("endorsements", {"voter"}),
    ("builtin-models", ALL - {"non-voter"}),
    ("backup-recovery backup", SERVERS),
    ("settings populator seeding training-trigger retirement cpu-champion", ALL),
    ("evaluation promotion", ALL),
    ("panels rating-matches generator lost-champions claim-expiry reaper releaser", ALL),
    ("session-expiry token-expiry member-expiry eviction settings-check", ALL),
]
"""The released loop names in start order, and the kinds of node that run them."""

NODES = {"voter", "node"}
PEERS = NODES | {"viewer", "operator"}
ROLES = PEERS | {"anonymous", "revoked"}
"""The callers on the peer port. Every other caller is named after its listener."""
READERS = PEERS | {"loopback", "socket"}
OPERATORS = {"operator", "socket"}

ACCESS = {
    "GET /live": READERS | {"exposed", "probe"},
    "GET /ready": READERS | {"exposed", "probe"},
    "GET /status": READERS | {"exposed"},
    "GET /health": READERS | {"exposed"},
    "GET /metrics": READERS | {"exposed"},
    "GET /models": READERS | {"exposed"},
    "GET /access": READERS,
    "GET /audit": READERS,
    "GET /backup": READERS,
    "GET /day": READERS,
    "GET /events": READERS,
    "GET /events/recent": READERS,
    "GET /games": READERS,
    "GET /games/{id}": READERS,
    "GET /hour": READERS,
    "GET /nodes/{id}": READERS,
    "GET /settings": READERS,
    "GET /shards": READERS,
    "GET /work": READERS,
    "GET /work/{id}": READERS,
    "GET /tokens": PEERS | {"socket"},
    "GET /files/{sha256}": OPERATORS,
    "GET /logs": OPERATORS,
    "POST /actions": OPERATORS,
    "POST /backup": OPERATORS,
    "POST /fleet": OPERATORS,
    "GET /snapshot": {"socket"},
    "POST /join": ROLES,
    "POST /reissue": ROLES,
    "GET /cluster": ROLES,
    "POST /pair": ROLES,
    "POST /pair/poll": ROLES,
    "POST /renew": PEERS,
    "POST /leave": PEERS,
    "POST /signer": {"voter"},
    "GET /contact": PEERS,
    "GET /blobs/{sha256:path}": NODES,
    "PUT /blobs/{sha256:path}": NODES,
}


def fingerprint(name: str) -> str:
    return name.encode().hex().ljust(64, "0")


def build_state() -> ClusterState:
    """Return a state with one member for each role, which is also its name."""
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="voter", boot=1))
    ledger.do(replace(join_command("voter"), key=fingerprint("voter")))
    ledger.do(c.RaiseFormat(format=NEWEST, by="voter"))
    for name in ("node", "viewer", "operator", "revoked"):
        key = fingerprint(name)
        role = "operator" if name == "revoked" else name
        ledger.do(c.CreateToken(token=key, role=role, lifetime_s=9, by="voter"))
        ledger.do(c.AdmitMember(token=key, member=name, name=name, key=key, by="voter"))
    ledger.do(c.RevokeMember(member="revoked", by="voter"))
    return ledger.state


@asynccontextmanager
async def build_node(kind: str, directory: Path) -> AsyncIterator[Node]:
    """Build a node with every optional loop enabled, without starting it."""
    paths = NodePaths(directory)
    if kind in MEMBERS:
        now = dt.datetime.now(dt.UTC)
        identity = create_cluster(paths, "n", "local", random_hex, now, lambda root: None)
        write_identity(paths, replace(identity, votes=kind == "voter"))
    base = Settings("test")
    settings = replace(
        base,
        http=replace(base.http, listen="127.0.0.2", port=0, probe_listen="127.0.0.1", probe_port=1),
        peers=replace(base.peers, listen="127.0.0.1", port=0),
        discovery=replace(base.discovery, mdns=True, tailscale=True),
        alerts=replace(base.alerts, webhook_url="http://127.0.0.1:9/unused"),
        backup=replace(base.backup, to=str(directory / "backup")),
        worker=replace(base.worker, exit_when_idle_s=600.0, command=("unused",)),
    )
    embedded = kind == "embedded"
    options = Options(settings, paths, embedded=embedded, profile=None if embedded else "laptop")
    with ExitStack() as stack:
        yield Node(await bootstrap(options, stack, SystemClock()))


@pytest.fixture(autouse=True)
def _no_sockets_or_gpus(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "bind", lambda self, address: None)
    monkeypatch.setattr(socket.socket, "listen", lambda self, backlog: None)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.setattr(local_peer, "is_own_connection", lambda *_: True)


class CapturedAppError(Exception):
    """Ends a listener's loop at the point where it would serve `app`."""

    def __init__(self, app: ASGIApp) -> None:
        self.app = app


async def capture_apps(node: Node, monkeypatch: pytest.MonkeyPatch) -> dict[str, ASGIApp]:
    """Return the application of each listener, by the name of its loop."""
    apps: dict[str, ASGIApp] = {}

    async def serve(app: ASGIApp, *_: object, **__: object) -> None:
        raise CapturedAppError(app)

    def open_peer_port(*_: object, app: ASGIApp, **__: object) -> None:
        raise ExceptionGroup("", [CapturedAppError(app)])

    monkeypatch.setattr("ringrift.node.net.server.serve", serve)
    monkeypatch.setattr("ringrift.node.net.peers.PeerPort", open_peer_port)
    for loop in node.context.supervisor._loops:
        if loop.name in ("probes", "http", "http-exposed", "operators", "door"):
            with pytest.raises(ExceptionGroup) as raised:
                await loop.body(Mock())
            apps[loop.name] = raised.value.exceptions[0].app
    return apps


async def request(app: ASGIApp, caller: str, method: str, path: str) -> httpx.Response:
    subject = None if caller == "anonymous" else Subject(caller, fingerprint(caller))

    async def connect(scope, receive, send) -> None:
        state = {"subject": subject, "hang_up": trio.sleep_forever} if caller in ROLES else {}
        await app({**scope, "state": state}, receive, send)

    host = "127.0.0.2" if caller == "exposed" else "127.0.0.1"
    async with httpx.AsyncClient(transport=httpx.ASGITransport(connect)) as client:
        return await client.request(method, f"http://{host}{path}")


def list_callers(apps: dict[str, ASGIApp]) -> dict[str, ASGIApp]:
    return {
        "probe": apps["probes"],
        "loopback": apps["http"],
        "exposed": apps["http-exposed"],
        "socket": apps["operators"],
        **{role: apps["door"] for role in ROLES if "door" in apps},
    }


@pytest.mark.extended
@pytest.mark.usefixtures("newest_format")
@pytest.mark.parametrize("kind", KINDS)
async def test_loops_start_in_order(kind: str, tmp_path: Path) -> None:
    async with build_node(kind, tmp_path) as node:
        loops = node.context.supervisor.views()
    assert len({loop.display_name for loop in loops} - {None, ""}) == len(loops)
    names = [loop.name for loop in loops]
    assert names == [name for row, kinds in LOOPS if kind in kinds for name in row.split()]


@pytest.mark.extended
@pytest.mark.parametrize("kind", sorted(SERVERS))
async def test_each_route_is_served_to_exactly_its_callers(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    declared: set[tuple[str, str]] = set()
    create_route = Route.__init__

    def record_route(route: Route, *args, **kwargs) -> None:
        create_route(route, *args, **kwargs)
        declared.update((method, route.path) for method in route.methods - {"HEAD"})
        route.app = Response(route.path)

    monkeypatch.setattr(Route, "__init__", record_route)
    served: dict[str, set[str]] = {}
    async with build_node(kind, tmp_path) as node:
        callers = list_callers(await capture_apps(node, monkeypatch))
        monkeypatch.setattr(type(node.context.replica), "state", build_state())
        for method, path in declared:
            for caller, app in callers.items():
                response = await request(app, caller, method, path.replace("{", "").rstrip("}"))
                if response.status_code == 200 and response.text == path:
                    served.setdefault(f"{method} {path}", set()).add(caller)
    expected = {route: allowed & callers.keys() for route, allowed in ACCESS.items()}
    assert served == {route: allowed for route, allowed in expected.items() if allowed}


async def test_access_route_reports_the_permissions_of_each_listener(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with build_node("voter", tmp_path) as node:
        callers = list_callers(await capture_apps(node, monkeypatch))
        monkeypatch.setattr(type(node.context.replica), "state", build_state())
        for caller in READERS:
            view = (await request(callers[caller], caller, "GET", "/access")).json()
            assert view["actions"] == view["logs"] == (caller in OPERATORS), caller


async def test_new_operator_route_is_refused_to_other_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    route = ApiRoute("GET", "/secrets/{name}", Response(), Access.OPERATOR)
    async with build_node("voter", tmp_path) as node:
        node.context.services.append(Service(routes=[route]))
        callers = list_callers(await capture_apps(node, monkeypatch))
        monkeypatch.setattr(type(node.context.replica), "state", build_state())
        for method in ("GET", "HEAD"):
            for caller, app in callers.items():
                response = await request(app, caller, method, "/secrets/x")
                assert response.is_success == (caller in OPERATORS), caller


@pytest.mark.parametrize("access", [it for it in Access if it < Access.OPERATOR])
def test_route_that_modifies_cannot_be_open_to_readers(access: Access) -> None:
    with pytest.raises(ValueError, match="must be restricted to operators"):
        ApiRoute("POST", "/reset", Response(), access)


async def test_builtin_importer_reads_the_current_ratings(tmp_path, monkeypatch) -> None:
    compare = Mock(return_value=[])
    monkeypatch.setattr(builtin_models, "list_configs_behind_builtin", compare)
    async with build_node("standalone", tmp_path) as node:
        rated = Mock()
        monkeypatch.setattr(ViewCache, "models", property(lambda _: rated), raising=False)
        monkeypatch.setattr(NodeContext, "is_leader", lambda _: True)
        monkeypatch.setattr(type(node.context.replica), "state", Ledger.bootstrap().state)
        services = node.context.services
        (importer,) = (it for it in services if isinstance(it, builtin_models.BuiltinImporter))
        await importer.import_missing()
    assert compare.call_args.args[2] is rated.trends


@pytest.mark.usefixtures("newest_format")
async def test_format_is_raised_through_the_proposer_that_saves_a_snapshot(tmp_path) -> None:
    async with build_node("standalone", tmp_path) as node:
        (loop,) = (it for it in node.context.supervisor._loops if it.name == "format")
    assert isinstance(loop.body.__self__.propose, SnapshottingProposer)


@pytest.mark.extended
@pytest.mark.usefixtures("newest_format")
@pytest.mark.parametrize("backup", [set(), {"file"}])
async def test_stopping_node_leaves_only_if_no_file_is_stranded(tmp_path, monkeypatch, backup):
    async def evacuate(transfers, stop_jobs, backed_up) -> set[str]:
        return {"file"} - backed_up()

    leave = AsyncMock()
    monkeypatch.setattr(PeerTransfers, "evacuate", evacuate)
    monkeypatch.setattr(Backups, "list_offsite_files", lambda _: backup)
    monkeypatch.setattr(Membership, "leave", leave)
    async with build_node("non-voter", tmp_path) as node:
        monkeypatch.setattr(type(node.context.supervisor), "run", AsyncMock())
        node.context.exit.request(EXIT_STOPPED, "test")
        await node.run()
    assert leave.called == bool(backup)
