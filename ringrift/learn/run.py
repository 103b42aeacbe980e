"""Runs the node of a run until its time is up, and keeps the journal of what it does.

The node is a cluster of one, without port or socket. It decides, plays, trains and measures as any
other (`ringrift.node`); here is added what a run in a terminal has besides: a limit in compute
time, a journal that programs read, an end when something cannot go on.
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
from ringrift.learn.journal_sync import missing_events
from ringrift.learn.migrate import migrate_legacy_run
from ringrift.learn.progress import Progress
from ringrift.learn.start import node_settings
from ringrift.learn.view import JobActivity
from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS, bootstrap, random_hex
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.node import Node
from ringrift.node.pipeline.training import slots_required
from ringrift.node.raft.replica import ReplicaStoppedError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.directory import NodePaths
from ringrift.node.state.work import EvaluationWork, Item, SelfplayWork, TrainingWork
from ringrift.train.base.artifacts import write_file
from ringrift.wire.job import (
    COMPILING,
    EvaluationDone,
    Failed,
    Finished,
    JobLine,
)
from ringrift.wire.job import Progress as Advance

POLL_INTERVAL_S = 0.1
CPU_TIME_RECORD_INTERVAL_S = 10.0
_IMPORTED = (
    "{0} has imported networks, of which a journal cannot tell how they were trained; go on with "
    "`ringrift up --data {0}`."
)


class LearnError(Exception):
    """Work that cannot go on; one sentence. What was acknowledged is untouched."""


@dataclass(slots=True)
class LearningRun:
    """One run in `directory`. `changed` is called after every event and line of a child."""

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
    _heard: deque[Event] = field(default_factory=deque[Event])
    _spent: dict[Stage, float] = field(default_factory=lambda: defaultdict[Stage, float](float))
    _asked: float | None = None  # when time was counted last
    _at_s: float = 0.0
    _told_s: float = 0.0
    _starts: int = 0
    _fits: int = 0

    @property
    def at_s(self) -> float:
        """Compute time of the run: what earlier sittings took, and this one so far."""
        return max(self._at_s, self.progress.at_s)

    def stop(self) -> None:
        """End soon: selfplay hands in its games, a match or fit is given up."""
        self._stopping = True

    def send_signal(self, number: Signals) -> None:
        """Send a signal to every child and all below it."""
        for child in psutil.Process().children(recursive=True):
            child.send_signal(number)

    async def run(self) -> None:
        """Work until the time is up or `stop` was called; raises LearnError."""
        self._at_s = self._told_s = self.progress.at_s
        self._starts, self._fits = self.progress.starts, len(self.progress.candidates)
        now_ms = self.clock.wall_ms()
        try:
            migrate_legacy_run(self.directory, self.progress, self._remember, now_ms, random_hex)
            with ExitStack() as stack:
                await self._live(stack)
        except STARTUP_ERRORS as error:
            raise LearnError(str(error)) from error
        except OSError as error:  # DiskFullError is one
            raise self._no_room(error) from error
        if self._failure is not None:
            raise self._failure

    async def _live(self, stack: ExitStack) -> None:
        settings = node_settings(self.progress, self.cores, self.command)
        options = Options(settings, NodePaths(self.directory), embedded=True)
        equip = partial(replace, heard=self._hear, run_id=self._run_id)
        node = self._node = Node(await bootstrap(options, stack, self.clock), equip)
        try:
            await node.run(partial(self._keep_journal, node))
        except* ReplicaStoppedError as errors:
            self._failure = LearnError(str(errors.exceptions[0]))
        await self._say(node, last=True)

    def _run_id(self, item: Item | None) -> str:
        """Names a run by the seed. The number of a claim never returns, nor does a game's name."""
        settings, progress = self.progress.settings, self.progress
        if item is not None and item.kind != "selfplay":
            return _hex(item.kind, settings.seed, len(progress.candidates), item.attempts)
        self._starts += 1
        self._heard.append(JobStarted(number=self._starts, stage="selfplay", at_s=self.at_s))
        claim = 0 if item is None or item.claim is None else item.claim.index
        return _hex("run", settings.config, settings.seed, claim, 0 if item is None else item.id)

    # What the node's children say, as they say it.

    def _hear(self, item: Item, line: JobLine) -> None:
        self._count()
        if isinstance(line, Finished | Failed):
            self.activities.pop(item.id, None)
            if isinstance(line, Finished) and isinstance(line.result, EvaluationDone):
                self._heard.append(self._matched(item, line.result))
            return
        doing = self.activities.get(item.id)
        if doing is None:
            cores = slots_required(item.kind, self.cores)
            doing = self.activities[item.id] = JobActivity(item.kind, self._about(item), cores)
        if isinstance(line, Advance):
            doing.stage = "preparing" if line.unit == COMPILING else item.kind
            doing.advance = line
            if doing.stage != "preparing" and self._asked is None:
                self._asked = self.clock.now()  # what came before is no time of the run

    def _about(self, item: Item) -> str:
        assert self._node is not None
        models = self._node.replica.state.models.rows

        def name_of(player: str) -> str:
            return f"network {models[player].generation}" if player in models else player

        match item.payload:
            case EvaluationWork(candidate=candidate, opponent=opponent):
                return f"{name_of(candidate)} against {name_of(opponent)}"
            case SelfplayWork(weights=weights) as work:
                untrained = work.active_teacher or "the untrained network"
                return untrained if weights is None else name_of(weights)
            case TrainingWork():
                return f"network {len(self.progress.candidates) + 1}"

    def _matched(self, item: Item, done: EvaluationDone) -> MatchPlayed:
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
            simulations=work.simulations,
            seconds=done.seconds,
            at_s=self.at_s,
        )

    # The journal, and the end.

    async def _keep_journal(self, node: Node) -> None:
        while not node.exit.requested.is_set():
            await self._say(node)
            if (reason := self._over(node)) is not None:
                node.exit.request(EXIT_STOPPED, reason)
            await self.clock.sleep(POLL_INTERVAL_S)
        while True:  # until all is handed in
            self._count()
            await self.clock.sleep(POLL_INTERVAL_S)

    def _over(self, node: Node) -> str | None:
        """Why the run is to end now, None as long as it goes on."""
        replica = node.replica
        if isinstance(replica, Voter) and replica.disk_is_full:
            self._fail(self._no_room(OSError(ENOSPC, os.strerror(ENOSPC))))
        if trouble := node.worker.failure_reason("selfplay"):
            self._fail(LearnError(trouble))
        if self._failure is not None:
            return str(self._failure)
        if self.once and len(self.progress.candidates) > self._fits:
            return "one fit was asked for"
        if self.limit_s is not None and self.at_s >= self.limit_s:
            return "its time is up"
        return "it was asked to end" if self._stopping else None

    def _count(self) -> None:
        """Add the time since the last look to the run's, and to the stages that cores were in."""
        if self._asked is None:
            return
        now = self.clock.now()
        passed, self._asked = now - self._asked, now
        self._at_s += passed
        for doing in self.activities.values():
            if doing.stage != "preparing":
                self._spent[doing.stage] += passed * doing.cores

    async def _say(self, node: Node, *, last: bool = False) -> None:
        """Have the journal say what it does not say yet."""
        self._count()
        if any(model.imported is not UNSET for model in node.replica.state.models.rows.values()):
            self._fail(LearnError(_IMPORTED.format(self.directory)))
            return
        events = missing_events(node.replica.state, self.progress, self.at_s)
        while self._heard:
            events.append(self._heard.popleft())
        if last or self.at_s - self._told_s >= CPU_TIME_RECORD_INTERVAL_S:
            spent, self._told_s = dict(self._spent), self.at_s
            self._spent.clear()
            events += [CpuTimeUsed(stage, seconds, self.at_s) for stage, seconds in spent.items()]
        try:
            for event in events:
                await node.base.blocking(partial(self.journal.append, event))
                self._happened(event)
                if isinstance(event, TrainingFinished):
                    await node.base.blocking(partial(self._name, node, event.sha256))
        except OSError as error:
            self._fail(self._no_room(error))
        self.on_change(None)

    def _remember(self, event: Event) -> None:
        self.journal.append(event)
        self._happened(event)

    def _happened(self, event: Event) -> None:
        self.progress.apply(event)
        if isinstance(event, TrainingFailed):
            self._fail(LearnError(event.reason))
        self.on_change(event)

    def _fail(self, error: LearnError) -> None:
        self._failure = self._failure or error

    def _name(self, node: Node, network: str) -> None:
        """Copy a model from the blob store to the `models` directory."""
        models = self.directory / "models"
        models.mkdir(exist_ok=True)
        path = models / f"{network}.safetensors"
        if not path.exists():
            weights = node.workplace.blobs.path(network).read_bytes()
            write_file(path, lambda file: file.write(weights))

    def _no_room(self, error: OSError) -> LearnError:
        return LearnError(
            f"{self.directory} cannot be written ({error.strerror}); make room there and start "
            "again: everything acknowledged so far is kept."
        )


def _hex(*parts: str | int) -> str:
    return hashlib.sha256("\0".join(map(str, parts)).encode()).hexdigest()[:32]
