"""Simulated voter processes, driven either by the event queue or by the production trio driver."""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import cast

import trio
from msgspec.structs import replace

from ringrift.base.disk import DiskFullError
from ringrift.cluster.pipeline.cluster.expiry import ClaimKey, LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import SessionLost, SessionOpened
from ringrift.node.raft.core import ChangeRefusedError, Proposal, ProposalDroppedError
from ringrift.node.raft.ready import DiskTask, WriteLog
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, ReplicaStoppedError
from ringrift.node.raft.storage import RecoveredState, Storage
from ringrift.node.raft.voter import DiskWriter, Limits, Voter
from ringrift.node.raft.voter_core import ProposalCommitted, ReadBarrier, RequestResult, Step
from ringrift.sim.checkers.history import Violation, unwrap_error_group, wrap_unexpected_error
from ringrift.sim.clients import (
    Propose,
    Read,
    Reconfigure,
    Renew,
    Reply,
    Request,
    RequestBody,
    Response,
    TransferLeadership,
)
from ringrift.sim.disk import DiskHandle
from ringrift.sim.machine import TIMING, Machine, Process
from ringrift.sim.trace import format_message
from ringrift.wire.raft import NO_SESSION, RaftMessage

MIN_SYNC_S, MAX_SYNC_S = 0.0003, 0.002
DISK_FULL_RETRY_INTERVAL_S = 0.5
EXPIRY_INTERVAL_S = 1.0
TIMEOUTS = LeaseTimeouts(claim_s=4.0, session_s=12.0, overrun_s=float("inf"), unclaimed_s=6.0)
MIN_PROPOSAL_CAPACITY = 64
"""Expiry commands are proposed only if the leader has capacity for this many more entries."""


class VoterProcess(Process):
    """Base class for simulated voter processes in the core and driver tiers.

    As leader, the process expires leases and sessions, and relaxes constraints on unclaimed work.
    """

    def __init__(self, machine: Machine, recovered: RecoveredState) -> None:
        super().__init__(machine, recovered)
        self._leases = LeaseTable(TIMEOUTS)
        self._opening = False
        self._session: int | None = None
        self._seq = 0
        self._disk_is_full = False

    def on_elected(self) -> None:
        self._opening, self._session = False, None

    @abstractmethod
    def append(self, proposal: Proposal, reply: Reply) -> None:
        """Propose a command and pass its outcome to `reply`. May raise ProposalDroppedError."""

    def _renew(self, node: str, claims: Sequence[ClaimKey]) -> None:
        """Renew a node's claims, if this node is the leader."""
        if self.core.raft.leader_state is not None:
            self.context.monitor.on_renew(self.name, claims)
            now = self.machine.now()
            self._leases.renew(self.core.raft.term, self.core.state, node, claims, now)

    def _expire(self) -> None:
        """Propose expiry of overdue claims, sessions and work constraints while leader."""
        if (
            self.core.raft.leader_state is None
            or self.core.raft.proposal_capacity < MIN_PROPOSAL_CAPACITY
        ):
            return
        if self._session is not None:
            now = self.machine.now()
            term, state, leases = self.core.raft.term, self.core.state, self._leases
            for command in (
                *leases.expire_claims(term, state, now),
                *leases.expire_sessions(term, state, now),
                *leases.relax_constraints(term, state, now),
            ):
                if isinstance(command, c.ExpireClaim):
                    claim = (command.item, command.claim)
                    self.context.monitor.on_claim_expiry(self.name, claim, TIMEOUTS.claim_s)
                self._seq += 1
                self._propose(self._session, self._seq, command)
        elif not self._opening:
            open_command = c.OpenSession(owner=f"{self.name}-steward", boot=self.boot)
            self._opening = self._propose(NO_SESSION, 0, open_command)

    def _propose(self, session: int, seq: int, command: c.Command) -> bool:
        """Propose a command and return whether it was accepted."""
        proposal = Proposal(self.machine.wall_ms(), session, seq, c.encode_command(command))
        try:
            self.append(proposal, self._on_response)
        except ProposalDroppedError:  # a leadership transfer is in progress
            return False
        return True

    def _on_response(self, response: Response) -> None:
        if isinstance(response.result, SessionOpened):
            self._opening, self._session, self._seq = False, response.result.session, 0
        elif isinstance(response.result, SessionLost) or response.status == "unknown":
            self._opening, self._session = False, None

    def _track_disk_space(self, *, has_space: bool) -> None:
        """Track whether the disk is full and count recoveries."""
        if not has_space and not self._disk_is_full:
            self.context.trace.add_event(self.name, "disk is full")
        if has_space and self._disk_is_full and not self.stopped:
            self.context.monitor.coverage.full_disk_recoveries += 1
            self.context.trace.add_event(self.name, "disk has space again")
        self._disk_is_full = not has_space


