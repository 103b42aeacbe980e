"""A certificate authority for tests that use TLS."""

import datetime as dt

from ringrift.node.net import certificates
from ringrift.node.net.credentials import Credentials
from ringrift.node.net.tls import TlsContexts

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


class Certificates:
    """Issues TLS contexts for nodes and records their subjects in `known`."""

    def __init__(self) -> None:
        self.root = certificates.create_root(NOW)
        self.signer = certificates.create_signer(self.root, "v", NOW)
        self.known: set[certificates.Subject] = set()

    def contexts(self, node: str, now: dt.datetime = NOW) -> TlsContexts:
        key = certificates.generate_key()
        certificate = certificates.issue_certificate(self.signer, node, key.public_key(), now)
        self.known.add(certificates.read_subject(certificate))
        chain = [certificate, self.signer.certificate]
        return Credentials(self.root.certificate, key, chain).create_tls_contexts()
