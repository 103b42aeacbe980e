"""Run one seed: bootstrap a cluster, apply load and faults, then check that it converges.

All cluster logic is production code. The seed determines every fault, request and delay.
"""

import random
import traceback
from dataclasses import dataclass
from types import TracebackType
from typing import Literal

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST
from ringrift.node.raft.ready import Ready
from ringrift.node.raft.storage import Storage, bootstrap_empty_storage, bootstrap_storage
from ringrift.sim.checkers.history import CLUSTER, Violation, wrap_unexpected_error
from ringrift.sim.checkers.monitor import CoverageCounts, InvariantMonitor
from ringrift.sim.clients import Client, Renew
from ringrift.sim.faults import FaultInjector, generate_fault_plan
from ringrift.sim.machine import (
    CLUSTER_ID,
    Machine,
    Process,
    ProcessFactory,
    SimulationContext,
)
from ringrift.sim.network import EventQueue, Network
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.trace import Detail, Trace
from ringrift.sim.workloads import (
    MIN_VOTERS,
    Operator,
    Reader,
    Upgrader,
    Worker,
    build_setup_entries,
)
from ringrift.wire.raft import Voters

RUN_DURATION_S = 60.0
FAULT_FREE_S = 22.0
"""Duration of the fault-free phase at the end of a run."""
DRAIN_S = 8.0
"""Duration of the final period without new requests, which lets pending requests complete."""
WORKERS = 4
WORKER_INTERVAL_S = 0.3
RENEW_INTERVAL_S = 1.0
OPERATORS = ("operator", "deputy")
READERS = ("r0", "r1")
READER_INTERVAL_S = 0.25
SEEDS_PER_UPGRADE = 3


Tier = Literal["core", "driver", "pipeline"]


@dataclass(frozen=True, slots=True)
class SeedResult:
    """The result of one seed: coverage counts, trace checksum, any violation, and the trace."""

    seed: int
    size: int
    coverage: CoverageCounts | PipelineCounts
    checksum: int
    violation: Violation | None
    trace: tuple[str, ...]


def build_seed_result(
    seed: int,
    size: int,
    coverage: CoverageCounts | PipelineCounts,
    trace: Trace,
    error: Exception | None,
    now: float,
) -> SeedResult:
    """Build the result of a run that ended at `now`, because of `error` if there is one."""
    violation = error if isinstance(error, Violation) else None
    if error is not None and violation is None:
        # Any other exception from a node also counts as a violation.
        node = _find_failing_machine(error.__traceback__) or CLUSTER
        violation = wrap_unexpected_error(error, node, now)
        violation.__cause__ = error
    if violation is not None and violation.__cause__ is not None:
        trace.lines += "".join(traceback.format_exception(violation.__cause__)).splitlines()
    if violation is not None:
        trace.add_event("rule", str(violation))
    return SeedResult(seed, size, coverage, trace.checksum, violation, tuple(trace.lines))


def choose_first_format(seed: int) -> int:
    """Return the state format in which a seed starts. Some upgrade from the previous release."""
    return MIN_WORKING_FORMAT if seed % SEEDS_PER_UPGRADE == 1 else NEWEST