class CoreProcess(VoterProcess):
    """A process that drives `VoterCore` and `DiskWriter` directly from the event queue.

    Like the production driver, it feeds the core with messages and the time, executes each `Step`
    and batches pending disk writes.
    """

    def __init__(
        self, machine: Machine, _disk: DiskHandle, storage: Storage, recovered: RecoveredState, /
    ) -> None:
        super().__init__(machine, recovered)
        self._writer = DiskWriter(storage)
        self._disk_tasks: list[DiskTask] = []
        self._disk_is_busy = False
        self._timer_at = float("inf")
        self._requests: dict[int, tuple[int, Reply]] = {}  # pending requests by token
        self._last_token = 0

    def start(self) -> None:
        self._call_later(EXPIRY_INTERVAL_S, self._run_expiry)
        self._run_steps(self.machine.now())

    def stop(self) -> None:
        """Do nothing: `_run_when_runnable` discards the events of a stopped process."""

    def append(self, proposal: Proposal, reply: Reply, op: int = 0) -> None:
        if self.core.raft.proposal_capacity < 1:
            raise ProposalDroppedError
        self.core.propose([(self._register_request(op, reply), proposal)])

    # Inputs.

    def receive(self, sender: str, message: object) -> None:
        now = self.machine.now()
        trace = self.context.trace
        match message:
            case Request():
                self._serve(sender, message.op, message.body, now)
            case Renew(claims=claims):
                self._renew(sender, claims)
                return
            case _:
                raft_message = cast(RaftMessage, message)
                if trace.verbose:
                    trace.add_detail(self.name, f"<- {sender}  {format_message(raft_message)}")
                self.core.receive(sender, raft_message, now)
        self._run_steps(now)

    def _serve(self, client: str, op: int, body: RequestBody, now: float) -> None:
        """Handle a request and send the response over the network."""
        reply, wall_ms = (
            partial(self.context.network.send, self.name, client),
            self.machine.wall_ms(),
        )
        try:
            match body:
                case Propose():
                    proposal = Proposal(wall_ms, body.session, body.seq, body.command)
                    self.append(proposal, reply, op)
                case Read():
                    self.core.raft.read_index(self._register_request(op, reply))
                case Reconfigure():
                    proposal = Proposal(wall_ms, NO_SESSION, 0, body.command)
                    self.core.change_voters(
                        self._register_request(op, reply), body.voters, proposal, now
                    )
                case TransferLeadership():
                    others = [voter for voter in self.core.raft.log.voters if voter != self.name]
                    if others:
                        self.core.raft.transfer_leadership(
                            others[int(body.choice * len(others))], now
                        )
                    reply(Response(op, self.boot, "done"))
        except ProposalDroppedError:
            reply(Response(op, self.boot, "redirect", leader=self.core.raft.leader))
        except ChangeRefusedError as error:
            if self.context.trace.verbose:
                self.context.trace.add_detail(
                    self.name, f"rejects request {op} from {client}: {error}"
                )
            reply(Response(op, self.boot, "refused"))

    def _register_request(self, op: int, reply: Reply) -> int:
        self._last_token += 1
        self._requests[self._last_token] = (op, reply)
        return self._last_token

    def _respond(self, result: RequestResult) -> None:
        """Send a request's result to its caller."""
        op, reply = self._requests.pop(result.token)
        response = Response(op, self.boot, "unknown")
        match result:
            case ProposalCommitted():
                response = replace(
                    response, status="done", index=result.index, result=result.result
                )
            case ReadBarrier(index=int()):
                # The client reads the current state, which may be past the read index.
                response = replace(response, status="done", index=self.core.state.index)
            case _:
                pass
        reply(response)

    def _tick(self) -> None:
        if self.context.events.now < self._timer_at:
            return  # superseded by an earlier timer
        self._timer_at = float("inf")
        now = self.machine.now()
        self.core.tick(now)
        self._run_steps(now)

    def _run_expiry(self) -> None:
        self._call_later(EXPIRY_INTERVAL_S, self._run_expiry)
        self._expire()
        self._run_steps(self.machine.now())

    def _call_later(self, seconds: float, action: Callable[[], None]) -> None:
        self.context.events.call_later(seconds, self._run_when_runnable, action)

    def _run_when_runnable(self, action: Callable[[], None]) -> None:
        """Run `action` once the process is no longer paused, unless the process has stopped."""
        if self.stopped:
            return
        if self.context.events.now < self.machine.starved_until:
            self.context.events.call_at(self.machine.starved_until, self._run_when_runnable, action)
        else:
            action()

    # Disk I/O. Pending tasks are written together and become durable after a delay.

    def _write(self) -> None:
        tasks, self._disk_tasks = self._disk_tasks, []
        try:
            self._writer.write(tasks)
        except DiskFullError:
            self._track_disk_space(has_space=False)
            self._call_later(DISK_FULL_RETRY_INTERVAL_S, self._write)
            return
        except OSError:
            self.machine.fail()
            return
        machine = self.machine
        latency = machine.rng.uniform(MIN_SYNC_S, MAX_SYNC_S) * machine.disk_slowdown
        if machine.on_next_write is not None:
            self.context.events.call_later(latency * machine.rng.random(), machine.on_next_write)
            machine.on_next_write = None
        self._call_later(latency, self._sync)

    def _sync(self) -> None:
        try:
            results = self._writer.sync()
        except OSError:
            self.machine.fail()
            return
        if any(isinstance(result, WriteLog) for result in results):
            self._track_disk_space(has_space=True)
        self._disk_is_busy = False
        now = self.machine.now()
        self.core.handle_disk_results(results, now)
        self._run_steps(now)

    # Step execution.

    def _run_steps(self, now: float) -> None:
        """Execute all pending steps and schedule the next tick."""
        core = self.core
        self.report_raft_changes()
        while (step := core.step(now)) is not None:
            self.report_raft_changes()
            self._execute_step(step)
        if self._disk_tasks and not self._disk_is_busy:
            self._disk_is_busy = True
            self._write()
        if self.stopped:
            return
        events = self.context.events
        # Rounding can fire a timer just before its deadline. Always advance, to avoid a livelock.
        when = max(
            self.machine.clock.to_virtual_time(core.next_tick, events.now), events.now + 1e-6
        )
        if when < self._timer_at:
            self._timer_at = when
            events.call_at(when, self._run_when_runnable, self._tick)

    def _execute_step(self, step: Step) -> None:
        network = self.context.network
        self.report_step(step)
        for envelope in step.send:
            network.send(self.name, envelope.to, envelope.message)
        for result in step.results:
            self._respond(result)
        self._disk_tasks += step.disk_tasks
        self.fire_triggers(step)


