"""Monitor the data directory of a running node."""

from collections.abc import Callable
from functools import partial

import structlog

from ringrift.base.clock import Clock, ThreadRunner
from ringrift.base.lock import DirectoryLock, LockError, LockHeldError
from ringrift.node.lifecycle.environment.identity_files import IdentityFiles
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.node.runtime.guarded_disk import GuardedDisk, LogLostError
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.preflight import find_unusable
from ringrift.settings.directory import NodePaths
from ringrift.settings.logs.files import OUTPUT_LOG, OutputLog
from ringrift.wire.problems import kinds

POLL_INTERVAL_S = 0.5
"""Shorter than node startup, so a deleted lock file is restored before another node checks it."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("environment")


class StorageLostError(Exception):
    """The node has lost its data directory, lock or Raft log and must exit."""


class StorageMonitor:
    """Repair the lock and identity files, and detect an unusable or lost data directory.

    `log_disk` holds the Raft log, and is None on a node that does not vote.
    """

    def __init__(
        self, paths: NodePaths, lock: DirectoryLock, log_disk: GuardedDisk | None, clock: Clock
    ) -> None:
        self._paths, self._lock, self._log_disk = paths, lock, log_disk
        self._identity = IdentityFiles(paths)
        self._output = OutputLog(paths.data / OUTPUT_LOG)
        self._clock, self._thread = clock, ThreadRunner(1)
        self.fault: EnvironmentFault | None = None

    async def run(
        self, reporter: LoopReporter, is_idle: Callable[[], bool] = lambda: False
    ) -> None:
        """Check the directory until cancelled. Raises `StorageLostError` on a fatal fault."""
        while True:
            fault = await self.check(nested=self.fault is not None)
            if fault is None:
                reporter.report(reason="locked and writable")
            elif fault.is_fatal:
                raise StorageLostError(str(fault))
            else:
                reporter.report(problem=fault.problem)
            await self._clock.sleep(POLL_INTERVAL_S)
            # An idle node checks only the lock at this pace, which costs a tenth of a full check.
            due_at = self._clock.now() + IDLE_INTERVAL_S
            while fault is None and is_idle() and self._clock.now() < due_at:
                if not await self._thread(self._lock.is_intact):
                    break
                reporter.report(reason="locked and writable")
                await self._clock.sleep(POLL_INTERVAL_S)

    async def check(self, *, nested: bool = True) -> EnvironmentFault | None:
        """Check the data directory and return any fault. Fatal faults are never cleared."""
        await self._thread(partial(self._update, nested=nested))
        return self.fault

    def _update(self, *, nested: bool) -> None:
        if self.fault is not None and self.fault.is_fatal:
            return
        try:
            lost = self._detect_lost_directory() or self._detect_lost_log() or self._repair_lock()
        except (OSError, LockError) as error:
            self.fault = find_unusable(self._paths, nested=True) or EnvironmentFault(
                kinds.FILE_UNUSABLE, str(error), "Check the disk."
            )
            return
        if lost is None:
            self._output.reopen()
        elif self._log_disk is not None:
            self._log_disk.fence(lost.cause)
        self.fault = lost or find_unusable(self._paths, nested=nested) or self._identity.check()

    def _detect_lost_directory(self) -> EnvironmentFault | None:
        if self._lock.directory_is_in_place():
            return None
        return EnvironmentFault(
            kinds.DIRECTORY_LOST,
            f"{self._paths.data} was deleted, moved, replaced or unmounted while the node ran",
            "Put it back, or pass its new location as --data, and start the node again. "
            "If it was deleted, restore a backup or join the cluster again.",
        )

    def _detect_lost_log(self) -> EnvironmentFault | None:
        try:
            if self._log_disk is not None:
                self._log_disk.verify()
        except LogLostError as error:
            fix = "Put the files back or restore a backup, then start the node again."
            return EnvironmentFault(kinds.LOG_LOST, str(error), fix)
        return None

    def _repair_lock(self) -> EnvironmentFault | None:
        try:
            if self._lock.repair():
                log.warning("restored the lock file", path=str(self._paths.lock))
        except LockHeldError:
            return EnvironmentFault(
                kinds.LOCK_LOST,
                f"{self._paths.lock} was replaced, and another process has locked the new file",
                "Stop that process before you start this node again.",
            )
        return None
