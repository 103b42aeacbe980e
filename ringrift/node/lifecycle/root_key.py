"""Issue certificates with the cluster's root key, which operators keep offline."""

import datetime as dt
import errno
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.paths import find_config_directory
from ringrift.base.writing import create_directory, write_private_file
from ringrift.node.lifecycle.recovery import (
    RecoveryError,
    require_identity,
)
from ringrift.node.net import credentials as own
from ringrift.settings.directory import NodePaths
from ringrift.wire import certificates

FINGERPRINT_CHARS = 12


def read_root(pem: bytes) -> certificates.Authority:
    """Parse the root key file written by `ringrift init`. Raises `CertificateError`."""
    root = certificates.Authority(
        certificates.read_key(pem), certificates.read_certificates(pem)[0]
    )
    if root.key.public_key() != root.certificate.public_key():
        raise certificates.CertificateError(
            "The key and the certificate in the root file do not match."
        )
    return root


def encode_root(root: certificates.Authority) -> bytes:
    """Return the contents of a root key file."""
    return certificates.encode_certificates(root.certificate) + certificates.encode_key(root.key)


def get_default_root_path(fingerprint: str) -> Path:
    """Return where a root key is written by default. Raises `OSError` without a home directory."""
    try:
        return find_config_directory() / f"root-{fingerprint[:FINGERPRINT_CHARS]}.pem"
    except RuntimeError as error:
        raise OSError(errno.ENOENT, "the home directory is unknown", "~/.config") from error


def find_default_root(fingerprints: Iterable[str]) -> certificates.Authority | None:
    """Return the root key with one of these fingerprints, if it is in its default place."""
    for fingerprint in sorted(fingerprints):
        with suppress(OSError, certificates.CertificateError):
            root = read_root(read_bounded(get_default_root_path(fingerprint), MIB))
            if certificates.root_fingerprint(root.certificate) == fingerprint:
                return root
    return None


def read_root_location(paths: NodePaths) -> Path:
    """Return where the root key was written. Raises `OSError`."""
    return Path(os.fsdecode(read_bounded(paths.root_location, MIB).partition(b"\n")[2]))


def record_root_location(paths: NodePaths, path: Path, pem: bytes) -> None:
    """Record where the root key `pem` is written, and the fingerprint of its certificate."""
    fingerprint = certificates.root_fingerprint(read_root(pem).certificate)
    create_directory(paths.tls, 0o700)
    write_private_file(paths.root_location, f"{fingerprint}\n".encode() + bytes(path.absolute()))


def find_root_key(paths: NodePaths, only_at: Path | None = None) -> certificates.Authority | None:
    """Return the root key if it is still where it was recorded, and that is `only_at` if given."""
    # Operators are told to move the file, and another cluster's key may have taken its name.
    with suppress(OSError, certificates.CertificateError):
        fingerprint, _, location = read_bounded(paths.root_location, MIB).partition(b"\n")
        path = Path(os.fsdecode(location))
        root = read_root(read_bounded(path, MIB))
        is_same = certificates.root_fingerprint(root.certificate).encode() == fingerprint
        if is_same and (only_at is None or only_at.samefile(path)):
            return root
    return None


def renew_expired_certificate(
    paths: NodePaths, root: certificates.Authority, now: dt.datetime
) -> bool:
    """Reissue an expired certificate with the root key, and return whether that was necessary.

    This is the last resort when no voter has a valid signing certificate. Raises `PathError`,
    `CertificateError` or `RecoveryError`.
    """
    identity = require_identity(paths)
    credentials = own.read(paths.tls)
    if credentials is None or root.certificate != credentials.root:
        return False  # `authorize_signer` reports the error
    if all(certificates.is_valid_at(certificate, now) for certificate in credentials.chain):
        return False
    signer = certificates.create_signer(root, identity.node_id, now)
    new = certificates.issue_certificate(
        signer,
        identity.node_id,
        credentials.key.public_key(),
        now,
        server_auth=certificates.is_node_certificate(credentials.chain[0]),
    )
    write_private_file(
        paths.tls / own.CHAIN, certificates.encode_certificates(new, signer.certificate)
    )
    return True


def authorize_signer(
    paths: NodePaths, root: certificates.Authority, now: dt.datetime
) -> tuple[bool, dt.datetime]:
    """Issue a signing certificate to a running or stopped voter.

    An existing certificate is kept if a third of its lifetime remains. Raises `PathError`,
    `CertificateError` or `RecoveryError`.

    Returns:
        Whether a certificate was issued, and when the signing certificate expires.
    """
    identity = require_identity(paths)
    credentials = own.read(paths.tls)
    if credentials is None:
        raise RecoveryError(f"The node in {paths.data} is standalone and cannot admit other nodes.")
    if not identity.votes:
        raise RecoveryError(f"{identity.node_id} is not a voter. Only voters can admit members.")
    if root.certificate != credentials.root:
        raise RecoveryError("The root key belongs to another cluster.")
    if credentials.signer is not None and not certificates.is_renewal_urgent(
        credentials.signer.certificate, now
    ):
        return False, credentials.signer.certificate.not_valid_after_utc
    signer = certificates.create_signer(root, identity.node_id, now)
    own.write_signer(paths.tls, signer)
    return True, signer.certificate.not_valid_after_utc
