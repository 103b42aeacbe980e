"""Issue and parse cluster certificates. All keys are P-256.

    root (offline, path length 1) ──▶ voter's intermediate (path length 0) ──▶ member (30 days)

A member's certificate only binds its ID to its key. Its role and revocation status are in the
member record, which is checked on every request. Callers supply the current time, and keys are
generated from the operating system's random source.
"""

import datetime as dt
import hashlib
import ssl
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

ALPN_PEER = "ringrift/1"
ALPN_HTTP = "http/1.1"
SCHEME = "ringrift:"
_SIGNER_PREFIX = "voter "
SERVER_NAME = "node.ringrift.internal"
"""The DNS name in every node's certificate, for standard TLS clients such as Prometheus.

Addresses change and may be unknown to the signer, so all nodes share a name in a reserved domain.
"""
ROOT_DAYS = 3650
INTERMEDIATE_DAYS = 730
NODE_DAYS = 30
RENEWAL_AGE = dt.timedelta(days=1)
"""The rest of `NODE_DAYS` is how long any member can be off without needing a join token."""
EARLIEST_VALID_TIME = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
"""A time before the first release. An earlier clock reading means that the clock is not set."""
CLOCK_SKEW_ALLOWANCE = dt.timedelta(hours=24)
"""How far certificates are backdated to tolerate clock skew."""

PrivateKey = ec.EllipticCurvePrivateKey
PublicKey = ec.EllipticCurvePublicKey


class CertificateError(ValueError):
    """A certificate, key or signing request is invalid or unusable."""


@dataclass(frozen=True, slots=True)
class Authority:
    """A certificate authority's private key and certificate."""

    key: PrivateKey
    certificate: x509.Certificate


@dataclass(frozen=True, slots=True)
class Subject:
    """The member ID and public key fingerprint in a certificate."""

    node: str
    fingerprint: str


def generate_key() -> PrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def fingerprint(key: PublicKey) -> str:
    """Return the hex SHA-256 of a public key's SubjectPublicKeyInfo."""
    spki = key.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return hashlib.sha256(spki).hexdigest()


def create_root(now: dt.datetime) -> Authority:
    """Create the root authority for a new cluster. The operator stores its key offline.

    Raises:
        CertificateError: The system clock is not set, so the root would already have expired.
    """
    if now < EARLIEST_VALID_TIME:
        raise CertificateError(f"The system clock reads {now:%Y-%m-%d}; set the correct date.")
    key = generate_key()
    name = _build_name("ringrift root")
    builder = _create_builder(name, name, key.public_key(), now, now + dt.timedelta(days=ROOT_DAYS))
    return Authority(key, _add_ca_extensions(builder, 1).sign(key, hashes.SHA256()))


def create_signer(root: Authority, node: str, now: dt.datetime) -> Authority:
    """Create the intermediate authority that a voter uses to sign member certificates."""
    key = generate_key()
    return Authority(key, issue_signer_certificate(root, node, key.public_key(), now))


def issue_signer_certificate(
    root: Authority, node: str, key: PublicKey, now: dt.datetime
) -> x509.Certificate:
    """Issue a voter's intermediate certificate, which cannot sign another intermediate."""
    name = _build_name(_SIGNER_PREFIX + node)
    expires_at = min(
        now + dt.timedelta(days=INTERMEDIATE_DAYS), root.certificate.not_valid_after_utc
    )
    builder = _create_builder(name, root.certificate.subject, key, now, expires_at)
    return _add_ca_extensions(builder, 0).sign(root.key, hashes.SHA256())


def read_signer(pem: bytes, key: PrivateKey, node: str, root: x509.Certificate) -> Authority:
    """Parse a voter's intermediate. Raises `CertificateError` for another key, voter or root."""
    certificate = read_certificates(pem)[0]
    try:
        certificate.verify_directly_issued_by(root)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise CertificateError("The signing certificate was not issued by the root.") from error
    if certificate.public_key() != key.public_key() or read_signer_id(certificate) != node:
        raise CertificateError("The signing certificate has a different ID or key.")
    return Authority(key, certificate)


