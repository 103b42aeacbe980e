"""Repeat the known-answer check while the node works, and report its results to the cluster."""

import shutil
from functools import partial
from typing import Final

import msgspec
import structlog

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.writing import write_private_file
from ringrift.cluster.state.commands import FailCheck, PassCheck
from ringrift.cluster.state.results import Refused
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.worker.admission import Slots
from ringrift.node.worker.answer_check import DIRECTORY, CheckFailure, check_answers, list_stages
from ringrift.node.worker.attempt import Propose
from ringrift.node.worker.workspace import JobRecovery, Workspace
from ringrift.settings.schema import WorkerSettings
from ringrift.wire.decoding import json_decoder
from ringrift.wire.problems import kinds
from ringrift.wire.views import MetricValue

CHECK_INTERVAL_S = 300.0
"""A check takes about a CPU second, so this costs under 1% even on a node with one slot."""
FIRST_CHECK_S = 120.0
"""The first check waits this long, so that it does not compete with the compilation of kernels."""
RETRY_INTERVAL_S = 60.0
POLL_INTERVAL_S: Final = 2.0
PROPOSAL_TIMEOUT_S: Final = 10.0
"""A pass vouches for all results before its log entry, so it must not be committed much later."""
MIN_REPORTED_INCOMPLETE: Final = 3
"""One check that cannot finish is routine, as when a training job fills the GPU."""
FAILURE_FILE: Final = "failed-check.json"
"""Holds a failure until the cluster has recorded it, so that a restart does not lose it."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


class CheckMonitor:
    """The background loop that runs the check. An idle node is not checked.

    Args:
        slots: Shows whether jobs are running.
        recovery: Discards the files that jobs wrote before a wrong answer.
        timer: Paces the loop.
    """

    def __init__(
        self,
        workspace: Workspace,
        replica: Replica,
        propose: Propose,
        settings: WorkerSettings,
        slots: Slots,
        recovery: JobRecovery,
        clock: Clock,
        blocking: BlockingRunner,
        timer: Wakeup,
    ) -> None:
        self._workspace = workspace
        self._replica = replica
        self._propose = propose
        self._stages = list_stages(settings.kinds)
        self._accepts_mismatch = settings.wrong_answers == "warn"
        self._accepted_error: str | None = None
        self._slots = slots
        self._recovery = recovery
        self._clock = clock
        self._blocking = blocking
        self._timer = timer
        self._failure_file = workspace.directory / FAILURE_FILE
        self._started_at_index: int | None = None
        self._due_at: float | None = None
        self._is_recorded = False
        self._incomplete: list[CheckFailure] = []
        self._passes = 0
        self._has_checked = False

    @property
    def wrong_answer(self) -> str | None:
        """The error that stops the node from working, until it restarts or is released."""
        return self._workspace.suspicion.error

    def record_work(self) -> None:
        """Schedule a check, because the node has results that no pass vouches for."""
        if self._due_at is None:
            delay_s = CHECK_INTERVAL_S if self._has_checked else FIRST_CHECK_S
            self._due_at = self._clock.now() + delay_s

    async def run(self, reporter: LoopReporter) -> None:
        """Check the node whenever a check is due, until cancelled."""
        if self._started_at_index is None:
            self._started_at_index = self._replica.state.index
            await self._restore_failure()
        while True:
            if self.wrong_answer is not None:
                await self._record_failure(self.wrong_answer)
                if not self._slots.busy:  # Jobs save their unfinished work when they stop.
                    await self._recovery.discard_suspect_files()
                    self._resume_if_released()
            elif self._is_due():
                reporter.report(self._collect_metrics(), "running the known-answer check")
                await self._check()
            self._report(reporter)
            await self._timer.wait(POLL_INTERVAL_S)

    def _is_due(self) -> bool:
        if self._workspace.devices.awaits_self_test:
            return False
        if self._is_quarantined() and self._due_at is None:
            # Only a pass lets a node that failed in an earlier boot work again.
            self._due_at = self._clock.now() + (RETRY_INTERVAL_S if self._has_checked else 0)
        if self._slots.busy:
            self.record_work()
        return self._due_at is not None and self._clock.now() >= self._due_at

    def _is_quarantined(self) -> bool:
        row = self._replica.state.members.rows.get(self._workspace.node_id)
        return row is not None and row.failed_check is not None

    async def _check(self) -> None:
        workspace = self._workspace
        self._due_at = None
        self._has_checked = True
        failure = None
        if await workspace.check_environment() is None:
            await self._blocking(self._prepare_directory)
            if self._is_quarantined():  # An earlier release, or a full disk, left no marker.
                await self._recovery.mark_files_suspect()
                await self._recovery.discard_suspect_files()
            failure = await check_answers(
                workspace.command,
                self._stages,
                workspace.directory,
                workspace.devices.available,
                self._accepts_mismatch,
            )
        # Code that is replaced during the check can give any result.
        if await workspace.check_environment() is not None:
            self._due_at = self._clock.now() + RETRY_INTERVAL_S
        elif failure is None or (failure.cause == "wrong_answer" and self._accepts_mismatch):
            if failure is None:
                self._passes += 1
            else:  # A later pass keeps the warning, because an intermittent fault passes most.
                self._accepted_error = failure.error
            self._incomplete.clear()
            await self._submit(PassCheck(node=workspace.node_id, boot=workspace.boot))
        elif failure.cause == "wrong_answer":
            workspace.suspicion.error = failure.error
            await self._save_failure(failure.error)
            await self._recovery.mark_files_suspect()
            await self._record_failure(failure.error)
        else:
            self._incomplete = [*self._incomplete, failure][-MIN_REPORTED_INCOMPLETE:]
            is_persistent = len(self._incomplete) >= MIN_REPORTED_INCOMPLETE
            self._due_at = self._clock.now() + (
                CHECK_INTERVAL_S if is_persistent else RETRY_INTERVAL_S
            )

    def _prepare_directory(self) -> None:
        directory = self._workspace.directory / DIRECTORY
        directory.mkdir(parents=True, exist_ok=True)
        for leftover in directory.glob("ringrift-*"):  # from a check that was killed
            shutil.rmtree(leftover, ignore_errors=True)

    async def _record_failure(self, error: str) -> None:
        """Record the failure in the cluster state, unless that has been done."""
        if not self._is_recorded:
            self._is_recorded = await self._submit(self._build_failure(error))
            if self._is_recorded:
                await self._delete_saved_failure()

    def _build_failure(self, error: str) -> FailCheck:
        return FailCheck(
            node=self._workspace.node_id,
            boot=self._workspace.boot,
            started_at_index=self._started_at_index or 0,
            error=error,
        )

    async def _save_failure(self, error: str) -> None:
        content = msgspec.json.encode(self._build_failure(error))
        try:
            await self._blocking(partial(write_private_file, self._failure_file, content))
        except OSError as cause:
            log.warning("cannot save the failed known-answer check", reason=str(cause))

    async def _restore_failure(self) -> None:
        """Treat a failure that an earlier boot could not record as a failure of this boot."""
        try:
            content = await self._blocking(self._failure_file.read_bytes)
            saved = json_decoder(FailCheck).decode(content)
        except FileNotFoundError:
            return
        except (OSError, msgspec.DecodeError) as cause:
            log.warning("cannot read the failed known-answer check", reason=str(cause))
            return
        if self._accepts_mismatch or self._is_quarantined():
            await self._delete_saved_failure()
        else:
            self._started_at_index = saved.started_at_index
            self._workspace.suspicion.error = saved.error
            await self._recovery.mark_files_suspect()

    async def _delete_saved_failure(self) -> None:
        await self._blocking(partial(self._failure_file.unlink, missing_ok=True))

    def _resume_if_released(self) -> None:
        row = self._replica.state.members.rows.get(self._workspace.node_id)
        if self._is_recorded and row is not None and not row.is_quarantined:
            self._workspace.suspicion.error = None
            self._is_recorded = False
            self._due_at = self._clock.now()

    async def _submit(self, command: PassCheck | FailCheck) -> bool:
        """Propose a result, and return whether it was applied."""
        with self._clock.move_on_after(PROPOSAL_TIMEOUT_S):
            return not isinstance((await self._propose(command)).result, Refused)
        return False

    def _collect_metrics(self) -> dict[str, MetricValue]:
        return {"passed": self._passes}

    def _report(self, reporter: LoopReporter) -> None:
        metrics = self._collect_metrics()
        if self.wrong_answer is not None and self._is_recorded:
            reporter.report(metrics, self.wrong_answer)  # Every node reports it from the state.
        elif self.wrong_answer is not None:
            so = "it gets no work, but its recent results have not been withdrawn"
            reporter.report(metrics, problem=kinds.CHECK_FAILS.build(self.wrong_answer, so=so))
        elif len(self._incomplete) >= MIN_REPORTED_INCOMPLETE:
            problem = kinds.CHECK_FAILS.build(self._incomplete[-1].error, severity="warning")
            reporter.report(metrics, problem=problem)
        elif self._accepted_error is not None:
            reporter.report(metrics, problem=kinds.MISMATCH_ACCEPTED.build(self._accepted_error))
        elif self._incomplete:
            reporter.report(metrics, f"will be repeated: {self._incomplete[-1].error}")
        else:
            reporter.report(metrics, "passed" if self._passes else "runs once the node has worked")
