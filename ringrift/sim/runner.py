"""Run many seeds in parallel processes and summarize the results.

The `core` tier runs only the state machines, without trio, so seeds are cheap. The `driver` tier
runs the production drivers under trio with virtual time. Voters and their tasks are real; disks,
the network and clocks are virtual, and trio's scheduling order is derived from the seed. The
`pipeline` tier omits Raft, and runs the controllers for hours of virtual time.
"""

import multiprocessing
import os
import random
import signal
import threading
import time
from collections.abc import Generator, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from functools import partial
from typing import Any, NamedTuple

import trio
import trio._core._run as run
from trio.testing import MockClock

from ringrift.base.processes import safe_spawning
from ringrift.sim.checkers.history import unwrap_error_group
from ringrift.sim.checkers.monitor import CoverageCounts, find_coverage_gaps, format_coverage
from ringrift.sim.network import Action, EventQueue
from ringrift.sim.pipeline.hardware.simulation import run_hardware
from ringrift.sim.pipeline.plan import DEFAULT_HOURS, generate_plan
from ringrift.sim.pipeline.simulation import run_plan
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.process import CoreProcess, DriverProcess
from ringrift.sim.simulation import FAULT_FREE_S, RUN_DURATION_S, SeedResult, Simulation, Tier
from ringrift.sim.trace import Detail


@contextmanager
def _deterministic_scheduling(rng: random.Random) -> Generator[None]:
    """Make trio's task scheduling deterministic within the context.

    trio shuffles runnable tasks with a private generator. The flag that first sorts them into a
    reproducible order is also private (as of trio 0.35).
    """
    before = run._r, run._ALLOW_DETERMINISTIC_SCHEDULING  # pyright: ignore[reportPrivateUsage]
    run._r, run._ALLOW_DETERMINISTIC_SCHEDULING = rng, True  # pyright: ignore[reportPrivateUsage]
    try:
        yield
    finally:
        run._r, run._ALLOW_DETERMINISTIC_SCHEDULING = before  # pyright: ignore[reportPrivateUsage]


class TrioEventQueue(EventQueue):
    """An event queue on trio's clock. Events run while `run_async` is awaited."""

    def __init__(self) -> None:
        super().__init__()
        self._started_at = trio.current_time()
        self._wakeup = trio.Event()

    @property
    def now(self) -> float:
        return trio.current_time() - self._started_at

    def call_at(self, time: float, action: Action, *arguments: Any) -> None:
        super().call_at(time, action, *arguments)
        if self._heap[0][1] == self.scheduled_count:
            self._wakeup.set()

    async def run_async(self, until: float) -> None:
        """Run events until virtual time reaches `until`."""
        while True:
            while self._heap and self._heap[0][0] <= self.now:
                self._run_next()
            if self.now >= until:
                return
            self._wakeup = trio.Event()
            next_at = min(until, self._heap[0][0] if self._heap else until)
            with trio.move_on_at(self._started_at + next_at):
                await self._wakeup.wait()


class Hardware(NamedTuple):
    """A modeled fleet for the pipeline tier, and the age of its cluster."""

    fleet: str
    age_days: int = 0


def run_seed(
    tier: Tier,
    seed: int,
    size: int | None,
    detail: Detail = "none",
    hours: int = DEFAULT_HOURS,
    hardware: Hardware | None = None,
) -> SeedResult:
    """Run one seed with `size` machines in the given tier.

    Only the pipeline tier uses `hours`, and lets the seed select the size if `size` is None.
    With `hardware`, it runs that fleet instead of a scenario.
    """
    if hardware is not None:
        return run_hardware(seed, hardware.fleet, hours, hardware.age_days, detail)
    if tier == "pipeline":
        return run_plan(seed, generate_plan(seed, size, hours), detail)
    assert size is not None
    if tier == "core":
        return _run_core_tier(seed, size, detail)
    with _deterministic_scheduling(random.Random(f"trio {size} {seed}")):
        return trio.run(_run_driver_tier, seed, size, detail, clock=MockClock(autojump_threshold=0))


def _run_core_tier(seed: int, size: int, detail: Detail) -> SeedResult:
    events, error = EventQueue(), None
    simulation = Simulation("core", seed, size, detail, events, CoreProcess)
    try:
        simulation.start()
        events.run(RUN_DURATION_S - FAULT_FREE_S)
        simulation.heal()
        events.run(RUN_DURATION_S)
        simulation.finish()
    except Exception as raised:  # noqa: BLE001 - any crash is a violation
        error = raised
    return simulation.build_result(error)


