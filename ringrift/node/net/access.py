"""Authorize HTTP requests and Raft proposals.

`RequestGuard` wraps every route. On the peer port, `AccessControl` also checks the caller's role:
clients without a certificate may only request one, members may read, renew their certificates and
leave, nodes may transfer blobs, voters may request a signing certificate, and operators may submit
actions, read logs and export files. Membership and expiry are checked before each request and every
second while it runs, so they also end event streams and downloads.

The leader calls `authorize_proposal` for every command from a peer. A node may only modify its own
sessions, boots and claims. It forwards actions from its Unix socket under its own ID, and actions
from a remote operator under that operator's ID. A compromised node could forge such an action, so:
- A non-voter may forward only routine, reversible actions: node and configuration modes, restarts,
  circuit breaker resets and work items, except the matches that decide a promotion. It may also
  forward imports, because it already submits games and models. Changes to membership, leadership
  and settings must go through a voter. A quarantined non-voter may forward nothing.
- A voter may forward any action or controller proposal, because as leader it could commit anything.
  It may not act on behalf of another node, a viewer or a revoked member.
"""

import datetime as dt
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum, auto
from typing import Any

import trio
from starlette.middleware import Middleware
from starlette.routing import Match, Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ringrift.base.clock import Clock
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import NODE_ROLES
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork
from ringrift.wire.certificates import Subject
from ringrift.wire.details import AccessView
from ringrift.wire.http.requests import (
    BODY_TIMEOUT_S,
    RequestError,
    error_response,
    find_path_error,
)
from ringrift.wire.join import LEAVE_PATH, MEMBER_REVOKED
from ringrift.wire.pairing import CLUSTER_PATH, PAIR_PATH, POLL_PATH

JOIN_PATH, RENEW_PATH, BLOBS_PREFIX = "/join", "/renew", "/blobs/"
REISSUE_PATH = "/reissue"
SIGNER_PATH = "/signer"
LOGS_PATH, FILES_PREFIX = "/logs", "/files/"
READ_METHODS = ("GET", "HEAD")
MAX_REQUESTS_PER_MEMBER = 32
"""The limit on concurrent requests from one member, including event streams."""
RECHECK_INTERVAL_S = 1.0


class Access(IntEnum):
    """Who may call a route. Up to `SOCKET`, each level has fewer callers than the previous one."""

    PROBE = auto()
    """Anyone who can reach a listener, including the probe port."""
    EXPOSED = auto()
    """Anyone who can reach the read-only port, even from another machine (`http.listen`)."""
    LOOPBACK = auto()
    """The node's account on loopback, and any member on the peer port."""
    MEMBER = auto()
    """The owner of the Unix socket, and any member on the peer port."""
    OPERATOR = auto()
    """The owner of the Unix socket, and operators on the peer port."""
    SOCKET = auto()
    """Only the owner of the Unix socket."""
    PEER = auto()
    """Only callers on the peer port, as `authorize_request` allows. For protocols between nodes."""


class ApiRoute(Route):
    """A route with an access level. Raises `ValueError` if a mere reader could modify something."""

    def __init__(
        self,
        method: str,
        path: str,
        endpoint: Callable[..., Any],
        access: Access,
        middleware: Sequence[Middleware] = (),
    ) -> None:
        if method not in READ_METHODS and access < Access.OPERATOR:
            raise ValueError(f"{method} {path} must be restricted to operators, not {access.name}")
        super().__init__(path, endpoint, methods=[method], middleware=middleware)
        self.access = access


def select_routes(routes: Iterable[ApiRoute], level: Access) -> list[ApiRoute]:
    """Return the routes that a local listener serves if all of its callers have `level`."""
    return [route for route in routes if route.access <= level]


def check_membership(state: ClusterState, subject: Subject) -> str | None:
    """Return the reason to reject a certificate, or None if it belongs to a current member."""
    row = state.members.rows.get(subject.node)
    if row is None:
        return f"{subject.node} is not a member of this cluster"
    if row.revoked is not None:
        return (
            f"{subject.node} was revoked at log index {row.revoked}. To join again, run "
            "`ringrift leave`, then `ringrift join`"
        )
    if row.key != subject.fingerprint:
        return f"The certificate's key does not match the key registered for {subject.node}"
    return None


