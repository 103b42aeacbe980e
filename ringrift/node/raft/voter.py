"""The trio driver for `VoterCore`: one task steps the core and another performs disk I/O.

The main loop feeds the core with messages, proposals, disk results and the time, then executes the
resulting steps. It never waits for the disk. The disk task runs all pending tasks in order with a
single fsync. If the disk fills up, writes pause and resume at the same point once there is space.
"""

import random
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.disk import Disk, DiskFullError
from ringrift.cluster.state.commands import ChangeVoters, Command, encode_command
from ringrift.cluster.state.snapshot import Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.core import ChangeRefusedError, Proposal
from ringrift.node.raft.log import SEGMENT_BYTES
from ringrift.node.raft.ready import (
    CompactLog,
    DiskResult,
    DiskTask,
    FetchChunk,
    FetchedChunk,
    StoreChunk,
    StoreFailed,
    WriteLog,
)
from ringrift.node.raft.replica import (
    CommitResult,
    EntryCursor,
    EntryWindow,
    NotLeaderError,
    OutcomeUnknownError,
    Replica,
    ReplicaStoppedError,
)
from ringrift.node.raft.storage import Storage, bootstrap_storage, is_bootstrapped, recover_in_steps
from ringrift.node.raft.timing import Timing
from ringrift.node.raft.voter_core import (
    ProposalCommitted,
    ReadBarrier,
    RequestResult,
    SnapshotPolicy,
    Step,
    VoterCore,
)
from ringrift.wire.raft import NO_SESSION, Append, RaftMessage, Voters, has_contiguous_entries


class Transport(Protocol):
    """A transport between voters. It may drop messages but preserves their order per peer."""

    def send(self, to: str, message: RaftMessage) -> None:
        """Queue a message for best-effort delivery, dropping it if the queue is full."""
        ...


class NullTransport:
    """The transport for a single-voter cluster."""

    def send(self, to: str, message: RaftMessage) -> None:
        """Discard the message. The only possible recipients are former voters."""


class DiskWriter:
    """An executor that runs disk tasks in order against one voter's storage."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._pending: deque[DiskTask] = deque()
        self._done: list[DiskResult] = []

    def write(self, tasks: Sequence[DiskTask] = ()) -> None:
        """Queue `tasks` and run all pending disk tasks.

        After a DiskFullError, unfinished tasks stay queued and the next call resumes them.
        """
        self._pending.extend(tasks)
        while self._pending:
            self._done.append(self._execute(self._pending[0]))
            self._pending.popleft()

    def sync(self) -> list[DiskResult]:
        """Sync the log and return the results of all tasks since the last sync, in order."""
        if any(isinstance(result, WriteLog) for result in self._done):
            self._storage.sync()
        done, self._done = self._done, []
        return done

    def _execute(self, task: DiskTask) -> DiskResult:
        match task:
            case WriteLog(ready=ready):
                self._storage.write(ready)
            case StoreChunk(index=index, number=number, data=data, final=final):
                try:
                    # A received snapshot has already been loaded from the same bytes.
                    stored = self._storage.store_chunk(
                        index, number, data, final=final, read_back=not task.received
                    )
                except SnapshotError as error:
                    return StoreFailed(task, str(error))
                if not stored:
                    return StoreFailed(task)
            case FetchChunk(index=index, number=number):
                return FetchedChunk(task, self._storage.read_chunk(index, number))
            case CompactLog(through=through):
                self._storage.compact(through)
        return task


DISK_FULL_RETRY_INTERVAL_S = 1.0
SOLE_VOTER_TICK_S = 1.0
"""The time between the ticks of an idle leader that has no follower to call an election."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("voter")


@dataclass(frozen=True, slots=True)
class Limits:
    """Size limits for a voter.

    Attributes:
        queue: Maximum number of queued proposals.
        batch: Maximum number of proposals, and of messages, processed per iteration.
        inbox: Maximum number of queued messages.
        segment_bytes: Size at which a new log segment is started.
        snapshot_policy: When to take snapshots.
    """

    queue: int = 1_024
    batch: int = 256
    inbox: int = 4_096
    segment_bytes: int = SEGMENT_BYTES
    snapshot_policy: SnapshotPolicy = field(default_factory=SnapshotPolicy)


@dataclass(slots=True, eq=False)
class _PendingRequest:
    """A caller waiting for a result. The result stays None if the voter stops."""

    done: trio.Event = field(default_factory=trio.Event)
    result: RequestResult | Exception | None = None

    def resolve(self, result: RequestResult | Exception) -> None:
        self.result = result
        self.done.set()


