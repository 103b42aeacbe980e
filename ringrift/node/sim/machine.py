"""A simulated machine: a virtual disk, a clock that drifts, and a voter's process upon them."""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Literal, get_args

from ringrift.node.raft.ready import DiskTask, Envelope, Ready, StoreChunk, WriteLog
from ringrift.node.raft.storage import RecoveredState, Storage
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter_core import SnapshotPolicy, Step, VoterCore
from ringrift.node.sim.checkers.monitor import InvariantMonitor
from ringrift.node.sim.checkers.raft import CommitAdvance
from ringrift.node.sim.disk import DiskHandle, MemoryDisk
from ringrift.node.sim.network import EventQueue, Network
from ringrift.node.sim.trace import (
    Trace,
    format_entry_range,
    format_hard_state,
    format_message,
    summarize_entries,
)
from ringrift.wire.raft import AppendReply, RequestVote, VoteReply

Trigger = Literal["leadership", "vote", "decision", "answer", "truncation", "change", "snapshot"]
"""It came to lead, granted a vote, applied something decided, answered a client; or it truncates
its log, has new voters in it, or has the last part of a leader's snapshot."""

_OFTEN: tuple[Trigger, ...] = ("vote", "leadership", "truncation", "snapshot")
WEIGHTED_TRIGGERS: tuple[Trigger, ...] = (*get_args(Trigger), *_OFTEN, *_OFTEN)
"""As often as they are waited for: what is rarer, or worse to forget, more often."""


def find_triggers(step: Step) -> Iterator[Trigger]:
    """The moments that a step brings; of leaderships it knows nothing."""
    if step.applied:
        yield "decision"
    if step.results:
        yield "answer"
    for envelope in step.send:
        said = envelope.message
        if isinstance(said, VoteReply) and said.granted and not said.pre:
            yield "vote"
    for chore in step.disk_tasks:
        match chore:
            case WriteLog(ready=ready):
                if ready.truncate_after is not None:
                    yield "truncation"
                if any(entry.voters is not None for entry in ready.entries):
                    yield "change"
            case StoreChunk(received=True, final=True):
                yield "snapshot"
            case _:
                pass


SEGMENT_BYTES = 8 * 1024
RETRY_START_S = 0.5
RESTART_S = 1.0
TIMING = TIMINGS["lan"]
CLUSTER_ID = "5" * 32

ProcessFactory = Callable[["Machine", DiskHandle, Storage, RecoveredState], "Process"]
"""Makes the process of a machine that holds its disk, from what that was found to hold."""


@dataclass(slots=True)
class SimulationContext:
    """What all machines and clients of a run share; nobody wishes for anything new after
    `last_request_at` (virtual seconds)."""

    events: EventQueue
    network: Network
    monitor: InvariantMonitor
    trace: Trace
    new_process: ProcessFactory
    last_request_at: float = 0.0
    machines: dict[str, "Machine"] = field(default_factory=dict[str, "Machine"])
    request_ids: Iterator[int] = field(default_factory=lambda: count(1))  # of wishes


class DriftingClock:
    """Local seconds as a function of virtual time: since (`_true`, `_local`) at `rate`."""

    def __init__(self, local: float) -> None:
        self._true, self._local, self._rate = 0.0, local, 1.0

    def now(self, true: float) -> float:
        """Local time at a virtual time."""
        return self._local + (true - self._true) * self._rate

    def to_virtual_time(self, local: float, true: float) -> float:
        """The virtual time, from `true` on, at which this clock shows `local`."""
        return max(true, self._true + (local - self._local) / self._rate)

    def skew(self, rate: float, true: float) -> None:
        """Run at another rate (1.0: right) from now on."""
        self._local, self._true, self._rate = self.now(true), true, rate

    def jump(self, seconds: float, true: float) -> None:
        """Be ahead by some seconds from now on."""
        assert seconds >= 0.0
        self._local, self._true = self.now(true) + seconds, true


