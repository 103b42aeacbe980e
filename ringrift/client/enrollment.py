"""Join a cluster and renew a certificate, at the first node that can."""

import ssl
from collections.abc import Mapping, Sequence
from typing import Any

import httpx
import msgspec

from ringrift.client.addresses import Remote, peer_url, tls_context
from ringrift.client.errors import CredentialsError, NotRunningError
from ringrift.client.racing import find_reachable
from ringrift.client.responses import decode_response, parse_error_response
from ringrift.client.transport import HEADERS
from ringrift.wire.join import JoinReply, JoinRequest, Place, RenewReply, RenewRequest, Token
from ringrift.wire.proxy import Proxy

_JOIN_TIMEOUT = httpx.Timeout(15.0, connect=3.0)
_RETRYABLE = (408, 429)
_CERTIFICATE_TIME_ERRORS = (9, 10)  # OpenSSL: not yet valid, expired


def request_join(token: Token, request: JoinRequest, proxy: Proxy | None = None) -> JoinReply:
    """Join a cluster, trying each address in the token until a signer responds.

    Args:
        token: The decoded join token.
        request: The join request, including the certificate signing request.
        proxy: The proxy to connect through, if any.

    Returns:
        The new member's ID, role and certificate chain.

    Raises:
        RefusedError: The cluster rejected the request.
        CredentialsError: Every server belongs to another cluster.
        NotRunningError: No voter could handle the request.
    """
    context = tls_context()
    context.load_verify_locations(cadata=token.root)
    urls = [peer_url(place) for place in token.places]
    body = msgspec.json.encode(request)
    return post_with_failover(context, urls, "/join", body, JoinReply, proxy, is_secret=True)


def request_renewal(remote: Remote, places: Sequence[Place], request: RenewRequest) -> RenewReply:
    """Renew a member's certificate.

    Args:
        remote: The first node to try, and the current credentials.
        places: Fallback addresses.
        request: The certificate signing request.

    Returns:
        The new certificate chain.

    Raises:
        ClientError: No node renewed the certificate.
    """
    urls = [remote.url, *map(peer_url, places)]
    return post_with_failover(
        remote.context(), urls, "/renew", msgspec.json.encode(request), RenewReply, remote.proxy
    )


def post_with_failover[T](
    context: ssl.SSLContext,
    urls: Sequence[str],
    path: str,
    body: bytes,
    kind: type[T],
    proxy: Proxy | None,
    *,
    is_secret: bool = False,
) -> T:
    """Post to one reachable node at a time, because a request may use up a token.

    With `is_secret`, only a signer receives the body. Any other member's certificate also passes
    the handshake, even for weeks after its revocation.
    """
    from ringrift.wire.transports import Transport

    urls = list(dict.fromkeys(urls))
    errors: dict[str, Exception] = {}
    with httpx.Client(
        transport=Transport(context, proxy),
        timeout=_JOIN_TIMEOUT,
        headers=HEADERS,
        trust_env=False,
    ) as http:
        while left := [url for url in urls if url not in errors]:
            url = left[0] if len(left) == 1 else find_reachable(left, context, proxy, errors)
            if url is None:
                break
            try:
                checks = {"trace": _require_signer} if is_secret else {}
                response = http.post(f"{url}{path}", content=body, extensions=checks)
            except httpx.TransportError as error:
                errors[url] = error
                continue
            if response.status_code in _RETRYABLE or response.is_server_error:
                errors[url] = parse_error_response(response.status_code, response.content)
                continue
            if response.status_code >= 400:
                raise parse_error_response(response.status_code, response.content)
            return decode_response(response.content, kind)
    if urls and all(_is_foreign_certificate(errors[url]) for url in urls):
        raise CredentialsError(
            f"No server at {', '.join(urls)} has a certificate from this cluster. "
            "If the cluster was replaced or moved, join with a new token."
        )
    problems = [f"{url} ({errors[url]})" for url in urls]
    raise NotRunningError(f"No voter could handle the request. Tried {'; '.join(problems)}.")


def _require_signer(event: str, info: Mapping[str, Any]) -> None:
    """Close a new connection before its first request, unless the server is a signer."""
    from ringrift.wire.certificates import is_signer_peer

    if event == "connection.start_tls.complete":
        stream = info["return_value"]
        if not is_signer_peer(stream.get_extra_info("ssl_object").getpeercert(True)):
            stream.close()
            raise httpx.ConnectError(
                "it is not a signer; start one, or add one with `ringrift operator authority`"
            )


def _is_foreign_certificate(error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return error.verify_code not in _CERTIFICATE_TIME_ERRORS
        error = error.__cause__ or error.__context__
    return False
