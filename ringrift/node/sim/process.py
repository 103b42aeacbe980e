"""A voter's process in the simulator: driven by hand, or by trio as production does."""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar, cast

import trio
from msgspec.structs import replace

from ringrift.node.pipeline.expiry import ClaimKey, LeaseTable, LeaseTimeouts
from ringrift.node.raft.core import ChangeRefusedError, Proposal, ProposalDroppedError
from ringrift.node.raft.ready import DiskTask, WriteLog
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, ReplicaStoppedError
from ringrift.node.raft.storage import RecoveredState, Storage
from ringrift.node.raft.voter import DiskWriter, Limits, Voter
from ringrift.node.raft.voter_core import ProposalCommitted, ReadBarrier, RequestResult, Step
from ringrift.node.runtime.disk import DiskFullError
from ringrift.node.sim.checkers.history import Violation, unwrap_error_group, wrap_unexpected_error
from ringrift.node.sim.clients import (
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
from ringrift.node.sim.disk import DiskHandle
from ringrift.node.sim.machine import TIMING, Machine, Process
from ringrift.node.sim.trace import format_message
from ringrift.node.state import commands as c
from ringrift.node.state.results import SessionLost, SessionOpened
from ringrift.wire.raft import NO_SESSION, RaftMessage

T = TypeVar("T")

FASTEST_SYNC_S, SLOWEST_SYNC_S = 0.0003, 0.002
RETRY_FULL_S = 0.5
EXPIRY_EVERY_S = 1.0
PATIENCE = LeaseTimeouts(claim_s=4.0, session_s=12.0, overrun_s=float("inf"), unclaimed_s=6.0)
ROOM = 64
"""It proposes nothing while a leader has room for no more undecided entries than this."""


class VoterProcess(Process):
    """What both tiers' processes do alike.

    While it leads it ends leases and sessions, and frees unwanted work.
    """

    def __init__(self, machine: Machine, found: RecoveredState) -> None:
        super().__init__(machine, found)
        self._leases = LeaseTable(PATIENCE)
        self._opening = False
        self._session: int | None = None
        self._seq = 0
        self._disk_is_full = False

    def leads(self) -> None:
        self._opening, self._session = False, None

    @abstractmethod
    def append(self, draft: Proposal, reply: Reply) -> None:
        """Propose a command; `reply` is told what becomes of it. May raise NotLeadingError."""

    def _renew(self, node: str, claims: Sequence[ClaimKey]) -> None:
        """Take a node's renewal of its claims, if this node leads."""
        if self.core.raft.leader_state is not None:
            self.world.monitor.on_renew(self.name, claims)
            now = self.machine.now()
            self._leases.renew(self.core.raft.term, self.core.state, node, claims, now)

    def _expire(self) -> None:
        """Propose to end what has expired, if this node leads."""
        if self.core.raft.leader_state is None or self.core.raft.proposal_capacity < ROOM:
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
                    self.world.monitor.on_claim_expiry(self.name, claim, PATIENCE.claim_s)
                self._seq += 1
                self._propose(self._session, self._seq, command)
        elif not self._opening:
            opens = c.OpenSession(owner=f"{self.name}-steward", boot=self.boot)
            self._opening = self._propose(NO_SESSION, 0, opens)

    def _propose(self, session: int, seq: int, command: c.Command) -> bool:
        """Propose a command; whether it was taken."""
        draft = Proposal(self.machine.wall_ms(), session, seq, c.encode_command(command))
        try:
            self.append(draft, self._told)
        except ProposalDroppedError:  # it hands over
            return False
        return True

    def _told(self, told: Response) -> None:
        if isinstance(told.result, SessionOpened):
            self._opening, self._session, self._seq = False, told.result.session, 0
        elif isinstance(told.result, SessionLost) or told.how == "unknown":
            self._opening, self._session = False, None

    def _note_room(self, *, found: bool) -> None:
        """Count the times at which the disk has room again, after it had none."""
        if not found and not self._disk_is_full:
            self.world.trace.add_event(self.name, "finds its disk full")
        if found and self._disk_is_full and not self.stopped:
            self.world.monitor.coverage.full_disk_recoveries += 1
            self.world.trace.add_event(self.name, "writes again, for its disk has room")
        self._disk_is_full = not found


class CoreProcess(VoterProcess):
    """Drives `VoterCore` and `DiskWriter` by hand.

    As the production driver does with threads and sockets, it hands the core what arrives and the
    time, does what each `Step` says, and lets the disk write everything that waits at once.
    """

    def __init__(
        self, machine: Machine, _disk: DiskHandle, storage: Storage, found: RecoveredState, /
    ) -> None:
        super().__init__(machine, found)
        self._writer = DiskWriter(storage)
        self._chores: list[DiskTask] = []
        self._disk_is_busy = False
        self._timer_at = float("inf")
        self._asked: dict[int, tuple[int, Reply]] = {}  # wishes not yet answered, by token
        self._tokens = 0

    def start(self) -> None:
        self._later(EXPIRY_EVERY_S, self._control)
        self._pump(self.machine.now())

    def end(self) -> None:
        """Nothing that is still on the agenda happens: see `_when_scheduled`."""

    def append(self, draft: Proposal, reply: Reply, op: int = 0) -> None:
        if self.core.raft.proposal_capacity < 1:
            raise ProposalDroppedError
        self.core.propose([(self._token(op, reply), draft)])

    # What reaches it.

    def receive(self, sender: str, message: object) -> None:
        now = self.machine.now()
        trace = self.world.trace
        match message:
            case Request():
                self._serve(sender, message.op, message.wish, now)
            case Renew(claims=claims):
                self._renew(sender, claims)
                return
            case _:
                raft_message = cast(RaftMessage, message)
                if trace.verbose:
                    trace.add_detail(self.name, f"<- {sender}  {format_message(raft_message)}")
                self.core.receive(sender, raft_message, now)
        self._pump(now)

    def _serve(self, client: str, op: int, wish: RequestBody, now: float) -> None:
        """Take a wish; its answer goes to the client over the network."""
        reply, wall_ms = partial(self.world.network.send, self.name, client), self.machine.wall_ms()
        try:
            match wish:
                case Propose():
                    draft = Proposal(wall_ms, wish.session, wish.seq, wish.command)
                    self.append(draft, reply, op)
                case Read():
                    self.core.raft.read_index(self._token(op, reply))
                case Reconfigure():
                    draft = Proposal(wall_ms, NO_SESSION, 0, wish.command)
                    self.core.change_voters(self._token(op, reply), wish.voters, draft, now)
                case TransferLeadership():
                    others = [voter for voter in self.core.raft.log.voters if voter != self.name]
                    if others:
                        self.core.raft.transfer_leadership(
                            others[int(wish.choice * len(others))], now
                        )
                    reply(Response(op, self.boot, "done"))
        except ProposalDroppedError:
            reply(Response(op, self.boot, "elsewhere", leader=self.core.raft.leader))
        except ChangeRefusedError as refusal:
            if self.world.trace.verbose:
                self.world.trace.add_detail(self.name, f"refuses wish {op} of {client}: {refusal}")
            reply(Response(op, self.boot, "refused"))

    def _token(self, op: int, reply: Reply) -> int:
        self._tokens += 1
        self._asked[self._tokens] = (op, reply)
        return self._tokens

    def _answer(self, answer: RequestResult) -> None:
        """Tell whoever asked for it."""
        op, reply = self._asked.pop(answer.token)
        told = Response(op, self.boot, "unknown")
        match answer:
            case ProposalCommitted():
                told = replace(told, how="done", index=answer.index, result=answer.result)
            case ReadBarrier(index=int()):
                # What the client reads is the state of now, which holds that and may hold more.
                told = replace(told, how="done", index=self.core.state.index)
            case _:
                pass
        reply(told)

    def _tick(self) -> None:
        if self.world.events.now < self._timer_at:
            return  # the host wanted to act earlier meanwhile, and did
        self._timer_at = float("inf")
        now = self.machine.now()
        self.core.tick(now)
        self._pump(now)

    def _control(self) -> None:
        self._later(EXPIRY_EVERY_S, self._control)
        self._expire()
        self._pump(self.machine.now())

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        self.world.events.call_later(seconds, self._when_scheduled, action)

    def _when_scheduled(self, action: Callable[[], None]) -> None:
        """Act, unless this process has ended; not before a starved process is scheduled again."""
        if self.stopped:
            return
        if self.world.events.now < self.machine.starved_until:
            self.world.events.call_at(self.machine.starved_until, self._when_scheduled, action)
        else:
            action()

    # The disk: everything that waits is written, and is durable some time later.

    def _write(self) -> None:
        chores, self._chores = self._chores, []
        try:
            self._writer.write(chores)
        except DiskFullError:
            self._note_room(found=False)
            self._later(RETRY_FULL_S, self._write)
            return
        except OSError:
            self.machine.fail()
            return
        machine = self.machine
        took = machine.rng.uniform(FASTEST_SYNC_S, SLOWEST_SYNC_S) * machine.disk_slowdown
        if machine.on_next_write is not None:
            self.world.events.call_later(took * machine.rng.random(), machine.on_next_write)
            machine.on_next_write = None
        self._later(took, self._sync)

    def _sync(self) -> None:
        try:
            outcomes = self._writer.sync()
        except OSError:
            self.machine.fail()
            return
        if any(isinstance(outcome, WriteLog) for outcome in outcomes):
            self._note_room(found=True)
        self._disk_is_busy = False
        now = self.machine.now()
        self.core.handle_disk_results(outcomes, now)
        self._pump(now)

    # Doing what the host says.

    def _pump(self, now: float) -> None:
        """Do all that the host wants by now, and come back when it wants to act by itself."""
        host = self.core
        self.report_raft_changes()
        while (step := host.step(now)) is not None:
            self.report_raft_changes()
            self._do(step)
        if self._chores and not self._disk_is_busy:
            self._disk_is_busy = True
            self._write()
        if self.stopped:
            return
        agenda = self.world.events
        # Rounding may put the deadline just before itself: let time pass, or it never would.
        when = max(
            self.machine.clock.to_virtual_time(host.next_tick, agenda.now), agenda.now + 1e-6
        )
        if when < self._timer_at:
            self._timer_at = when
            agenda.call_at(when, self._when_scheduled, self._tick)

    def _do(self, step: Step) -> None:
        network = self.world.network
        self.report_step(step)
        for envelope in step.send:
            network.send(self.name, envelope.to, envelope.message)
        for answer in step.results:
            self._answer(answer)
        self._chores += step.disk_tasks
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
        await trio.sleep(self._true(seconds))

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        return trio.move_on_after(self._true(seconds))

    def _true(self, seconds: float) -> float:
        now = self._machine.world.events.now
        # Rounding may put a deadline just before itself: let time pass, or it never would.
        return max(self._machine.clock.to_virtual_time(self.now() + seconds, now) - now, 1e-6)


class DriverProcess(VoterProcess):
    """Runs the trio driver `Voter` as production does; its tasks run in a nursery of the run's."""

    def __init__(
        self,
        nursery: trio.Nursery,
        machine: Machine,
        disk: DiskHandle,
        storage: Storage,
        found: RecoveredState,
        /,
    ) -> None:
        super().__init__(machine, found)
        self._nursery, self._disk, self._scope = nursery, disk, trio.CancelScope()
        self._step = self.core.step
        # The driver asks its core for steps; whoever watches looks at each of them on its way.
        self.core.step = self._watched_step
        self.voter = Voter(
            self.core,
            storage,
            MachineClock(machine),
            self._in_time,
            self,
            TIMING,
            Limits(snapshot_policy=machine.snapshot_policy),
            warn=lambda _: None,  # `saw` tells of all that a voter complains about
        )

    def start(self) -> None:
        self._nursery.start_soon(self._live)
        self.world.events.call_later(EXPIRY_EVERY_S, self._control)

    def receive(self, sender: str, message: object) -> None:
        match message:
            case Request():
                self._nursery.start_soon(self._serve, sender, message)
            case Renew(claims=claims):
                self._renew(sender, claims)
            case _:
                self.voter.deliver(sender, cast(RaftMessage, message))

    def end(self) -> None:
        self._disk.detach()
        self._scope.cancel()

    # What the driver is handed.

    def send(self, to: str, message: RaftMessage) -> None:
        """Carry a message: the `Transport` of this voter."""
        if not self.stopped:
            self.world.network.send(self.name, to, message)

    async def _in_time(self, function: Callable[[], T], /) -> T:
        """Do something with the disk: the `BlockingRunner` of this voter, which takes some time."""
        machine = self.machine
        took = machine.rng.uniform(FASTEST_SYNC_S, SLOWEST_SYNC_S) * machine.disk_slowdown
        await trio.sleep(took / 2)
        starved_s = machine.starved_until - self.world.events.now
        if starved_s > 0.0:
            await trio.sleep(starved_s)
        if not self.stopped:
            self._disk.before_sync, machine.on_next_write = machine.on_next_write, None
        done = function()
        self._note_room(found=done is not None)
        await trio.sleep(took / 2)
        return done

    # Its tasks.

    async def _live(self) -> None:
        with self._scope:
            try:
                await self.voter.run()
            except* OSError:
                if not self.stopped:
                    self.machine.fail()
            except* Violation:
                raise
            except* Exception as errors:  # noqa: BLE001 - whatever ends a node is a finding
                error = unwrap_error_group(errors)
                raise wrap_unexpected_error(error, self.name, self.world.events.now) from error

    def _watched_step(self, now: float) -> Step | None:
        if self.stopped:
            return self._step(now)
        self.report_raft_changes()
        step = self._step(now)
        self.report_raft_changes()
        if step is not None:
            self.report_step(step)
            self.fire_triggers(step)
        return step

    def _control(self) -> None:
        if not self.stopped:
            self.world.events.call_later(EXPIRY_EVERY_S, self._control)
            self._expire()

    async def _serve(self, client: str, ask: Request) -> None:
        told = await self._answer_to(ask.op, ask.wish)
        if not self.stopped:
            self.world.network.send(self.name, client, told)

    def append(self, draft: Proposal, reply: Reply) -> None:
        async def ask() -> None:
            told = await self._answer_to(0, Propose(draft.session, draft.seq, draft.command))
            if not self.stopped:
                reply(told)

        self._nursery.start_soon(ask)

    async def _answer_to(self, op: int, wish: RequestBody) -> Response:
        try:
            match wish:
                case Propose():
                    command = c.decode_command(wish.command)
                    done = await self.voter.commit(wish.session, wish.seq, command)
                    return Response(op, self.boot, "done", done.index, done.result)
                case Reconfigure():
                    done = await self.voter.change_voters(wish.voters)
                    return Response(op, self.boot, "done", done.index, done.result)
                case Read():
                    await self.voter.read_barrier()
                    return Response(op, self.boot, "done", self.voter.applied_index)
                case TransferLeadership():
                    others = [name for name in self.voter.voters if name != self.name]
                    if others:
                        await self.voter.transfer_leadership(others[int(wish.choice * len(others))])
                    return Response(op, self.boot, "done")
        except NotLeaderError as error:
            return Response(op, self.boot, "elsewhere", leader=error.leader_id)
        except ChangeRefusedError:
            return Response(op, self.boot, "refused")
        except (OutcomeUnknownError, ReplicaStoppedError):
            return Response(op, self.boot, "unknown")
