"""When a worker runs the known-answer check, and what it does with the result."""

from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from ringrift.cluster.state import commands as c
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.worker import answer_check, check_monitor
from ringrift.node.worker.admission import Slots
from ringrift.node.worker.answer_check import CheckFailure, check_answers
from ringrift.node.worker.check_monitor import CHECK_INTERVAL_S, FIRST_CHECK_S, CheckMonitor
from ringrift.node.worker.workspace import JobRecovery, Workspace
from ringrift.settings.schema import WorkerSettings
from ringrift.wire.check import StageResult
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command
from tests.support.node.virtual_clock import VirtualClock

NOISE = CheckFailure("noise", "wrong_answer")
CRASH = CheckFailure("killed", "crash")


class Node:
    """Node "n" with a check that returns `failure`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ledger = Ledger.bootstrap()
        self.slots = Slots(1, 1, busy=1)
        self.failure: CheckFailure | None = None
        self.checks = 0
        self.has_leader = True
        self.settings = WorkerSettings()
        self.record = LoopRecord()

    async def check(self, *_: object) -> CheckFailure | None:
        self.checks += 1
        return self.failure

    @property
    def is_quarantined(self) -> bool:
        return self.ledger.state.members.rows["n"].is_quarantined

    @asynccontextmanager
    async def run(self, boot: int = 1):
        async def propose(command: c.Command):
            if not self.has_leader:
                await trio.sleep_forever()
            return self.ledger.apply(command)

        clock = VirtualClock()
        workspace = Workspace(
            node_id="n", boot=boot, directory=self.directory, command=(), blobs=None, run_id=None
        )
        replica = SimpleNamespace(state=self.ledger.state)
        recovery = JobRecovery(workspace, self.settings, clock, run_inline, propose)
        monitor = CheckMonitor(
            workspace,
            replica,
            propose,
            self.settings,
            self.slots,
            recovery,
            clock,
            run_inline,
            Wakeup(),
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(monitor.run, LoopReporter(self.record, clock, lambda: None))
            yield monitor
            nursery.cancel_scope.cancel()


def save_work(work: Path) -> list[Path]:
    names = ("hex8_2p/a.carry", "hex8_2p/a.samples", "hex8_3p/fit/a.checkpoint", "recent-games/a")
    files = [work / "0-1/out/a.shard", *(work / "kept" / name for name in names)]
    for path in files:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    return files


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    node = Node(tmp_path)
    monkeypatch.setattr(check_monitor, "check_answers", node.check)
    return node


async def test_checks_repeat_only_while_the_node_works(node: Node, autojump_clock) -> None:
    async with node.run():
        await trio.sleep(FIRST_CHECK_S + CHECK_INTERVAL_S + 10)
        assert node.checks == 2 and "n" in node.ledger.state.passed_checks.rows
        node.slots.busy = 0
        await trio.sleep(5 * CHECK_INTERVAL_S)
        assert node.checks == 3


async def test_wrong_answer_stops_the_node_until_it_is_released(node: Node, autojump_clock) -> None:
    async with node.run() as monitor:
        node.ledger.register(1)
        await trio.sleep(FIRST_CHECK_S + 10)
        node.ledger.register(2)
        node.failure = NOISE
        await trio.sleep(CHECK_INTERVAL_S)
        assert monitor.wrong_answer == "noise" and node.is_quarantined
        assert len(node.ledger.state.shards.dropped(CONFIG)) == 1
        node.failure = None
        await trio.sleep(CHECK_INTERVAL_S)
        assert node.checks == 2
        node.slots.busy = 0
        node.ledger.do(c.ReleaseNode(node="n", by="n"))
        await trio.sleep(10)
        assert monitor.wrong_answer is None and node.checks == 3


async def test_restarted_node_is_checked_immediately(node: Node, autojump_clock) -> None:
    node.ledger.do(c.FailCheck(node="n", boot=1, started_at_index=0, error="noise"))
    node.ledger.do(join_command("n", 2))
    node.slots.busy = 0
    files = save_work(node.directory)
    async with node.run(boot=2):
        await trio.sleep(1)
        assert not node.is_quarantined and not any(map(Path.exists, files))


async def test_crashing_check_warns_without_quarantining_the_node(
    node: Node, autojump_clock
) -> None:
    node.failure = CRASH
    async with node.run() as monitor:
        await trio.sleep(FIRST_CHECK_S + 10)
        assert node.record.problem is None
        await trio.sleep(CHECK_INTERVAL_S)
        assert (node.record.problem.kind, node.record.problem.severity) == (
            "check_fails",
            "warning",
        )
        assert monitor.wrong_answer is None and not node.is_quarantined


async def test_busy_gpu_does_not_hide_a_wrong_one(tmp_path: Path, monkeypatch) -> None:
    async def run_stages(_command, stages, _directory, gpu: str) -> list[StageResult]:
        cause = {"a": "gpu_busy", "b": "wrong_answer"}.get(gpu)
        return [StageResult(stages[-1], "bad" if cause else "", cause=cause or "crash")]

    monkeypatch.setattr(answer_check, "run_stages", run_stages)
    failure = await check_answers((), ["rules"], tmp_path, ["a", "b"])
    assert failure == CheckFailure("on GPU b, stage server failed: bad", "wrong_answer")


async def test_early_release_waits_until_saved_work_is_deleted(node: Node, autojump_clock) -> None:
    node.failure = NOISE
    async with node.run() as monitor:
        await trio.sleep(FIRST_CHECK_S + 10)
        node.failure = None
        node.ledger.do(c.ReleaseNode(node="n", by="n"))
        await trio.sleep(10)
        assert monitor.wrong_answer
        files = save_work(node.directory)
        (own := node.directory / "kept/notes").mkdir()
        node.slots.busy = 0
        await trio.sleep(10)
        assert not monitor.wrong_answer and not any(map(Path.exists, files)) and own.exists()


async def test_work_that_outlives_a_wrong_node_is_deleted_once(node: Node, autojump_clock) -> None:
    node.failure = NOISE
    async with node.run():
        await trio.sleep(FIRST_CHECK_S + 10)
    for boot, is_kept in ((2, False), (3, True)):
        files = save_work(node.directory)
        workspace = Workspace("n", boot, node.directory, (), None, None)
        await JobRecovery(workspace, node.settings, VirtualClock(), run_inline, None).recover_all()
        assert {path.exists() for path in files} == {is_kept}


async def test_operator_can_turn_a_quarantine_into_a_warning(node: Node, autojump_clock) -> None:
    node.ledger.do(c.FailCheck(node="n", boot=1, started_at_index=0, error="noise"))
    node.ledger.do(join_command("n", 2))
    node.settings = WorkerSettings(wrong_answers="warn")
    async with node.run(boot=2) as monitor:
        for failure in (NOISE, None):
            node.failure = failure
            await trio.sleep(2 * CHECK_INTERVAL_S)
            assert not node.is_quarantined and monitor.wrong_answer is None
            assert node.record.problem.kind == "mismatch_accepted"


async def test_accepted_mismatch_does_not_hide_a_crash(tmp_path: Path, monkeypatch) -> None:
    async def run_stages(_command, stages, _directory, _gpu) -> list[StageResult]:
        cause = "wrong_answer" if stages[0] == "network" else "crash"
        return [StageResult(stages[0], "bad", cause=cause)]

    monkeypatch.setattr(answer_check, "run_stages", run_stages)
    failure = await check_answers((), ["network", "match"], tmp_path, [], accepts_mismatch=True)
    assert failure.cause == "crash"


async def fail_without_a_leader(node: Node, uptime_s: float = 60) -> None:
    node.failure = NOISE
    node.has_leader = False
    async with node.run():
        await trio.sleep(1)
        node.ledger.register(2)
        node.slots.busy = 0
        while not node.checks:
            await trio.sleep(0.1)
        await trio.sleep(uptime_s)
    node.failure = None
    node.has_leader = True


@pytest.mark.parametrize("uptime_s", [0.1, 60], ids=["while proposing", "after the timeout"])
async def test_failure_is_recorded_after_a_restart(node: Node, uptime_s, autojump_clock) -> None:
    node.ledger.register(1)
    await fail_without_a_leader(node, uptime_s)
    for boot, is_quarantined in ((2, True), (3, False), (4, False)):
        node.ledger.do(join_command("n", boot))
        async with node.run(boot):
            await trio.sleep(10)
        assert node.is_quarantined == is_quarantined
        assert len(node.ledger.state.shards.dropped(CONFIG)) == 1


@pytest.mark.parametrize("reason", ["recorded", "accepted", "damaged"])
async def test_obsolete_failure_does_not_stop_the_node(node: Node, reason, autojump_clock) -> None:
    await fail_without_a_leader(node)
    if reason == "recorded":
        node.ledger.do(c.FailCheck(node="n", boot=1, started_at_index=0, error="noise"))
    elif reason == "accepted":
        node.settings = WorkerSettings(wrong_answers="warn")
    elif reason == "damaged":
        (node.directory / "failed-check.json").write_text("{")
    for boot in (2, 3):
        node.ledger.do(join_command("n", boot))
        async with node.run(boot) as monitor:
            await trio.sleep(10)
            assert monitor.wrong_answer is None and not node.is_quarantined
