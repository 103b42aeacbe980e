"""Record why a node is exiting."""

from dataclasses import dataclass, field

import trio

from ringrift.node.lifecycle.restarts import EXIT_STOPPED


@dataclass(slots=True)
class ExitRequest:
    """The exit code and reason of the process, valid once `requested` is set."""

    code: int = EXIT_STOPPED
    reason: str = ""
    requested: trio.Event = field(default_factory=trio.Event)

    def request(self, code: int, reason: str) -> None:
        """Request an exit. Only the first request takes effect."""
        if not self.requested.is_set():
            self.code, self.reason = code, reason
            self.requested.set()