class Voter(Replica):
    """A voting `Replica`. Call `open`, then start `run`; proposals wait until it is running."""

    def __init__(
        self,
        core: VoterCore,
        storage: Storage,
        clock: Clock,
        io: BlockingRunner,
        transport: Transport,
        timing: Timing,
        limits: Limits,
        warn: Callable[[str], object] = log.warning,
    ) -> None:
        """Create a voter from recovered state. Most callers should use `open` instead.

        `warn` is called with each warning for the operator.
        """
        self.node_id = core.raft.node
        self.dropped_messages = 0
        self.disk_is_full = False
        self.on_leader_change: Callable[[], object] = lambda: None
        self.is_idle: Callable[[], bool] = lambda: False
        # Frees some disk space in the I/O thread, and returns whether there was any to free.
        self.release_space: Callable[[], bool] = lambda: False
        self._core, self._storage = core, storage
        self._clock, self._io, self._transport = clock, io, transport
        self._timing, self._limits, self._warn = timing, limits, warn
        self._window = EntryWindow(core.state.index)
        self._running = self._stopped = False
        self._wakeup, self._disk_wakeup = trio.Event(), trio.Event()
        self._queue_waiters = trio.lowlevel.ParkingLot()
        self._inbox: deque[tuple[str, RaftMessage]] = deque()
        self._proposals: deque[tuple[int, Proposal]] = deque()
        self._reads: deque[int] = deque()
        self._changes: deque[tuple[int, Voters, Proposal]] = deque()
        self._transfers: list[int] = []
        self._requests: dict[int, _PendingRequest] = {}
        self._last_token = 0
        self._disk_tasks: list[DiskTask] = []
        self._disk_results: list[DiskResult] = []

    @staticmethod
    async def open(
        disk: Disk,
        clock: Clock,
        io: BlockingRunner,
        rng: random.Random,
        transport: Transport,
        timing: Timing,
        *,
        node_id: str,
        cluster_id: str,
        initial_voters: Voters = (),
        limits: Limits | None = None,
    ) -> Voter:
        """Recover a voter from `disk`, bootstrapping it with `initial_voters` if it is empty.

        Raises:
            LogCorruptError: The data is corrupt or belongs to another member. Nothing is modified.
        """
        limits = limits or Limits()
        if initial_voters:
            await io(partial(_bootstrap_if_empty, disk, cluster_id, node_id, initial_voters))
        steps = recover_in_steps(disk, cluster_id, node_id, limits.segment_bytes)
        while (done := await io(partial(next, steps))) is None:
            pass
        storage, recovered = done
        core = VoterCore(
            node_id, recovered, cluster_id, timing, limits.snapshot_policy, rng, clock.now()
        )
        voter = Voter(core, storage, clock, io, transport, timing, limits)
        await voter._run_steps()  # a single voter's whole log is already committed
        return voter

    # Replica interface.

    @property
    def state(self) -> ClusterState:
        return self._core.state

    @property
    def commit_index(self) -> int:
        return self._core.raft.log.commit

    @property
    def term(self) -> int:
        return self._core.raft.term

    @property
    def leader_id(self) -> str | None:
        raft = self._core.raft
        # A node that cannot campaign never clears its leader, so apply a timeout here.
        silent_s = 0.0 if raft.leader_state else self._clock.now() - raft.last_leader_contact
        return raft.leader if self._running and silent_s <= self._timing.leader_timeout else None

    @property
    def voters(self) -> Voters:
        """The voters in the latest configuration, committed or not."""
        return self._core.raft.log.voters

    @property
    def snapshot_error(self) -> str | None:
        """Why the latest snapshot could not be read back, or None if it could."""
        return self._core.snapshot_error

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        self.state.features.require(command)
        proposal = Proposal(self._clock.wall_ms(), session, seq, encode_command(command))
        while len(self._proposals) >= self._limits.queue and not self._stopped:
            await self._queue_waiters.park()
        token, request = self._register_request()
        self._proposals.append((token, proposal))
        return await self._wait_for_commit(token, request)

    async def read_barrier(self) -> int:
        """Wait until all entries committed before this call are applied; return the read index.

        Reading `state` afterwards is linearizable. Raises NotLeaderError or ReplicaStoppedError.
        """
        token, request = self._register_request()
        self._reads.append(token)
        result = await self._wait_for_result(token, request)
        if isinstance(result, ReadBarrier) and result.index is not None:
            return result.index
        raise NotLeaderError(self.leader_id)

    async def change_voters(self, voters: Voters) -> CommitResult:
        """Commit a configuration that adds or removes exactly one voter.

        Raises the same errors as `commit`, or ChangeRefusedError if the change is not allowed now.
        """
        proposal = Proposal(self._clock.wall_ms(), NO_SESSION, 0, encode_command(ChangeVoters()))
        token, request = self._register_request()
        self._changes.append((token, voters, proposal))
        return await self._wait_for_commit(token, request)

    async def transfer_leadership(self, to: str) -> bool:
        """Transfer leadership to another voter and return whether this node stepped down.

        Raises:
            NotLeaderError: This node is not the leader, or a transfer is in progress.
            ChangeRefusedError: `to` is not another voter.
        """
        if not self._core.raft.can_propose:
            raise NotLeaderError(self.leader_id)
        self._core.raft.transfer_leadership(to, self._clock.now())
        token, request = self._register_request()
        self._transfers.append(token)
        try:
            with self._clock.move_on_after(2 * self._timing.election):
                await self._wait_for_result(token, request)
        except NotLeaderError:
            return True
        return False

    async def speculative_state(self) -> ClusterState:
        tail, loader = self._core.raft.log, Loader(None)
        uncommitted = tail.entries_between(tail.applied, tail.last_index)
        for chunk in self.snapshot():
            loader.feed(chunk)
            await trio.lowlevel.checkpoint()
        state = ClusterState.from_snapshot(loader)
        for entry in uncommitted:
            state.apply(entry)
            await trio.lowlevel.checkpoint()
        return state

    def feed(self, after_index: int) -> EntryCursor:
        return EntryCursor(self._window, after_index)

    def snapshot(self) -> Iterator[bytes]:
        return self._core.snapshot()

    # Messages from other voters.

    def deliver(self, sender: str, message: RaftMessage) -> None:
        """Queue a message from an authenticated sender.

        The message is dropped and counted if the inbox is full or the message is malformed. Correct
        peers never send malformed messages, and a faulty peer must not crash this node.
        """
        malformed = isinstance(message, Append) and not has_contiguous_entries(message)
        if malformed or len(self._inbox) >= self._limits.inbox:
            self.dropped_messages += 1
            return
        self._inbox.append((sender, message))
        self._wakeup.set()

    # Main loop and disk task.

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the Raft main loop until cancelled. Disk errors propagate and are fatal."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run_disk_tasks)
                self._running = True
                single_voter = self.voters == (self.node_id,)
                if not single_voter:
                    task_status.started()
                while True:
                    leader = self.leader_id
                    self._process_inputs(self._clock.now())
                    await self._run_steps()
                    if self.leader_id != leader:
                        self.on_leader_change()
                    if single_voter and self._core.raft.is_caught_up_leader:
                        single_voter = False
                        task_status.started()
                    await self._wait_for_input()
        except BaseException as error:
            # Seal the log on clean shutdown, so recovery can distinguish corruption of the final
            # record from a torn write.
            if _is_cancellation(error):
                with trio.CancelScope(shield=True):
                    await self._io(self._storage.seal)
            raise
        finally:
            self._running, self._stopped = False, True
            self._window.close()
            self._queue_waiters.unpark_all()
            for request in self._requests.values():
                request.done.set()

    def _process_inputs(self, now: float) -> None:
        core, limits = self._core, self._limits
        if now >= core.next_tick:
            core.tick(now)
        for _ in range(min(len(self._inbox), limits.batch)):
            sender, message = self._inbox.popleft()
            core.receive(sender, message, now)
        if self._disk_results:
            results, self._disk_results = self._disk_results, []
            core.handle_disk_results(results, now)
        if core.raft.can_propose:
            count = min(len(self._proposals), limits.batch, core.raft.proposal_capacity)
            if count:
                core.propose([self._proposals.popleft() for _ in range(count)])
                self._queue_waiters.unpark_all()
            while self._reads:
                core.raft.read_index(self._reads.popleft())
            while self._changes:
                self._propose_voter_change(*self._changes.popleft(), now)
        elif core.raft.leader_state is None:
            self._reject_queued_requests()

    def _propose_voter_change(
        self, token: int, voters: Voters, proposal: Proposal, now: float
    ) -> None:
        try:
            self._core.change_voters(token, voters, proposal, now)
        except ChangeRefusedError as error:
            self._resolve_request(token, error)

    def _reject_queued_requests(self) -> None:
        """Fail all queued requests with NotLeaderError, naming the leader if it is known."""
        tokens = [token for token, _ in self._proposals]
        tokens += [*self._reads, *(token for token, *_ in self._changes), *self._transfers]
        for queue in (self._proposals, self._reads, self._changes, self._transfers):
            queue.clear()
        for token in tokens:
            self._resolve_request(token, NotLeaderError(self._core.raft.leader))
        self._queue_waiters.unpark_all()

    async def _run_steps(self) -> None:
        """Execute all pending `VoterCore` steps, yielding to the event loop after each step."""
        while (step := self._core.step(self._clock.now())) is not None:
            self._execute(step)
            await trio.lowlevel.checkpoint()

    def _execute(self, step: Step) -> None:
        for envelope in step.send:
            self._transport.send(envelope.to, envelope.message)
        if step.disk_tasks:
            self._disk_tasks += step.disk_tasks
            self._disk_wakeup.set()
        if step.restored:
            self._window.reset(self._core.state.index)
        for applied in step.applied:
            self._window.add(applied)
        for result in step.results:
            self._resolve_request(result.token, result)
        for warning in step.warnings:
            self._warn(warning)

    async def _wait_for_input(self) -> None:
        """Wait for new input or the next tick."""
        raft = self._core.raft
        transferring = (
            raft.leader_state is not None and raft.leader_state.pending_transfer is not None
        )
        queued = self._proposals or self._reads or self._changes
        if (
            not self._inbox
            and not self._disk_results
            and (not queued or transferring or raft.proposal_capacity < 1)
        ):
            due_at = self._core.next_tick + self._compute_heartbeat_delay_s()
            with self._clock.move_on_after(due_at - self._clock.now()):
                await self._wakeup.wait()
        else:
            await trio.lowlevel.checkpoint()
        self._wakeup = trio.Event()

    def _compute_heartbeat_delay_s(self) -> float:
        """Return how much later than usual an idle leader sends its next heartbeat."""
        if self._core.raft.leader_state is None or not self.is_idle():
            return 0.0
        if self.voters == (self.node_id,):
            return SOLE_VOTER_TICK_S
        return self._timing.idle_heartbeat - self._timing.heartbeat

    async def _run_disk_tasks(self) -> None:
        writer = DiskWriter(self._storage)
        while True:
            await self._disk_wakeup.wait()
            self._disk_wakeup = trio.Event()
            tasks, self._disk_tasks = self._disk_tasks, []
            results = await self._io(partial(_write_and_sync, writer, tasks))
            while results is None and await self._io(self.release_space):
                results = await self._io(partial(_write_and_sync, writer, []))
            while results is None:
                if not self.disk_is_full:
                    self._warn(
                        "the disk is full; this voter cannot persist entries until space is freed"
                    )
                self.disk_is_full = True
                await self._clock.sleep(DISK_FULL_RETRY_INTERVAL_S)
                results = await self._io(partial(_write_and_sync, writer, []))
            self.disk_is_full = False
            self._disk_results += results
            self._wakeup.set()

    # Pending requests.

    def _register_request(self) -> tuple[int, _PendingRequest]:
        if self._stopped:
            raise ReplicaStoppedError("The replica has stopped; nothing was proposed.")
        self._last_token += 1
        request = self._requests[self._last_token] = _PendingRequest()
        self._wakeup.set()
        return self._last_token, request

    def _resolve_request(self, token: int, result: RequestResult | Exception) -> None:
        request = self._requests.get(token)
        if request is not None:
            request.resolve(result)

    async def _wait_for_commit(self, token: int, request: _PendingRequest) -> CommitResult:
        result = await self._wait_for_result(token, request)
        if isinstance(result, ProposalCommitted):
            return CommitResult(result.index, result.result)
        raise OutcomeUnknownError

    async def _wait_for_result(self, token: int, request: _PendingRequest) -> RequestResult:
        try:
            await request.done.wait()
        finally:
            del self._requests[token]
        if isinstance(request.result, Exception):
            raise request.result
        if request.result is None:
            raise ReplicaStoppedError("The replica stopped before the request completed.")
        return request.result


def _is_cancellation(error: BaseException) -> bool:
    match error:
        case BaseExceptionGroup(exceptions=exceptions):
            return all(_is_cancellation(each) for each in exceptions)
        case _:
            return isinstance(error, trio.Cancelled)


def _bootstrap_if_empty(disk: Disk, cluster_id: str, node_id: str, voters: Voters) -> None:
    if not is_bootstrapped(disk):
        bootstrap_storage(disk, cluster_id, node_id, voters)


def _write_and_sync(writer: DiskWriter, tasks: list[DiskTask]) -> list[DiskResult] | None:
    """Run and sync disk tasks. Return their results, or None if the disk is full.

    A single blocking call does both, so cancellation cannot separate the write from the sync.
    """
    try:
        writer.write(tasks)
    except DiskFullError:
        return None
    return writer.sync()
