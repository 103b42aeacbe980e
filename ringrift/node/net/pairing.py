"""Serve the voter's side of a join without a token; `wire.pairing` describes the protocol.

An approval is an ordinary single-use token, whose secret only this voter knows. Any voter can
therefore approve a request, and the admission is the same as for `POST /join`.
"""

import secrets
from collections.abc import Callable

import msgspec
import structlog
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response

from ringrift.node.membership.addresses import parse_nearby_address
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.net.credentials import read_csr_key
from ringrift.node.net.join_queue import JoinQueue, PendingJoin
from ringrift.node.net.joining import JoinHandler
from ringrift.wire import certificates
from ringrift.wire import pairing as p
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, RequestGuard, decode_body, json_response
from ringrift.wire.job import Sha256
from ringrift.wire.join import MAX_JOIN_BYTES, JoinRequest, MemberName, Role, hash_secret
from ringrift.wire.views import JoinRequestView

LOOKUP_TOPIC = "join-request"
DENY_TOPIC = "join-denial"
"""The topics of node queries whose body is a code, and whose response is a `JoinTicket`."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("join")


class JoinTicket(msgspec.Struct, frozen=True):
    """A request's member name, and the hash of the token whose creation approves it."""

    name: MemberName
    token: Sha256


class PairingHandler:
    """Handles the join requests that this node receives. Its methods raise `RequestError`."""

    def __init__(self, joining: JoinHandler, now: Callable[[], float], *, is_enabled: bool) -> None:
        self._joining = joining
        self._now = now
        self._is_enabled = is_enabled
        self._queue = JoinQueue(now)

    def describe_cluster(self) -> p.ClusterInfo:
        joining = self._joining
        root = certificates.encode_certificates(joining.issuer.credentials().root).decode()
        return p.ClusterInfo(joining.cluster_id, joining.issuer.node, root, self._find_refusal())

    def open(self, request: p.PairRequest, address: str) -> p.PairReply:
        """Store a new request, and return this voter's nonce."""
        if refusal := self._find_refusal():
            raise RequestError(403, refusal, "join_requests_refused")
        self._queue.reserve(request.commitment, address)
        key = certificates.fingerprint(read_csr_key(request.request))
        is_known = any(row.key == key for row in self._joining.state().members.rows.values())
        if is_known and self._joining.find_unstarted_member(key) is None:
            raise RequestError(403, "This key belongs to a current or revoked member", "key_in_use")
        join = JoinRequest(secrets.token_hex(32), request.request, request.name)
        pending = PendingJoin(join, key, address, voter_nonce=secrets.token_hex(32))
        self._queue.add(request.commitment, pending)
        return p.PairReply(pending.voter_nonce)

    async def poll(self, poll: p.PairPoll) -> p.PairResult:
        """Advance a request, and admit its machine once both ends have confirmed the code."""
        commitment = hash_secret(poll.nonce)
        pending = self._queue.get(commitment)
        if poll.step == "withdraw":
            self._queue.remove(commitment)
        elif pending.code is None:
            self._reveal(pending, poll.nonce)
        elif poll.step == "confirm" and pending.reply is None and self._get_approved_role(pending):
            pending.reply = await self._joining.admit(pending.join)
        return p.PairResult(pending.reply)

    def list_views(self) -> tuple[JoinRequestView, ...]:
        return tuple(
            JoinRequestView(
                code=code,
                name=pending.join.name,
                address=pending.address,
                expires_in_s=max(0.0, pending.expires_at - self._now()),
                role=self._get_approved_role(pending),
            )
            for code, pending in self._queue.list_waiting().items()
        )

    async def serve_query(self, code: bytes, *, deny: bool) -> bytes:
        """Respond to a query for `LOOKUP_TOPIC` or, with `deny`, for `DENY_TOPIC`."""
        pending = self._queue.list_waiting().get(code.decode(errors="replace"))
        if pending is None:
            raise RequestError(404, "Unknown join request")
        if deny:
            pending.is_denied = True
            log.info("join request denied", name=pending.join.name, address=pending.address)
        return msgspec.json.encode(JoinTicket(pending.join.name, hash_secret(pending.join.secret)))

    def _reveal(self, pending: PendingJoin, nonce: str) -> None:
        info = self.describe_cluster()
        pending.code = p.compute_code(
            cluster=info.cluster,
            root=info.root,
            name=pending.join.name,
            key=pending.key,
            member_nonce=nonce,
            voter_nonce=pending.voter_nonce,
        )
        log.info(
            "join requested; see `ringrift admit`", name=pending.join.name, address=pending.address
        )

    def _get_approved_role(self, pending: PendingJoin) -> Role | None:
        token = self._joining.state().tokens.rows.get(hash_secret(pending.join.secret))
        return None if token is None else token.role

    def _find_refusal(self) -> str | None:
        issuer = self._joining.issuer
        if not self._is_enabled:
            return f"{issuer.node} has discovery.join_requests turned off"
        if issuer.node not in self._joining.state().voters:
            return f"{issuer.node} is not a voter"
        try:
            issuer.require_signer()
        except RequestError as error:
            return str(error)
        return None


def build_pairing_routes(handler: PairingHandler) -> list[ApiRoute]:
    """Build the routes for clients on local networks and the tailnet that have no certificate."""

    async def describe(request: Request) -> Response:
        """Return a `ClusterInfo`."""
        _require_nearby(request)
        return json_response(handler.describe_cluster())

    async def pair(request: Request) -> Response:
        """Exchange a `PairRequest` for a `PairReply`."""
        address = _require_nearby(request)
        body = decode_body(json_decoder(p.PairRequest), await request.body(), "join request")
        return json_response(handler.open(body, address))

    async def poll(request: Request) -> Response:
        """Exchange a `PairPoll` for a `PairResult`."""
        _require_nearby(request)
        body = decode_body(json_decoder(p.PairPoll), await request.body(), "join request")
        return json_response(await handler.poll(body))

    size_limit = [Middleware(RequestGuard, max_body_bytes=MAX_JOIN_BYTES, local=False)]
    return [
        ApiRoute("GET", p.CLUSTER_PATH, describe, Access.PEER),
        ApiRoute("POST", p.PAIR_PATH, pair, Access.PEER, size_limit),
        ApiRoute("POST", p.POLL_PATH, poll, Access.PEER, size_limit),
    ]


def _require_nearby(request: Request) -> str:
    address = None if request.client is None else parse_nearby_address(request.client.host)
    if address is None:
        message = "Join requests must come from a private network or the tailnet; use a token"
        raise RequestError(403, message, "address_not_local")
    return address
