"""Keep a client connected to one of several nodes."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from ringrift.client import Address, Client, ClientError, NotRunningError, RefusedError, Remote
from ringrift.client.known_nodes import list_candidate_urls, list_fallback_urls
from ringrift.client.racing import race
from ringrift.registry.connection import MAX_CONNECTION_AGE_S, Warn
from ringrift.registry.connection.addresses import remember_address
from ringrift.settings.directory import NodePaths
from ringrift.wire.proxy import Proxy
from ringrift.wire.views import StatusView


class NodeConnection:
    """A client that is opened on first use, and moves to another node if its node fails.

    Args:
        addresses: The preferred address, followed by the failover candidates.
        warn: Receives a message for each failover, and for a failed renewal.
        probe: Check a remote node before it is used, and remember the cluster's addresses. This is
            implied by several addresses.
        failed: An address that has just failed, which is therefore tried last.
        now: Returns monotonic seconds.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        warn: Warn,
        *,
        probe: bool = False,
        failed: Address | None = None,
        now: Callable[[], float] = time.monotonic,  # noqa: TID251 - runs outside the node
    ) -> None:
        self.addresses = list(addresses)
        self._warn = warn
        self._probe = len(addresses) > 1 or (probe and isinstance(addresses[0], Remote))
        self._failed = failed
        self._now = now
        self._client: Client | None = None
        self._connected_at = 0.0

    def connect(self) -> Client:
        """Return the current client, connecting first if there is none.

        Use it directly for actions, which must never be sent twice.

        Raises:
            ClientError: The address or credentials are unusable, or no node is available.
        """
        if self._client is not None and self._now() - self._connected_at < MAX_CONNECTION_AGE_S:
            return self._client
        self.close()
        preferred = self.addresses[0]
        if isinstance(preferred, Remote):
            from ringrift.client.renewal import renew_if_due  # Local commands need no X.509.

            renew_if_due(preferred, self._warn)
        if self._probe:
            self._add_known_addresses()
            client, status = connect_to_any(self.addresses, self._warn, self._failed)
            self._failed = None
            self.addresses.sort(key=lambda address: address != client.address)
            remember_address(client.address, status)
        else:
            client = Client(preferred)
        self._client = client
        self._connected_at = self._now()
        return client

    def read[T](self, request: Callable[[Client], T]) -> T:
        """Send a read-only request, and repeat it once if the node fails and another is available.

        Raises:
            ClientError: The request failed. A later request tries every address again.
        """
        client = self.connect()
        try:
            return request(client)
        except ClientError as error:
            if not self.disconnect_after(error):
                raise
        return request(self.connect())

    def disconnect_after(self, error: ClientError) -> bool:
        """Drop the client if `error` shows that its node failed and another address is known."""
        has_failed = not isinstance(error, RefusedError) or error.status == 503
        if has_failed and self._probe:
            self._add_known_addresses()
        if has_failed and len(self.addresses) > 1:
            self._failed = self.addresses[0]
            self.close()
            return True
        return False

    def _add_known_addresses(self) -> None:
        """Add the addresses that have been saved since the connection was created."""
        first = self.addresses[0]
        if isinstance(first, Remote):
            saved = (replace(first, url=url) for url in list_fallback_urls(first.data))
            self.addresses = list(dict.fromkeys([first, *saved, *self.addresses]))

    def close(self) -> None:
        """Close the client. A later request opens a new one."""
        if self._client is not None:
            self._client.close()
            self._client = None


def find_node(
    addresses: Sequence[Address],
    proxy: Proxy | None,
    status: StatusView | None,
    failed: Address | None,
    warn: Warn,
) -> Address:
    """Connect as `NodeConnection` does, and return the address for a caller's own client.

    The nodes in `status` are further candidates. A local node's certificate grants read access to
    them.
    """
    first = addresses[0]
    data = first.data if isinstance(first, Remote) else None
    if isinstance(first, Path) and NodePaths(first.parent).tls.is_dir():
        data = first.parent
    if status is not None and data is not None:
        peers = (Remote(url, data, proxy) for url in list_candidate_urls(status))
        addresses = list(dict.fromkeys([*addresses, *peers]))
    with closing(NodeConnection(addresses, warn, failed=failed)) as connection:
        return connection.connect().address


def connect_to_any(
    addresses: Sequence[Address], warn: Warn, failed: Address | None = None
) -> tuple[Client, StatusView]:
    """Return a client for the first node that reports its status, which the caller must close.

    `failed` is tried last, because a frozen node would delay the others.

    Raises:
        ClientError: The credentials are unusable or rejected, or no node is available.
    """
    errors: list[ClientError] = []

    def probe(address: Address) -> tuple[Address, StatusView] | None:
        with Client(address) as client:
            try:
                return address, client.status()
            except ClientError as error:
                if isinstance(error, RefusedError) and error.status in (401, 403):
                    raise  # Every node would reject these credentials.
                errors.append(error)
                return None

    if found := race(sorted(addresses, key=lambda address: address == failed), probe):
        address, status = found
        if address != addresses[0]:
            warn(f"{addresses[0]} is unavailable; using {status.name} at {address}.")
        return Client(address), status
    # A certificate error says more than a refused connection.
    reasons = [f" {error}" for error in errors if not isinstance(error, NotRunningError)]
    raise NotRunningError(
        f"No node is available at {', '.join(map(str, addresses))}.{''.join(reasons[:1])} "
        "To use another address, run `ringrift remote set https://HOST:8775`."
    )
