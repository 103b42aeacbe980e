"""A simulated machine: a virtual disk, a clock that drifts, and a voter's process upon them."""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Literal, get_args

from ringrift.node.raft.ready import Chore, Envelope, Ready, Store, Write
from ringrift.node.raft.storage import Recovered, Storage
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter_core import Step, Upkeep, VoterCore
from ringrift.node.sim.checkers.monitor import Observer
from ringrift.node.sim.checkers.raft import Decision
from ringrift.node.sim.disk import HeldDisk, MemoryDisk
from ringrift.node.sim.network import Agenda, Network
from ringrift.node.sim.trace import Trace, entries_words, message_words, run_words, vote_words
from ringrift.wire.raft import AppendReply, RequestVote, VoteReply

Moment = Literal["leadership", "vote", "decision", "answer", "truncation", "change", "snapshot"]
"""It came to lead, granted a vote, applied something decided, answered a client; or it truncates
its log, has new voters in it, or has the last part of a leader's snapshot."""

_OFTEN: tuple[Moment, ...] = ("vote", "leadership", "truncation", "snapshot")
MOMENTS: tuple[Moment, ...] = (*get_args(Moment), *_OFTEN, *_OFTEN)
"""As often as they are waited for: what is rarer, or worse to forget, more often."""


def moments_of(step: Step) -> Iterator[Moment]:
    """The moments that a step brings; of leaderships it knows nothing."""
    if step.applied:
        yield "decision"
    if step.answers:
        yield "answer"
    for envelope in step.send:
        said = envelope.message
        if isinstance(said, VoteReply) and said.granted and not said.pre:
            yield "vote"
    for chore in step.chores:
        match chore:
            case Write(ready=ready):
                if ready.truncate_after is not None:
                    yield "truncation"
                if any(entry.voters is not None for entry in ready.entries):
                    yield "change"
            case Store(received=True, final=True):
                yield "snapshot"
            case _:
                pass


SEGMENT_BYTES = 8 * 1024
RETRY_START_S = 0.5
RESTART_S = 1.0
TIMING = TIMINGS["lan"]
INCARNATION = "5" * 32

NewProcess = Callable[["Machine", HeldDisk, Storage, Recovered], "Process"]
"""Makes the process of a machine that holds its disk, from what that was found to hold."""


@dataclass(slots=True)
class World:
    """What all machines and clients of a run share; nobody wishes for anything new after
    `last_wish_at` (virtual seconds)."""

    agenda: Agenda
    network: Network
    observer: Observer
    trace: Trace
    new_process: NewProcess
    last_wish_at: float = 0.0
    machines: dict[str, "Machine"] = field(default_factory=dict[str, "Machine"])
    numbers: Iterator[int] = field(default_factory=lambda: count(1))  # of wishes


