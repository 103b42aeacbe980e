"""The reasons why items wait, checked against real workers that claim from the same state."""

import dataclasses
import random
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import EvaluationWork, Kind, Needs
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.health.queue.waiting import CHECKS, PREEMPTIBLE_KIND, QueueExplainer
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.runtime.loops import Wakeup
from ringrift.node.worker.admission import Admission, Slots, decide_admission
from ringrift.node.worker.kinds import HANDLERS
from ringrift.node.worker.worker import Worker
from ringrift.node.worker.workspace import Workspace
from ringrift.settings.schema import WorkerSettings
from ringrift.wire.reports import NodeReport
from ringrift.wire.views import WaitReasonView
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    Ledger,
    make_abilities,
    make_boot,
    sha,
    training,
)
from tests.support.node.api.views import make_observation, make_status
from tests.support.node.virtual_clock import VirtualClock

OTHER_CONFIG = "square8_2p"
NO_JOBS = SimpleNamespace(start_soon=lambda *arguments: None)


class Machine:
    """A real `Worker` whose jobs never start or finish."""

    def __init__(
        self, ledger: Ledger, name: str, kinds: tuple[Kind, ...], slots: int, gpu: str | None
    ) -> None:
        self.ledger, self.name, self.kinds = ledger, name, kinds
        self.tier, self.disk_free_bytes, self.is_up = "NORMAL", 10, True
        self.circuits, self.clock = CircuitBreakers(), VirtualClock()
        abilities = replace(make_abilities(gpu, kinds=kinds), slots=slots)
        ledger.do(c.JoinMember(node=name, name=name, boot_record=make_boot(abilities=abilities)))
        self.worker = Worker(
            Workspace(
                node_id=name, boot=1, directory=Path("unused"), command=(), blobs=None, run_id=None
            ),
            ledger,
            self._propose,
            self._admit,
            Slots(slots, 1),
            WorkerSettings(kinds=kinds),
            self.clock,
            None,
            self.circuits,
            Wakeup(),
        )

    async def _propose(self, command: c.Command) -> object:
        return SimpleNamespace(result=self.ledger.do(command))

    def _admit(self) -> Admission:
        return decide_admission(
            self.kinds,
            active=self.ledger.state.members.rows[self.name].mode == "active",
            stop_jobs=False,
            tier=self.tier,
            disk_free_bytes=self.disk_free_bytes,
            disk_floor_bytes=5,
        )

    def fail_jobs(self, kind: str, times: int, *, half_open: bool = False) -> None:
        policy = BackoffPolicy(max_delays_s=(100.0,), first_s=100.0)
        for number in range(times):
            ago_s = 200 * (times - number - 1 + half_open)
            self.circuits.record_failure(kind, "crashed", self.clock.now() - ago_s, policy)


class Fleet:
    """A cluster that is observed from "n", a voter that runs no jobs."""

    def __init__(self, **options: int) -> None:
        ledger = self.ledger = Ledger.bootstrap(**options)
        self.model = ledger.publish(7)
        ledger.do(c.SetConfigMode(config=OTHER_CONFIG, mode="active", by="n"))
        voter = make_boot(2, abilities=make_abilities(kinds=()))
        ledger.do(c.JoinMember(node="n", name="n", boot_record=voter))
        session = ledger.submit(0, 0, c.OpenSession(owner="test", boot=1))
        original = ledger.do
        ledger.do = lambda command: original(command, session.session)
        self.machines: dict[str, Machine] = {}

    def add_machine(
        self,
        name: str,
        kinds: tuple[Kind, ...] = WORK_KINDS,
        slots: int = 1,
        gpu: str | None = None,
    ) -> Machine:
        self.machines[name] = Machine(self.ledger, name, kinds, slots, gpu)
        return self.machines[name]

    def add_item(self, kind: Kind = "selfplay", **options: object) -> int:
        if kind == "training" and not self.ledger.state.work.live(CONFIG, kind):
            return self.ledger.add(training((sha(1),)), 100, **options)
        if kind == "evaluation":
            opponent = f"random-{self.ledger.state.index}"
            return self.ledger.add(EvaluationWork(self.model, opponent, 20, 32), 80, **options)
        return self.ledger.add(SELFPLAY, **options)

    def fail_on(self, node: str, item: int) -> None:
        claimed = self.ledger.claim(node=node)
        assert claimed.items == (item,)
        self.ledger.do(c.FailWork(item=item, claim=claimed.claim, reason="crashed"))

    def observe(self) -> Observation:
        reports = {
            name: ReceivedReport(NodeReport(1, 0, gates=machine.worker.describe_gates()))
            for name, machine in self.machines.items()
        }
        down = frozenset(name for name, machine in self.machines.items() if not machine.is_up)
        return dataclasses.replace(make_observation(), reports=reports, unreachable=down)

    def build_explainer(self, **changes: object) -> QueueExplainer:
        state, observed = self.ledger.state, dataclasses.replace(self.observe(), **changes)
        return QueueExplainer(state, observed, RunningWork.from_state(state))

    def explain(self, **changes: object) -> dict[int, WaitReasonView]:
        return self.build_explainer(**changes).explain_pending()

    async def claim_all(self) -> set[int]:
        """Let the workers claim until they stop, and return the items that they took."""
        state = self.ledger.state
        pending, index = {item.id for item in state.work.pending()}, None
        while index != state.index:
            index = state.index
            for machine in self.machines.values():
                if machine.is_up:
                    await machine.worker._claim_work(NO_JOBS)
        return pending - {item.id for item in state.work.pending()}