def authorize_request(
    state: ClusterState,
    subject: Subject | None,
    method: str,
    path: str,
    *,
    needs_operator: bool = False,
) -> RequestError | None:
    """Return the error for an unauthorized request, or None if the request is allowed.

    `needs_operator` restricts a request that the rules for its method and path would allow.
    """
    if (invalid := find_path_error(path)) is not None:
        return invalid  # Blob uploads do not pass through `RequestGuard`.
    if path in (JOIN_PATH, REISSUE_PATH, CLUSTER_PATH, PAIR_PATH, POLL_PATH):
        return None
    if subject is None:
        return RequestError(
            401, "A client certificate from this cluster is required; see `ringrift join`"
        )
    if state.index == 0:
        return RequestError(503, "This node has not received the cluster state; try again shortly")
    rejection = check_membership(state, subject)
    if rejection is not None:
        row = state.members.rows.get(subject.node)
        is_revoked = row is not None and row.revoked is not None
        return RequestError(403, rejection, MEMBER_REVOKED if is_revoked else None)
    role = state.members.rows[subject.node].role
    if path.startswith(BLOBS_PREFIX):
        if role in NODE_ROLES:
            return None
        return RequestError(403, f"Only nodes may transfer files; {subject.node} has role {role}")
    if path == SIGNER_PATH:
        if role == "voter":
            return None
        return RequestError(403, f"Only voters may sign certificates; {subject.node} is a {role}")
    is_logs = path == LOGS_PATH or path.startswith(f"{LOGS_PATH}/")
    if role != "operator" and (is_logs or path.startswith(FILES_PREFIX)):
        activity = "Reading logs" if is_logs else "Downloading models and games"
        return RequestError(
            403,
            f"{activity} requires the operator role; {subject.node} is a {role}. Use an "
            "operator's credentials, or run the command on a node without --url",
        )
    if role == "operator" or (
        not needs_operator and (method in READ_METHODS or path in (RENEW_PATH, LEAVE_PATH))
    ):
        return None
    return RequestError(403, f"This request requires the operator role; {subject.node} is a {role}")


def describe_access(
    state: ClusterState, subject: Subject | None, *, privileged: bool
) -> AccessView:
    """Return a caller's permissions.

    Args:
        state: The cluster state.
        subject: The caller's certificate on the peer port, or None on a local listener.
        privileged: Whether the listener serves actions and logs, unlike the loopback port.
    """
    if subject is None:
        return AccessView("local" if privileged else "anonymous", privileged, privileged)
    return AccessView(
        role=state.members.rows[subject.node].role,
        actions=authorize_request(state, subject, "POST", "/actions") is None,
        logs=authorize_request(state, subject, "GET", LOGS_PATH) is None,
    )


class AccessControl:
    """Middleware that authorizes requests on the peer port.

    It requires the `subject` and `hang_up` values that `PeerPort` adds to the ASGI state.
    """

    def __init__(
        self,
        app: ASGIApp,
        routes: Iterable[ApiRoute],
        state: Callable[[], ClusterState],
        clock: Clock,
    ) -> None:
        self._operator_routes = [route for route in routes if route.access is Access.OPERATOR]
        self.active_requests: Counter[str] = Counter()
        self._app, self._state, self._clock = app, state, clock

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        subject: Subject | None = scope["state"]["subject"]
        member = "" if subject is None else subject.node
        refused = self._authorize(scope)
        if (
            refused is None
            and subject is not None
            and self.active_requests[member] >= MAX_REQUESTS_PER_MEMBER
        ):
            refused = RequestError(
                429, f"{member} already has {MAX_REQUESTS_PER_MEMBER} requests in progress"
            )
        if refused is not None:
            response = error_response(refused.status, str(refused), refused.code)
            if self._has_expired(scope):  # The client's next connection may have a new certificate.
                response.headers["connection"] = "close"
            await response(scope, receive, send)
            return
        self.active_requests[member] += 1
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._disconnect_when_revoked, scope)
                await self._app(scope, self._with_body_timeout(scope, receive), send)
                nursery.cancel_scope.cancel()
        finally:
            self.active_requests[member] -= 1
            self.active_requests += Counter()  # Removes zero counts.

    def _has_expired(self, scope: Scope) -> bool:
        """Return whether the connection has outlived the certificate of its TLS handshake."""
        expiry: dt.datetime | None = scope["state"].get("certificate_expiry")
        return expiry is not None and self._clock.wall_ms() >= 1000 * expiry.timestamp()

    def _authorize(self, scope: Scope) -> RequestError | None:
        if self._has_expired(scope):
            return RequestError(401, "The certificate of this connection has expired; reconnect")
        subject: Subject | None = scope["state"]["subject"]
        needs_operator = any(it.matches(scope)[0] is Match.FULL for it in self._operator_routes)
        return authorize_request(
            self._state(), subject, scope["method"], scope["path"], needs_operator=needs_operator
        )

    async def _disconnect_when_revoked(self, scope: Scope) -> None:
        while self._authorize(scope) is None:
            await self._clock.sleep(RECHECK_INTERVAL_S)
        # The server shields writes from cancellation, so only disconnecting aborts a response.
        await scope["state"]["hang_up"]()

    def _with_body_timeout(self, scope: Scope, receive: Receive) -> Receive:
        """Apply a deadline to POST bodies, so that slow clients cannot hold request slots."""
        if scope["method"] != "POST":
            return receive
        deadline = self._clock.now() + BODY_TIMEOUT_S

        async def receive_with_timeout() -> Message:
            with self._clock.move_on_after(deadline - self._clock.now()):
                return await receive()
            raise RequestError(408, f"Timed out after {BODY_TIMEOUT_S:g} s reading the body")

        return receive_with_timeout


