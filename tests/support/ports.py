"""Choose the ports of the nodes that tests start."""

import os
import secrets
import socket
from collections import deque

NODE_PORTS = (8770, 8775, 8790)
OFFSETS = range(2_000, 22_000, 7)
"""The node's ports differ modulo 7, so no two of these offsets share a port. All ports are below
the ephemeral range, so outgoing connections cannot take them."""


class PortOffsets:
    """Allocates one pytest worker's share of `OFFSETS` in rotation.

    Probing alone is not enough, because a node binds its ports seconds after they were chosen.
    """

    def __init__(self, worker: int, workers: int) -> None:
        self._offsets = deque(OFFSETS[worker::workers])
        # Separate test runs on one machine should not start at the same offset.
        self._offsets.rotate(secrets.randbelow(len(self._offsets)))

    def allocate(self) -> int:
        """Return the next offset at which all of a node's ports are free."""
        for _ in range(len(self._offsets)):
            self._offsets.rotate()
            offset = self._offsets[0]
            if all(_is_free(port + offset) for port in NODE_PORTS):
                return offset
        raise RuntimeError("All of this pytest worker's ports are in use.")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


free_offset = PortOffsets(
    worker=int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")),
    workers=int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")),
).allocate