def add_random_items(fleet: Fleet, rng: random.Random) -> None:
    for _ in range(rng.randint(1, 6)):
        kind = rng.choices(WORK_KINDS, (3, 1, 2))[0]
        live = [item.id for item in fleet.ledger.state.work.rows.values() if item.live]
        fleet.add_item(
            kind,
            config=rng.choice((CONFIG, OTHER_CONFIG)) if kind == "selfplay" else CONFIG,
            needs=Needs(gpu=rng.random() < 0.15, memory_bytes=(rng.random() < 0.05) << 40),
            after=(rng.choice(live),) if live and rng.random() < 0.1 else (),
            target=rng.choice(list(fleet.machines)) if rng.random() < 0.1 else None,
        )


def disturb(fleet: Fleet, rng: random.Random) -> None:
    if rng.random() < 0.15:
        fleet.ledger.do(c.SetConfigMode(config=OTHER_CONFIG, mode="paused", by="n"))
    for name, machine in fleet.machines.items():
        machine.is_up = rng.random() > 0.1
        machine.tier = rng.choices(("NORMAL", "WARNING", "CRITICAL"), (8, 1, 1))[0]
        machine.disk_free_bytes = 0 if rng.random() < 0.1 else 10
        if rng.random() < 0.1:
            fleet.ledger.do(c.SetNodeMode(node=name, mode="draining", by="n"))
        if rng.random() < 0.4:
            kind, half_open = rng.choice(WORK_KINDS), rng.random() < 0.5
            machine.fail_jobs(kind, rng.choice((1, 3)), half_open=half_open)
        if rng.random() < 0.3:
            circuit = f"{rng.choice(WORK_KINDS)}:{rng.choice((CONFIG, OTHER_CONFIG))}"
            machine.fail_jobs(circuit, rng.choice((1, 3)), half_open=rng.random() < 0.5)


@pytest.mark.extended
async def test_reasons_agree_with_what_workers_claim(autojump_clock: MockClock) -> None:
    seen = Counter[str]()
    for seed in range(150):
        rng, fleet = random.Random(seed), Fleet()
        for number in range(rng.choice((1, 1, 2, 4))):
            kinds = WORK_KINDS if rng.random() < 0.7 else tuple(rng.sample(WORK_KINDS, 1))
            fleet.add_machine(f"w{number}", kinds, rng.randint(1, 6), rng.choice((None, "H100")))
        if "selfplay" in fleet.machines["w0"].kinds and rng.random() < 0.3:
            fleet.fail_on("w0", fleet.add_item())
        else:
            add_random_items(fleet, rng)
            await fleet.claim_all()
        add_random_items(fleet, rng)
        disturb(fleet, rng)

        reasons = fleet.explain()
        seen.update(reason.code for reason in reasons.values())
        starting = {item for item, reason in reasons.items() if reason.code == "starting"}
        stuck = {item for item, it in reasons.items() if it.blocked or it.code == "dependency"}
        claimed = await fleet.claim_all()
        assert bool(starting) == bool(claimed), seed
        assert not stuck & claimed, seed
        if len(fleet.machines) == 1:  # With several workers, the winner of each item is a race.
            assert starting == claimed, seed

        remaining = {reason.code for reason in fleet.explain().values()}
        assert "starting" not in remaining, seed
        if "preempting" in remaining:
            assert any(it.worker._waiting_since is not None for it in fleet.machines.values()), seed
    assert seen.keys() == {
        "circuit_breaker", "dependency", "disk_pressure", "drained", "failed_on_node", "gpu_busy",
        "memory_pressure", "no_gpu", "no_memory", "no_node", "no_slot", "paused",
        "preempting", "reserved", "retry_delay", "starting", "unreachable",
    }  # fmt: skip