def authorize_proposal(
    state: ClusterState, peer: str, session: int, command: c.Command
) -> str | None:
    """Return the reason to reject a peer's proposal, or None if it is allowed."""
    row = state.members.rows.get(peer)
    if row is None or not row.may_connect:
        return f"{peer} is not a node of this cluster."
    session_row = state.sessions.rows.get(session)
    if session_row is not None and session_row.owner != peer:
        return f"Session {session} does not belong to {peer}."
    match command:
        case c.OpenSession(owner=owner):
            allowed = owner == peer
        case (
            c.JoinMember(node=node) | c.ClaimWork(node=node) | c.ReportFiles(node=node)
            | c.ConfirmStage(node=node) | c.PassCheck(node=node) | c.FailCheck(node=node)
        ):  # fmt: skip
            allowed = node == peer
        case c.CastVote() | c.ReportFork():
            return None  # The state machine verifies their signatures.
        case c.LeaveCluster(node=node, by=by) if row.role != "voter":
            allowed = node == by == peer
        case c.CompleteWork() | c.ReturnWork() | c.FailWork() | c.RegisterShard():
            item = state.work.rows.get(command.item)
            claim = None if item is None else item.claim
            # The state machine handles expired claims, because it keeps late shards.
            allowed = claim is None or claim.index != command.claim or claim.node == peer
        case c.ChangeVoters() | c.NoOp():
            return f"Only the leader may propose {type(command).__name__}."
        case c.Operation(by=by) | c.AddWork(by=by) if row.role == "voter":
            allowed = by not in state.members.rows or _may_act_for(state, peer, by)
        case _ if row.role == "voter":
            return None
        case c.Operation() | c.AddWork() if row.is_quarantined:
            return (
                f"{peer} is quarantined. Send this request to a voter ({', '.join(state.voters)})."
            )
        case c.CancelWork(item=item) | c.RetryWork(item=item) if item > state.index:
            # IDs are log indexes, so this could name a promotion match that is about to be applied.
            return f"Unknown work item {item}."
        case c.AddWork() | c.CancelWork() | c.RetryWork() if _affects_verdict(state, command):
            return (
                f"This match decides a promotion, and {peer} is a non-voter. Send this request to "
                f"a voter ({', '.join(state.voters)})."
            )
        case (
            c.SetNodeMode(by=by) | c.RestartNode(by=by) | c.ResetCircuits(by=by)
            | c.SetConfigMode(by=by) | c.CancelWork(by=by) | c.RetryWork(by=by) | c.AddWork(by=by)
            | c.ImportGames(by=by) | c.ImportNetwork(by=by)
        ):  # fmt: skip
            allowed = _may_act_for(state, peer, by)
        case _:
            voters = ", ".join(state.voters)
            return f"{peer} is a non-voter. Send this request to a voter ({voters})."
    return (
        None if allowed else f"{peer} may not propose {type(command).__name__} for another member."
    )


def _affects_verdict(state: ClusterState, command: c.AddWork | c.CancelWork | c.RetryWork) -> bool:
    """Return whether a command concerns a panel task, or any match of a candidate."""
    if isinstance(command, c.AddWork):
        work = command.payload
    elif (item := state.work.rows.get(command.item)) is not None:
        work = item.payload
    else:
        return False
    if not isinstance(work, EvaluationWork):
        return False
    model = state.models.rows.get(work.candidate)
    # Even rating matches count towards the limit on a candidate's recorded opponents.
    return bool(work.task) or model is None or model.verdict is None


def _may_act_for(state: ClusterState, peer: str, by: str | None) -> bool:
    """Return whether `by` is the peer itself or an operator that has not been revoked."""
    row = None if by is None else state.members.rows.get(by)
    return by == peer or (row is not None and row.role == "operator" and row.revoked is None)
