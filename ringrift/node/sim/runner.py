"""Plays many seeds in several processes and adds up what happened.

A seed is played in one of two tiers. `core`: the pure machines alone in one thread, without trio,
so that many seeds are cheap. `driver`: the drivers that production runs, under trio with virtual
time; voters, their tasks and what they await are real, while disk, network and clocks are virtual,
and trio's own order of running tasks is drawn from the seed.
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
from typing import Any

import trio
import trio._core._run as run
from trio.testing import MockClock

from ringrift.node.sim.checkers.history import unwrap_error_group
from ringrift.node.sim.checkers.monitor import CoverageCounts, find_coverage_gaps, format_coverage
from ringrift.node.sim.network import Action, EventQueue
from ringrift.node.sim.process import CoreProcess, DriverProcess
from ringrift.node.sim.simulation import FAULT_FREE_S, RUN_DURATION_S, SeedResult, Simulation, Tier
from ringrift.node.sim.trace import Detail
from ringrift.processes import safe_spawning


@contextmanager
def _deterministic(rng: random.Random) -> Generator[None]:
    """While the context lasts, equal seeds run tasks in equal order.

    trio shuffles the tasks that are ready with a private generator, and keeps the switch that
    orders them reproducibly before (trio 0.35) private as well.
    """
    before = run._r, run._ALLOW_DETERMINISTIC_SCHEDULING  # pyright: ignore[reportPrivateUsage]
    run._r, run._ALLOW_DETERMINISTIC_SCHEDULING = rng, True  # pyright: ignore[reportPrivateUsage]
    try:
        yield
    finally:
        run._r, run._ALLOW_DETERMINISTIC_SCHEDULING = before  # pyright: ignore[reportPrivateUsage]


class TrioEventQueue(EventQueue):
    """An agenda whose time is trio's; actions happen while `run_async` waits."""

    def __init__(self) -> None:
        super().__init__()
        self._began = trio.current_time()
        self._earlier = trio.Event()

    @property
    def now(self) -> float:
        return trio.current_time() - self._began

    def at(self, time: float, action: Action, *arguments: Any) -> None:
        super().call_at(time, action, *arguments)
        if self._heap[0][1] == self.scheduled_count:
            self._earlier.set()

    async def run_async(self, until: float) -> None:
        """Let time pass to `until`."""
        while True:
            while self._heap and self._heap[0][0] <= self.now:
                self._act()
            if self.now >= until:
                return
            self._earlier = trio.Event()
            next_at = min(until, self._heap[0][0] if self._heap else until)
            with trio.move_on_at(self._began + next_at):
                await self._earlier.wait()


def run_seed(tier: Tier, seed: int, size: int, detail: Detail = "none") -> SeedResult:
    """Play one seed with `size` machines in a tier."""
    if tier == "core":
        return _play_core(seed, size, detail)
    with _deterministic(random.Random(f"trio {size} {seed}")):
        return trio.run(_play_driven, seed, size, detail, clock=MockClock(autojump_threshold=0))


def _play_core(seed: int, size: int, detail: Detail) -> SeedResult:
    agenda, error = EventQueue(), None
    story = Simulation("core", seed, size, detail, agenda, CoreProcess)
    try:
        story.start()
        agenda.run(RUN_DURATION_S - FAULT_FREE_S)
        story.heal()
        agenda.run(RUN_DURATION_S)
        story.finish()
    except Exception as raised:  # noqa: BLE001 - what ends a node is a finding of the seed
        error = raised
    return story.build_result(error)


async def _play_driven(seed: int, size: int, detail: Detail) -> SeedResult:
    agenda = TrioEventQueue()
    error: Exception | None = None
    story: Simulation | None = None
    try:
        async with trio.open_nursery() as nursery:
            story = Simulation(
                "driver", seed, size, detail, agenda, partial(DriverProcess, nursery)
            )
            story.start()
            await agenda.run_async(RUN_DURATION_S - FAULT_FREE_S)
            story.heal()
            await agenda.run_async(RUN_DURATION_S)
            story.finish()
            nursery.cancel_scope.cancel()
    except Exception as raised:  # noqa: BLE001 - what ends a node is a finding of the seed
        error = unwrap_error_group(raised)
    assert story is not None
    return story.build_result(error)


MIN_SEEDS_FOR_COVERAGE = 20
"""With fewer seeds than this, chance decides whether a floor is reached."""


@dataclass(frozen=True, slots=True)
class TimedResult:
    """A seed's outcome, and the processor seconds that it took."""

    outcome: SeedResult
    cpu_s: float


def run_seeds(tier: Tier, seeds: Sequence[int], size: int, jobs: int) -> Iterator[TimedResult]:
    """Play seeds with `size` machines each in `jobs` processes; outcomes come in their order.

    Raises BrokenProcessPool when one of the processes is killed.
    """
    tasks: list[tuple[Tier, int, int]] = [(tier, seed, size) for seed in seeds]
    if jobs == 1:
        yield from map(_play, tasks)
        return
    # Spawned, not forked: the caller may have threads, and a seed must depend on nothing of it.
    context = multiprocessing.get_context("spawn")
    with safe_spawning(), ProcessPoolExecutor(min(jobs, len(tasks)), context, _begin) as pool:
        yield from pool.map(_play, tasks)


def _begin() -> None:
    """Leave interrupts to the parent, and end with it, however it ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)  # the pool waits for tasks that nobody sends any more


def _play(task: tuple[Tier, int, int]) -> TimedResult:
    began = time.process_time()
    outcome = run_seed(*task)
    return TimedResult(outcome, time.process_time() - began)


@dataclass(slots=True)
class Summary:
    """What the seeds that have been `add`ed add up to."""

    coverage: list[CoverageCounts] = field(default_factory=list[CoverageCounts])
    failures: list[SeedResult] = field(default_factory=list[SeedResult])
    cpu_s: float = 0.0

    def add(self, played: TimedResult) -> None:
        self.coverage.append(played.outcome.coverage)
        self.cpu_s += played.cpu_s
        if played.outcome.violation is not None:
            self.failures.append(played.outcome)

    @property
    def speedup(self) -> float:
        """Virtual seconds for each second of one core."""
        return len(self.coverage) * RUN_DURATION_S / self.cpu_s if self.cpu_s else 0.0

    def coverage_gaps(self) -> list[str]:
        """A sentence for each count that is below its floor; none while the seeds are too few."""
        return (
            find_coverage_gaps(self.coverage)
            if len(self.coverage) >= MIN_SEEDS_FOR_COVERAGE
            else []
        )

    def totals(self) -> dict[str, int]:
        """The sum of each count."""
        return {
            f.name: sum(getattr(t, f.name) for t in self.coverage) for f in fields(CoverageCounts)
        }

    def format_counts(self) -> list[str]:
        """A line for each count."""
        return format_coverage(self.coverage)
