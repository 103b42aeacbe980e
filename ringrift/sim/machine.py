"""A simulated machine with a virtual disk, a drifting clock and a voter process."""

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
from ringrift.sim.checkers.history import Violation
from ringrift.sim.checkers.monitor import InvariantMonitor
from ringrift.sim.checkers.raft import CommitAdvance
from ringrift.sim.disk import DiskHandle, MemoryDisk
from ringrift.sim.network import EventQueue, Network
from ringrift.sim.trace import (
    Trace,
    format_entry_range,
    format_hard_state,
    format_message,
    summarize_entries,
)
from ringrift.wire.raft import AppendReply, RequestVote, VoteReply

Trigger = Literal["leadership", "vote", "decision", "answer", "truncation", "change", "snapshot"]
"""A protocol event that can trigger a fault.

In order: winning an election, granting a vote, applying an entry, responding to a client,
truncating the log, appending a configuration and receiving the final chunk of a snapshot.
"""

_FAVORED_TRIGGERS: tuple[Trigger, ...] = ("vote", "leadership", "truncation", "snapshot")
WEIGHTED_TRIGGERS: tuple[Trigger, ...] = (
    *get_args(Trigger),
    *_FAVORED_TRIGGERS,
    *_FAVORED_TRIGGERS,
)
"""Fault triggers to sample from. Rare and durability-critical events are listed three times."""


def find_triggers(step: Step) -> Iterator[Trigger]:
    """Yield the events in a step that can trigger a fault. Elections are detected separately."""
    if step.applied:
        yield "decision"
    if step.results:
        yield "answer"
    for envelope in step.send:
        message = envelope.message
        if isinstance(message, VoteReply) and message.granted and not message.pre:
            yield "vote"
    for task in step.disk_tasks:
        match task:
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
START_RETRY_INTERVAL_S = 0.5
RESTART_DELAY_S = 1.0
TIMING = TIMINGS["lan"]
CLUSTER_ID = "5" * 32

ProcessFactory = Callable[["Machine", DiskHandle, Storage, RecoveredState], "Process"]
"""A function that creates a machine's process from its disk and recovered state."""


@dataclass(slots=True)
class SimulationContext:
    """State shared by all machines and clients in a run.

    Clients start no new requests after `last_request_at` (virtual seconds).
    """

    events: EventQueue
    network: Network
    monitor: InvariantMonitor
    trace: Trace
    new_process: ProcessFactory
    last_request_at: float = 0.0
    machines: dict[str, Machine] = field(default_factory=dict[str, "Machine"])
    request_ids: Iterator[int] = field(default_factory=lambda: count(1))


class DriftingClock:
    """A local clock that is a piecewise linear function of virtual time."""

    def __init__(self, local: float) -> None:
        self._virtual, self._local, self._rate = 0.0, local, 1.0

    def now(self, virtual: float) -> float:
        """Return the local time at a given virtual time."""
        return self._local + (virtual - self._virtual) * self._rate

    def to_virtual_time(self, local: float, virtual: float) -> float:
        """Return the virtual time, no earlier than `virtual`, at which this clock reads `local`."""
        return max(virtual, self._virtual + (local - self._local) / self._rate)

    def skew(self, rate: float, virtual: float) -> None:
        """Change the clock rate. A rate of 1.0 is accurate."""
        self._local, self._virtual, self._rate = self.now(virtual), virtual, rate

    def jump(self, seconds: float, virtual: float) -> None:
        """Move the clock forward by `seconds`."""
        assert seconds >= 0.0
        self._local, self._virtual = self.now(virtual) + seconds, virtual


