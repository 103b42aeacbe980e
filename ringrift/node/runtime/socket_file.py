"""Detect that the file of a listening Unix socket was deleted or replaced."""

import os
from contextlib import suppress
from pathlib import Path

import structlog
import trio

from ringrift.base.clock import Clock, SystemClock

POLL_INTERVAL_S = 1.0

log: structlog.stdlib.BoundLogger = structlog.get_logger("environment")


class SocketFile:
    """The file of a socket that has just been bound."""

    def __init__(self, path: Path, clock: Clock | None = None) -> None:
        self._path, self._bound = path, path.lstat()
        self._clock = clock or SystemClock()

    async def cancel_when_lost(self, scope: trio.CancelScope) -> None:
        """Cancel `scope` when the socket is unreachable and can be bound again."""
        while True:
            lost = await trio.to_thread.run_sync(self._needs_binding)
            # Delay rebinding so that this node has time to exit if another node owns the path.
            await self._clock.sleep(POLL_INTERVAL_S)
            if lost:
                log.warning("the socket file was removed; binding it again", path=str(self._path))
                scope.cancel()
                return

    def _needs_binding(self) -> bool:
        with suppress(OSError):
            if os.path.samestat(self._bound, self._path.lstat()) or self._path.is_dir():
                return False
        return os.access(self._path.parent, os.W_OK | os.X_OK)
