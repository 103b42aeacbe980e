"""Keep the credentials and known addresses of an open remote client current."""

import datetime as dt
import logging
from contextlib import suppress
from dataclasses import replace
from typing import Final

import httpx

from ringrift.client import known_nodes
from ringrift.client.addresses import Remote
from ringrift.client.racing import find_reachable
from ringrift.wire.views import StatusView

CHECK_INTERVAL: Final = dt.timedelta(hours=1)

_log = logging.getLogger("ringrift.client")


class RemoteSession:
    """The upkeep that `Client` and `AsyncClient` share. Only the `is_` methods never block."""

    def __init__(
        self, remote: Remote, transport: httpx.BaseTransport | httpx.AsyncBaseTransport
    ) -> None:
        self.remote = remote
        self._transport = transport
        self._checked_at: dt.datetime | None = None
        self._candidates: list[str] = []

    def is_check_due(self) -> bool:
        """Return whether to call `check`. Certificates follow the wall clock, which can jump."""
        last = self._checked_at
        return last is None or abs(dt.datetime.now(dt.UTC) - last) >= CHECK_INTERVAL

    def check(self) -> None:
        """Renew the certificate if it is due, and load it. Raises `CredentialsError`."""
        from ringrift.client.renewal import renew_if_due  # Local clients need no X.509.
        from ringrift.wire.transports import AsyncTransport, Transport

        if not self.remote.read_only:
            renew_if_due(self.remote, _log.warning, eager=False)
        assert isinstance(self._transport, Transport | AsyncTransport)
        # Another process may have renewed it too.
        self._transport.replace_context(self.remote.context())
        self._checked_at = dt.datetime.now(dt.UTC)

    def is_outdated_by(self, status: StatusView) -> bool:
        """Return whether to call `remember`."""
        return known_nodes.list_candidate_urls(status) != self._candidates

    def remember(self, status: StatusView) -> None:
        """Save the nodes' addresses for an operator or viewer. A node saves its own."""
        self._candidates = known_nodes.list_candidate_urls(status)
        with suppress(OSError):  # Credentials may be mounted read-only.
            if not self.remote.read_only and (self.remote.data / known_nodes.FILE_NAME).exists():
                known_nodes.save_urls(self.remote.data, None, status)

    def fail_over(self) -> bool:
        """Point `remote` at another node, and return whether one responds."""
        remote = self.remote
        known = dict.fromkeys([*self._candidates, *known_nodes.list_fallback_urls(remote.data)])
        others = [url for url in known if url != remote.url]
        if url := find_reachable(others, remote.context(), remote.proxy, {}):
            self.remote = replace(remote, url=url)
        return url is not None
