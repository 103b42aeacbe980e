"""Run an embedded standalone node and record its progress in the journal.

The node uses the regular pipeline (`ringrift.node`). This module adds a time limit and the journal,
and exits on persistent errors instead of retrying.
"""

import hashlib
import os
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from errno import ENOSPC
from functools import partial
from pathlib import Path
from signal import Signals

import psutil
from msgspec import UNSET

from ringrift.base.clock import Clock
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    SelfplayWork,
    TrainingWork,
    TransferWork,
)
from ringrift.learn.events import (
    CpuTimeUsed,
    Event,
    JobStarted,
    MatchPlayed,
    Stage,
    TrainingFailed,
    TrainingFinished,
)
from ringrift.learn.journal import Journal
from ringrift.learn.journal_sync import find_missing_events
from ringrift.learn.migrate import migrate_legacy_run
from ringrift.learn.progress import Progress
from ringrift.learn.start import build_node_settings
from ringrift.learn.view import JobActivity
from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, bootstrap, random_hex
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.node import Node
from ringrift.node.raft.replica import ReplicaStoppedError
from ringrift.node.raft.voter import Voter
from ringrift.settings.directory import NodePaths
from ringrift.train.base.artifacts import write_file
from ringrift.wire.job import (
    COMPILING,
    EvaluationDone,
    Failed,
    Finished,
    JobLine,
    ModelLoaded,
)
from ringrift.wire.job import Progress as Advance

POLL_INTERVAL_S = 0.1
CPU_TIME_RECORD_INTERVAL_S = 10.0
_IMPORTED_MODELS_MESSAGE = (
    "{0} contains imported models, which `ringrift learn` does not support. Continue with "
    "`ringrift up --data {0}`."
)


class LearnError(Exception):
    """The run cannot continue. Committed results are preserved."""


