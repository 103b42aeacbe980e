"""Plays one seed: a cluster is created, clients wish, faults strike and end, all must agree.

Everything that decides is the production code. The seed decides every fault, every client's wish
and every delay.
"""

import random
import traceback
from dataclasses import dataclass
from types import TracebackType
from typing import Literal

from ringrift.node.raft.storage import found, found_empty
from ringrift.node.sim.checkers.history import CLUSTER, Violation, unexpected
from ringrift.node.sim.checkers.monitor import Observer, Tally
from ringrift.node.sim.clients import Client, Renew
from ringrift.node.sim.faults import Calamities, draw_plan
from ringrift.node.sim.machine import INCARNATION, Machine, NewProcess, Process, World
from ringrift.node.sim.network import Agenda, Network
from ringrift.node.sim.trace import Detail, Trace
from ringrift.node.sim.workloads import FEWEST_VOTERS, Operator, Reader, Worker
from ringrift.wire.raft import Voters

LENGTH_S = 60.0
CALM_S = 22.0
"""The fault-free end of a run."""
QUIET_S = 8.0
"""Before the end clients wish for nothing new, so that every wish can be answered."""
WORKERS = 4
PACE_S = 0.3
RENEW_EVERY_S = 1.0
OPERATORS = ("operator", "deputy")
READERS = ("r0", "r1")
READER_PACE_S = 0.25


Tier = Literal["core", "driver"]


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a seed gave: its counts, a checksum of what happened, what was broken, and the trace."""

    seed: int
    size: int
    tally: Tally
    checksum: int
    violation: Violation | None
    trace: tuple[str, ...]


class Story:
    """One seed with `size` machines, in most seeds all of them voters at first."""

    def __init__(
        self,
        tier: Tier,
        seed: int,
        size: int,
        detail: Detail,
        agenda: Agenda,
        new_process: NewProcess,
    ) -> None:
        self.seed = seed
        self._rng = random.Random(f"{tier} {size} {seed}")
        nodes: Voters = tuple("abcdefg"[:size])
        # Some clusters are created small, by nodes whose peers know nothing when they are added.
        self._founders = nodes[: FEWEST_VOTERS if self._rng.random() < 0.2 else size]
        now = lambda: agenda.now  # noqa: E731
        self._world = World(
            agenda,
            Network(agenda, self._fork()),
            Observer(now, self._founders, lambda node: self.machines[node].now()),
            Trace(now, detail),
            new_process,
            LENGTH_S - QUIET_S,
        )
        self.machines = self._world.machines
        for name in nodes:
            Machine(name, self._world, self._fork())

    def outcome(self, error: Exception | None) -> Outcome:
        """What the seed gave; `error` is what ended it early."""
        trace = self._world.trace
        violation = error if isinstance(error, Violation) else None
        if error is not None and violation is None:
            # Whatever else ends a node is a finding of the seed, too.
            node = _machine_in(error.__traceback__) or CLUSTER
            violation = unexpected(error, node, self._world.agenda.now)
            violation.__cause__ = error
        if violation is not None and violation.__cause__ is not None:
            trace.lines += "".join(traceback.format_exception(violation.__cause__)).splitlines()
        if violation is not None:
            trace.event("rule", str(violation))
        seed, size, lines = self.seed, len(self.machines), tuple(trace.lines)
        tally = self._world.observer.tally
        return Outcome(seed, size, tally, trace.checksum, violation, lines)

    def _fork(self) -> random.Random:
        return random.Random(self._rng.getrandbits(64))

    def begin(self) -> None:
        """Found the cluster, and let clients and faults loose."""
        for name, machine in self.machines.items():
            if name in self._founders:
                found(machine.disk, INCARNATION, name, self._founders)
            else:
                found_empty(machine.disk, INCARNATION, name)
            machine.start()
        workers = [Worker(f"w{place}", self._fork(), PACE_S) for place in range(WORKERS)]
        for worker in workers:
            client = Client(worker.name, self._world, self._fork(), worker)
            self._world.agenda.after(RENEW_EVERY_S, self._renew, client, worker)
        for name in READERS:
            Client(name, self._world, self._fork(), Reader(self._fork(), READER_PACE_S))
        for name in OPERATORS:
            pace = 10.0 ** self._rng.uniform(-0.3, 0.9)
            operator = Operator(self._fork(), self._world, self._known_voters, pace)
            Client(name, self._world, self._fork(), operator)
        clients = (*(worker.name for worker in workers), *READERS, *OPERATORS)
        calamities = Calamities(clients, self._world, self._fork())
        calamities.plan(draw_plan(self._fork(), LENGTH_S - CALM_S))

    def _known_voters(self) -> Voters:
        """The voters that the most advanced machine knows."""
        hosts = [m.process.host for m in self.machines.values() if m.process is not None]
        newest = max(hosts, key=lambda host: host.state.index, default=None)
        known = newest.raft.tail.voters if newest is not None else ()
        return known or self._founders

    def _renew(self, client: Client, worker: Worker) -> None:
        if worker.held:
            client.send(Renew(tuple(worker.held)))
        self._world.agenda.after(RENEW_EVERY_S, self._renew, client, worker)

    def heal(self) -> None:
        """All faults have ended by now; whoever is still down comes back."""
        self._world.trace.event("fault", "all have ended for good")
        for machine in self.machines.values():
            machine.start()
        self._world.observer.healed(tuple(self.machines))

    def end(self) -> None:
        """Compare what everybody has at the end. Raises Violation."""
        hosts = {n: m.process.host for n, m in self.machines.items() if m.process is not None}
        self._world.observer.finished({name: host.state for name, host in hosts.items()})
        trace = self._world.trace
        for name, host in hosts.items():
            state = host.state
            trace.event(name, f"ends with {state.index} entries, digest {state.digest()[:16]}")
        # Equal for two runs only if every draw and every delay before it was.
        trace.event(
            "run", f"{self._world.agenda.entered} actions, {self._world.network.drawn():016x}"
        )


def _machine_in(at: TracebackType | None) -> str | None:
    """The machine whose code the innermost of these frames runs for."""
    node: str | None = None
    while at is not None:
        here = at.tb_frame.f_locals.get("self")
        node = here.name if isinstance(here, Machine | Process) else node
        at = at.tb_next
    return node
