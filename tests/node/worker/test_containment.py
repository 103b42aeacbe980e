"""Failing configurations and memory emergencies, with a real worker in virtual time."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.containment import count_blocked_slots
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST, require
from ringrift.node.health.resilience import MemoryEmergency
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.worker.admission import Admission, Slots
from ringrift.node.worker.attempt import Attempt, FinalCommand
from ringrift.node.worker.worker import Worker
from ringrift.node.worker.workspace import Workspace
from ringrift.settings.schema import PipelineSettings, WorkerSettings
from ringrift.wire.events import AnyEvent, JobShed
from ringrift.wire.peer import SoftState
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import SELFPLAY_DONE, Ledger, make_abilities, make_boot
from tests.support.node.virtual_clock import VirtualClock

BROKEN, HEALTHY = "hex8_2p", "square8_2p"
ALL_CONFIGS = tuple(
    f"{board}_{players}p"
    for board in ("hex8", "square8", "square19", "hexagonal")
    for players in (2, 3, 4)
)
JOB_S, CRASH_S, EXIT_S = 60, 1, 15


class Site:
    """One node with simulated jobs. Those of the configurations in `broken` crash."""

    def __init__(
        self, directory: Path, configs: tuple[str, ...], slots: int, state_format: int
    ) -> None:
        ledger = self.ledger = Ledger.bootstrap(state_format)
        boot = make_boot(supports=state_format, abilities=replace(make_abilities(), slots=slots))
        ledger.do(c.JoinMember(node="n", name="n", boot_record=boot))
        self.settings = PipelineSettings(configs=configs, transfer=False)
        self.broken: set[str] = set()
        self.completed, self.crashed = Counter[str](), Counter[str]()
        self.emergency: MemoryEmergency | None = None
        self.admission = Admission(WORK_KINDS)
        self.events: list[AnyEvent] = []
        self.circuits, self.clock, self.record = CircuitBreakers(), VirtualClock(), LoopRecord()
        self.worker = Worker(
            Workspace(
                node_id="n", boot=1, directory=directory, command=(), blobs=None, run_id=None
            ),
            ledger,
            self._propose,
            lambda: self.admission,
            Slots(slots, 1),
            WorkerSettings(claim_interval_s=2),
            self.clock,
            run_inline,
            self.circuits,
            Wakeup(),
            memory_emergency=lambda: self.emergency,
            publish=self.events.append,
        )

    async def _propose(self, command: c.Command) -> object:
        require(command, self.ledger.state.parameters.current.format)
        return SimpleNamespace(result=self.ledger.do(command))

    async def run_job(self, attempt: Attempt) -> FinalCommand:
        item, claim = attempt.item, attempt.claim
        if item.config in self.broken:
            await trio.sleep(CRASH_S)
            self.crashed[item.config] += 1
            return c.FailWork(item=item.id, claim=claim, reason="crashed")
        for _ in range(JOB_S // 5):
            await trio.sleep(5)
            if attempt.stop_reason is not None:
                await trio.sleep(EXIT_S)
                return c.ReturnWork(item=item.id, claim=claim, reason=attempt.stop_reason)
        self.completed[item.config] += 1
        return c.CompleteWork(item=item.id, claim=claim, outcome=SELFPLAY_DONE)

    async def schedule(self) -> None:
        state, scheduler, shares = self.ledger.state, SelfplayScheduler(), ShareAllocator()
        while True:
            self.ledger.clock_offset_ms = int(1000 * self.clock.now())
            skipped = tuple(config for _, config in self.worker.list_skipped_work())
            for command in scheduler.decide(
                state,
                self.settings,
                self.worker.slots.total,
                shares.compute(state, self.settings, None, 0),
                count_blocked_slots(state, {"n": SoftState(skipped_configs=skipped)}, set()),
            ):
                self.ledger.do(command)
            await trio.sleep(2)

    def list_tripped(self) -> set[str]:
        views = self.circuits.views(self.clock.now())
        return {view.name for view in views if view.state != "closed"}


@pytest.fixture
def open_site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    @asynccontextmanager
    async def open_site(
        configs: tuple[str, ...] = (BROKEN, HEALTHY),
        slots: int = 1,
        state_format: int = NEWEST,
    ) -> AsyncIterator[Site]:
        site = Site(tmp_path, configs, slots, state_format)

        async def run(attempt: Attempt) -> FinalCommand:
            command = await site.run_job(attempt)
            attempt._free_slots()
            return command

        monkeypatch.setattr(Attempt, "run", run)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(site.schedule)
            nursery.start_soon(site.worker.run, LoopReporter(site.record, site.clock, lambda: None))
            yield site
            nursery.cancel_scope.cancel()

    return open_site


@pytest.mark.extended
@pytest.mark.parametrize("slots", [1, 4])
async def test_broken_configuration_does_not_pause_the_others(
    open_site, autojump_clock: MockClock, slots: int
) -> None:
    async with open_site(slots=slots) as site:
        site.broken = {BROKEN}
        await trio.sleep(900)
        assert site.completed[HEALTHY] >= 0.85 * slots * 900 / JOB_S
        assert 3 <= site.crashed[BROKEN] <= 10 + slots
        assert site.list_tripped() == {f"selfplay:{BROKEN}"}
        assert len(site.ledger.state.work.live(BROKEN, "selfplay")) <= slots
        assert not site.record.healthy and f"selfplay:{BROKEN}" in site.record.reason
        assert not site.worker.describe_failing_kind("selfplay")

        site.broken = set()
        site.circuits.reset("selfplay")
        await trio.sleep(4 * JOB_S)
        assert site.completed[BROKEN] and site.record.healthy and not site.list_tripped()


async def test_half_open_configuration_runs_one_trial_job(
    open_site, autojump_clock: MockClock
) -> None:
    async with open_site(slots=4) as site:
        site.broken = {BROKEN}
        await trio.sleep(10)
        for _ in range(8):
            site.ledger.add(config=BROKEN, priority=60)
        for _ in range(300):
            await trio.sleep(0.5)
            assert sum(item.config == BROKEN for item in site.ledger.state.work.claimed()) <= 1


@pytest.mark.extended
@pytest.mark.parametrize("configs", [(BROKEN,), (BROKEN, HEALTHY), ALL_CONFIGS])
async def test_node_that_fails_every_configuration_backs_off(
    open_site, autojump_clock: MockClock, configs
) -> None:
    async with open_site(configs, slots=4) as site:
        site.broken = set(configs)
        await trio.sleep(30)
        assert site.worker.describe_failing_kind("selfplay")
        await trio.sleep(570)
        assert site.crashed.total() <= 20
        assert len(configs) > 1 or site.list_tripped() == {"selfplay"}


@pytest.mark.extended
async def test_many_broken_configurations_leave_time_for_the_rest(
    open_site, autojump_clock: MockClock
) -> None:
    async with open_site(ALL_CONFIGS, slots=2) as site:
        site.broken = set(ALL_CONFIGS[:6])
        await trio.sleep(900)
        assert site.completed.total() >= 0.7 * 2 * 900 / JOB_S


async def test_pausing_a_broken_configuration_clears_its_breaker(
    open_site, autojump_clock: MockClock
) -> None:
    async with open_site() as site:
        site.broken = {BROKEN}
        await trio.sleep(300)
        site.ledger.do(c.SetConfigMode(config=BROKEN, mode="paused", by="n"))
        await trio.sleep(5)
        assert site.record.healthy and not site.list_tripped()


@pytest.mark.extended
async def test_added_configuration_does_not_inherit_the_backoff(
    open_site, autojump_clock: MockClock
) -> None:
    async with open_site((BROKEN,)) as site:
        site.broken = {BROKEN}
        await trio.sleep(600)
        site.settings = replace(site.settings, configs=(BROKEN, HEALTHY))
        await trio.sleep(2 * JOB_S)
        assert site.completed[HEALTHY]


async def test_emergency_sheds_the_newest_job_once_per_sample(
    open_site, autojump_clock: MockClock
) -> None:
    async with open_site((BROKEN,), slots=3) as site:
        await trio.sleep(8)
        site.admission = Admission((), "memory: EMERGENCY")
        oldest, middle, newest = (item.id for item in site.ledger.state.work.claimed())
        for _ in range(2):  # The second sample is taken while the first job is still exiting.
            site.emergency = MemoryEmergency(93.0, site.clock.now())
            await trio.sleep(10)
        await trio.sleep(10)
        assert site.events == [
            JobShed(item=newest, kind="selfplay", config=BROKEN, memory_percent=93.0)
        ]
        item = site.ledger.state.work.rows[newest]
        assert (item.state, item.attempts, item.excluded) == ("pending", 0, ())

        site.emergency = MemoryEmergency(91.0, site.clock.now())
        await trio.sleep(3)
        site.emergency = None
        await trio.sleep(JOB_S)
        assert [event.item for event in site.events] == [newest, middle]
        assert site.ledger.state.work.rows[oldest].state == "completed"
        assert not site.list_tripped()


async def test_job_that_is_shed_repeatedly_backs_off(open_site, autojump_clock: MockClock) -> None:
    async with open_site((BROKEN,)) as site:
        for _ in range(3):
            await trio.sleep(30)
            site.emergency = MemoryEmergency(95.0, site.clock.now())
        await trio.sleep(5)
        assert len(site.events) == 3
        assert site.circuits.failures("selfplay") == 2
        assert site.ledger.state.work.rows[site.events[0].item].attempts <= 1
