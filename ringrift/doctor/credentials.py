"""Check the certificates and private keys in this machine's data directory."""

import datetime as dt
import shlex
import stat
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.format import format_duration, plural
from ringrift.client import NODE_SCHEME
from ringrift.doctor.check import (
    Finding,
    failed,
    not_applicable,
    ok,
    warning,
)
from ringrift.doctor.context import Context
from ringrift.doctor.permissions import plan_chmod
from ringrift.settings.directory import PathError, read_identity

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

RENEWAL_OVERDUE_S = 9 * 86_400.0
"""Remaining lifetime that warrants a warning. Releases up to 0.3.0 renew with ten days left."""
SIGNER_WARNING_S = 60 * 86_400.0
GROUP_AND_OTHERS = stat.S_IRWXG | stat.S_IRWXO
AUTHORITY_COMMAND = ("operator", "authority", "--root", "ringrift-root.pem")


class InvalidCredentialsError(Exception):
    """A certificate or key is unreadable, or does not belong with the others."""


def check_credentials(context: Context) -> Finding:
    """Check the chain, key and validity period of the member and signing certificates."""
    if isinstance(context.url, str):
        return not_applicable("plain HTTP uses no credentials")
    context.require_cluster()
    tls = context.paths.tls
    now = dt.datetime.now(dt.UTC)
    try:
        root = _read_certificates(tls / "root.pem")[0]
        chain = _read_verified_chain(tls / "node.pem", tls / "node.key", root)
        member = _read_member_id(chain[0], context)
    except InvalidCredentialsError as error:
        fix = (
            f"restore {tls} from a backup, or join with a new token and a new data directory: "
            "ringrift join TOKEN --data NEW_DIR"
        )
        return failed(f"unusable in {tls}", cause=str(error), fix=fix)
    finding = _check_validity(context, member, [*chain, root], now)
    if finding.state == "failed" or not (tls / "signer.pem").exists():
        return finding
    return _check_signer(context, root, now) or finding


def _check_validity(
    context: Context, member: str, chain: list[Certificate], now: dt.datetime
) -> Finding:
    begin = max(certificate.not_valid_before_utc for certificate in chain)
    end = min(certificate.not_valid_after_utc for certificate in chain)
    if now < begin:
        return failed(
            f"the certificate of {member} is not valid until {begin:%Y-%m-%d %H:%M} UTC",
            cause=f"this machine's clock reads {now:%Y-%m-%d %H:%M} UTC",
            fix="correct the clock of this machine or of the signer: sudo timedatectl set-ntp true",
        )
    is_user = context.holds_user_credentials
    if now >= end:
        data = shlex.quote(str(context.data))
        rejoin = f"renew it with a new token: ringrift join TOKEN --data {data}"
        authority = shlex.join(["ringrift", *AUTHORITY_COMMAND, "--data", str(context.data)])
        return failed(
            f"the certificate of {member} expired on {end:%Y-%m-%d}",
            cause=f"nodes reject it; this machine's clock reads {now:%Y-%m-%d}",
            fix=rejoin
            if is_user
            else f"{rejoin}. A running voter needs no token; if no signer is left, run {authority}",
        )
    left_s = (end - now).total_seconds()
    value = f"the certificate of {member} is valid for {format_duration(left_s)}"
    if left_s >= RENEWAL_OVERDUE_S:
        return ok(value)
    if is_user:
        fix = f"any remote command renews it: {context.format_command('status')}"
    elif context.status is None:
        fix = f"start the node, which renews it: {context.format_command('node')}"
    else:
        fix = "start a voter that can sign certificates, and check that this node can reach it"
    return warning(value, cause="its renewal is overdue", fix=fix)


