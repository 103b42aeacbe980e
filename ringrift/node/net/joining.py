"""Admit new members and renew certificates on the peer port.

`POST /join` needs no client certificate. One Raft command consumes the token and admits the key. A
retry with the same key receives another certificate. If that token has expired, a new one completes
the join as the same member.

`POST /renew` identifies the member by its client certificate and signs only that member's key.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response

from ringrift.cluster.state.commands import AdmitMember, Command, ExpireToken
from ringrift.cluster.state.members import NODE_ROLES, Member
from ringrift.cluster.state.results import Done, Refused
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.access import JOIN_PATH, RENEW_PATH, Access, ApiRoute, check_membership
from ringrift.node.net.credentials import CertificateIssuer, read_csr_key
from ringrift.node.raft.replica import CommitResult, ReplicaError
from ringrift.wire import certificates
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, RequestGuard, decode_body, json_response
from ringrift.wire.join import (
    MAX_JOIN_BYTES,
    JoinReply,
    JoinRequest,
    Place,
    RenewReply,
    RenewRequest,
    hash_secret,
)

MAX_CONCURRENT_JOINS = 4
MAX_JOINS_PER_MINUTE = 60
"""The join rate limit, counted separately for unusable tokens so they cannot block valid joins."""

_join_decoder = json_decoder(JoinRequest)
log: structlog.stdlib.BoundLogger = structlog.get_logger("join")


@dataclass(frozen=True, slots=True)
class JoinHandler:
    """Handles join requests.

    `barrier` returns the leader's commit index. If it is None, requests with unknown tokens are
    proposed to the Raft log and rejected by the state machine.
    """

    issuer: CertificateIssuer
    cluster_id: str
    state: Callable[[], ClusterState]
    propose: Callable[[Command], Awaitable[CommitResult]]
    barrier: Callable[[], Awaitable[int]] | None = None

    async def admit(self, request: JoinRequest) -> JoinReply:
        """Admit a member and issue its certificate. Raises `RequestError`."""
        self._require_signer()
        key = read_csr_key(request.request)
        fingerprint = certificates.fingerprint(key)
        admitted = self.find_unstarted_member(fingerprint)
        member = f"{request.name}-{fingerprint[:6]}" if admitted is None else admitted.id
        token_hash = hash_secret(request.secret)
        me = self.issuer.node
        command = AdmitMember(
            by=me, token=token_hash, member=member, name=request.name, key=fingerprint
        )
        token = self.state().tokens.rows.get(token_hash)
        result = None
        try:
            if admitted is not None and token is not None and token.used is None:
                await self.redeem_token(admitted, token_hash)
            else:
                result = await self.check_token(command) or (await self.propose(command)).result
        except ReplicaError as error:
            raise RequestError(503, f"the cluster cannot commit the admission: {error}") from error
        if isinstance(result, Refused):
            log.warning("join rejected", name=request.name, reason=result.reason)
            raise RequestError(403, result.reason, result.code)
        state = self.state()
        role, timing = state.members.rows[member].role, state.parameters.current.timing
        chain = self.issuer.issue_chain(member, key, role)
        log.info("member admitted", member=member, role=role)
        return JoinReply(member, role, self.cluster_id, timing, chain, voter_addresses(state))

    def find_unstarted_member(self, key: str) -> Member | None:
        """Return the member with this key if it never started, as after an interrupted join."""
        rows = (row for row in self.state().members.rows.values() if row.key == key)
        return next((row for row in rows if row.boot_record is None and row.revoked is None), None)

    async def redeem_token(self, row: Member, digest: str) -> None:
        """Commit an existing member's use of a token. Raises `RequestError` or `ReplicaError`."""
        assert row.key is not None
        me = self.issuer.node
        admit = AdmitMember(by=me, token=digest, member=row.id, name=row.name, key=row.key)
        if (refused := await self.check_token(admit)) is not None:
            raise RequestError(403, refused.reason)
        if (token := self.state().tokens.rows.get(digest)) is None:
            raise RequestError(503, f"{me} has not received this token; try again shortly")
        if token.role != row.role and not (token.role in NODE_ROLES and row.role in NODE_ROLES):
            message = f"{row.id} needs a token with --role {row.role}, not {token.role}."
            raise RequestError(403, message, "token_role_mismatch")
        # The state records only a new member as a token's user, so remove a single-use token.
        command = admit if token.reusable else ExpireToken(by=me, token=digest)
        result = (await self.propose(command)).result
        if isinstance(result, Refused):
            raise RequestError(403, result.reason)
        if result == Done.of("token_absent", token=digest[:12]):
            raise RequestError(403, "The token has already been used.")

    def has_usable_token(self, request: JoinRequest) -> bool:
        """Return whether the local state has the request's token, and it is not used up."""
        token = self.state().tokens.rows.get(hash_secret(request.secret))
        return token is not None and token.used is None

    async def check_token(self, command: AdmitMember) -> Refused | None:
        """Reject a bad token without writing a log entry. Raises `ReplicaError`."""
        # The token may be in an entry that is not applied yet. If so, defer to the state machine.
        if command.token not in self.state().tokens.rows and (
            self.barrier is None or await self.barrier() > self.state().index
        ):
            return None
        token = self.state().tokens.rows.get(command.token)
        if token is None:
            return Refused("The token is unknown, has expired or was revoked.")
        if self.issuer.now().timestamp() * 1000 >= token.expires_at_ms:
            return Refused("The token has expired.")
        if token.used is not None and token.used.key != command.key:
            return Refused("The token has already been used.")
        return None

    def _require_signer(self) -> None:
        """Raise `RequestError`, naming the voters that can sign, if this node cannot."""
        try:
            self.issuer.require_signer()
        except RequestError as error:
            others = sorted(set(self.state().members.signers() or ()) - {self.issuer.node})
            known = f" ({', '.join(others)})" if others else ""
            raise RequestError(
                error.status,
                f"{error}. Joining requires a reachable signer{known}; to add one, run "
                "`ringrift operator authority --root FILE` on a voter",
            ) from error


