"""The membership, controller, recorder and proposer drivers on a virtual clock."""

import random
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state.commands import (
    Command,
    ExpireSession,
    RegisterShard,
    ResetCircuits,
    RestartNode,
    SetConfigMode,
    SetNodeMode,
)
from ringrift.cluster.state.members import Reach
from ringrift.node.data.history import History, Recorder
from ringrift.node.lifecycle.member import MembershipError
from ringrift.node.raft.proposer import Proposer
from ringrift.node.runtime.event_bus import EventBus
from ringrift.node.runtime.loops import Wakeup
from ringrift.node.services.leader import ControllerDriver
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.events import AnyEvent, LoopFailed
from ringrift.wire.views import EventView
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import join_command, shard
from tests.support.node.drivers import make_membership, run_voter
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")


async def test_registration_is_retried_when_a_relay_disappears(autojump_clock: MockClock) -> None:
    async with run_voter() as harness, trio.open_nursery() as nursery:
        member = make_membership(harness, 1, [])
        outdated = iter([Reach(inbound=False, anchors=("departed",))])
        member.reach = lambda: next(outdated, Reach(inbound=False))
        nursery.start_soon(member.run, harness.reporter)
        await trio.sleep(2)
        assert member.is_active
        nursery.cancel_scope.cancel()


async def test_drain_stops_jobs_after_deadline(
    autojump_clock: MockClock,
) -> None:
    async with run_voter() as harness, trio.open_nursery() as nursery:
        member = make_membership(harness, 1, [])
        nursery.start_soon(member.run, harness.reporter)
        await trio.sleep(2)
        assert not member.must_stop_jobs
        drain = SetNodeMode(node="n", mode="draining", deadline_s=30, by="n")
        await harness.propose(drain)
        await trio.sleep(29)
        assert not member.is_active and not member.must_stop_jobs
        await trio.sleep(3)
        assert member.must_stop_jobs
        await harness.propose(SetNodeMode(node="n", mode="active", by="n"))
        await trio.sleep(2)
        assert member.is_active and not member.must_stop_jobs
        await harness.propose(drain)
        await trio.sleep(2)
        assert not member.must_stop_jobs
        await harness.propose(SetNodeMode(node="n", mode="draining", by="n"))
        assert member.must_stop_jobs
        nursery.cancel_scope.cancel()


async def test_member_is_active_between_join_and_drain(
    autojump_clock: MockClock,
) -> None:
    async with run_voter() as harness, trio.open_nursery() as nursery:
        member = make_membership(harness, 1, [])
        assert not member.is_active
        nursery.start_soon(member.run, harness.reporter)
        await trio.sleep(2)
        assert member.is_active
        await harness.propose(SetNodeMode(node="n", mode="draining", by="n"))
        await trio.sleep(2)
        assert not member.is_active
        assert harness.record.metrics["mode"] == "drained"
        nursery.cancel_scope.cancel()


async def test_restart_request_from_previous_boot_is_ignored(autojump_clock: MockClock) -> None:
    restarts: list[str] = []
    async with run_voter() as harness, trio.open_nursery() as nursery:
        await harness.propose(join_command("n"))
        await harness.propose(RestartNode(node="n", by="n"))
        nursery.start_soon(make_membership(harness, 2, restarts).run, harness.reporter)
        await trio.sleep(3)
        assert restarts == []
        await harness.propose(RestartNode(node="n", by="n"))
        await trio.sleep(3)
        assert restarts != []
        nursery.cancel_scope.cancel()


async def test_missed_circuit_reset_resets_all_breakers(
    autojump_clock: MockClock,
) -> None:
    resets: list[str] = []
    one = ResetCircuits(node="n", circuit="training", by="n")
    async with run_voter() as harness, trio.open_nursery() as nursery:
        await harness.propose(join_command("n"))
        member = make_membership(harness, 1, resets)
        nursery.start_soon(member.run, harness.reporter)
        await trio.sleep(3)
        for calls in ([one], [ResetCircuits(node="n", by="n")], [one, one]):
            for each in calls:
                await harness.propose(each)
            await trio.sleep(3)
        assert resets == ["reset training", "reset None", "reset None"]
        nursery.cancel_scope.cancel()


async def test_stale_boot_is_rejected(autojump_clock: MockClock) -> None:
    async with run_voter() as harness:
        await harness.propose(join_command("n", 5))
        with pytest.raises(MembershipError, match="5"):
            await make_membership(harness, 4, []).run(harness.reporter)


