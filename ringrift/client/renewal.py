"""Renew the certificate in a member's data directory, before or after it expires."""

import datetime as dt
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec
from cryptography import x509

from ringrift.base.format import plural
from ringrift.base.writing import PRIVATE, write_private_file
from ringrift.client.addresses import Remote, peer_url
from ringrift.client.enrollment import post_with_failover
from ringrift.client.errors import ClientError, CredentialsError
from ringrift.client.known_nodes import list_fallback_urls, save_voters
from ringrift.wire import certificates
from ringrift.wire.join import ReissueRequest, RenewReply, RenewRequest, Token
from ringrift.wire.proxy import Proxy

EXPIRY_WARNING_DAYS: Final = 5
RETRY_INTERVAL_S: Final = 3_600.0
"""Time between attempts that are not urgent, so that a signer's outage delays few commands."""
ATTEMPT_FILE: Final = "renewal-attempt"
_CHAIN: Final = "tls/node.pem"


def read_certificate(data: Path) -> x509.Certificate:
    """Return a member's certificate. Raises `OSError` or `CertificateError`."""
    return certificates.read_certificates((data / _CHAIN).read_bytes())[0]


def renew_if_due(remote: Remote, warn: Callable[[str], None], *, eager: bool = True) -> None:
    """Renew the client certificate if it is a day old.

    Args:
        remote: The first node to try, and the credentials.
        warn: Receives a failure during the certificate's last `EXPIRY_WARNING_DAYS` days.
        eager: Repeat an urgent renewal even if the last attempt was recent.

    Raises:
        CredentialsError: The certificate has already expired.
    """
    now = dt.datetime.now(dt.UTC)
    try:
        certificate = read_certificate(remote.data)
    except OSError, certificates.CertificateError:
        return  # The client reports unusable credentials when it connects.
    if certificates.has_expired(certificate, now):
        raise CredentialsError(
            f"The certificate in {remote.tls} expired on "
            f"{certificate.not_valid_after_utc:%Y-%m-%d}. Create a new token for its role with "
            "`ringrift token create --role ROLE` on a voter, then run "
            f"`ringrift join TOKEN --data {shlex.quote(str(remote.data))}`."
        )
    if not certificates.is_renewal_due(certificate, now):
        return
    try:
        is_forced = eager and certificates.is_renewal_urgent(certificate, now)
        if _begin_attempt(remote, now) or is_forced:
            urls = [remote.url, *list_fallback_urls(remote.data)]
            body = msgspec.json.encode(RenewRequest(_create_csr(remote.data)))
            reply = post_with_failover(
                remote.context(), urls, "/renew", body, RenewReply, remote.proxy
            )
            _install(remote.data, reply)
    except (ClientError, certificates.CertificateError, OSError) as error:
        days = (certificate.not_valid_after_utc - now).days
        if days < EXPIRY_WARNING_DAYS:
            remaining = plural(days, "day")
            warn(f"the certificate expires in {remaining} and could not be renewed: {error}")


def replace_if_expired(data: Path, token: Token, proxy: Proxy | None) -> bool:
    """Replace an expired certificate with the help of a join token. Return whether it had expired.

    Raises:
        ClientError: No voter issued a certificate.
        CertificateError: The credentials are damaged.
        OSError: The credentials cannot be read or written.
    """
    if not certificates.has_expired(read_certificate(data), dt.datetime.now(dt.UTC)):
        return False
    chain = certificates.read_certificates((data / _CHAIN).read_bytes())
    pem = certificates.encode_certificates(*chain).decode()
    body = msgspec.json.encode(ReissueRequest(pem, _create_csr(data), token.secret.hex()))
    urls = [*map(peer_url, token.places), *list_fallback_urls(data)]
    context = certificates.create_anonymous_context(_read_root(data))
    reply = post_with_failover(context, urls, "/reissue", body, RenewReply, proxy, is_secret=True)
    _install(data, reply)
    return True


def _begin_attempt(remote: Remote, now: dt.datetime) -> bool:
    """Record an attempt to renew. Return False if the last attempt was too recent."""
    marker = remote.tls / ATTEMPT_FILE
    if marker.exists() and abs(now.timestamp() - marker.stat().st_mtime) < RETRY_INTERVAL_S:
        return False
    marker.touch(PRIVATE)
    return True


def _read_root(data: Path) -> x509.Certificate:
    return certificates.read_root((data / "tls/root.pem").read_bytes())


def _create_csr(data: Path) -> str:
    key = certificates.read_key((data / "tls/node.key").read_bytes())
    member = certificates.read_subject(read_certificate(data)).node
    return certificates.create_csr(key, member).decode()


def _install(data: Path, reply: RenewReply) -> None:
    subject = certificates.read_subject(read_certificate(data))
    chain = certificates.read_renewed_chain(reply.chain.encode(), subject, _read_root(data))
    write_private_file(data / _CHAIN, certificates.encode_certificates(*chain))
    if reply.voters:
        save_voters(data, reply.voters)
