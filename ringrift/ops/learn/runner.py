"""Run a standalone node inside this process until a limit, a signal or a persistent error."""

import hashlib
import os
import shutil
import signal
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from errno import ENOSPC
from functools import partial

import psutil
import trio

from ringrift.base.clock import Clock, EventLoopClock
from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write, create_directory
from ringrift.cluster.pipeline.cluster.tracks import list_training_items
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.state.work import Item
from ringrift.node.data.blobs import BlobError
from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, Bootstrap, bootstrap
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.node import Node
from ringrift.node.raft.replica import ReplicaStoppedError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.node.services.duplicates import has_joined
from ringrift.ops.learn.directory import Limits, RunDirectory, RunRecord
from ringrift.ops.learn.start_import import import_start_model
from ringrift.ops.learn.stopping import LastTraining, is_budget_used
from ringrift.ops.learn.usage import UsageMeter
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import Settings
from ringrift.wire.job import JobLine

POLL_INTERVAL_S = 0.25
SAVE_INTERVAL_S = 2.0
"""A killed run forgets this much of the time that it used."""


class LearnError(UserError):
    """The run cannot continue. Its games and models are kept."""

    def __init__(self, message: str) -> None:
        super().__init__(message, exit_code=1)


@dataclass(slots=True)
class Runner:
    """One invocation of a run.

    Attributes:
        once: Stop after the next training job.
        on_poll: Called after each poll of the running node, and once after it has stopped.
    """

    directory: RunDirectory
    record: RunRecord
    settings: Settings
    limits: Limits
    once: bool
    clock: Clock
    on_poll: Callable[[Node], Awaitable[object]]
    _is_stopping: bool = False
    _failure: LearnError | None = None
    _last_training: LastTraining | None = None
    _copied: set[str] = field(default_factory=set[str])
    _first_index: int = 0

    def stop(self) -> None:
        """Request a graceful stop. Self-play saves its games, and other jobs are interrupted."""
        self._is_stopping = True

    def run_until_signal(self) -> None:
        """Like `run`. SIGINT and SIGTERM stop the run gracefully, and SIGTSTP suspends it."""
        trio.run(self._run_with_signals, clock=EventLoopClock())
        if self._failure is not None:
            raise self._failure

    async def run(self) -> None:
        """Run until a limit or a call to `stop`. Raises `LearnError`."""
        await self._run_and_record_failure()
        if self._failure is not None:
            raise self._failure

    async def _run_with_signals(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._handle_signals)
            await self._run_and_record_failure()
            nursery.cancel_scope.cancel()

    async def _handle_signals(self) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGTSTP) as received:
            async for number in received:
                if number == signal.SIGTSTP:
                    _suspend()
                else:
                    self.stop()

    async def _run_and_record_failure(self) -> None:
        expected = (*STARTUP_ERRORS, ReplicaStoppedError, BlobError, UserError)
        try:
            with unwrap_errors(Exception):
                if (start := self.record.start) is not None:
                    await import_start_model(self.directory, start, self.settings, self.clock)
                with ExitStack() as stack:
                    await self._run_node(stack)
        except expected as error:
            self._fail(str(error))
        except OSError as error:
            self._fail_to_write(error)

    async def _run_node(self, stack: ExitStack) -> None:
        options = Options(self.settings, NodePaths(self.directory.path), embedded=True)
        base = await bootstrap(options, stack, self.clock)
        self.record.completed = None
        meter = UsageMeter(self.record, self.clock)

        def observe(item: Item, line: JobLine) -> None:
            meter.observe(item.id, line)

        run_id = partial(self._derive_run_id, base)
        node = Node(base, partial(replace, on_job_line=observe, run_id=run_id))
        await node.run(partial(self._watch, node, meter))
        self._copy_new_models(node)
        self.directory.save(self.record)
        await self.on_poll(node)

    def _derive_run_id(self, base: Bootstrap, item: Item | None) -> str:
        """Derive a job's run ID from the seed. Self-play IDs also hash the unique claim index."""
        record = self.record
        if item is not None and item.kind != "selfplay":
            generation = base.replica.state.configs.rows[item.config].generation
            return _hash_run_id(item.kind, record.seed, generation, item.attempts)
        claim = 0 if item is None or item.claim is None else item.claim.index
        return _hash_run_id(
            "run", record.config, record.seed, claim, 0 if item is None else item.id
        )

    async def _watch(self, node: Node, meter: UsageMeter) -> None:
        context = node.context
        # The state is complete only once the node has replayed its log and joined again.
        while not self._is_stopping and not has_joined(context.state(), context.me, context.boot):
            self._check_health(node)
            await self.clock.sleep(POLL_INTERVAL_S / 5)
        self._first_index = context.state().index
        save_at = self.clock.now()
        while (reason := await self._find_stop_reason(node)) is None:
            await self.on_poll(node)
            await self.clock.sleep(POLL_INTERVAL_S)
            meter.update()
            try:
                self._copy_new_models(node)
                if self.clock.now() >= save_at:
                    save_at = self.clock.now() + SAVE_INTERVAL_S
                    await context.blocking(partial(self.directory.save, self.record))
            except OSError as error:
                self._fail_to_write(error)
            except UserError as error:
                self._fail(str(error))
        context.exit.request(EXIT_STOPPED, reason)

    async def _find_stop_reason(self, node: Node) -> str | None:
        state = node.context.state()
        record = self.record
        self._check_health(node)
        if self._is_stopping:
            return "stop requested" if self._failure is None else str(self._failure)
        newest = next(state.models.newest_first(record.config), None)
        if self.once and newest and newest.training and newest.index > self._first_index:
            return "the requested training job finished"
        if self.limits.elapsed_s is not None and record.elapsed_s >= self.limits.elapsed_s:
            return "time limit reached"
        pipeline = effective_section(state, self.settings.pipeline)
        if self._last_training is None:
            if not is_budget_used(state, record, self.limits, pipeline):
                return None
            self._last_training = LastTraining(record.config)
            # No model would train on further games, which the other cores would keep playing.
            node.worker.stop_selfplay("budget used")
        for command in self._last_training.plan(state, pipeline):
            await node.context.propose(command)
        if not self._last_training.poll(node.context.state()):
            return None
        record.completed = self.limits
        return "budget used"

    def _check_health(self, node: Node) -> None:
        """Fail on the errors that a node would keep retrying."""
        replica = node.context.replica
        if isinstance(replica, Voter) and replica.disk_is_full:
            self._fail_to_write(OSError(ENOSPC, os.strerror(ENOSPC)))
        if failure := node.worker.describe_failing_kind("selfplay"):
            self._fail(failure)
        for item in list_training_items(replica.state, self.record.config):
            if item.state == "failed" and 0 < self._first_index < item.id:
                self._fail(f"training failed: {item.error}")

    def _copy_new_models(self, node: Node) -> None:
        """Give the models file names. The node deletes those that it no longer needs."""
        blobs = node.context.blobs
        for model in node.context.state().models.newest_first(self.record.config):
            if model.sha256 in self._copied:
                break
            path = self.directory.get_model_path(model.sha256)
            if not path.exists() and blobs.has(model.sha256):
                create_directory(path.parent)
                with blobs.path(model.sha256).open("rb") as source, atomic_write(path) as file:
                    shutil.copyfileobj(source, file)
            self._copied.add(model.sha256)

    def _fail(self, message: str) -> None:
        self._failure = self._failure or LearnError(message)
        self.stop()

    def _fail_to_write(self, error: OSError) -> None:
        self._fail(
            f"{self.directory.path} cannot be written ({error.strerror}). Free "
            "up space and run the command again. All committed results are preserved"
        )


def _suspend() -> None:
    """Suspend this process and its jobs, which are in their own process groups."""
    children = psutil.Process().children(recursive=True)
    for child in children:
        with suppress(psutil.NoSuchProcess):
            child.suspend()
    os.kill(os.getpid(), signal.SIGSTOP)  # This returns when the process is resumed.
    for child in children:
        with suppress(psutil.NoSuchProcess):
            child.resume()


def _hash_run_id(*parts: str | int) -> str:
    return hashlib.sha256("\0".join(map(str, parts)).encode()).hexdigest()[:32]