@pytest.mark.extended
async def test_controller_runs_on_wakeup_only_while_leader(
    autojump_clock: MockClock,
) -> None:
    is_leader, calls = [True], []
    wakeup = Wakeup()

    def decide() -> list[Command]:
        calls.append(trio.current_time())
        wrong = SetNodeMode(node="nobody", mode="active", by="n")
        return (
            [SetConfigMode(config="hex8_2p", mode="active", by="n"), wrong]
            if len(calls) == 1
            else []
        )

    async with run_voter() as harness, trio.open_nursery() as nursery:
        driver = ControllerDriver(
            "x",
            decide,
            harness.propose,
            lambda: is_leader[0],
            wakeup,
            VirtualClock(),
            CircuitBreakers(),
            60.0,
        )
        nursery.start_soon(driver.run, harness.reporter)
        await trio.sleep(1)
        assert harness.replica.state.configs.is_active("hex8_2p")
        metrics = harness.record.metrics
        assert (metrics["commands"], metrics["refused"]) == (1, 1)
        assert "nobody" in str(metrics["last"])
        assert len(calls) == 1
        wakeup.notify()
        await trio.sleep(1)
        assert len(calls) == 2
        is_leader[0] = False
        wakeup.notify()
        await trio.sleep(100)
        assert len(calls) == 2
        assert "lead" in harness.record.reason
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_repeatedly_rejected_controller_backs_off(
    autojump_clock: MockClock,
) -> None:
    wanted: list[Command] = [SetNodeMode(node="nobody", mode="draining", by="x")]
    calls: list[float] = []

    def decide() -> list[Command]:
        calls.append(trio.current_time())
        return wanted

    async with run_voter() as harness, trio.open_nursery() as nursery:
        clock, circuits = VirtualClock(), CircuitBreakers()
        driver = ControllerDriver(
            "x", decide, harness.propose, lambda: True, Wakeup(), clock, circuits, 0.1
        )
        nursery.start_soon(driver.run, harness.reporter)
        await trio.sleep(0.5)
        assert harness.record.healthy
        await trio.sleep(600)
        assert not harness.record.healthy
        assert "SetNodeMode" in harness.record.reason
        assert len(calls) < 25 and calls[-1] - calls[-2] >= 60
        (circuit,) = circuits.views(clock.now())
        assert (circuit.name, circuit.state) == ("controller x", "open")
        wanted.clear()
        await trio.sleep(70)
        assert harness.record.healthy and len(calls) > 60
        nursery.cancel_scope.cancel()


async def test_expired_session_is_reopened(
    autojump_clock: MockClock,
) -> None:
    async with run_voter() as harness:
        await harness.propose(SetConfigMode(config="hex8_2p", mode="active", by="n"))
        (session,) = harness.replica.state.sessions.rows.values()
        other = Proposer(harness.replica, VirtualClock(), "other", 1)
        await other.propose(ExpireSession(session=session.id, last_index=session.last_index))
        proposed = await harness.propose(SetConfigMode(config="hex8_2p", mode="paused", by="n"))
        assert proposed.index == harness.replica.applied_index
        assert not harness.replica.state.configs.is_active("hex8_2p")


@pytest.mark.extended
async def test_events_are_stored_before_publishing_and_not_republished(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    disk = MemoryDisk(random.Random(1))
    published: list[list[EventView]] = []
    for _ in range(2):
        history = History(tmp_path / "history.sqlite")
        local: EventBus[AnyEvent] = EventBus(10)
        bus: EventBus[EventView] = EventBus(100)
        seen: list[EventView] = []
        published.append(seen)
        async with run_voter(disk) as harness, trio.open_nursery() as nursery:
            recorder = Recorder(history, harness.replica, local, bus, run_inline, VirtualClock())

            async def collect(bus: EventBus[EventView], seen: list[EventView]) -> None:
                with bus.subscribe() as events:
                    async for event in events:
                        seen.append(event)

            nursery.start_soon(collect, bus, seen)
            nursery.start_soon(recorder.run_feed, harness.reporter)
            nursery.start_soon(recorder.run_local, harness.reporter)
            await trio.sleep(1)
            await harness.propose(SetConfigMode(config="hex8_2p", mode="active", by="n"))
            await harness.propose(RegisterShard(item=1, claim=1, shard=shard(1)))
            await trio.sleep(10)
            await harness.propose(RegisterShard(item=1, claim=1, shard=shard(2)))
            local.publish(LoopFailed(loop="x", reason="y"))
            await trio.sleep(10)
            assert list(await recorder.recent(100, None))[-len(seen) :] == seen
            nursery.cancel_scope.cancel()
        history.close()
    first, second = published
    assert [e.name for e in first] == [
        "VOTERS_CHANGED",
        "CONFIG_MODE_CHANGED",
        "NEW_GAMES_AVAILABLE",
        "NEW_GAMES_AVAILABLE",
        "LOOP_FAILED",
    ]
    assert [e.name for e in second] == ["LOOP_FAILED"]
    assert second[0].seq == first[-1].seq + 1


@pytest.mark.extended
async def test_game_rate_is_unknown_without_recent_samples(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    history = History(tmp_path / "history.sqlite")
    local: EventBus[AnyEvent] = EventBus(10)
    async with run_voter() as harness, trio.open_nursery() as nursery:
        recorder = Recorder(
            history, harness.replica, local, EventBus(10), run_inline, VirtualClock()
        )
        nursery.start_soon(recorder.run_feed, harness.reporter)
        await harness.propose(SetConfigMode(config="hex8_2p", mode="active", by="n"))
        await harness.propose(RegisterShard(item=1, claim=1, shard=shard(1)))
        await trio.sleep(16)
        await harness.propose(RegisterShard(item=1, claim=1, shard=shard(2)))
        await trio.sleep(16)
        assert recorder.last_at_ms("NEW_GAMES_AVAILABLE") is not None
        assert recorder.last_at_ms("NEW_GAMES_AVAILABLE", "hex8_2p") is not None
        assert recorder.last_at_ms("NEW_GAMES_AVAILABLE", "hex8_4p") is None
        assert recorder.last_at_ms("MODEL_PROMOTED") is None
        nursery.cancel_scope.cancel()
    history.close()