async def _run_driver_tier(seed: int, size: int, detail: Detail) -> SeedResult:
    events = TrioEventQueue()
    error: Exception | None = None
    simulation: Simulation | None = None
    try:
        async with trio.open_nursery() as nursery:
            simulation = Simulation(
                "driver", seed, size, detail, events, partial(DriverProcess, nursery)
            )
            simulation.start()
            await events.run_async(RUN_DURATION_S - FAULT_FREE_S)
            simulation.heal()
            await events.run_async(RUN_DURATION_S)
            simulation.finish()
            nursery.cancel_scope.cancel()
    except Exception as raised:  # noqa: BLE001 - any crash is a violation
        error = unwrap_error_group(raised)
    assert simulation is not None
    return simulation.build_result(error)


MIN_SEEDS_FOR_COVERAGE = 20
"""With fewer seeds than this, coverage counts are too noisy to check."""


@dataclass(frozen=True, slots=True)
class TimedResult:
    """A seed's result and the CPU seconds it took."""

    outcome: SeedResult
    cpu_s: float


def run_seeds(
    tier: Tier,
    seeds: Sequence[int],
    size: int | None,
    jobs: int,
    hours: int = DEFAULT_HOURS,
    hardware: Hardware | None = None,
) -> Iterator[TimedResult]:
    """Run seeds with `size` machines each in `jobs` processes, yielding results in order.

    Raises:
        BrokenProcessPool: A worker process was killed.
    """
    run_timed = partial(_run_timed, tier, size, hours, hardware)
    if jobs == 1:
        yield from map(run_timed, seeds)
        return
    # Use spawn: the caller may have threads, and a seed must not depend on inherited state.
    context = multiprocessing.get_context("spawn")
    with safe_spawning(), ProcessPoolExecutor(min(jobs, len(seeds)), context, _init_worker) as pool:
        yield from pool.map(run_timed, seeds)


def _init_worker() -> None:
    """Ignore SIGINT in a worker process and make it exit when its parent does."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)  # otherwise the worker would wait for tasks forever


def _run_timed(
    tier: Tier, size: int | None, hours: int, hardware: Hardware | None, seed: int
) -> TimedResult:
    started_at = time.process_time()
    outcome = run_seed(tier, seed, size, "none", hours, hardware)
    return TimedResult(outcome, time.process_time() - started_at)


@dataclass(slots=True)
class Summary:
    """Aggregated results of several seeds of one tier.

    Attributes:
        coverage: Each seed's counts in the core and driver tiers.
        pipeline: The sum of the seeds' counts in the pipeline tier.
    """

    seeds: int = 0
    coverage: list[CoverageCounts] = field(default_factory=list[CoverageCounts])
    pipeline: PipelineCounts | None = None
    failures: list[SeedResult] = field(default_factory=list[SeedResult])
    cpu_s: float = 0.0

    def add(self, result: TimedResult) -> None:
        self.seeds += 1
        if isinstance(counts := result.outcome.coverage, PipelineCounts):
            self.pipeline = self.pipeline or PipelineCounts()
            self.pipeline.add(counts)
        else:
            self.coverage.append(counts)
        self.cpu_s += result.cpu_s
        if result.outcome.violation is not None:
            self.failures.append(result.outcome)

    @property
    def speedup(self) -> float:
        """Virtual seconds simulated per CPU second."""
        simulated_s = self.pipeline.simulated_s if self.pipeline else self.seeds * RUN_DURATION_S
        return simulated_s / self.cpu_s if self.cpu_s else 0.0

    def coverage_gaps(self) -> list[str]:
        """Return a message for each coverage counter below its minimum, given enough seeds."""
        if self.pipeline is not None:
            return self.pipeline.find_coverage_gaps(self.seeds)
        return find_coverage_gaps(self.coverage) if self.seeds >= MIN_SEEDS_FOR_COVERAGE else []

    def find_rate_violations(self) -> list[str]:
        """Return a message for each error rate that the seeds exceed together."""
        return [] if self.pipeline is None else self.pipeline.find_rate_violations()

    def totals(self) -> dict[str, int]:
        """Return the total of each coverage counter across all seeds."""
        if self.pipeline is not None:
            return self.pipeline.totals()
        return {
            f.name: sum(getattr(t, f.name) for t in self.coverage) for f in fields(CoverageCounts)
        }

    def format_counts(self) -> list[str]:
        """Return one line of text per coverage counter."""
        return self.pipeline.format_lines() if self.pipeline else format_coverage(self.coverage)
