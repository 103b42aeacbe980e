"""Authorization of peer port requests by role and membership."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.access import authorize_request
from ringrift.wire.certificates import Subject
from tests.support.cluster.state.cluster import Ledger, join_command


def key(name: str) -> str:
    return f"{sum(map(ord, name)):064x}"


def subject(name: str, of: str | None = None) -> Subject:
    return Subject(name, key(of or name))


@pytest.fixture
def state() -> ClusterState:
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="voter", boot=1))
    ledger.do(replace(join_command("voter"), key=key("voter")))
    ledger.do(c.RaiseFormat(format=NEWEST, by="voter"))
    roles = {"node": "node", "op": "operator", "viewer": "viewer", "gone": "operator"}
    for name, role in roles.items():
        token = key("token" + name)
        command = c.CreateToken(token=token, role=role, lifetime_s=9, by="voter")  # type: ignore[arg-type]
        ledger.do(command)
        ledger.do(c.AdmitMember(token=token, member=name, name=name, key=key(name), by="voter"))
    ledger.do(c.RevokeMember(member="gone", by="op"))
    return ledger.state


@pytest.mark.parametrize(
    ("caller", "method", "path", "status"),
    [
        (None, "POST", "/join", None),
        (None, "GET", "/status", 401),
        (None, "POST", "/renew", 401),
        (None, "POST", "/join/", 401),
        (subject("viewer"), "GET", "/events", None),
        (subject("node"), "HEAD", "/blobs/x", None),
        (subject("viewer"), "POST", "/renew", None),
        (subject("viewer"), "POST", "/actions", 403),
        (subject("node"), "POST", "/actions", 403),
        (subject("voter"), "POST", "/actions", 403),
        (subject("viewer"), "PATCH", "/whatever", 403),
        (subject("viewer"), "PUT", "/blobs/x", 403),
        (subject("viewer"), "GET", "/blobs/x", 403),
        (subject("node"), "PUT", "/blobs/x", None),
        (subject("node"), "PUT", "/actions", 403),
        (subject("op"), "POST", "/actions", None),
        (subject("viewer"), "GET", "/logs", 403),
        (subject("viewer"), "GET", "/logs\n", 400),
        (subject("viewer"), "GET", "/files/x\n", 400),
        (subject("node"), "PUT", "/blobs/x\n", 400),
        (None, "POST", "/join\n", 400),
        (subject("op", of="viewer"), "GET", "/status", 403),
        (subject("gone"), "GET", "/status", 403),
        (subject("gone"), "POST", "/renew", 403),
        (subject("stranger"), "GET", "/status", 403),
    ],
)
def test_requests_are_authorized_by_role_method_and_path(
    state: ClusterState, caller: Subject | None, method: str, path: str, status: int | None
) -> None:
    refused = authorize_request(state, caller, method, path)
    assert (None if refused is None else refused.status) == status


def test_node_without_state_responds_with_503() -> None:
    refused = authorize_request(ClusterState(), subject("op"), "GET", "/status")
    assert refused is not None and refused.status == 503
