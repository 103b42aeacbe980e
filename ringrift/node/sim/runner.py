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

from ringrift.node.sim.checkers.history import first_of
from ringrift.node.sim.checkers.monitor import Tally, floors, report
from ringrift.node.sim.network import Action, Agenda
from ringrift.node.sim.process import CoreProcess, DriverProcess
from ringrift.node.sim.simulation import CALM_S, LENGTH_S, Outcome, Story, Tier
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


class TrioAgenda(Agenda):
    """An agenda whose time is trio's; actions happen while `pass_time` waits."""

    def __init__(self) -> None:
        super().__init__()
        self._began = trio.current_time()
        self._earlier = trio.Event()

    @property
    def now(self) -> float:
        return trio.current_time() - self._began

    def at(self, time: float, action: Action, *arguments: Any) -> None:
        super().at(time, action, *arguments)
        if self._heap[0][1] == self.entered:
            self._earlier.set()

    async def pass_time(self, until: float) -> None:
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


def play_one(tier: Tier, seed: int, size: int, detail: Detail = "none") -> Outcome:
    """Play one seed with `size` machines in a tier."""
    if tier == "core":
        return _play_core(seed, size, detail)
    with _deterministic(random.Random(f"trio {size} {seed}")):
        return trio.run(_play_driven, seed, size, detail, clock=MockClock(autojump_threshold=0))


def _play_core(seed: int, size: int, detail: Detail) -> Outcome:
    agenda, error = Agenda(), None
    story = Story("core", seed, size, detail, agenda, CoreProcess)
    try:
        story.begin()
        agenda.run(LENGTH_S - CALM_S)
        story.heal()
        agenda.run(LENGTH_S)
        story.end()
    except Exception as raised:  # noqa: BLE001 - what ends a node is a finding of the seed
        error = raised
    return story.outcome(error)


async def _play_driven(seed: int, size: int, detail: Detail) -> Outcome:
    agenda = TrioAgenda()
    error: Exception | None = None
    story: Story | None = None
    try:
        async with trio.open_nursery() as nursery:
            story = Story("driver", seed, size, detail, agenda, partial(DriverProcess, nursery))
            story.begin()
            await agenda.pass_time(LENGTH_S - CALM_S)
            story.heal()
            await agenda.pass_time(LENGTH_S)
            story.end()
            nursery.cancel_scope.cancel()
    except Exception as raised:  # noqa: BLE001 - what ends a node is a finding of the seed
        error = first_of(raised)
    assert story is not None
    return story.outcome(error)


FEWEST_FOR_FLOORS = 20
"""With fewer seeds than this, chance decides whether a floor is reached."""


@dataclass(frozen=True, slots=True)
class Played:
    """A seed's outcome, and the processor seconds that it took."""

    outcome: Outcome
    cpu_s: float


def play(tier: Tier, seeds: Sequence[int], size: int, jobs: int) -> Iterator[Played]:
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


def _play(task: tuple[Tier, int, int]) -> Played:
    began = time.process_time()
    outcome = play_one(*task)
    return Played(outcome, time.process_time() - began)


@dataclass(slots=True)
class Summary:
    """What the seeds that have been `add`ed add up to."""

    tallies: list[Tally] = field(default_factory=list[Tally])
    broken: list[Outcome] = field(default_factory=list[Outcome])
    cpu_s: float = 0.0

    def add(self, played: Played) -> None:
        self.tallies.append(played.outcome.tally)
        self.cpu_s += played.cpu_s
        if played.outcome.violation is not None:
            self.broken.append(played.outcome)

    @property
    def pace(self) -> float:
        """Virtual seconds for each second of one core."""
        return len(self.tallies) * LENGTH_S / self.cpu_s if self.cpu_s else 0.0

    def missing(self) -> list[str]:
        """A sentence for each count that is below its floor; none while the seeds are too few."""
        return floors(self.tallies) if len(self.tallies) >= FEWEST_FOR_FLOORS else []

    def totals(self) -> dict[str, int]:
        """The sum of each count."""
        return {f.name: sum(getattr(t, f.name) for t in self.tallies) for f in fields(Tally)}

    def counts(self) -> list[str]:
        """A line for each count."""
        return report(self.tallies)