class Machine:
    """One voter's machine: it has a directory for ever, and a `process` while that runs.

    What may be done to it at any time: `slowness` of its disk (1.0: none), `starved_until` (virtual
    seconds: until then its process is not scheduled), `on_next_write`, which happens once its
    process has written something, and before that is durable, and `trigger_hooks`, which happens
    whenever such a moment comes.
    """

    def __init__(self, name: str, world: SimulationContext, rng: random.Random) -> None:
        self.name, self.world, self.rng = name, world, rng
        self.disk = MemoryDisk(random.Random(rng.getrandbits(64)))
        self.clock = DriftingClock(rng.uniform(0.0, 1e6))
        self.process: Process | None = None
        # What one has forgotten another may still have, and send as entries.
        self.snapshot_policy = SnapshotPolicy(
            entries=rng.choice((20, 60)), trailing_entries=rng.choice((3, 20, 200))
        )
        self.boot = 0
        self.disk_slowdown = 1.0
        self.starved_until = 0.0
        self.on_next_write: Callable[[], None] | None = None
        self.trigger_hooks: dict[Trigger, Callable[[], None]] = {}
        world.network.register(name, self.deliver)
        world.machines[name] = self

    @property
    def is_leader(self) -> bool:
        """Whether its process takes itself for the leader."""
        return self.process is not None and self.process.core.raft.leader_state is not None

    def now(self) -> float:
        """What its clock shows."""
        return self.clock.now(self.world.events.now)

    def wall_ms(self) -> int:
        """The time of day, which is right."""
        return int(self.world.events.now * 1000)

    def start(self) -> None:
        """Start the process, unless it runs: recover what the directory holds, and take part."""
        if self.process is not None:
            return
        world = self.world
        try:
            disk = DiskHandle(self.disk)
            storage, found = Storage.recover(disk, CLUSTER_ID, self.name, SEGMENT_BYTES)
        except OSError as error:
            world.trace.add_event(self.name, f"cannot start: {error}")
            world.events.call_later(RETRY_START_S, self.start)
            return
        self.boot += 1
        self._report(found)
        self.process = world.new_process(self, disk, storage, found)
        self.process.start()

    def stop(self, *, power_cut: bool) -> None:
        """End the process at once; a power cut also takes what was not synced."""
        process, self.process = self.process, None
        if process is not None:
            process.stop()
            self.boot += 1
        if power_cut:
            self.disk.crash()
        if process is not None:
            self.world.trace.add_event(self.name, "loses power" if power_cut else "is killed")

    def fail(self) -> None:
        """End the process for an error of its disk, which leaves in doubt what was written."""
        self.world.trace.add_event(self.name, "ends: its disk failed")
        self.stop(power_cut=True)
        self.world.events.call_later(RESTART_S, self.start)

    def fire_trigger(self, moment: Trigger) -> None:
        """A moment has come."""
        if moment in self.trigger_hooks:
            self.trigger_hooks[moment]()

    def deliver(self, sender: str, message: object) -> None:
        """Take a message of another machine, or of a client."""
        agenda = self.world.events
        if self.process is None:
            return
        if agenda.now < self.starved_until:
            agenda.call_at(self.starved_until, self.deliver, sender, message)
        else:
            self.process.receive(sender, message)

    def _report(self, found: RecoveredState) -> None:
        """Tell what was found in the directory, before anything is done with it."""
        observer, origin = self.world.monitor, found.origin
        observer.on_start(self.name, origin, found.entries)
        if origin.index:
            observer.history.check_digest(self.name, origin.index, found.state.digest())
        observer.coverage.torn_tails += found.torn
        last = found.entries[-1].index if found.entries else origin.index
        self.world.trace.add_event(
            self.name,
            f"starts life {self.boot}: term {found.hard_state.term}, snapshot to {origin.index}, "
            f"log to {last}{', of which it cut a torn end' if found.torn else ''}",
        )


DIGEST_EVERY = 25
"""Entries between two digests of the state that are compared."""


