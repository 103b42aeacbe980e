"""A certificate authority for tests that use TLS."""

import datetime as dt

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from ringrift.node.net.credentials import Credentials
from ringrift.node.net.tls import TlsContexts
from ringrift.wire import certificates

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


def remove_server_name(
    certificate: x509.Certificate, signer: certificates.Authority
) -> x509.Certificate:
    """Return the certificate that an earlier release would have issued."""
    builder = x509.CertificateBuilder(
        issuer_name=certificate.issuer,
        subject_name=certificate.subject,
        public_key=certificate.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=certificate.not_valid_before_utc.replace(tzinfo=None),
        not_valid_after=certificate.not_valid_after_utc.replace(tzinfo=None),
    )
    for extension in certificate.extensions:
        value = extension.value
        if isinstance(value, x509.SubjectAlternativeName):
            value = x509.SubjectAlternativeName(n for n in value if not isinstance(n, x509.DNSName))
        builder = builder.add_extension(value, extension.critical)
    return builder.sign(signer.key, hashes.SHA256())