def issue_certificate(
    signer: Authority, node: str, key: PublicKey, now: dt.datetime, *, server_auth: bool = True
) -> x509.Certificate:
    """Issue a member certificate for 30 days, or until the signer expires if that is sooner.

    Operator and viewer certificates omit `server_auth`. They get neither the server key usage nor
    `SERVER_NAME`, so they cannot impersonate a node.

    Raises:
        CertificateError: The signer has expired.
    """
    signer_cert = signer.certificate
    if now >= signer_cert.not_valid_after_utc:
        raise CertificateError(
            f"The signing certificate expired on {signer_cert.not_valid_after_utc:%Y-%m-%d}; "
            f"the system clock reads {now:%Y-%m-%d}."
        )
    expires_at = min(now + dt.timedelta(days=NODE_DAYS), signer_cert.not_valid_after_utc)
    builder = _create_builder(_build_name(node), signer_cert.subject, key, now, expires_at)
    uses = [ExtendedKeyUsageOID.CLIENT_AUTH]
    names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(SCHEME + node)]
    if server_auth:
        uses.append(ExtendedKeyUsageOID.SERVER_AUTH)
        names.append(x509.DNSName(SERVER_NAME))
    return (
        builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=True)
        .add_extension(x509.SubjectAlternativeName(names), critical=True)
        .sign(signer.key, hashes.SHA256())
    )


def read_subject(certificate: x509.Certificate) -> Subject:
    """Return a certificate's subject. Raises `CertificateError` if it has no member ID."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        uris = extension.value.get_values_for_type(x509.UniformResourceIdentifier)
    except (x509.ExtensionNotFound, ValueError) as error:
        raise CertificateError("The certificate has no node ID.") from error
    key = certificate.public_key()
    if len(uris) != 1 or not uris[0].startswith(SCHEME) or not isinstance(key, PublicKey):
        raise CertificateError("The certificate has no node ID.")
    return Subject(uris[0].removeprefix(SCHEME), fingerprint(key))


def verify_chain(chain: Sequence[x509.Certificate], root: x509.Certificate) -> Subject:
    """Return the subject of a member's certificate and its intermediate, even if they have expired.

    Raises:
        CertificateError: The chain does not lead to `root`.
    """
    try:
        certificate, signer = chain
        certificate.verify_directly_issued_by(signer)
        signer.verify_directly_issued_by(root)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise CertificateError("The certificate was not issued by this cluster.") from error
    return read_subject(certificate)


def read_renewed_chain(
    pem: bytes, subject: Subject, root: x509.Certificate
) -> list[x509.Certificate]:
    """Parse a member's new chain. Raises `CertificateError` for another subject or root."""
    chain = read_certificates(pem)
    if verify_chain(chain, root) != subject:
        raise CertificateError("The new certificate has a different ID or key.")
    return chain


def read_signer_id(certificate: x509.Certificate) -> str:
    """Return the voter that owns an intermediate. Raises `CertificateError` for other kinds."""
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    name = str(names[0].value) if names else ""
    if not _is_authority(certificate) or not name.startswith(_SIGNER_PREFIX):
        raise CertificateError("The certificate is not a voter's signing certificate.")
    return name.removeprefix(_SIGNER_PREFIX)


def is_issued_by_own_signer(certificate: x509.Certificate) -> bool:
    """Return whether a verified certificate proves that its member holds a signing certificate."""
    return certificate.issuer == _build_name(_SIGNER_PREFIX + read_subject(certificate).node)


def is_signer_peer(der: bytes | None) -> bool:
    """Return whether a verified peer's DER certificate proves that it may admit members."""
    try:
        return der is not None and is_issued_by_own_signer(x509.load_der_x509_certificate(der))
    except CertificateError, ValueError:
        return False