class Simulation:
    """A simulated cluster of `size` machines. For most seeds, every machine starts as a voter."""

    def __init__(
        self,
        tier: Tier,
        seed: int,
        size: int,
        detail: Detail,
        events: EventQueue,
        new_process: ProcessFactory,
    ) -> None:
        self.seed = seed
        self._first_format = choose_first_format(seed)
        self._rng = random.Random(f"{tier} {size} {seed}")
        nodes: Voters = tuple("abcdefg"[:size])
        # Some clusters start small, so that the remaining nodes join with empty logs.
        self._initial_voters = nodes[: MIN_VOTERS if self._rng.random() < 0.2 else size]
        now = lambda: events.now  # noqa: E731
        self._context = SimulationContext(
            events,
            Network(events, self._fork_rng()),
            InvariantMonitor(now, self._initial_voters, lambda node: self.machines[node].now()),
            Trace(now, detail),
            new_process,
            RUN_DURATION_S - DRAIN_S,
        )
        self.machines = self._context.machines
        for name in nodes:
            Machine(name, self._context, self._fork_rng())

    def build_result(self, error: Exception | None) -> SeedResult:
        """Build the seed's result. `error` is the exception that ended the run early, if any."""
        context = self._context
        coverage = context.monitor.coverage
        size = len(self.machines)
        return build_seed_result(
            self.seed, size, coverage, context.trace, error, context.events.now
        )

    def _fork_rng(self) -> random.Random:
        return random.Random(self._rng.getrandbits(64))

    def start(self) -> None:
        """Bootstrap the cluster, start the clients and schedule the faults."""
        for name, machine in self.machines.items():
            if name in self._initial_voters:
                self._bootstrap_voter(machine)
            else:
                bootstrap_empty_storage(machine.disk, CLUSTER_ID, name)
            machine.start()
        workers = [
            Worker(f"w{number}", self._fork_rng(), WORKER_INTERVAL_S) for number in range(WORKERS)
        ]
        for worker in workers:
            client = Client(worker.name, self._context, self._fork_rng(), worker)
            self._context.events.call_later(RENEW_INTERVAL_S, self._renew, client, worker)
        for name in READERS:
            Client(
                name, self._context, self._fork_rng(), Reader(self._fork_rng(), READER_INTERVAL_S)
            )
        for name in OPERATORS:
            interval = 10.0 ** self._rng.uniform(-0.3, 0.9)
            operator = Operator(self._fork_rng(), self._context, self._get_latest_voters, interval)
            Client(name, self._context, self._fork_rng(), operator)
        clients = (*(worker.name for worker in workers), *READERS, *OPERATORS)
        injector = FaultInjector(clients, self._context, self._fork_rng())
        injector.schedule(generate_fault_plan(self._fork_rng(), RUN_DURATION_S - FAULT_FREE_S))
        if self._first_format < NEWEST:
            self._start_upgrader()

    def _bootstrap_voter(self, machine: Machine) -> None:
        """Write a log that registers the machines, so that no fault can postpone that."""
        bootstrap_storage(
            machine.disk,
            CLUSTER_ID,
            machine.name,
            self._initial_voters,
            state_format=self._first_format,
        )
        storage, recovered = Storage.recover(machine.disk, CLUSTER_ID, machine.name)
        setup = build_setup_entries(tuple(self.machines), self._first_format, recovered.entries[-1])
        storage.write(Ready(1, entries=setup))
        storage.sync()

    def _start_upgrader(self) -> None:
        # The old format first accumulates state, and the new format still sees faults.
        upgrade_at = self._rng.uniform(0.2, 0.7) * (RUN_DURATION_S - FAULT_FREE_S)
        events = self._context.events
        upgrader = Upgrader(
            tuple(self.machines), self._first_format, upgrade_at, lambda: events.now
        )
        Client(upgrader.name, self._context, self._fork_rng(), upgrader)

    def _get_latest_voters(self) -> Voters:
        """Return the voters according to the most up-to-date machine."""
        cores = [m.process.core for m in self.machines.values() if m.process is not None]
        newest = max(cores, key=lambda core: core.state.index, default=None)
        known = newest.raft.log.voters if newest is not None else ()
        return known or self._initial_voters

    def _renew(self, client: Client, worker: Worker) -> None:
        if worker.held:
            client.send(Renew(tuple(worker.held)))
        self._context.events.call_later(RENEW_INTERVAL_S, self._renew, client, worker)

    def heal(self) -> None:
        """Restart any machines that are still down once all faults have ended."""
        self._context.trace.add_event("fault", "all faults have ended")
        for machine in self.machines.values():
            machine.start()
        self._context.monitor.on_heal(tuple(self.machines))

    def finish(self) -> None:
        """Check the final state of every node. Raises Violation."""
        cores = {n: m.process.core for n, m in self.machines.items() if m.process is not None}
        self._context.monitor.check_final_state({name: core.state for name, core in cores.items()})
        if not any(core.state.features.is_newest for core in cores.values()):
            text = f"no node reached state format {NEWEST}."
            raise Violation("upgrades finish", CLUSTER, self._context.events.now, text)
        trace = self._context.trace
        for name, core in cores.items():
            state = core.state
            trace.add_event(name, f"ends with {state.index} entries, digest {state.digest()[:16]}")
        # Two runs match here only if all their random draws and delays matched.
        trace.add_event(
            "run",
            f"{self._context.events.scheduled_count} actions, "
            f"{self._context.network.rng_fingerprint():016x}",
        )


def _find_failing_machine(tb: TracebackType | None) -> str | None:
    """Return the name of the machine that raised an exception, by inspecting the traceback."""
    node: str | None = None
    while tb is not None:
        instance = tb.tb_frame.f_locals.get("self")
        node = instance.name if isinstance(instance, Machine | Process) else node
        tb = tb.tb_next
    return node
