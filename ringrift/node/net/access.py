"""Decides who may ask what, and how much may be sent; a refusal is one sentence.

`RequestGuard` stands before every route. `AccessControl` does at the peers' port: who has no certificate may
ask to join; members may look and have their certificates renewed; machines may get and bring blobs;
operators may act. The member record is looked up before a request is answered, and every second
while it is: an answer under way (an event stream, a blob) breaks off when its member is revoked.

`forbidden` is the leader's judgement of what a peer proposes. A node speaks for itself only: its
sessions, its boots, its claims. What is asked at its socket it passes on under its own name; what a
remote operator asks at its port, under that operator's, who must be one by the member record. That
name is as good as the node that passes it on, so:

- a plain node passes on what is done daily and undone as easily: modes of nodes and configurations,
  restarts, circuits, work; and imports, since it hands in games and networks anyway. It cannot pass
  on who belongs to the cluster, who leads or what all go by, in nobody's name: one that was broken
  into could invent an operator's wish. Operators ask a voter for those; so do people at the node's
  own socket.
- a voter passes on everything, controllers' proposals too, since it could decide anything; but not
  in the name of another node, a viewer, or somebody who was revoked.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import TypeVar
from urllib.parse import urlsplit

import msgspec
import trio
from starlette.datastructures import Headers
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ringrift.node.net.certificates import Subject
from ringrift.node.runtime.clock import Clock
from ringrift.node.state import commands as c
from ringrift.node.state.members import NODE_ROLES
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import ErrorView

T = TypeVar("T")
LOCAL_HOSTS = frozenset({"127.0.0.1", "localhost"})
JOIN_PATH, RENEW_PATH, BLOBS_PREFIX = "/join", "/renew", "/blobs/"
READ_METHODS = ("GET", "HEAD")
MAX_REQUESTS_PER_MEMBER = 32
"""Requests of one member that are answered at once, event streams among them."""
RECHECK_INTERVAL_S = 1.0
BODY_TIMEOUT_S = 10.0
"""In which the whole body of a request must have come."""


class RequestError(Exception):
    """A request that is refused with this status and this one sentence."""

    def __init__(self, status: int, sentence: str, code: str | None = None) -> None:
        super().__init__(sentence)
        self.status, self.code = status, code


def error_response(status: int, sentence: str, code: str | None = None) -> Response:
    return json_response(ErrorView(error=sentence, code=code), status)


def json_response(body: object, status: int = 200) -> Response:
    return Response(msgspec.json.encode(body), status, media_type="application/json")


def decode_body(decoder: msgspec.json.Decoder[T], body: bytes, what: str) -> T:
    """Read a body; raises `RequestError`, saying that it is no `what`."""
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        reason = " ".join(str(error).split())[:300]
        raise RequestError(400, f"the body is no {what}: {reason}") from error


class RequestGuard:
    """Refuses foreign hosts, foreign origins and long bodies before a route sees them.

    A page in a browser can send requests to loopback under a name of its own (DNS rebinding) or
    from its own origin; neither is somebody who was invited here.

    Not `local`, for what is served over mutual TLS: a node is reached there under addresses that it
    need not know, and no browser gets past the handshake under a name of its choice, since no
    certificate of a cluster bears one. So any host will do; an origin is refused whatever it is.
    """

    def __init__(self, app: ASGIApp, max_body_bytes: int, *, local: bool = True) -> None:
        self._app = app
        self._max_body_bytes = max_body_bytes
        self._local = local

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        try:
            check_headers(Headers(scope=scope), self._max_body_bytes, local=self._local)
        except RequestError as error:
            await error_response(error.status, str(error))(scope, receive, send)
            return
        taken = 0

        async def bounded() -> Message:
            nonlocal taken
            message = await receive()
            taken += len(message.get("body", b""))
            if taken > self._max_body_bytes:
                raise RequestError(413, _too_long(self._max_body_bytes))
            return message

        await self._app(scope, bounded, send)


def check_headers(headers: Headers, max_body_bytes: int, *, local: bool) -> None:
    """Raise `RequestError` for a request whose head alone is reason enough to refuse it."""
    host = headers.get("host", "")
    if local and _name_in(f"//{host}") not in LOCAL_HOSTS:
        raise RequestError(403, f"host {host[:80]!r} is not this node; use 127.0.0.1 or localhost")
    if _name_in(f"//{host}") is None:
        raise RequestError(400, f"host {host[:80]!r} is no address")
    origin = headers.get("origin")
    if origin is not None and not (local and _name_in(origin) in LOCAL_HOSTS):
        raise RequestError(403, f"origin {origin[:80]!r} may not ask this node")
    said = headers.get("content-length", "0")
    if (length := parse_unsigned(said)) is None:
        raise RequestError(400, f"content-length {said[:20]!r} is no number")
    if length > max_body_bytes:
        raise RequestError(413, _too_long(max_body_bytes))


def parse_unsigned(text: str) -> int | None:
    """The number that some digits of a request are; None for what is none, or beyond all use."""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 18 else None


def parse_int_parameter(
    values: Iterable[str], name: str, *, default: T, low: int, high: int
) -> int | T:
    """Read a query parameter given at most once; raises `RequestError` naming it."""
    given = list(values)
    if not given:
        return default
    number = parse_unsigned(given[0])
    if len(given) > 1 or number is None:
        raise RequestError(400, f"{name} must be one number from {low} to {high}")
    if not low <= number <= high:
        raise RequestError(400, f"{name} must be from {low} to {high}, not {number}")
    return number


def _name_in(url: str) -> str | None:
    """The host that a URL names, None when it names none."""
    try:
        parts = urlsplit(url)
        _ = parts.port  # raises for what is no port
    except ValueError:
        return None
    return parts.hostname


def _too_long(max_body_bytes: int) -> str:
    return f"the body is too long; at most {max_body_bytes} bytes are read"


def check_membership(state: ClusterState, subject: Subject) -> str | None:
    """Why the owner of a certificate is nobody in this cluster, None for a member."""
    row = state.members.rows.get(subject.node)
    if row is None:
        return f"{subject.node} is no member of this cluster (any more)"
    if row.revoked is not None:
        return (
            f"{subject.node} was revoked (log #{row.revoked}): nobody here talks to it again; what "
            "is to come back needs another data directory and a new token"
        )
    if row.key != subject.fingerprint:
        return f"{subject.node} is known here by another key than this certificate's"
    return None


def authorize_request(
    state: ClusterState, subject: Subject | None, method: str, path: str
) -> RequestError | None:
    """Why a request is not answered, None when it is."""
    if path == JOIN_PATH:
        return None
    if subject is None:
        return RequestError(
            401, "this is for members: show a certificate of this cluster (see `ringrift join`)"
        )
    if state.index == 0:
        return RequestError(503, "this node knows nothing of the cluster yet; ask again soon")
    away = check_membership(state, subject)
    if away is not None:
        return RequestError(403, away)
    role = state.members.rows[subject.node].role
    if path.startswith(BLOBS_PREFIX):
        if role in NODE_ROLES:
            return None
        return RequestError(403, f"{subject.node} is a {role}, and blobs are for machines")
    if method in READ_METHODS or path == RENEW_PATH or role == "operator":
        return None
    return RequestError(403, f"{subject.node} is a {role}, and may look only: operators act")


class AccessControl:
    """An app at the peers' port, with the `subject` and `disconnect` of `PeerPort` in its state."""

    def __init__(self, app: ASGIApp, state: Callable[[], ClusterState], clock: Clock) -> None:
        self.active_requests: Counter[str] = Counter()
        self._app, self._state, self._clock = app, state, clock

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        subject: Subject | None = scope["state"]["subject"]
        member = "" if subject is None else subject.node
        refused = self._refusal(scope)
        if (
            refused is None
            and subject is not None
            and self.active_requests[member] >= MAX_REQUESTS_PER_MEMBER
        ):
            refused = RequestError(
                429, f"{MAX_REQUESTS_PER_MEMBER} requests of {member} are under way"
            )
        if refused is not None:
            await error_response(refused.status, str(refused))(scope, receive, send)
            return
        self.active_requests[member] += 1
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch, scope)
                await self._app(scope, self._in_time(scope, receive), send)
                nursery.cancel_scope.cancel()
        finally:
            self.active_requests[member] -= 1
            self.active_requests += Counter()  # forgets who has none

    def _refusal(self, scope: Scope) -> RequestError | None:
        subject: Subject | None = scope["state"]["subject"]
        return authorize_request(self._state(), subject, scope["method"], scope["path"])

    async def _watch(self, scope: Scope) -> None:
        while self._refusal(scope) is None:
            await self._clock.sleep(RECHECK_INTERVAL_S)
        # What was begun cannot be taken back otherwise, and the server shields what it sends.
        await scope["state"]["hang_up"]()

    def _in_time(self, scope: Scope, receive: Receive) -> Receive:
        """What is posted is short: it comes within a while, since so few are let in at once."""
        if scope["method"] != "POST":
            return receive
        until = self._clock.now() + BODY_TIMEOUT_S

        async def receive_in_time() -> Message:
            with self._clock.move_on_after(until - self._clock.now()):
                return await receive()
            raise RequestError(408, f"the body did not come within {BODY_TIMEOUT_S:g} s")

        return receive_in_time


