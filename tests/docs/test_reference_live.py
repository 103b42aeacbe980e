"""A running node matches the documented listeners, roles, responses, metrics and files."""

import re
from pkgutil import resolve_name
from typing import get_args

import httpx
import msgspec
import pytest

from ringrift import Remote
from ringrift.wire.actions import CreateToken
from ringrift.wire.join import Role
from tests.support.manual import read_reference
from tests.support.node.process_cluster import ringrift
from tests.support.waiting import DEADLINE_S
from tools.docgen.http_api import Listener, read_routes

pytestmark = pytest.mark.extended

ROUTES = read_routes()


def connect(node, listener: Listener, role: Role = "voter") -> httpx.Client:
    """Open a client for a listener, first joining as a new member if the role requires it."""
    ports = {"loopback": 8770, "peer": 8775, "sentinel": 8790}
    port = ports[listener] + node.offset if listener in ports else node.probe_port
    url = f"{'https' if listener == 'peer' else 'http'}://127.0.0.1:{port}"
    data = node.data
    if role != "voter":
        data = node.data.with_name(role)
        token = node.act(CreateToken(role=role, lifetime_s=600)).token
        ringrift("join", token, "--name", role, "--data", data, "--profile", node.profile)
    socket = str(node.data / "node.sock") if listener == "socket" else None
    transport = httpx.HTTPTransport(uds=socket, verify=Remote(url, data).context())
    return httpx.Client(base_url=url, transport=transport, timeout=DEADLINE_S, trust_env=False)


def request_status(client: httpx.Client, title: str) -> int:
    """Request a route with an empty body and an invalid hash or ID, so that nothing changes."""
    method, path, *_ = title.format(sha256="invalid", id="voter").split()
    with client.stream(method, path, headers={"connection": "close"}) as response:
        return response.status_code


@pytest.mark.parametrize("listener", get_args(Listener))
def test_listener_serves_exactly_the_documented_routes(node, listener):
    titles = (title for title, route in ROUTES.items() if listener in route.listeners)
    documented = {title.removesuffix(" (sentinel)") for title in titles}
    candidates = {title.removesuffix(" (sentinel)") for title in ROUTES}
    with connect(node, listener) as client:
        served = {title for title in candidates if request_status(client, title) not in (404, 405)}
    assert served == documented


@pytest.mark.parametrize("role", get_args(Role))
def test_role_has_the_documented_access(node, role):
    with connect(node, "peer", role) as client:
        # Leaving needs no body, and revokes the caller.
        for title, route in sorted(ROUTES.items(), key=lambda it: it[0] == "POST /leave"):
            if "peer" in route.listeners:
                is_allowed = {role, "any member", "anyone"} & set(route.roles)
                expected = {200, *route.statuses} - {403} if is_allowed else {403}
                assert request_status(client, title) in expected, title


def test_responses_have_the_documented_types(node):
    for title, route in ROUTES.items():
        if title.startswith("GET") and route.response and "{" not in title:
            with connect(node, route.listeners[0]) as client:
                body = client.get(title.split()[1]).raise_for_status().json()
            view = msgspec.convert(body, resolve_name(f"ringrift.{route.response}"))
            assert msgspec.to_builtins(view).keys() == body.keys(), title


def test_exported_metrics_have_the_documented_types(node):
    with connect(node, "loopback") as client:
        exported = set(re.findall(r"# TYPE (\w+) (\w+)", client.get("/metrics").text))
    assert exported
    assert exported <= set(re.findall(r"\| `(\w+)` \| (\w+)", read_reference("metrics.md")))


def test_files_created_by_a_node_are_documented(node):
    paths = [*node.data.iterdir(), *(node.data / "tls").iterdir()]
    names = {path.name for path in paths if not path.name.endswith(("-wal", "-shm", ".tmp"))}
    assert names - set(re.findall(r"`([\w.-]+)/?`", read_reference("data-directory.md"))) == set()