class Process(ABC):
    """A voter's process on a machine, from its start to its end; tells observer and trace what its
    core does."""

    def __init__(self, machine: Machine, found: RecoveredState) -> None:
        self.name, self.machine, self.world = machine.name, machine, machine.world
        self.boot = machine.boot
        rng = random.Random(machine.rng.getrandbits(64))
        self.core = VoterCore(
            machine.name, found, CLUSTER_ID, TIMING, machine.snapshot_policy, rng, machine.now()
        )
        self._seen = ("", 0, "")
        self._commit = self.core.raft.log.commit

    @property
    def stopped(self) -> bool:
        """Whether nothing that it still does may reach anybody."""
        return self.machine.process is not self

    @abstractmethod
    def start(self) -> None:
        """Begin to take part."""

    @abstractmethod
    def receive(self, sender: str, message: object) -> None:
        """Take a message of another machine, or of a client."""

    @abstractmethod
    def stop(self) -> None:
        """Be no more: from now on nothing that was begun happens."""

    @abstractmethod
    def on_elected(self) -> None:
        """A new leadership begins."""

    def report_step(self, step: Step) -> None:
        """Report a step that is about to be carried out."""
        trace = self.world.trace
        for chore in step.disk_tasks:
            self._report(chore)
        self._report_state(step)
        for complaint in step.warnings:
            trace.add_event(self.name, complaint)
        for envelope in step.send:
            self._report_said(envelope)
            if trace.verbose:
                trace.add_detail(self.name, f"-> {envelope.to}  {format_message(envelope.message)}")

    def fire_triggers(self, step: Step) -> None:
        """Let what waits for such a moment happen."""
        if self.machine.trigger_hooks:
            for moment in find_triggers(step):
                self.machine.fire_trigger(moment)

    def _report_said(self, envelope: Envelope) -> None:
        observer, raft = self.world.monitor, self.core.raft
        match envelope.message:
            case VoteReply(granted=True, pre=False, term=term):
                observer.leaders.on_vote(self.name, term, envelope.to)
            case RequestVote(pre=False, term=term):
                observer.leaders.on_vote(self.name, term, self.name)
            case AppendReply(accepted=True, term=term, index=index):
                durable = raft.durable_index if term == raft.term else None
                observer.leaders.on_acknowledge(self.name, term, index, durable)
            case _:
                pass

    def _report(self, chore: DiskTask) -> None:
        if isinstance(chore, WriteLog):
            self._report_write(chore.ready)
        elif isinstance(chore, StoreChunk) and not chore.received and chore.number == 0:
            self.world.trace.add_event(self.name, f"takes a snapshot up to {chore.index}")
            self.world.monitor.history.check_digest(
                self.name, chore.index, self.core.state.digest()
            )

    def _report_write(self, ready: Ready) -> None:
        observer, trace, raft = self.world.monitor, self.world.trace, self.core.raft
        if trace.plain and ready.hard_state is not None:
            trace.add_detail(self.name, f"promises {format_hard_state(ready.hard_state)}")
        if ready.truncate_after is not None:
            trace.add_event(self.name, f"truncates its log after {ready.truncate_after}")
            observer.on_truncate(self.name, ready.truncate_after)
        changes = [entry for entry in ready.entries if entry.voters is not None]
        if trace.plain and ready.entries:
            leads = raft.leader_state is not None
            words = summarize_entries(ready.entries) if leads else format_entry_range(ready.entries)
            trace.add_detail(self.name, f"appends {words}")
        for entry in changes:
            voters = entry.voters or ()
            place = f"{entry.index}/{entry.term}"
            trace.add_event(self.name, f"names the voters {'+'.join(voters)} at {place}")
            observer.on_config_append(self.name, raft.term, entry.index, voters, raft.log.commit)
        if changes or ready.truncate_after is not None:
            observer.membership.check_active_voters(self.name, raft.log.voters)

    def _report_state(self, step: Step) -> None:
        observer, trace, host = self.world.monitor, self.world.trace, self.core
        if step.restored:
            trace.add_event(self.name, f"installs a snapshot up to {host.raft.log.origin.index}")
            observer.on_snapshot_install(self.name, host.raft.log.origin)
            observer.history.check_digest(self.name, host.state.index, host.state.digest())
        if not step.applied:
            return
        if trace.plain:
            applied = [applied.entry for applied in step.applied]
            trace.add_detail(self.name, f"applies {format_entry_range(applied)}")
        for applied in step.applied:
            observer.on_apply(self.name, applied)
        if host.state.index % DIGEST_EVERY == 0:
            observer.history.check_digest(self.name, host.state.index, host.state.digest())

    def report_raft_changes(self) -> None:
        """Report a change of role, term or leader, and what a leader decides."""
        raft = self.core.raft
        if raft.log.commit != self._commit:
            self._commit = raft.log.commit
            entry_term = raft.log.term_at(self._commit)
            if raft.leader_state is not None and entry_term is not None:
                voters, durable = raft.log.voters, raft.durable_index
                decision = CommitAdvance(
                    self.name, raft.term, self._commit, entry_term, voters, durable
                )
                self.world.monitor.leaders.on_commit_advance(decision)
        seen = (raft.role, raft.term, raft.leader or "")
        if seen == self._seen:
            return
        before, self._seen = self._seen, seen
        follows = f" of {raft.leader}" if raft.role == "follower" and raft.leader else ""
        self.world.trace.add_event(self.name, f"is {raft.role}{follows} in term {raft.term}")
        if raft.role == "leader" and before[:2] != seen[:2]:
            self.on_elected()
            self.machine.fire_trigger("leadership")
            self.world.monitor.on_elected(self.name, raft.term)
        self.world.monitor.progress.on_leader_change(self.name, raft.term, raft.leader)