class Machine:
    """A voter's machine. Its disk persists across restarts; `process` is None while it is down.

    Faults can change the following attributes at any time.

    Attributes:
        disk_slowdown: Multiplier for disk latency.
        starved_until: The process is not scheduled until this virtual time.
        on_next_write: Called once, after the next write and before it is durable.
        trigger_hooks: Called each time the corresponding trigger fires.
    """

    def __init__(self, name: str, context: SimulationContext, rng: random.Random) -> None:
        self.name, self.context, self.rng = name, context, rng
        self.disk = MemoryDisk(random.Random(rng.getrandbits(64)))
        self.clock = DriftingClock(rng.uniform(0.0, 1e6))
        self.process: Process | None = None
        # Vary the policy, so one machine may still have entries that another has compacted.
        self.snapshot_policy = SnapshotPolicy(
            entries=rng.choice((20, 60)), trailing_entries=rng.choice((3, 20, 200))
        )
        self.boot = 0
        self.disk_slowdown = 1.0
        self.starved_until = 0.0
        self.on_next_write: Callable[[], None] | None = None
        self.trigger_hooks: dict[Trigger, Callable[[], None]] = {}
        context.network.register(name, self.deliver)
        context.machines[name] = self

    @property
    def is_leader(self) -> bool:
        """Whether the process considers itself the leader."""
        return self.process is not None and self.process.core.raft.leader_state is not None

    def now(self) -> float:
        """Return the machine's local time."""
        return self.clock.now(self.context.events.now)

    def wall_ms(self) -> int:
        """Return the wall-clock time, which is not affected by clock faults."""
        return int(self.context.events.now * 1000)

    def start(self) -> None:
        """Recover from disk and start the process, unless it is already running."""
        if self.process is not None:
            return
        context = self.context
        try:
            disk = DiskHandle(self.disk)
            storage, recovered = Storage.recover(disk, CLUSTER_ID, self.name, SEGMENT_BYTES)
        except OSError as error:
            context.trace.add_event(self.name, f"cannot start: {error}")
            context.events.call_later(START_RETRY_INTERVAL_S, self.start)
            return
        self.boot += 1
        self._report_recovery(recovered)
        self.process = context.new_process(self, disk, storage, recovered)
        self.process.start()

    def stop(self, *, power_cut: bool) -> None:
        """Kill the process. A power cut can also lose unsynced data."""
        process, self.process = self.process, None
        if process is not None:
            process.stop()
            self.boot += 1
        if power_cut:
            self.disk.crash()
        if process is not None:
            self.context.trace.add_event(self.name, "loses power" if power_cut else "is killed")

    def fail(self) -> None:
        """Crash and restart after a disk error, which leaves unsynced data in an unknown state."""
        self.context.trace.add_event(self.name, "exits after a disk error")
        self.stop(power_cut=True)
        self.context.events.call_later(RESTART_DELAY_S, self.start)

    def fire_trigger(self, trigger: Trigger) -> None:
        """Run the hook for a trigger, if one is set."""
        if trigger in self.trigger_hooks:
            self.trigger_hooks[trigger]()

    def deliver(self, sender: str, message: object) -> None:
        """Deliver a message from another machine or a client."""
        events = self.context.events
        if self.process is None:
            return
        if events.now < self.starved_until:
            events.call_at(self.starved_until, self.deliver, sender, message)
        else:
            self.process.receive(sender, message)

    def _report_recovery(self, recovered: RecoveredState) -> None:
        """Report the recovered state to the invariant monitor before the process starts."""
        monitor, origin = self.context.monitor, recovered.origin
        monitor.on_start(self.name, origin, recovered.entries)
        if origin.index:
            monitor.history.check_digest(self.name, origin.index, recovered.state.digest())
        monitor.coverage.torn_tails += recovered.torn
        last = recovered.entries[-1].index if recovered.entries else origin.index
        self.context.trace.add_event(
            self.name,
            f"starts boot {self.boot}: term {recovered.hard_state.term}, "
            f"snapshot to {origin.index}, "
            f"log to {last}{', torn tail truncated' if recovered.torn else ''}",
        )


DIGEST_INTERVAL_ENTRIES = 25
"""Number of entries between state digest checks."""