class MachineClock:
    """A machine's drifting clock on trio's virtual time."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def now(self) -> float:
        return self._machine.now()

    def wall_ms(self) -> int:
        return self._machine.wall_ms()

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(self._to_virtual_duration(seconds))

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        return trio.move_on_after(self._to_virtual_duration(seconds))

    def _to_virtual_duration(self, seconds: float) -> float:
        now = self._machine.context.events.now
        # Rounding can fire a timer just before its deadline. Always advance, to avoid a livelock.
        return max(self._machine.clock.to_virtual_time(self.now() + seconds, now) - now, 1e-6)


class DriverProcess(VoterProcess):
    """A process that runs the production `Voter` driver in the simulation's nursery."""

    def __init__(
        self,
        nursery: trio.Nursery,
        machine: Machine,
        disk: DiskHandle,
        storage: Storage,
        recovered: RecoveredState,
        /,
    ) -> None:
        super().__init__(machine, recovered)
        self._nursery, self._disk, self._scope = nursery, disk, trio.CancelScope()
        self._step = self.core.step
        # Intercept each step, so that the checkers see it before the driver executes it.
        self.core.step = self._step_and_report
        self.voter = Voter(
            self.core,
            storage,
            MachineClock(machine),
            self._run_blocking,
            self,
            TIMING,
            Limits(snapshot_policy=machine.snapshot_policy),
            warn=lambda _: None,  # `report_step` already traces warnings
        )

    def start(self) -> None:
        self._nursery.start_soon(self._run_voter)
        self.context.events.call_later(EXPIRY_INTERVAL_S, self._run_expiry)

    def receive(self, sender: str, message: object) -> None:
        match message:
            case Request():
                self._nursery.start_soon(self._serve, sender, message)
            case Renew(claims=claims):
                self._renew(sender, claims)
            case _:
                self.voter.deliver(sender, cast(RaftMessage, message))

    def stop(self) -> None:
        self._disk.detach()
        self._scope.cancel()

    # Driver dependencies.

    def send(self, to: str, message: RaftMessage) -> None:
        """Send a message over the virtual network. Implements `Transport`."""
        if not self.stopped:
            self.context.network.send(self.name, to, message)

    async def _run_blocking[T](self, function: Callable[[], T], /) -> T:
        """Run a disk operation with simulated latency. Implements `BlockingRunner`."""
        machine = self.machine
        latency = machine.rng.uniform(MIN_SYNC_S, MAX_SYNC_S) * machine.disk_slowdown
        await trio.sleep(latency / 2)
        starved_s = machine.starved_until - self.context.events.now
        if starved_s > 0.0:
            await trio.sleep(starved_s)
        if not self.stopped:
            self._disk.before_sync, machine.on_next_write = machine.on_next_write, None
        done = function()
        self._track_disk_space(has_space=done is not None)
        await trio.sleep(latency / 2)
        return done

    # Tasks.

    async def _run_voter(self) -> None:
        with self._scope:
            try:
                await self.voter.run()
            except* OSError:
                if not self.stopped:
                    self.machine.fail()
            except* Violation:
                raise
            except* Exception as errors:  # noqa: BLE001 - any crash is a violation
                error = unwrap_error_group(errors)
                raise wrap_unexpected_error(error, self.name, self.context.events.now) from error

    def _step_and_report(self, now: float) -> Step | None:
        if self.stopped:
            return self._step(now)
        self.report_raft_changes()
        step = self._step(now)
        self.report_raft_changes()
        if step is not None:
            self.report_step(step)
            self.fire_triggers(step)
        return step

    def _run_expiry(self) -> None:
        if not self.stopped:
            self.context.events.call_later(EXPIRY_INTERVAL_S, self._run_expiry)
            self._expire()

    async def _serve(self, client: str, request: Request) -> None:
        response = await self._execute_request(request.op, request.body)
        if not self.stopped:
            self.context.network.send(self.name, client, response)

    def append(self, proposal: Proposal, reply: Reply) -> None:
        async def submit() -> None:
            response = await self._execute_request(
                0, Propose(proposal.session, proposal.seq, proposal.command)
            )
            if not self.stopped:
                reply(response)

        self._nursery.start_soon(submit)

    async def _execute_request(self, op: int, body: RequestBody) -> Response:
        try:
            match body:
                case Propose():
                    command = c.decode_command(body.command)
                    done = await self.voter.commit(body.session, body.seq, command)
                    return Response(op, self.boot, "done", done.index, done.result)
                case Reconfigure():
                    done = await self.voter.change_voters(body.voters)
                    return Response(op, self.boot, "done", done.index, done.result)
                case Read():
                    await self.voter.read_barrier()
                    return Response(op, self.boot, "done", self.voter.applied_index)
                case TransferLeadership():
                    others = [name for name in self.voter.voters if name != self.name]
                    if others:
                        await self.voter.transfer_leadership(others[int(body.choice * len(others))])
                    return Response(op, self.boot, "done")
        except NotLeaderError as error:
            return Response(op, self.boot, "redirect", leader=error.leader_id)
        except ChangeRefusedError:
            return Response(op, self.boot, "refused")
        except OutcomeUnknownError, ReplicaStoppedError:
            return Response(op, self.boot, "unknown")