@dataclass(slots=True)
class LearningRun:
    """A learning run stored in `directory`.

    `on_change` is called with each new journal event, and with None after each poll of the node.
    """

    directory: Path
    journal: Journal
    progress: Progress
    cores: int
    clock: Clock
    limit_s: float | None
    on_change: Callable[[Event | None], None]
    once: bool = False
    command: tuple[str, ...] = ()
    activities: dict[int, JobActivity] = field(default_factory=dict[int, JobActivity])
    _node: Node | None = None
    _stopping: bool = False
    _failure: LearnError | None = None
    _pending_events: deque[Event] = field(default_factory=deque[Event])
    _spent: dict[Stage, float] = field(default_factory=lambda: defaultdict[Stage, float](float))
    _counted_at: float | None = None  # None until the run's clock starts
    _at_s: float = 0.0
    _cpu_recorded_at_s: float = 0.0
    _starts: int = 0
    _initial_candidates: int = 0

    @property
    def at_s(self) -> float:
        """Elapsed run time in seconds, including earlier invocations."""
        return max(self._at_s, self.progress.at_s)

    def stop(self) -> None:
        """Request a graceful stop. Self-play saves its games, and other jobs are interrupted."""
        self._stopping = True

    def send_signal(self, number: Signals) -> None:
        """Send a signal to all descendant processes."""
        for child in psutil.Process().children(recursive=True):
            child.send_signal(number)

    async def run(self) -> None:
        """Run until the time limit or a call to `stop`. Raise LearnError on failure."""
        self._at_s = self._cpu_recorded_at_s = self.progress.at_s
        self._starts, self._initial_candidates = self.progress.starts, len(self.progress.candidates)
        now_ms = self.clock.wall_ms()
        try:
            migrate_legacy_run(
                self.directory, self.progress, self._record_event, now_ms, random_hex
            )
            with ExitStack() as stack:
                await self._run_node(stack)
        except STARTUP_ERRORS as error:
            raise LearnError(str(error)) from error
        except OSError as error:  # includes DiskFullError
            raise self._write_error(error) from error
        if self._failure is not None:
            raise self._failure

    async def _run_node(self, stack: ExitStack) -> None:
        settings = build_node_settings(self.progress, self.cores, self.command)
        options = Options(settings, NodePaths(self.directory), embedded=True)
        configure_worker = partial(
            replace, on_job_line=self._on_job_line, run_id=self._derive_run_id
        )
        node = self._node = Node(await bootstrap(options, stack, self.clock), configure_worker)
        try:
            await node.run(partial(self._journal_loop, node))
        except* ReplicaStoppedError as errors:
            self._failure = LearnError(str(errors.exceptions[0]))
        await self._sync_journal(node, last=True)

    def _derive_run_id(self, item: Item | None) -> str:
        """Derive a job's run ID from the seed. Self-play IDs also hash the unique claim index."""
        settings, progress = self.progress.settings, self.progress
        if item is not None and item.kind != "selfplay":
            return _hash_run_id(item.kind, settings.seed, len(progress.candidates), item.attempts)
        self._starts += 1
        self._pending_events.append(
            JobStarted(number=self._starts, stage="selfplay", at_s=self.at_s)
        )
        claim = 0 if item is None or item.claim is None else item.claim.index
        return _hash_run_id(
            "run", settings.config, settings.seed, claim, 0 if item is None else item.id
        )

    # Job output

    def _on_job_line(self, item: Item, line: JobLine) -> None:
        self._update_elapsed()
        if isinstance(line, Finished | Failed):
            self.activities.pop(item.id, None)
            if isinstance(line, Finished) and isinstance(line.result, EvaluationDone):
                self._pending_events.append(self._build_match_event(item, line.result))
            return
        activity = self.activities.get(item.id)
        if activity is None:
            cores = count_required_slots(item, self.cores)
            activity = self.activities[item.id] = JobActivity(
                item.kind, self._describe_work(item), cores
            )
        if isinstance(line, ModelLoaded):
            activity.description = self._name_player(line.sha256)
        if isinstance(line, Advance):
            activity.stage = "preparing" if line.unit == COMPILING else item.kind
            activity.advance = line
            if activity.stage != "preparing" and self._counted_at is None:
                self._counted_at = self.clock.now()  # exclude startup and compilation

    def _name_player(self, player: str) -> str:
        assert self._node is not None
        models = self._node.context.replica.state.models.rows
        return f"model {models[player].generation}" if player in models else player

    def _describe_work(self, item: Item) -> str:
        match item.payload:
            case EvaluationWork(candidate=candidate, opponent=opponent):
                return f"{self._name_player(candidate)} against {self._name_player(opponent)}"
            case SelfplayWork(weights=weights) as work:
                untrained = work.active_teacher or "the untrained model"
                return untrained if weights is None else self._name_player(weights)
            case TrainingWork() | TransferWork():
                return f"model {len(self.progress.candidates) + 1}"

    def _build_match_event(self, item: Item, done: EvaluationDone) -> MatchPlayed:
        work = item.payload
        assert isinstance(work, EvaluationWork)
        return MatchPlayed(
            candidate=work.candidate,
            opponent=work.opponent,
            first_opening=done.first_opening,
            blocks=done.blocks,
            rotations=done.rotations,
            openings=done.openings,
            finals=done.finals,
            simulations=work.budgets[0],
            seconds=done.seconds,
            at_s=self.at_s,
        )

    # Journal and shutdown

    async def _journal_loop(self, node: Node) -> None:
        while not node.context.exit.requested.is_set():
            await self._sync_journal(node)
            if (reason := self._stop_reason(node)) is not None:
                node.context.exit.request(EXIT_STOPPED, reason)
            await self.clock.sleep(POLL_INTERVAL_S)
        while True:  # keep counting time while jobs submit their results
            self._update_elapsed()
            await self.clock.sleep(POLL_INTERVAL_S)

    def _stop_reason(self, node: Node) -> str | None:
        """Return the reason to stop the run, or None to continue."""
        replica = node.context.replica
        if isinstance(replica, Voter) and replica.disk_is_full:
            self._fail(self._write_error(OSError(ENOSPC, os.strerror(ENOSPC))))
        if failure := node.worker.describe_failing_kind("selfplay"):
            self._fail(LearnError(failure))
        if self._failure is not None:
            return str(self._failure)
        if self.once and len(self.progress.candidates) > self._initial_candidates:
            return "the requested training job finished"
        if self.limit_s is not None and self.at_s >= self.limit_s:
            return "time limit reached"
        return "stop requested" if self._stopping else None

    def _update_elapsed(self) -> None:
        """Add the time since the previous call to the run and to each active stage."""
        if self._counted_at is None:
            return
        now = self.clock.now()
        elapsed, self._counted_at = now - self._counted_at, now
        self._at_s += elapsed
        for activity in self.activities.values():
            if activity.stage != "preparing":
                self._spent[activity.stage] += elapsed * activity.cores

    async def _sync_journal(self, node: Node, *, last: bool = False) -> None:
        """Append all pending events to the journal."""
        self._update_elapsed()
        if any(
            model.imported is not UNSET for model in node.context.replica.state.models.rows.values()
        ):
            self._fail(LearnError(_IMPORTED_MODELS_MESSAGE.format(self.directory)))
            return
        events = find_missing_events(node.context.replica.state, self.progress, self.at_s)
        while self._pending_events:
            events.append(self._pending_events.popleft())
        if last or self.at_s - self._cpu_recorded_at_s >= CPU_TIME_RECORD_INTERVAL_S:
            spent, self._cpu_recorded_at_s = dict(self._spent), self.at_s
            self._spent.clear()
            events += [CpuTimeUsed(stage, seconds, self.at_s) for stage, seconds in spent.items()]
        try:
            for event in events:
                await node.context.blocking(partial(self.journal.append, event))
                self._apply_event(event)
                if isinstance(event, TrainingFinished):
                    await node.context.blocking(partial(self._export_model, node, event.sha256))
        except OSError as error:
            self._fail(self._write_error(error))
        self.on_change(None)

    def _record_event(self, event: Event) -> None:
        self.journal.append(event)
        self._apply_event(event)

    def _apply_event(self, event: Event) -> None:
        self.progress.apply(event)
        if isinstance(event, TrainingFailed):
            self._fail(LearnError(event.reason))
        self.on_change(event)

    def _fail(self, error: LearnError) -> None:
        self._failure = self._failure or error

    def _export_model(self, node: Node, sha256: str) -> None:
        """Copy a model from the blob store to the `models` directory."""
        models = self.directory / "models"
        models.mkdir(exist_ok=True)
        path = models / f"{sha256}.safetensors"
        if not path.exists():
            weights = node.context.blobs.path(sha256).read_bytes()
            write_file(path, lambda file: file.write(weights))

    def _write_error(self, error: OSError) -> LearnError:
        return LearnError(
            f"{self.directory} cannot be written ({error.strerror}). Free up space and run the "
            "command again. All committed results are preserved."
        )


def _hash_run_id(*parts: str | int) -> str:
    return hashlib.sha256("\0".join(map(str, parts)).encode()).hexdigest()[:32]
