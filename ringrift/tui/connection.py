"""Keep the dashboard attached to a node, failing over to other nodes of the same cluster."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from ringrift.client import (
    Address,
    AsyncClient,
    ClientError,
    InvalidResponseError,
    RefusedError,
    Remote,
)
from ringrift.wire.details import AccessView
from ringrift.wire.views import StatusView

MAX_PARALLEL_ATTEMPTS: Final = 4
RETURN_INTERVAL_S: Final = 5.0
"""While failed over, the requested node is tried this often."""
RETURN_TIMEOUT_S: Final = 0.5


def list_peer_addresses(status: StatusView, credentials: Remote) -> list[Remote]:
    """Return the peer ports of the other nodes, starting with live voters."""
    peers = [
        member
        for member in status.members
        if member.machine and member.id != status.node_id and not (member.revoked or member.left)
    ]
    peers.sort(key=lambda member: (not member.alive, not member.votes))
    # Try every node's first address before any node's second.
    ranked = [(n, address) for member in peers for n, address in enumerate(member.addresses)]
    ranked.sort(key=lambda entry: entry[0])
    return [replace(credentials, url=f"https://{address}") for _, address in ranked]


class Connection:
    """The client for the node that the dashboard is currently attached to.

    Args:
        address: The requested node, to which the connection returns when it can.
        fallbacks: Other addresses to try, even before the first response.
        credentials: If set, the addresses of all known nodes are tried with these credentials.
        create_client: Creates the client for an address.
    """

    def __init__(
        self,
        address: Address,
        fallbacks: Sequence[Address] = (),
        credentials: Remote | None = None,
        create_client: Callable[[Address], AsyncClient] = AsyncClient,
    ) -> None:
        self.client = self._requested = create_client(address)
        self._fallbacks, self._credentials = fallbacks, credentials
        self._create_client = create_client
        self._last_status: StatusView | None = None
        self._next_candidate = 0
        self._return_at = 0.0

    @property
    def failed_over(self) -> bool:
        return self.client is not self._requested

    async def aclose(self) -> None:
        await self._attach(self._requested)
        await self._requested.aclose()

    async def fetch_status(self, now: float) -> StatusView:
        """Return the status from the attached node or, if it fails, from another node.

        Raises:
            ClientError: No node responded. This is the error from the attached node.
        """
        if self.failed_over and now >= self._return_at:
            self._return_at = now + RETURN_INTERVAL_S
            with suppress(ClientError, TimeoutError):
                status = await asyncio.wait_for(self._requested.status(), RETURN_TIMEOUT_S)
                if status.readiness in (None, "ready"):
                    await self._attach(self._requested)
        try:
            self._last_status = await self.client.status()
        except ClientError:
            found = await self._fail_over()
            if found is None:
                raise
            self._last_status, self._return_at = found, now + RETURN_INTERVAL_S
        return self._last_status

    async def fetch_access(self) -> AccessView:
        """Return the permissions on the attached node."""
        try:
            return await self.client.access()
        except (RefusedError, InvalidResponseError) as error:
            if isinstance(error, RefusedError) and error.status != 404:
                raise
            # Older nodes cannot report the role, but still reject unauthorized actions.
            is_loopback = isinstance(self.client.address, str)
            return AccessView(role="unknown", actions=not is_loopback, logs=False)

    async def _fail_over(self) -> StatusView | None:
        """Try the next few candidates concurrently, and attach to the first that responds."""
        known = [self._requested.address, *self._fallbacks]
        if self._credentials is not None and self._last_status is not None:
            known += list_peer_addresses(self._last_status, self._credentials)
        candidates = [each for each in dict.fromkeys(known) if each != self.client.address]
        start = self._next_candidate if self._next_candidate < len(candidates) else 0
        self._next_candidate = start + MAX_PARALLEL_ATTEMPTS
        batch = candidates[start : self._next_candidate]
        attempts = [asyncio.ensure_future(self._probe(address)) for address in batch]
        try:
            for attempt in asyncio.as_completed(attempts):
                if (found := await attempt) is not None:
                    address, status = found
                    is_requested = address == self._requested.address
                    await self._attach(
                        self._requested if is_requested else self._create_client(address)
                    )
                    self._next_candidate = 0
                    return status
        finally:
            for attempt in attempts:
                attempt.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
        return None

    async def _probe(self, address: Address) -> tuple[Address, StatusView] | None:
        try:
            async with self._create_client(address) as client:
                return address, await client.status()
        except ClientError:
            return None

    async def _attach(self, client: AsyncClient) -> None:
        previous, self.client = self.client, client
        if previous is not self._requested:
            await previous.aclose()