def voter_addresses(state: ClusterState) -> dict[str, tuple[Place, ...]]:
    """Return the advertised addresses of each voter that has any."""
    addresses: dict[str, tuple[Place, ...]] = {}
    for voter in state.voters:
        row = state.members.rows.get(voter)
        if row is not None and row.reach.addresses:
            addresses[voter] = row.reach.addresses
    return addresses


class JoinRateLimiter:
    """A fixed-window limiter that allows `MAX_JOINS_PER_MINUTE` requests per minute."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._window_start, self._count = now(), 0

    def try_acquire(self) -> bool:
        """Count a request and return whether it is within the limit."""
        if self._now() - self._window_start >= 60.0:
            self._window_start, self._count = self._now(), 0
        self._count += 1
        return self._count <= MAX_JOINS_PER_MINUTE


def build_join_route(handler: JoinHandler, now: Callable[[], float]) -> ApiRoute:
    """Build the rate-limited route for clients without a certificate."""
    usable, unusable = JoinRateLimiter(now), JoinRateLimiter(now)
    busy = "too many join requests; try again in a minute"
    in_flight = 0

    async def join(request: Request) -> Response:
        """Exchange a join token and signing request (`JoinRequest`) for a `JoinReply`.

        No client certificate is required. Responds with 403 for an unusable token, 429 when rate
        limited, and 503 if this node cannot sign certificates or commit the admission.
        """
        nonlocal in_flight
        if in_flight >= MAX_CONCURRENT_JOINS:
            raise RequestError(429, busy)
        in_flight += 1
        try:
            body = decode_body(_join_decoder, await request.body(), "join request")
            if not (usable if handler.has_usable_token(body) else unusable).try_acquire():
                raise RequestError(429, busy)
            return json_response(await handler.admit(body))
        finally:
            in_flight -= 1

    size_limit = Middleware(RequestGuard, max_body_bytes=MAX_JOIN_BYTES, local=False)
    return ApiRoute("POST", JOIN_PATH, join, Access.PEER, middleware=[size_limit])


_renew_decoder = json_decoder(RenewRequest)
credentials_log: structlog.stdlib.BoundLogger = structlog.get_logger("credentials")


def build_renew_route(signing: CertificateIssuer, state: Callable[[], ClusterState]) -> ApiRoute:
    """Build the renewal route. It must run behind `AccessControl`, which requires a subject."""

    async def renew(request: Request) -> Response:
        """Renew the caller's certificate. Takes a `RenewRequest` and returns a `RenewReply`.

        Responds with 403 if the signing request uses another key, and 503 if this node cannot sign
        certificates.
        """
        body = decode_body(_renew_decoder, await request.body(), "renewal request")
        subject: certificates.Subject = request.state.subject
        rejection = check_membership(state(), subject)
        if rejection is not None:
            raise RequestError(403, rejection)
        signing.require_signer()
        key = read_csr_key(body.request)
        if certificates.fingerprint(key) != subject.fingerprint:
            raise RequestError(403, f"the request is not signed with the key of {subject.node}")
        chain = signing.issue_chain(subject.node, key, state().members.rows[subject.node].role)
        credentials_log.info("member certificate renewed", member=subject.node)
        return json_response(RenewReply(chain, voter_addresses(state())))

    return ApiRoute("POST", RENEW_PATH, renew, Access.PEER)
