"""Plays one seed: a cluster is created, clients wish, faults strike and end, all must agree.

Everything that decides is the production code. The seed decides every fault, every client's wish
and every delay.
"""

import random
import traceback
from dataclasses import dataclass
from types import TracebackType
from typing import Literal

from ringrift.node.raft.storage import bootstrap_empty_storage, bootstrap_storage
from ringrift.node.sim.checkers.history import CLUSTER, Violation, wrap_unexpected_error
from ringrift.node.sim.checkers.monitor import CoverageCounts, InvariantMonitor
from ringrift.node.sim.clients import Client, Renew
from ringrift.node.sim.faults import FaultInjector, generate_fault_plan
from ringrift.node.sim.machine import (
    CLUSTER_ID,
    Machine,
    Process,
    ProcessFactory,
    SimulationContext,
)
from ringrift.node.sim.network import EventQueue, Network
from ringrift.node.sim.trace import Detail, Trace
from ringrift.node.sim.workloads import FEWEST_VOTERS, Operator, Reader, Worker
from ringrift.wire.raft import Voters

RUN_DURATION_S = 60.0
FAULT_FREE_S = 22.0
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
class SeedResult:
    """What a seed gave: its counts, a checksum of what happened, what was broken, and the trace."""

    seed: int
    size: int
    coverage: CoverageCounts
    checksum: int
    violation: Violation | None
    trace: tuple[str, ...]


class Simulation:
    """One seed with `size` machines, in most seeds all of them voters at first."""

    def __init__(
        self,
        tier: Tier,
        seed: int,
        size: int,
        detail: Detail,
        agenda: EventQueue,
        new_process: ProcessFactory,
    ) -> None:
        self.seed = seed
        self._rng = random.Random(f"{tier} {size} {seed}")
        nodes: Voters = tuple("abcdefg"[:size])
        # Some clusters are created small, by nodes whose peers know nothing when they are added.
        self._founders = nodes[: FEWEST_VOTERS if self._rng.random() < 0.2 else size]
        now = lambda: agenda.now  # noqa: E731
        self._world = SimulationContext(
            agenda,
            Network(agenda, self._fork()),
            InvariantMonitor(now, self._founders, lambda node: self.machines[node].now()),
            Trace(now, detail),
            new_process,
            RUN_DURATION_S - QUIET_S,
        )
        self.machines = self._world.machines
        for name in nodes:
            Machine(name, self._world, self._fork())

    def build_result(self, error: Exception | None) -> SeedResult:
        """What the seed gave; `error` is what ended it early."""
        trace = self._world.trace
        violation = error if isinstance(error, Violation) else None
        if error is not None and violation is None:
            # Whatever else ends a node is a finding of the seed, too.
            node = _machine_in(error.__traceback__) or CLUSTER
            violation = wrap_unexpected_error(error, node, self._world.events.now)
            violation.__cause__ = error
        if violation is not None and violation.__cause__ is not None:
            trace.lines += "".join(traceback.format_exception(violation.__cause__)).splitlines()
        if violation is not None:
            trace.add_event("rule", str(violation))
        seed, size, lines = self.seed, len(self.machines), tuple(trace.lines)
        tally = self._world.monitor.coverage
        return SeedResult(seed, size, tally, trace.checksum, violation, lines)

    def _fork(self) -> random.Random:
        return random.Random(self._rng.getrandbits(64))

    def start(self) -> None:
        """Found the cluster, and let clients and faults loose."""
        for name, machine in self.machines.items():
            if name in self._founders:
                bootstrap_storage(machine.disk, CLUSTER_ID, name, self._founders)
            else:
                bootstrap_empty_storage(machine.disk, CLUSTER_ID, name)
            machine.start()
        workers = [Worker(f"w{place}", self._fork(), PACE_S) for place in range(WORKERS)]
        for worker in workers:
            client = Client(worker.name, self._world, self._fork(), worker)
            self._world.events.call_later(RENEW_EVERY_S, self._renew, client, worker)
        for name in READERS:
            Client(name, self._world, self._fork(), Reader(self._fork(), READER_PACE_S))
        for name in OPERATORS:
            pace = 10.0 ** self._rng.uniform(-0.3, 0.9)
            operator = Operator(self._fork(), self._world, self._known_voters, pace)
            Client(name, self._world, self._fork(), operator)
        clients = (*(worker.name for worker in workers), *READERS, *OPERATORS)
        calamities = FaultInjector(clients, self._world, self._fork())
        calamities.schedule(generate_fault_plan(self._fork(), RUN_DURATION_S - FAULT_FREE_S))

    def _known_voters(self) -> Voters:
        """The voters that the most advanced machine knows."""
        hosts = [m.process.core for m in self.machines.values() if m.process is not None]
        newest = max(hosts, key=lambda host: host.state.index, default=None)
        known = newest.raft.log.voters if newest is not None else ()
        return known or self._founders

    def _renew(self, client: Client, worker: Worker) -> None:
        if worker.held:
            client.send(Renew(tuple(worker.held)))
        self._world.events.call_later(RENEW_EVERY_S, self._renew, client, worker)

    def heal(self) -> None:
        """All faults have ended by now; whoever is still down comes back."""
        self._world.trace.add_event("fault", "all have ended for good")
        for machine in self.machines.values():
            machine.start()
        self._world.monitor.on_heal(tuple(self.machines))

    def finish(self) -> None:
        """Compare what everybody has at the end. Raises Violation."""
        hosts = {n: m.process.core for n, m in self.machines.items() if m.process is not None}
        self._world.monitor.check_final_state({name: host.state for name, host in hosts.items()})
        trace = self._world.trace
        for name, host in hosts.items():
            state = host.state
            trace.add_event(name, f"ends with {state.index} entries, digest {state.digest()[:16]}")
        # Equal for two runs only if every draw and every delay before it was.
        trace.add_event(
            "run",
            f"{self._world.events.scheduled_count} actions, {self._world.network.rng_fingerprint():016x}",
        )


def _machine_in(at: TracebackType | None) -> str | None:
    """The machine whose code the innermost of these frames runs for."""
    node: str | None = None
    while at is not None:
        here = at.tb_frame.f_locals.get("self")
        node = here.name if isinstance(here, Machine | Process) else node
        at = at.tb_next
    return node
