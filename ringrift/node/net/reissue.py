"""Replace a member's expired certificate, for the same ID and key.

TLS rejects an expired certificate, so the member connects without one and sends it in the body of
`POST /reissue`. The result is useless without the member's private key. A current voter needs
nothing else, because no token can be created without a quorum. Other members need a join token.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass

import structlog
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response

from ringrift.cluster.state.members import Member
from ringrift.node.net.access import REISSUE_PATH, Access, ApiRoute, check_membership
from ringrift.node.net.credentials import TOKEN_REQUIRED, read_csr_key
from ringrift.node.net.joining import JoinHandler, voter_addresses
from ringrift.node.raft.replica import ReplicaError
from ringrift.wire import certificates
from ringrift.wire.certificates import Subject
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, RequestGuard, decode_body, json_response
from ringrift.wire.join import MAX_JOIN_BYTES, ReissueRequest, RenewReply, hash_secret

log: structlog.stdlib.BoundLogger = structlog.get_logger("credentials")


@dataclass(frozen=True, slots=True)
class ReissueHandler:
    """Handles the requests of members whose certificate has expired.

    Attributes:
        joining: The issuer, the state and the token check, which are shared with joins.
        voters: Returns the voters in the Raft log. Until a restarted cluster has a leader, the
            state is only as recent as the last snapshot, and may be empty.
        on_expired: Receives the ID of each member that presents an expired certificate.
    """

    joining: JoinHandler
    voters: Callable[[], Collection[str]]
    on_expired: Callable[[str], None]

    async def reissue(self, request: ReissueRequest) -> RenewReply:
        """Issue a new certificate. Raises `RequestError`."""
        issuer = self.joining.issuer
        key = read_csr_key(request.request)
        subject = self._authenticate(request.chain, key)
        self.on_expired(subject.node)
        if subject.node in self.voters():  # A member cannot be revoked while it votes.
            reply = RenewReply(issuer.issue_chain(subject.node, key, "voter"))
        elif request.secret is None:
            raise RequestError(
                TOKEN_REQUIRED, f"{subject.node} is not a voter, so it needs a join token"
            )
        else:
            issuer.require_signer()  # Otherwise the token would be used up in vain.
            try:
                await self.joining.redeem_token(
                    self._require_member(subject), hash_secret(request.secret)
                )
            except ReplicaError as error:
                raise RequestError(503, f"the cluster cannot check the token: {error}") from error
            # The commit has brought the state up to date, including any revocation.
            chain = issuer.issue_chain(subject.node, key, self._require_member(subject).role)
            reply = RenewReply(chain, voter_addresses(self.joining.state()))
        log.info("expired certificate replaced", member=subject.node)
        return reply

    def _authenticate(self, pem: str, key: certificates.PublicKey) -> Subject:
        issuer = self.joining.issuer
        try:
            chain = certificates.read_certificates(pem.encode())
            subject = certificates.verify_chain(chain, issuer.credentials().root)
        except certificates.CertificateError as error:
            raise RequestError(400, f"Invalid request: {error}") from error
        if certificates.fingerprint(key) != subject.fingerprint:
            raise RequestError(403, f"the request is not signed with the key of {subject.node}")
        if not certificates.has_expired(chain[0], issuer.now()):
            raise RequestError(
                409, f"the certificate is still valid on {issuer.node}; synchronize the clocks"
            )
        if subject.node in self.joining.state().members.rows:
            self._require_member(subject)
        # Without a record, only the intermediate vouches for the key. An expired one may be stolen.
        elif subject.node not in self.voters() or certificates.has_expired(chain[1], issuer.now()):
            raise RequestError(
                503,
                f"{issuer.node} has no record of {subject.node}. If the cluster has a leader, join "
                "with an empty data directory",
            )
        return subject

    def _require_member(self, subject: Subject) -> Member:
        state = self.joining.state()
        if (rejection := check_membership(state, subject)) is not None:
            raise RequestError(403, rejection)
        return state.members.rows[subject.node]


def build_reissue_route(handler: ReissueHandler) -> ApiRoute:
    """Build the route. It needs no rate limit, because only a member's request reaches Raft."""

    async def reissue(request: Request) -> Response:
        body = decode_body(json_decoder(ReissueRequest), await request.body(), "reissue request")
        return json_response(await handler.reissue(body))

    size_limit = Middleware(RequestGuard, max_body_bytes=MAX_JOIN_BYTES, local=False)
    return ApiRoute("POST", REISSUE_PATH, reissue, Access.PEER, middleware=[size_limit])
