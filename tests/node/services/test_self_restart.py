"""A node restarts itself for a late GPU or a stuck breaker, at most once an hour."""

from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from ringrift.cluster.circuits import FAILURES_PER_TIER, CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.node.lifecycle.self_restart import may_restart
from ringrift.node.services import self_restart
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.worker import JOB_BACKOFF
from ringrift.settings.directory import NodePaths
from ringrift.train.base.nvml import GpuReading
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import SELFPLAY_DONE, Ledger
from tests.support.node.context import fake_context


@pytest.fixture
def node(tmp_path, monkeypatch):
    ledger = Ledger.bootstrap()
    monkeypatch.setattr(self_restart, "query_gpus", tuple)
    monkeypatch.setattr(self_restart.psutil, "boot_time", lambda: -1.0)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES")
    node = fake_context(
        ledger=ledger,
        state=lambda: ledger.state,
        circuits=CircuitBreakers(),
        devices=GpuAllocator([]),
        options=SimpleNamespace(end_with_stdin=True),
        replica=SimpleNamespace(leader_id="n"),
        connected_peers=frozenset,
        paths=NodePaths(tmp_path),
        bulk=run_inline,
    )
    node.clock = SimpleNamespace(
        now=trio.current_time, sleep=trio.sleep, wall_ms=lambda: int(1000 * trio.current_time())
    )
    return node


async def count_restarts(node, seconds: float) -> int:
    restart = Mock()
    with trio.move_on_after(seconds):
        await self_restart.SelfRestartService(node, restart).run(Mock())
    return restart.call_count


@pytest.mark.parametrize("late", ["driver", "cuda"])
async def test_gpu_is_taken_up_once_it_works_but_only_once_an_hour(
    node, late, autojump_clock, monkeypatch
):
    probe = Mock(return_value=False)
    monkeypatch.setattr(self_restart, "query_gpus", lambda: [GpuReading("H100", id="GPU-a")])
    monkeypatch.setattr(self_restart, "torch_can_use_gpus", probe)
    node.devices = GpuAllocator([] if late == "driver" else ["GPU-a"], cuda_available=False)
    assert await count_restarts(node, 200) == 0
    probe.return_value = True
    assert await count_restarts(node, 65) == 1
    assert await count_restarts(node, 3_500) == 0
    assert await count_restarts(node, 200) == 1
    node.devices = GpuAllocator(["GPU-a"])
    assert await count_restarts(node, 8_000) == 0


async def test_gpu_probes_slow_down_after_half_an_hour(node, autojump_clock, monkeypatch):
    probed_at = []
    monkeypatch.setattr(
        self_restart, "query_gpus", lambda: probed_at.append(node.clock.now()) or ()
    )
    await count_restarts(node, 3_601)
    assert [b - a for a, b in pairwise(probed_at)] == [60] * 28 + [600] * 3


@pytest.mark.parametrize("missing", [None, "last tier", "peer", "sentinel", "leader"])
async def test_stuck_breaker_restarts_the_node_only_if_peers_succeed(node, missing, autojump_clock):
    tiers = len(JOB_BACKOFF.max_delays_s) - 1
    for _ in range(tiers * FAILURES_PER_TIER + (missing != "last tier")):
        delay_s = node.circuits.record_failure("selfplay", "bug", trio.current_time(), JOB_BACKOFF)
        await trio.sleep(delay_s)
    if missing != "peer":
        item = node.ledger.add()
        claim = node.ledger.claim().claim
        node.ledger.do(c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE))
        node.clock.wall_ms = lambda: node.state().work.rows[item].ended_at_ms + 60_000
    node.options.end_with_stdin = missing != "sentinel"
    node.replica.leader_id = None if missing == "leader" else "n"
    assert await count_restarts(node, 100) == (missing is None)


def test_reboot_lifts_the_limit():
    assert not may_restart(previous_at=100, machine_booted_at=0, now=300)
    assert may_restart(previous_at=100, machine_booted_at=200, now=300)


async def test_voter_waits_for_the_others_and_records_its_restart_first(
    node, autojump_clock, monkeypatch, nursery
):
    monkeypatch.setattr(self_restart.self_restart, "find_stuck_breaker", Mock())
    linked = {"a"}
    node.state = lambda: SimpleNamespace(voters=("a", "b", "n"))
    node.connected_peers = lambda: frozenset(linked)
    recorded = []
    service = self_restart.SelfRestartService(
        node, lambda reason: recorded.append(node.paths.self_restart.exists())
    )
    nursery.start_soon(service.run, Mock())
    await trio.sleep(200)
    assert not recorded and not node.paths.self_restart.exists()
    linked.add("b")
    await trio.sleep(100)
    assert recorded == [True]