def authorize_proposal(
    state: ClusterState, peer: str, session: int, command: c.Command
) -> str | None:
    """Why a peer may not propose a command in a session, None when it may."""
    row = state.members.rows.get(peer)
    if row is None or not row.may_connect:
        return f"{peer} is no node of this cluster."
    opened = state.sessions.rows.get(session)
    if opened is not None and opened.owner != peer:
        return f"Session {session} is not one of {peer}."
    match command:
        case c.OpenSession(owner=owner):
            mine = owner == peer
        case c.JoinMember(node=node) | c.ClaimWork(node=node) | c.ReportFiles(node=node):
            mine = node == peer
        case c.LeaveCluster(node=node, by=by) if row.role != "voter":
            mine = node == by == peer
        case c.CompleteWork() | c.ReturnWork() | c.FailWork() | c.RegisterShard():
            item = state.work.rows.get(command.item)
            claim = None if item is None else item.claim
            # A claim that is over is for apply to judge: shards that come late are kept.
            mine = claim is None or claim.index != command.claim or claim.node == peer
        case c.ChangeVoters() | c.NoOp():
            return f"{type(command).__name__} is for a leader alone."
        case c.Operation(by=by) | c.AddWork(by=by) if row.role == "voter":
            mine = by not in state.members.rows or _speaks_for(state, peer, by)
        case _ if row.role == "voter":
            return None
        case (
            c.SetNodeMode(by=by) | c.RestartNode(by=by) | c.ResetCircuits(by=by)
            | c.SetConfigMode(by=by) | c.CancelWork(by=by) | c.RetryWork(by=by) | c.AddWork(by=by)
            | c.ImportGames(by=by) | c.ImportNetwork(by=by)
        ):  # fmt: skip
            mine = _speaks_for(state, peer, by)
        case _:
            voters = ", ".join(state.voters)
            return f"{peer} is a non-voter and cannot do this; ask a voter ({voters})."
    return None if mine else f"{peer} may not propose a {type(command).__name__} for another."


def _speaks_for(state: ClusterState, peer: str, by: str | None) -> bool:
    """Whether a node may pass on what is wanted by somebody: by itself, or by an operator."""
    row = None if by is None else state.members.rows.get(by)
    return by == peer or (row is not None and row.role == "operator" and row.revoked is None)
