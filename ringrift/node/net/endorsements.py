"""Sign a panel's evidence with a voter's credentials, and verify it against the root."""

import datetime as dt
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from ringrift.wire import certificates
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.panels import Evidence
from ringrift.wire.votes import CertificateError

_DOMAIN: Final = b"ringrift promotion endorsement 1\0"
"""The same key signs X.509 certificates, which as DER can never start with these bytes."""
_ALGORITHM: Final = ec.ECDSA(hashes.SHA256())


def _encode_statement(evidence: Evidence, root: str, signed_at: int) -> bytes:
    return _DOMAIN + msgspec.msgpack.encode((root, signed_at, evidence), order="deterministic")


def sign_endorsement(
    evidence: Evidence, signer: certificates.Authority, root: x509.Certificate, now: dt.datetime
) -> Endorsement:
    """Endorse a promotion's evidence. Raises `ValueError` if `signer` is not a voter's."""
    fingerprint = certificates.root_fingerprint(root)
    signed_at = int(now.timestamp())
    return Endorsement(
        voter=certificates.read_signer_id(signer.certificate),
        root=fingerprint,
        signed_at=signed_at,
        signer=signer.certificate.public_bytes(serialization.Encoding.DER),
        signature=signer.key.sign(_encode_statement(evidence, fingerprint, signed_at), _ALGORITHM),
    )


def verify_endorsement(
    evidence: Evidence, endorsement: Endorsement, root: x509.Certificate
) -> None:
    """Raise `CertificateError` unless a signing voter under `root` endorsed this evidence.

    Models outlive signing certificates, so the signer must only have been valid when it signed.
    """
    fingerprint = certificates.root_fingerprint(root)
    if endorsement.root != fingerprint:
        raise CertificateError(
            f"It was endorsed under root {endorsement.root[:16]}, not {fingerprint[:16]}."
        )
    signer = _read_signer(endorsement, root)
    signed_at = dt.datetime.fromtimestamp(endorsement.signed_at, dt.UTC)
    if not certificates.is_valid_at(signer, signed_at):
        raise CertificateError(
            f"The signing certificate of its endorsement was not valid on {signed_at:%Y-%m-%d}."
        )
    key = signer.public_key()
    if not isinstance(key, certificates.PublicKey):
        raise CertificateError("The signing certificate of its endorsement has no P-256 key.")
    statement = _encode_statement(evidence, fingerprint, endorsement.signed_at)
    try:
        key.verify(endorsement.signature, statement, _ALGORITHM)
    except InvalidSignature as error:
        raise CertificateError("Its endorsement does not match its evidence.") from error


def _read_signer(endorsement: Endorsement, root: x509.Certificate) -> x509.Certificate:
    message = "Its endorsement does not have a signing certificate that the root gave that voter."
    try:
        signer = x509.load_der_x509_certificate(endorsement.signer)
        signer.verify_directly_issued_by(root)
        voter = certificates.read_signer_id(signer)
    except (
        ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion
    ) as error:  # fmt: skip
        raise CertificateError(message) from error
    if voter != endorsement.voter:
        raise CertificateError(message)
    return signer