class Process(ABC):
    """One boot of a voter process. Reports the core's activity to the monitor and the trace."""

    def __init__(self, machine: Machine, recovered: RecoveredState) -> None:
        self.name, self.machine, self.context = machine.name, machine, machine.context
        self.boot = machine.boot
        rng = random.Random(machine.rng.getrandbits(64))
        self.core = VoterCore(
            machine.name, recovered, CLUSTER_ID, TIMING, machine.snapshot_policy, rng, machine.now()
        )
        self._last_status = ("", 0, "")
        self._commit = self.core.raft.log.commit

    @property
    def stopped(self) -> bool:
        """Whether the process has stopped, so that any further output must be discarded."""
        return self.machine.process is not self

    @abstractmethod
    def start(self) -> None:
        """Start participating in the cluster."""

    @abstractmethod
    def receive(self, sender: str, message: object) -> None:
        """Process a message from another machine or a client."""

    @abstractmethod
    def stop(self) -> None:
        """Stop the process and abandon all pending work."""

    @abstractmethod
    def on_elected(self) -> None:
        """Handle becoming the leader."""

    def report_step(self, step: Step) -> None:
        """Report a step to the invariant monitor and the trace before it is executed."""
        trace = self.context.trace
        for task in step.disk_tasks:
            self._report_disk_task(task)
        self._report_state(step)
        for warning in step.warnings:
            trace.add_event(self.name, warning)
        for envelope in step.send:
            self._report_message(envelope)
            if trace.verbose:
                trace.add_detail(self.name, f"-> {envelope.to}  {format_message(envelope.message)}")

    def fire_triggers(self, step: Step) -> None:
        """Run the fault hooks for any triggers in a step."""
        if self.machine.trigger_hooks:
            for trigger in find_triggers(step):
                self.machine.fire_trigger(trigger)

    def _report_message(self, envelope: Envelope) -> None:
        monitor, raft = self.context.monitor, self.core.raft
        match envelope.message:
            case VoteReply(granted=True, pre=False, term=term):
                monitor.leaders.on_vote(self.name, term, envelope.to)
            case RequestVote(pre=False, term=term):
                monitor.leaders.on_vote(self.name, term, self.name)
            case AppendReply(accepted=True, term=term, index=index):
                durable = raft.durable_index if term == raft.term else None
                monitor.leaders.on_acknowledge(self.name, term, index, durable)
            case _:
                pass

    def _report_disk_task(self, task: DiskTask) -> None:
        if isinstance(task, WriteLog):
            self._report_write(task.ready)
        elif isinstance(task, StoreChunk) and not task.received and task.number == 0:
            self.context.trace.add_event(self.name, f"takes a snapshot up to {task.index}")
            self.context.monitor.history.check_digest(
                self.name, task.index, self.core.state.digest()
            )

    def _report_write(self, ready: Ready) -> None:
        monitor, trace, raft = self.context.monitor, self.context.trace, self.core.raft
        if trace.plain and ready.hard_state is not None:
            trace.add_detail(self.name, f"persists {format_hard_state(ready.hard_state)}")
        if ready.truncate_after is not None:
            trace.add_event(self.name, f"truncates its log after {ready.truncate_after}")
            monitor.on_truncate(self.name, ready.truncate_after)
        changes = [entry for entry in ready.entries if entry.voters is not None]
        if trace.plain and ready.entries:
            is_leader = raft.leader_state is not None
            text = (
                summarize_entries(ready.entries) if is_leader else format_entry_range(ready.entries)
            )
            trace.add_detail(self.name, f"appends {text}")
        for entry in changes:
            voters = entry.voters or ()
            position = f"{entry.index}/{entry.term}"
            trace.add_event(self.name, f"sets voters to {'+'.join(voters)} at {position}")
            monitor.on_config_append(self.name, raft.term, entry.index, voters, raft.log.commit)
        if changes or ready.truncate_after is not None:
            monitor.membership.check_active_voters(self.name, raft.log.voters)

    def _report_state(self, step: Step) -> None:
        monitor, trace, core = self.context.monitor, self.context.trace, self.core
        if core.snapshot_error is not None:
            # The node survives this by keeping its log, so no other rule would notice.
            rule = "snapshots match the committed log"
            raise Violation(rule, self.name, self.context.events.now, core.snapshot_error)
        if step.restored:
            trace.add_event(self.name, f"installs a snapshot up to {core.raft.log.origin.index}")
            monitor.on_snapshot_install(self.name, core.raft.log.origin)
            monitor.history.check_digest(self.name, core.state.index, core.state.digest())
        if not step.applied:
            return
        if trace.plain:
            applied = [applied.entry for applied in step.applied]
            trace.add_detail(self.name, f"applies {format_entry_range(applied)}")
        for applied in step.applied:
            monitor.on_apply(self.name, applied)
        if core.state.index % DIGEST_INTERVAL_ENTRIES == 0:
            monitor.history.check_digest(self.name, core.state.index, core.state.digest())

    def report_raft_changes(self) -> None:
        """Report changes of role, term or leader, and advances of a leader's commit index."""
        raft = self.core.raft
        if raft.log.commit != self._commit:
            self._commit = raft.log.commit
            entry_term = raft.log.term_at(self._commit)
            if raft.leader_state is not None and entry_term is not None:
                voters, durable = raft.log.voters, raft.durable_index
                advance = CommitAdvance(
                    self.name, raft.term, self._commit, entry_term, voters, durable
                )
                self.context.monitor.leaders.on_commit_advance(advance)
        status = (raft.role, raft.term, raft.leader or "")
        if status == self._last_status:
            return
        before, self._last_status = self._last_status, status
        follows = f" of {raft.leader}" if raft.role == "follower" and raft.leader else ""
        self.context.trace.add_event(self.name, f"is {raft.role}{follows} in term {raft.term}")
        if raft.role == "leader" and before[:2] != status[:2]:
            self.on_elected()
            self.machine.fire_trigger("leadership")
            self.context.monitor.on_elected(self.name, raft.term)
        self.context.monitor.progress.on_leader_change(self.name, raft.term, raft.leader)
