"""Keep the dashboard's client attached to the node that `ringrift.registry.connection` selects."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Final

from ringrift.client import (
    Address,
    AsyncClient,
    ClientError,
    CredentialsError,
    Remote,
)
from ringrift.registry.connection import MAX_CONNECTION_AGE_S
from ringrift.wire.details import AccessView
from ringrift.wire.views import StatusView

SEARCH_WAIT_S: Final = 1.0
"""A longer search for another node continues in the background while the error is shown."""
RETURN_INTERVAL_S: Final = 5.0
"""While failed over, the requested node is tried this often."""
RETURN_TIMEOUT_S: Final = 0.5

FindNode = Callable[[StatusView | None, Address | None], Address]
"""Renews the certificate and selects a node, given the last status and the address that failed.

This is `connection.failover.find_node`. It is injected because it imports node code.
"""


class Connection:
    """The client for the node that the dashboard is currently attached to.

    Args:
        address: The requested node, to which the connection returns when it can.
        find_node: Runs in a thread after each failure, and periodically for the renewal.
        create_client: Creates the client for an address.
    """

    def __init__(
        self,
        address: Address,
        find_node: FindNode | None = None,
        create_client: Callable[[Address], AsyncClient] = AsyncClient,
    ) -> None:
        self.client = create_client(address)
        self._requested = self.client.address
        self._find_node = find_node
        self._create_client = create_client
        self._last_status: StatusView | None = None
        self._search: Future[Address] | None = None
        self._renew_at: float | None = None
        self._return_at = 0.0

    @property
    def failed_over(self) -> bool:
        return self.client.address != self._requested

    async def aclose(self) -> None:
        await self.client.aclose()

    async def fetch_status(self, now: float) -> StatusView:
        """Return the status from the attached node or, if it fails, from another node.

        Raises:
            ClientError: No node responded, or the certificate has expired.
        """
        if self._renew_at is None or now >= self._renew_at:
            if self._renew_at is not None:  # The command renewed it when it started.
                self._start_search(None)
            self._renew_at = now + MAX_CONNECTION_AGE_S
        if self.failed_over and now >= self._return_at:
            await self._try_requested(now)
        await self._finish_search(now)
        try:
            self._last_status = await self.client.status()
        except ClientError:
            self._start_search(self.client.address)
            if self._search is not None:
                await asyncio.to_thread(wait, [self._search], SEARCH_WAIT_S)
            if not await self._finish_search(now):
                raise
            self._last_status = await self.client.status()
        return self._last_status

    async def fetch_access(self) -> AccessView:
        """Return the permissions on the attached node."""
        return await self.client.access()

    def _start_search(self, failed: Address | None) -> None:
        find_node = self._find_node
        if find_node is None or self._search is not None:
            return
        search = self._search = Future()

        def run() -> None:
            try:
                search.set_result(find_node(self._last_status, failed))
            except Exception as error:  # noqa: BLE001 - raised again by `_finish_search`
                search.set_exception(error)

        # A daemon thread, so that quitting does not wait for unreachable nodes.
        threading.Thread(target=run, daemon=True).start()

    async def _finish_search(self, now: float) -> bool:
        """Attach to the node that a finished search has found, and return whether there is one."""
        search = self._search
        if search is None or not search.done():
            return False
        self._search = None
        try:
            await self._attach(search.result(), now)
        except ClientError as error:
            # Otherwise the attached node's own error is more useful.
            if isinstance(error, CredentialsError) and isinstance(self._requested, Remote):
                raise
            return False
        return True

    async def _try_requested(self, now: float) -> None:
        self._return_at = now + RETURN_INTERVAL_S
        with suppress(ClientError, TimeoutError):
            async with self._create_client(self._requested) as client:
                status = await asyncio.wait_for(client.status(), RETURN_TIMEOUT_S)
            if status.readiness in (None, "ready"):
                await self._attach(self._requested, now)

    async def _attach(self, address: Address, now: float) -> None:
        """Replace the client even if the address is the same, to load a renewed certificate."""
        previous = self.client
        self.client = self._create_client(address)
        self._return_at = now + RETURN_INTERVAL_S
        await previous.aclose()