@pytest.mark.compatibility
async def test_second_match_waits_for_the_first_in_format_16(autojump_clock: MockClock) -> None:
    fleet = Fleet(state_format=16)
    fleet.add_machine("worker", slots=4)
    first, second = (fleet.add_item("evaluation") for _ in range(2))
    assert await fleet.claim_all() == {first}
    assert fleet.explain()[second].code == "one_per_node"


def test_only_selfplay_is_preemptible() -> None:
    assert [kind for kind in HANDLERS if HANDLERS[kind].preemptible] == [PREEMPTIBLE_KIND]


async def test_voter_reports_busy_worker_as_waiting_not_blocked(autojump_clock: MockClock) -> None:
    fleet = Fleet()
    fleet.add_machine("worker")
    fleet.add_item("training")
    await fleet.claim_all()
    items = [fleet.add_item() for _ in range(7)]
    status = make_status(fleet.ledger, fleet.observe())
    assert (status.stages[0].state, status.stages[0].reason) == (
        "waiting",
        "7 waiting: no free slot",
    )
    [counted] = status.wait_reasons
    assert (counted.reason, counted.count) == (WaitReasonView("no_slot", "no free slot"), 7)
    assert [item.id for item in status.work if item.waiting is not None] == items

    fleet.ledger.do(c.SetNodeMode(node="worker", mode="draining", by="n"))
    stage = make_status(fleet.ledger, fleet.observe()).stages[0]
    assert (stage.state, stage.reason) == ("blocked", "7 blocked: workers are drained")


@pytest.mark.parametrize(
    ("changes", "code", "blocked"),
    [
        ({}, "starting", False),
        ({"leader_id": None}, "no_leader", True),
        ({"restarting": frozenset({"worker"})}, "restarting", False),
        ({"reports": {}}, "unknown", False),
    ],
)
async def test_reason_depends_on_observations(changes: dict, code: str, blocked: bool) -> None:
    fleet = Fleet()
    fleet.add_machine("worker")
    item = fleet.add_item()
    reason = fleet.explain(**changes)[item]
    assert (reason.code, reason.blocked) == (code, blocked)


async def test_placements_list_first_failed_check_best_first(autojump_clock: MockClock) -> None:
    fleet = Fleet()
    for name in ("failed", "free", "broken", "down", "full"):
        fleet.add_machine(name, gpu="H100")
    fleet.add_machine("cpu")
    fleet.add_item(target="full")
    await fleet.claim_all()
    item = fleet.add_item(needs=Needs(gpu=True))
    fleet.fail_on("failed", item)
    fleet.machines["broken"].fail_jobs("selfplay", 3)
    fleet.machines["down"].is_up = False

    def summarize() -> list[tuple[str, str, str]]:
        placements = fleet.build_explainer().list_placements(fleet.ledger.state.work.rows[item])
        assert all(tuple(each.checks) == CHECKS for each in placements)
        return [
            (it.node, it.prospect, next((k for k, v in it.checks.items() if v != "pass"), ""))
            for it in placements
        ]

    assert summarize() == [
        ("free", "now", ""),
        ("full", "later", "slot"),
        ("failed", "later", "rules"),
        ("broken", "later", "breaker"),
        ("down", "unknown", "reachable"),
        ("cpu", "never", "hardware"),
        ("n", "never", "kind"),
    ]
    fleet.ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert summarize()[0] == ("free", "later", "rules")
