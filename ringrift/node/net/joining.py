"""Lets newcomers in by a token, and renews members' certificates, at the peers' port.

`POST /join` is all that is done for who has no certificate. The token's hash is used up by the very
command that admits the key, so a token lets one key in; the same key may ask again, and gets
another certificate.

`POST /renew`: the certificate that is shown says who asks, the signing request proves the same key
once more. So nobody becomes anybody by it, and a key that was let in stays the member's.
"""

import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ringrift.node.net import certificates
from ringrift.node.net.access import (
    JOIN,
    RENEW,
    Guard,
    RequestError,
    decoded,
    json_response,
    turned_away,
)
from ringrift.node.net.credentials import Signing, key_in
from ringrift.node.raft.replica import Proposed, ReplicaError
from ringrift.node.state.commands import AdmitMember, Command
from ringrift.node.state.results import Refused
from ringrift.node.state.state import ClusterState
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import (
    MAX_JOIN_BYTES,
    JoinReply,
    JoinRequest,
    Place,
    RenewReply,
    RenewRequest,
)

MOST_AT_ONCE = 4
MOST_A_MINUTE = 60
"""Attempts that are looked at; guessing 32 random bytes is hopeless, but each costs a signature."""

_join_decoder = json_decoder(JoinRequest)
log: structlog.stdlib.BoundLogger = structlog.get_logger("join")


@dataclass(frozen=True, slots=True)
class JoinHandler:
    """What is needed to let somebody in: the right to sign, the cluster, its state."""

    signing: Signing
    incarnation: str
    state: Callable[[], ClusterState]
    propose: Callable[[Command], Awaitable[Proposed]]

    async def admit(self, wish: JoinRequest) -> JoinReply:
        """Let a newcomer in; raises RequestError with the status and a sentence."""
        self._require_signer()
        key = key_in(wish.request)
        seen = certificates.fingerprint(key)
        member = f"{wish.name}-{seen[:6]}"
        secret = hashlib.sha256(bytes.fromhex(wish.secret)).hexdigest()
        me = self.signing.node
        command = AdmitMember(by=me, token=secret, member=member, name=wish.name, key=seen)
        try:
            result = (await self.propose(command)).result
        except ReplicaError as error:
            raise RequestError(503, f"the cluster cannot commit the admission: {error}") from error
        if isinstance(result, Refused):
            log.warning("a newcomer was refused", name=wish.name, reason=result.reason)
            raise RequestError(403, result.reason)
        state = self.state()
        role, timing = state.members.rows[member].role, state.charter.agreed.timing
        chain = self.signing.chain(member, key, role)
        log.info("a newcomer was let in", member=member, role=role)
        return JoinReply(member, role, self.incarnation, timing, chain, places_of(state))

    def _require_signer(self) -> None:
        """Raise `RequestError`, naming the voters that can sign, if this node cannot."""
        try:
            self.signing.require()
        except RequestError as error:
            others = sorted(set(self.state().members.signers() or ()) - {self.signing.node})
            known = f" ({', '.join(others)})" if others else ""
            raise RequestError(
                error.status,
                f"{error}. Joining requires a reachable signer{known}; to add one, run "
                "`ringrift operator authority --root FILE` on a voter",
            ) from error


def places_of(state: ClusterState) -> dict[str, tuple[Place, ...]]:
    """Where the voters accept streams, as far as they have said."""
    places: dict[str, tuple[Place, ...]] = {}
    for voter in state.voters:
        row = state.members.rows.get(voter)
        if row is not None and row.reach.addresses:
            places[voter] = row.reach.addresses
    return places


class Rate:
    """At most so many a minute, by the clock that is handed in."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._since, self._count = now(), 0

    def allows(self) -> bool:
        """Whether one more is within the rate; counts it."""
        if self._now() - self._since >= 60.0:
            self._since, self._count = self._now(), 0
        self._count += 1
        return self._count <= MOST_A_MINUTE


def join_route(handler: JoinHandler, now: Callable[[], float]) -> Route:
    """Where those without a certificate ask."""
    rate = Rate(now)
    at_work = 0

    async def join(request: Request) -> Response:
        nonlocal at_work
        if at_work >= MOST_AT_ONCE or not rate.allows():
            raise RequestError(429, "too many join requests; try again in a minute")
        at_work += 1
        try:
            wish = decoded(_join_decoder, await request.body(), "join request")
            return json_response(await handler.admit(wish))
        finally:
            at_work -= 1

    short = Middleware(Guard, max_body_bytes=MAX_JOIN_BYTES, local=False)
    return Route(JOIN, join, methods=["POST"], middleware=[short])


_renew_decoder = json_decoder(RenewRequest)
credentials_log: structlog.stdlib.BoundLogger = structlog.get_logger("credentials")


def renew_route(signing: Signing, state: Callable[[], ClusterState]) -> Route:
    """Where members ask; behind `Admittance`, so that there is a subject."""

    async def renew(request: Request) -> Response:
        wish = decoded(_renew_decoder, await request.body(), "renewal")
        subject: certificates.Subject = request.state.subject
        away = turned_away(state(), subject)
        if away is not None:
            raise RequestError(403, away)
        signing.require()
        key = key_in(wish.request)
        if certificates.fingerprint(key) != subject.fingerprint:
            raise RequestError(403, f"the request is not signed with the key of {subject.node}")
        chain = signing.chain(subject.node, key, state().members.rows[subject.node].role)
        credentials_log.info("a certificate was renewed", member=subject.node)
        return json_response(RenewReply(chain))

    return Route(RENEW, renew, methods=["POST"])
