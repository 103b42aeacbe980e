"""The host's lock, which lasts only while the command that holds it keeps sending heartbeats.

sshd does not notice for hours that an operator's machine has lost power or gone to sleep.
"""

from __future__ import annotations

import fcntl
import json
import os
import time
from contextlib import suppress
from pathlib import Path

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError, is_disk_full, read_json, write_if_space

LEASE_S = 60.0
"""The silence after which an agent exits, and thereby releases its lock."""
HEARTBEAT_INTERVAL_S = 10.0
UNKNOWN_HOLDER = "an unnamed `ringrift fleet` command"
"""Version 0.3.0 does not record its name, and no version can on a full disk."""
_POLL_INTERVAL_S = 0.5


class Lease:
    """One session's claim on the lock.

    Args:
        holder: The command's `id`, and its `name` for messages.
        was_held: Whether the command held the lock on a connection that it has lost.
    """

    def __init__(self, holder: dict[str, str], *, was_held: bool) -> None:
        self._holder = holder
        self._was_held = was_held
        self._descriptor: int | None = None

    def acquire(self, layout: Layout) -> str | None:
        """Take the lock if it is free. Return None on success, or else the name of its holder.

        Raises:
            AgentError: Another command has had the lock since this command lost it.
        """
        if self._descriptor is not None:
            return None
        deadline = time.monotonic() + 2 * LEASE_S
        while True:
            record = read_json(layout.lock_holder)
            is_own = record.get("id") == self._holder["id"]
            if self._was_held and record and not is_own:
                raise AgentError(f"this command lost its lock to {record['name']}; run it again")
            if self._try_flock(layout):
                self._record_holder(layout)
                return None
            # After a reconnection, the command's previous agent has the lock until its lease ends.
            if not self._was_held or time.monotonic() >= deadline:
                return find_holder(layout) or UNKNOWN_HOLDER
            time.sleep(_POLL_INTERVAL_S)

    def release(self) -> None:
        """Release the lock, if this session holds it."""
        self._was_held = False
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    def _record_holder(self, layout: Layout) -> None:
        record = json.dumps({**self._holder, "pid": os.getpid()})
        if layout.lock.exists() and not write_if_space(layout.lock_holder, record):
            # After a reconnection, the previous holder's record would look like a takeover.
            layout.lock_holder.unlink(missing_ok=True)

    def _try_flock(self, layout: Layout) -> bool:
        descriptor = _open_lock(layout)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            return False
        self._descriptor = descriptor
        return True


def _open_lock(layout: Layout) -> int:
    """Open the lock file or, if a full disk cannot hold one, its nearest existing directory."""
    try:
        layout.releases.mkdir(parents=True, exist_ok=True)
        return os.open(layout.lock, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        if not is_disk_full(error):
            raise
    return os.open(next(filter(Path.exists, (layout.lock, *layout.lock.parents))), os.O_RDONLY)


def find_holder(layout: Layout) -> str | None:
    """Return the name of the command that holds the lock, without competing for it."""
    record = read_json(layout.lock_holder)
    with suppress(OSError):  # The agent has exited, or is closing a file.
        for link in Path(f"/proc/{record['pid']}/fd").iterdir() if record else ():
            with suppress(OSError):
                if link.samefile(layout.lock):
                    return record["name"]
    return None
