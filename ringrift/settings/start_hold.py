"""Keep a restarting node out of its data directory while `init` or `join` changes it.

Stopping the sentinel instead would end the user's foreground command or service. The hold is a
lock rather than a marker, so a command that is killed cannot leave the node waiting.
"""

import fcntl
from collections.abc import Generator
from contextlib import contextmanager, suppress

from ringrift.settings.location.paths import NodePaths


@contextmanager
def hold_start(paths: NodePaths) -> Generator[None]:
    """Make node processes that start within the context wait until it ends."""
    with paths.start_hold.open("ab") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def wait_for_release(paths: NodePaths) -> None:
    """Block while another process is in `hold_start`."""
    with suppress(FileNotFoundError), paths.start_hold.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
