"""A stand-in for the cluster that `ringrift join` contacts."""

import datetime as dt

from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import credentials
from ringrift.wire import certificates
from ringrift.wire.join import JoinReply, Place, Token, write_token

VOTER = Place("127.0.0.1", 8775)


class FakeCluster:
    """Raises the queued `failures`, then issues real certificates."""

    def __init__(self) -> None:
        now = dt.datetime.now(dt.UTC)
        own, _ = credentials.create_cluster_credentials("first", now)
        self.signing = credentials.CertificateIssuer("first", lambda: own, lambda: now, ClockSkew())
        self.token = Token(
            "ab" * 16, (VOTER,), certificates.encode_certificates(own.root).decode(), bytes(32)
        )
        self.text = write_token(self.token)
        self.role, self.failures, self.requests = "node", [], 0

    def admit(self, token, request, proxy) -> JoinReply:
        self.requests += 1
        if self.failures:
            raise self.failures.pop(0)
        chain = self.signing.issue_chain(
            "new", credentials.read_csr_key(request.request), self.role
        )
        return JoinReply("new", self.role, token.incarnation, "lan", chain, {"first": (VOTER,)})
