"""Renew an operator's or viewer's client certificate."""

import datetime as dt
from typing import Final

from ringrift.base.format import plural
from ringrift.base.writing import PRIVATE, write_private_file
from ringrift.client import ClientError, CredentialsError, Remote, request_renewal
from ringrift.connection import Warn
from ringrift.wire import certificates

EXPIRY_WARNING_DAYS: Final = 5
MAX_RENEWAL_ADDRESSES: Final = 8
"""Limits the time that a command spends on renewal while the voters are unreachable."""
RETRY_INTERVAL_S: Final = 3_600.0
"""Time between attempts that are not urgent, so that a signer's outage delays few commands."""
ATTEMPT_FILE: Final = "renewal-attempt"


def renew_if_due(remote: Remote, warn: Warn) -> None:
    """Renew the client certificate if it is a day old.

    If renewal fails, the current certificate stays in use, with a warning during its last
    `EXPIRY_WARNING_DAYS` days.

    Raises:
        CredentialsError: The certificate has already expired.
    """
    now = dt.datetime.now(dt.UTC)
    try:
        certificate = certificates.read_certificates((remote.tls / "node.pem").read_bytes())[0]
    except (OSError, certificates.CertificateError):
        return  # The client reports unusable credentials when it connects.
    if now >= certificate.not_valid_after_utc:
        raise CredentialsError(
            f"The certificate in {remote.tls} expired on "
            f"{certificate.not_valid_after_utc:%Y-%m-%d}. "
            "Join again with a new token and a new --data directory."
        )
    if not certificates.is_renewal_due(certificate, now):
        return
    if certificates.is_renewal_urgent(certificate, now) or _begin_attempt(remote, now):
        failure = _renew_certificate(remote)
        days = (certificate.not_valid_after_utc - now).days
        if failure and days < EXPIRY_WARNING_DAYS:
            remaining = plural(days, "day")
            warn(f"the certificate expires in {remaining} and could not be renewed: {failure}")


def _begin_attempt(remote: Remote, now: dt.datetime) -> bool:
    """Record an attempt to renew. Return False if the last attempt was too recent."""
    marker = remote.tls / ATTEMPT_FILE
    try:
        if marker.exists() and abs(now.timestamp() - marker.stat().st_mtime) < RETRY_INTERVAL_S:
            return False
        marker.touch(PRIVATE)
    except OSError:
        return False  # The certificate could not be saved either. An urgent attempt reports that.
    return True


def _renew_certificate(remote: Remote) -> str:
    """Renew the client certificate. Return an error message, or an empty string on success."""
    from ringrift.node.lifecycle.create import load_seeds
    from ringrift.node.net import credentials as own
    from ringrift.node.runtime.directory import NodePaths, PathError
    from ringrift.wire.join import RenewRequest

    try:
        current = own.read(remote.tls)
        assert current is not None
        voters = load_seeds(NodePaths(remote.data)).values()
        endpoints = [endpoint for known in voters for endpoint in known][:MAX_RENEWAL_ADDRESSES]
        request = certificates.create_csr(current.key, current.subject.node).decode()
        reply = request_renewal(remote, endpoints, RenewRequest(request))
        new = current.with_chain(reply.chain.encode())
        write_private_file(remote.tls / own.CHAIN, certificates.encode_certificates(*new.chain))
    except (ClientError, certificates.CertificateError, PathError, OSError) as error:
        return str(error)
    return ""
