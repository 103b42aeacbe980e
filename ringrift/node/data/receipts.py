"""Record uploaded files as replicas without waiting for the next replication round."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from ringrift.base.clock import Clock
from ringrift.cluster.state.commands import Command, ReportFiles
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.transfer import locate_blob
from ringrift.node.runtime.loops import LoopReporter, Wakeup

POLL_INTERVAL_S = 0.25
REGISTRATION_TIMEOUT_S = 120.0
MAX_PENDING = 512
"""The replication loop reports files beyond this limit, and files that are registered late."""


@dataclass(slots=True)
class UploadReceipts:
    """Reports each uploaded file as a local replica once it is registered in the cluster state.

    Registration usually happens after the upload.
    """

    me: str
    state: Callable[[], ClusterState]
    propose: Callable[[Command], Awaitable[object]]
    clock: Clock
    _deadlines: dict[str, float] = field(default_factory=dict[str, float])
    _wakeup: Wakeup = field(default_factory=Wakeup)

    def add(self, sha256: str) -> None:
        """Queue a verified upload to be reported as a replica."""
        if len(self._deadlines) < MAX_PENDING:
            self._deadlines[sha256] = self.clock.now() + REGISTRATION_TIMEOUT_S
            self._wakeup.notify()

    async def run(self, reporter: LoopReporter) -> None:
        """Record received files as replicas in the cluster state until cancelled."""
        recorded = 0
        while True:
            reporter.report({"recorded": recorded}, f"uploads recorded as replicas: {recorded}")
            await self._wakeup.wait(POLL_INTERVAL_S if self._deadlines else REGISTRATION_TIMEOUT_S)
            state, now = self.state(), self.clock.now()
            registered = {
                sha256 for sha256 in self._deadlines if locate_blob(state, sha256).holders
            }
            self._deadlines = {
                sha256: deadline
                for sha256, deadline in self._deadlines.items()
                if deadline > now and sha256 not in registered
            }
            if registered:
                await self.propose(ReportFiles(node=self.me, has=tuple(sorted(registered))))
                recorded += len(registered)