def _check_signer(context: Context, root: Certificate, now: dt.datetime) -> Finding | None:
    """Return a finding if this voter's signing certificate needs attention."""
    certificate = context.paths.tls / "signer.pem"
    key = context.paths.tls / "signer.key"
    authority = shlex.join(["ringrift", *AUTHORITY_COMMAND, "--data", str(context.data)])
    fix = f"issue a new signing certificate with the cluster's root key, then restart: {authority}"
    try:
        end = _read_verified_chain(certificate, key, root)[0].not_valid_after_utc
    except InvalidCredentialsError as error:
        fix = f"move signer.pem and signer.key out of {context.paths.tls}, and {fix}"
        return failed("the signing certificate is unusable", cause=str(error), fix=fix)
    if now >= end:
        value = f"the signing certificate expired on {end:%Y-%m-%d}"
        return failed(value, cause="this voter cannot sign certificates", fix=fix)
    if (left_s := (end - now).total_seconds()) < SIGNER_WARNING_S:
        value = f"the signing certificate expires in {format_duration(left_s)}"
        return warning(value, cause="it is not renewed automatically", fix=fix)
    return None


def _read_file(path: Path) -> bytes:
    try:
        return read_bounded(path, MIB)
    except OSError as error:
        raise InvalidCredentialsError(f"cannot read {path}: {error.strerror or error}") from error


def _read_certificates(path: Path) -> list[Certificate]:
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificates(_read_file(path))
    except ValueError as error:
        raise InvalidCredentialsError(f"{path} is not a PEM certificate") from error


def _read_verified_chain(path: Path, key_path: Path, root: Certificate) -> list[Certificate]:
    """Read a certificate chain, and verify its signatures and its private key."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    chain = _read_certificates(path)
    try:
        key = load_pem_private_key(_read_file(key_path), password=None)
    except (ValueError, TypeError) as error:
        raise InvalidCredentialsError(f"{key_path} is not an unencrypted PEM key") from error
    if key.public_key() != chain[0].public_key():
        raise InvalidCredentialsError(f"{key_path.name} does not match {path.name}")
    try:
        for certificate, issuer in zip(chain, [*chain[1:], root], strict=True):
            certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature) as error:
        raise InvalidCredentialsError(
            f"the chain in {path.name} does not lead to root.pem"
        ) from error
    return chain


def _read_member_ids(certificate: Certificate) -> list[str]:
    """Return the member IDs in a certificate. A valid certificate has exactly one."""
    from cryptography import x509

    with suppress(x509.ExtensionNotFound):
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
        return [uri.removeprefix(NODE_SCHEME) for uri in uris if uri.startswith(NODE_SCHEME)]
    return []


def _read_member_id(certificate: Certificate, context: Context) -> str:
    """Return the certificate's member ID, which must match the directory's identity."""
    ids = _read_member_ids(certificate)
    if not ids:
        raise InvalidCredentialsError("node.pem has no member ID")
    try:
        identity = read_identity(context.paths)
    except (OSError, PathError) as error:
        raise InvalidCredentialsError(str(error)) from error
    if identity is not None and identity.node_id != ids[0]:
        raise InvalidCredentialsError(f"node.pem belongs to {ids[0]}, not to {identity.node_id}")
    return ids[0]


def check_key_permissions(context: Context) -> Finding:
    """Check that only their owner can access the private keys."""
    if isinstance(context.url, str):
        return not_applicable("plain HTTP uses no credentials")
    context.require_cluster()
    modes: dict[Path, int] = {}
    for path in (context.paths.tls / "node.key", context.paths.tls / "signer.key"):
        with suppress(OSError):  # The credentials check reports a missing key.
            modes[path] = stat.S_IMODE(path.stat().st_mode)
    if not modes:
        return not_applicable(f"{context.paths.tls} holds no private keys")
    exposed = [path for path, mode in modes.items() if mode & GROUP_AND_OTHERS]
    if not exposed:
        return ok(f"{plural(len(modes), 'private key')}, accessible only to the owner")
    return warning(
        ", ".join(f"{path.name} has mode {modes[path]:04o}" for path in exposed),
        cause="a user who can read a private key can act as this member",
        fix=shlex.join(["chmod", "go-rwx", *map(str, exposed)]),
        repair=plan_chmod(exposed, GROUP_AND_OTHERS),
    )
