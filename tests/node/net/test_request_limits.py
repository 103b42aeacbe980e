"""The limits of the HTTP middleware, called without a socket and in virtual time."""

import datetime as dt
from functools import partial

import httpx
import pytest
import trio
from starlette.responses import Response

from ringrift.node.api.routes import build_app
from ringrift.node.net import access
from ringrift.node.net.access import Access, ApiRoute
from ringrift.wire.certificates import Subject
from ringrift.wire.http.requests import RequestError, parse_int_parameter
from tests.support.cluster.state.admission import make_closed_cluster
from tests.support.cluster.state.cluster import sha
from tests.support.node.virtual_clock import VirtualClock

VOTER = Subject("n", sha(500))
OPERATOR = Subject("alice", sha(501))
MAX_BODY_BYTES = 10


async def echo(request) -> Response:
    return Response(await request.body())


ROUTES = [
    ApiRoute("GET", "/open", echo, Access.MEMBER),
    ApiRoute("GET", "/private", echo, Access.OPERATOR),
    ApiRoute("POST", "/private", echo, Access.OPERATOR),
]


class SlowBody(httpx.AsyncByteStream):
    """A body that arrives byte by byte. Unlike a generator, it may be abandoned."""

    def __init__(self, size: int, interval_s: float) -> None:
        self._remaining = size
        self._interval_s = interval_s

    def __aiter__(self):
        return self

    async def __anext__(self) -> bytes:
        if not self._remaining:
            raise StopAsyncIteration
        self._remaining -= 1
        await trio.sleep(self._interval_s)
        return b"x"


async def send(app, method="GET", path="/open", subject=OPERATOR, expiry=None, **options) -> int:
    async def connect(scope, *channels) -> None:
        await app(scope | {"state": {"subject": subject, "certificate_expiry": expiry}}, *channels)

    request = httpx.Request(method, f"http://localhost{path}", **options)
    request.headers.setdefault("host", "localhost")
    return (await httpx.ASGITransport(connect).handle_async_request(request)).status_code


@pytest.fixture
def peer_port() -> access.AccessControl:
    state = make_closed_cluster().state
    app = build_app(ROUTES, MAX_BODY_BYTES, local=False)
    return access.AccessControl(app, ROUTES, lambda: state, VirtualClock())


def test_route_that_modifies_cannot_be_open_to_readers():
    with pytest.raises(ValueError):
        ApiRoute("POST", "/open", echo, Access.MEMBER)


@pytest.mark.parametrize(
    ("headers", "statuses"),
    [
        ({"host": "example.test"}, [403, 200]),
        ({"host": "localhost:x"}, [403, 400]),
        ({"origin": "http://localhost"}, [200, 403]),
        ({"origin": "http://example.test"}, [403, 403]),
        ({"content-length": "-1"}, [400, 400]),
        ({"content-length": "9" * 19}, [400, 400]),
        ({"content-length": "9" * 18}, [413, 413]),
        ({"content-length": str(MAX_BODY_BYTES)}, [200, 200]),
    ],
)
async def test_headers_on_local_and_remote_listeners(headers, statuses):
    apps = [build_app(ROUTES, MAX_BODY_BYTES, local=local) for local in (True, False)]
    assert [await send(app, headers=headers) for app in apps] == statuses


@pytest.mark.parametrize("values", [["1", "1"], ["²"], ["x"], ["0"], ["10"]])
def test_invalid_integer_parameter_is_rejected(values):
    with pytest.raises(RequestError) as raised:
        parse_int_parameter(values, "limit", default=1, low=1, high=9)
    assert raised.value.status == 400


@pytest.mark.parametrize(
    ("method", "size", "interval_s", "status"),
    [
        ("POST", MAX_BODY_BYTES, 0.9, 200),
        ("POST", MAX_BODY_BYTES + 1, 0, 413),
        ("POST", 3, 4, 408),
        ("GET", 3, 4, 200),
    ],
)
async def test_limits_apply_to_the_whole_of_a_chunked_body(
    peer_port, autojump_clock, method, size, interval_s, status
):
    assert await send(peer_port, method, "/private", stream=SlowBody(size, interval_s)) == status


async def test_operator_route_cannot_be_read_by_a_node(peer_port):
    assert await send(peer_port, path="/open", subject=VOTER) == 200
    assert await send(peer_port, path="/private", subject=VOTER) == 403


async def test_certificate_is_rejected_from_the_moment_of_expiry(peer_port, autojump_clock):
    now = dt.datetime.fromtimestamp(VirtualClock().wall_ms() / 1000, dt.UTC)
    assert await send(peer_port, expiry=now + dt.timedelta(seconds=1)) == 200
    assert await send(peer_port, expiry=now) == 401


async def test_each_member_has_its_own_request_slots(peer_port, nursery, autojump_clock):
    async def occupy(slots: int) -> None:
        for _ in range(slots):
            nursery.start_soon(partial(send, peer_port, stream=SlowBody(1, 3)))
        await trio.sleep(1)

    await occupy(access.MAX_REQUESTS_PER_MEMBER - 1)
    assert [await send(peer_port), await send(peer_port)] == [200, 200]
    await occupy(1)
    assert [await send(peer_port), await send(peer_port, subject=VOTER)] == [429, 200]
    await trio.sleep(3)
    assert not peer_port.active_requests


@pytest.mark.parametrize(
    ("subject", "privileged", "role", "is_allowed"),
    [
        (None, True, "local", True),
        (None, False, "anonymous", False),
        (VOTER, True, "voter", False),
        (OPERATOR, False, "operator", True),
    ],
)
def test_caller_receives_its_permissions(subject, privileged, role, is_allowed):
    view = access.describe_access(make_closed_cluster().state, subject, privileged=privileged)
    assert (view.role, view.actions, view.logs) == (role, is_allowed, is_allowed)