def _is_authority(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, x509.DuplicateExtension, ValueError:
        return False


def is_node_certificate(certificate: x509.Certificate) -> bool:
    """Return whether a certificate allows server authentication, which only nodes need."""
    usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    return ExtendedKeyUsageOID.SERVER_AUTH in usage


def lacks_server_name(certificate: x509.Certificate) -> bool:
    """Return whether a node's certificate was issued by a release that omits `SERVER_NAME`."""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    has_name = SERVER_NAME in names.get_values_for_type(x509.DNSName)
    return is_node_certificate(certificate) and not has_name


def read_server_subject(extensions: Mapping[str, Any]) -> Subject | None:
    """Return the server's subject from the extensions of an httpx response."""
    tls = extensions["network_stream"].get_extra_info("ssl_object")
    return None if tls is None else parse_peer_subject(tls.getpeercert(binary_form=True))


def parse_peer_subject(der: bytes | None) -> Subject | None:
    """Return the subject of a peer's DER certificate, or None if it is missing or invalid."""
    if der is None:
        return None
    try:
        return read_subject(x509.load_der_x509_certificate(der))
    except CertificateError, ValueError:
        return None


def parse_peer_expiry(der: bytes | None) -> dt.datetime | None:
    """Return when a peer's DER certificate expires, or None if it is missing or invalid."""
    try:
        return None if der is None else x509.load_der_x509_certificate(der).not_valid_after_utc
    except ValueError:
        return None


def is_valid_at(certificate: x509.Certificate, now: dt.datetime) -> bool:
    """Return whether `now` is within the certificate's validity period."""
    return certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc


def has_expired(certificate: x509.Certificate, now: dt.datetime) -> bool:
    """Return whether a certificate has expired. A member's never outlives its intermediate."""
    return now >= certificate.not_valid_after_utc


def is_renewal_due(certificate: x509.Certificate, now: dt.datetime) -> bool:
    """Return whether a member's certificate is a day old, or needs renewal urgently."""
    issued_at = certificate.not_valid_before_utc + CLOCK_SKEW_ALLOWANCE
    return now >= issued_at + RENEWAL_AGE or is_renewal_urgent(certificate, now)


def is_renewal_urgent(certificate: x509.Certificate, now: dt.datetime) -> bool:
    """Return whether two thirds of a certificate's lifetime have passed.

    Renewal is also urgent if the certificate is not yet valid because the signer's clock was ahead.
    """
    begin, end = (
        certificate.not_valid_before_utc + CLOCK_SKEW_ALLOWANCE,
        certificate.not_valid_after_utc,
    )
    return now >= begin + (end - begin) * 2 / 3 or not is_valid_at(certificate, now)


def root_fingerprint(root: x509.Certificate) -> str:
    """Return the hex SHA-256 of the root certificate that join tokens pin."""
    return root.fingerprint(hashes.SHA256()).hex()


def create_csr(key: PrivateKey, node: str) -> bytes:
    """Create a PEM certificate signing request, which proves possession of `key`."""
    request = x509.CertificateSigningRequestBuilder().subject_name(_build_name(node))
    return request.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def verify_csr(pem: bytes) -> PublicKey:
    """Verify a signing request and return its public key. Raises `CertificateError`."""
    try:
        request = x509.load_pem_x509_csr(pem)
        key = request.public_key()
        is_verified = request.is_signature_valid
    except (ValueError, InvalidSignature) as error:
        raise CertificateError("Cannot parse the signing request.") from error
    if not is_verified or not isinstance(key, PublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CertificateError("The signing request must be self-signed with a P-256 key.")
    return key


def encode_certificates(*certificates: x509.Certificate) -> bytes:
    return b"".join(each.public_bytes(serialization.Encoding.PEM) for each in certificates)


def encode_key(key: PrivateKey) -> bytes:
    """Encode a private key as unencrypted PEM. Store the result only with mode 0600."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def read_key(pem: bytes) -> PrivateKey:
    """Parse a PEM private key. Raises `CertificateError`."""
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError) as error:
        raise CertificateError("Cannot parse the private key.") from error
    if not isinstance(key, PrivateKey):
        raise CertificateError("The private key is not a P-256 key.")
    return key


def read_certificates(pem: bytes) -> list[x509.Certificate]:
    """Parse one or more PEM certificates. Raises `CertificateError`."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise CertificateError("Cannot parse the certificate.") from error


def read_root(pem: bytes) -> x509.Certificate:
    """Parse a PEM root certificate. Raises `CertificateError` for any other certificate."""
    root = read_certificates(pem)[0]
    if root.subject != root.issuer or not _is_authority(root):
        raise CertificateError("The certificate is not a root certificate.")
    return root


def create_tls_context(
    *, server: bool, root: x509.Certificate, chain: bytes, key: bytes, alpn: str = ALPN_PEER
) -> ssl.SSLContext:
    """Create a TLS 1.3 context for connections within a cluster.

    Host names are not verified, so the caller must check the peer with `read_subject`. This
    function does blocking file I/O; call it in a thread.

    Args:
        server: Create a server context. Client certificates are optional, so that new members can
            join.
        root: The only trusted certificate.
        chain: This member's certificate and its intermediate, as PEM.
        key: This member's private key, as PEM.
        alpn: The protocol that a client requests. Servers offer both protocols.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_OPTIONAL if server else ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=encode_certificates(root).decode())
    context.set_alpn_protocols([ALPN_PEER, ALPN_HTTP] if server else [alpn])
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        # The ssl module loads keys only from files, so use a private temporary directory.
        path = Path(directory) / "identity.pem"
        path.touch(mode=0o600)
        path.write_bytes(chain + key)
        context.load_cert_chain(path)
    return context


def create_anonymous_context(root: x509.Certificate) -> ssl.SSLContext:
    """Create a TLS 1.3 client context that verifies the server, but presents no certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.load_verify_locations(cadata=encode_certificates(root).decode())
    return context


def _build_name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _create_builder(
    subject: x509.Name, issuer: x509.Name, key: PublicKey, now: dt.datetime, expires_at: dt.datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW_ALLOWANCE)
        .not_valid_after(expires_at)
    )


def _add_ca_extensions(
    builder: x509.CertificateBuilder, path_length: int
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    constraints = x509.BasicConstraints(ca=True, path_length=path_length)
    return builder.add_extension(constraints, critical=True).add_extension(usage, critical=True)