class DriftingClock:
    """Local seconds as a function of virtual time: since (`_true`, `_local`) at `rate`."""

    def __init__(self, local: float) -> None:
        self._true, self._local, self._rate = 0.0, local, 1.0

    def now(self, true: float) -> float:
        """Local time at a virtual time."""
        return self._local + (true - self._true) * self._rate

    def when(self, local: float, true: float) -> float:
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
    seconds: until then its process is not scheduled), `at_next_write`, which happens once its
    process has written something, and before that is durable, and `at_moment`, which happens
    whenever such a moment comes.
    """

    def __init__(self, name: str, world: World, rng: random.Random) -> None:
        self.name, self.world, self.rng = name, world, rng
        self.disk = MemoryDisk(random.Random(rng.getrandbits(64)))
        self.clock = DriftingClock(rng.uniform(0.0, 1e6))
        self.process: Process | None = None
        # What one has forgotten another may still have, and send as entries.
        self.upkeep = Upkeep(entries=rng.choice((20, 60)), kept=rng.choice((3, 20, 200)))
        self.life = 0
        self.slowness = 1.0
        self.starved_until = 0.0
        self.at_next_write: Callable[[], None] | None = None
        self.at_moment: dict[Moment, Callable[[], None]] = {}
        world.network.join(name, self.deliver)
        world.machines[name] = self

    @property
    def leads(self) -> bool:
        """Whether its process takes itself for the leader."""
        return self.process is not None and self.process.host.raft.leading is not None

    def now(self) -> float:
        """What its clock shows."""
        return self.clock.now(self.world.agenda.now)

    def wall_ms(self) -> int:
        """The time of day, which is right."""
        return int(self.world.agenda.now * 1000)

    def start(self) -> None:
        """Start the process, unless it runs: recover what the directory holds, and take part."""
        if self.process is not None:
            return
        world = self.world
        try:
            disk = HeldDisk(self.disk)
            storage, found = Storage.recover(disk, INCARNATION, self.name, SEGMENT_BYTES)
        except OSError as error:
            world.trace.event(self.name, f"cannot start: {error}")
            world.agenda.after(RETRY_START_S, self.start)
            return
        self.life += 1
        self._report(found)
        self.process = world.new_process(self, disk, storage, found)
        self.process.start()

    def stop(self, *, power_cut: bool) -> None:
        """End the process at once; a power cut also takes what was not synced."""
        process, self.process = self.process, None
        if process is not None:
            process.end()
            self.life += 1
        if power_cut:
            self.disk.crash()
        if process is not None:
            self.world.trace.event(self.name, "loses power" if power_cut else "is killed")

    def fail(self) -> None:
        """End the process for an error of its disk, which leaves in doubt what was written."""
        self.world.trace.event(self.name, "ends: its disk failed")
        self.stop(power_cut=True)
        self.world.agenda.after(RESTART_S, self.start)

    def meet(self, moment: Moment) -> None:
        """A moment has come."""
        if moment in self.at_moment:
            self.at_moment[moment]()

    def deliver(self, sender: str, message: object) -> None:
        """Take a message of another machine, or of a client."""
        agenda = self.world.agenda
        if self.process is None:
            return
        if agenda.now < self.starved_until:
            agenda.at(self.starved_until, self.deliver, sender, message)
        else:
            self.process.receive(sender, message)

    def _report(self, found: Recovered) -> None:
        """Tell what was found in the directory, before anything is done with it."""
        observer, origin = self.world.observer, found.origin
        observer.started(self.name, origin, found.entries)
        if origin.index:
            observer.history.state(self.name, origin.index, found.state.digest())
        observer.tally.torn_tails += found.torn
        last = found.entries[-1].index if found.entries else origin.index
        self.world.trace.event(
            self.name,
            f"starts life {self.life}: term {found.hard_state.term}, snapshot to {origin.index}, "
            f"log to {last}{', of which it cut a torn end' if found.torn else ''}",
        )


DIGEST_EVERY = 25
"""Entries between two digests of the state that are compared."""


class Process(ABC):
    """A voter's process on a machine, from its start to its end; tells observer and trace what its
    core does."""

    def __init__(self, machine: Machine, found: Recovered) -> None:
        self.name, self.machine, self.world = machine.name, machine, machine.world
        self.boot = machine.life
        rng = random.Random(machine.rng.getrandbits(64))
        self.host = VoterCore(
            machine.name, found, INCARNATION, TIMING, machine.upkeep, rng, machine.now()
        )
        self._seen = ("", 0, "")
        self._commit = self.host.raft.tail.commit

    @property
    def ended(self) -> bool:
        """Whether nothing that it still does may reach anybody."""
        return self.machine.process is not self

    @abstractmethod
    def start(self) -> None:
        """Begin to take part."""

    @abstractmethod
    def receive(self, sender: str, message: object) -> None:
        """Take a message of another machine, or of a client."""

    @abstractmethod
    def end(self) -> None:
        """Be no more: from now on nothing that was begun happens."""

    @abstractmethod
    def leads(self) -> None:
        """A new leadership begins."""

    def saw(self, step: Step) -> None:
        """Report a step that is about to be carried out."""
        trace = self.world.trace
        for chore in step.chores:
            self._report(chore)
        self._report_state(step)
        for complaint in step.complaints:
            trace.event(self.name, complaint)
        for envelope in step.send:
            self._report_said(envelope)
            if trace.verbose:
                trace.line(self.name, f"-> {envelope.to}  {message_words(envelope.message)}")

    def carried_out(self, step: Step) -> None:
        """Let what waits for such a moment happen."""
        if self.machine.at_moment:
            for moment in moments_of(step):
                self.machine.meet(moment)

    def _report_said(self, envelope: Envelope) -> None:
        observer, raft = self.world.observer, self.host.raft
        match envelope.message:
            case VoteReply(granted=True, pre=False, term=term):
                observer.leaders.voted(self.name, term, envelope.to)
            case RequestVote(pre=False, term=term):
                observer.leaders.voted(self.name, term, self.name)
            case AppendReply(accepted=True, term=term, index=index):
                durable = raft.durable_index if term == raft.term else None
                observer.leaders.acknowledges(self.name, term, index, durable)
            case _:
                pass

    def _report(self, chore: Chore) -> None:
        if isinstance(chore, Write):
            self._report_write(chore.ready)
        elif isinstance(chore, Store) and not chore.received and chore.number == 0:
            self.world.trace.event(self.name, f"takes a snapshot up to {chore.index}")
            self.world.observer.history.state(self.name, chore.index, self.host.state.digest())

    def _report_write(self, ready: Ready) -> None:
        observer, trace, raft = self.world.observer, self.world.trace, self.host.raft
        if trace.plain and ready.hard_state is not None:
            trace.line(self.name, f"promises {vote_words(ready.hard_state)}")
        if ready.truncate_after is not None:
            trace.event(self.name, f"truncates its log after {ready.truncate_after}")
            observer.truncated(self.name, ready.truncate_after)
        changes = [entry for entry in ready.entries if entry.voters is not None]
        if trace.plain and ready.entries:
            leads = raft.leading is not None
            words = run_words(ready.entries) if leads else entries_words(ready.entries)
            trace.line(self.name, f"appends {words}")
        for entry in changes:
            voters = entry.voters or ()
            place = f"{entry.index}/{entry.term}"
            trace.event(self.name, f"names the voters {'+'.join(voters)} at {place}")
            observer.config_appended(self.name, raft.term, entry.index, voters, raft.tail.commit)
        if changes or ready.truncate_after is not None:
            observer.membership.obeys(self.name, raft.tail.voters)

    def _report_state(self, step: Step) -> None:
        observer, trace, host = self.world.observer, self.world.trace, self.host
        if step.restored:
            trace.event(self.name, f"installs a snapshot up to {host.raft.tail.origin.index}")
            observer.installed(self.name, host.raft.tail.origin)
            observer.history.state(self.name, host.state.index, host.state.digest())
        if not step.applied:
            return
        if trace.plain:
            applied = [applied.entry for applied in step.applied]
            trace.line(self.name, f"applies {entries_words(applied)}")
        for applied in step.applied:
            observer.applied(self.name, applied)
        if host.state.index % DIGEST_EVERY == 0:
            observer.history.state(self.name, host.state.index, host.state.digest())

    def watch(self) -> None:
        """Report a change of role, term or leader, and what a leader decides."""
        raft = self.host.raft
        if raft.tail.commit != self._commit:
            self._commit = raft.tail.commit
            entry_term = raft.tail.term_at(self._commit)
            if raft.leading is not None and entry_term is not None:
                voters, durable = raft.tail.voters, raft.durable_index
                decision = Decision(self.name, raft.term, self._commit, entry_term, voters, durable)
                self.world.observer.leaders.decides(decision)
        seen = (raft.role, raft.term, raft.leader or "")
        if seen == self._seen:
            return
        before, self._seen = self._seen, seen
        follows = f" of {raft.leader}" if raft.role == "follower" and raft.leader else ""
        self.world.trace.event(self.name, f"is {raft.role}{follows} in term {raft.term}")
        if raft.role == "leader" and before[:2] != seen[:2]:
            self.leads()
            self.machine.meet("leadership")
            self.world.observer.became_leader(self.name, raft.term)
        self.world.observer.progress.sees_leader(self.name, raft.term, raft.leader)
