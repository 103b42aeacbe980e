"""Background rebuilding of the status and model views."""

import random
from collections.abc import Callable
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.state.commands import SetConfigMode
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.cache import POLL_INTERVAL_S, ViewCache
from ringrift.node.api.rating_tracker import MAX_REFRESH_INTERVAL_S, RatingTracker
from ringrift.node.api.views import ProcessInfo
from ringrift.node.health.observed import Observation
from ringrift.node.raft.proposer import Proposer
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.events import AnyEvent
from ringrift.wire.peer import SoftState
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import Ledger, join_command
from tests.support.node.api.views import FakeHistory
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.node.virtual_clock import VirtualClock

PROCESS = ProcessInfo("0" * 32, "n", "n", "1", "laptop", 42)


@pytest.mark.usefixtures("newest_format")
@pytest.mark.extended
async def test_views_follow_the_applied_state(
    autojump_clock: MockClock,
) -> None:
    clock = VirtualClock()
    replica = await open_single_voter(
        MemoryDisk(random.Random(1)), clock, run_inline, node_id="n", cluster_id="0" * 32
    )

    def observe() -> Observation:
        return Observation(
            me="n", now_ms=clock.wall_ms(), uptime_s=0.0, leader_id=replica.leader_id, term=1,
            commit_index=replica.commit_index, applied_index=replica.applied_index,
            applied_age_s=None, loops=(), local=SoftState(),
            progress={}, history=FakeHistory(),
        )  # fmt: skip

    built: list[float] = []
    events: list[AnyEvent] = []

    async def run_and_count[T](function: Callable[[], T]) -> T:
        built.append(clock.now())
        return function()

    views = ViewCache(
        replica,
        PROCESS,
        observe,
        clock,
        0.5,
        RatingTracker(replica, dict, clock, run_and_count, 0.5, is_leader=lambda: True),
        events.append,
    )
    assert views.status is None
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        nursery.start_soon(views.ratings.run, LoopReporter(LoopRecord(), clock, lambda: None))
        nursery.start_soon(views.run, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(0.2)
        first = views.status
        assert first is not None
        assert first.state_digest == f"2:{replica.state.digest()}"
        await Proposer(replica, VirtualClock(), "n", 1).propose(
            SetConfigMode(config="hex8_2p", mode="active", by="n")
        )
        await trio.sleep(1)
        second, models = views.status, views.models
        assert second is not None
        assert models is not None
        assert [config.name for config in second.configs] == ["hex8_2p"]
        assert models.baselines.keys() == {"hex8_2p"}
        assert second.applied_index == 4
        assert second.state_digest == f"4:{replica.state.digest()}" != first.state_digest
        await trio.sleep(6)
        # The model view is built in a thread, and reused while it is unchanged.
        revision = views.ratings.revision
        assert built and built[-1] < clock.now() - 6
        await trio.sleep(MAX_REFRESH_INTERVAL_S)
        assert views.ratings.revision == revision + 1
        nursery.cancel_scope.cancel()


async def test_leader_change_triggers_immediate_rebuild(autojump_clock: MockClock) -> None:
    clock, replica = VirtualClock(), SimpleNamespace(state=ClusterState(), leader_id="a")

    def observe() -> Observation:
        return Observation(
            me="n", now_ms=clock.wall_ms(), uptime_s=0.0, leader_id=replica.leader_id, term=1,
            commit_index=1, applied_index=1, applied_age_s=None, loops=(), local=SoftState(),
            progress={}, history=FakeHistory(),
        )  # fmt: skip

    views = ViewCache(
        replica,
        PROCESS,
        observe,
        clock,
        60.0,
        RatingTracker(replica, dict, clock, run_inline, 60.0),
        lambda _: None,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(views.ratings.run, LoopReporter(LoopRecord(), clock, lambda: None))
        nursery.start_soon(views.run, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(7)
        for leader in (None, "b"):
            replica.leader_id = leader
            await trio.sleep(2 * POLL_INTERVAL_S)
            assert views.status is not None
            assert views.status.leader_id == leader
        nursery.cancel_scope.cancel()


async def test_large_cluster_is_rebuilt_rarely_but_clients_get_a_current_status(autojump_clock):
    clock = VirtualClock()
    ledger = Ledger.bootstrap()
    for number in range(50):
        ledger.do(join_command(f"worker-{number}"))
    replica = SimpleNamespace(state=ledger.state, leader_id="a")
    observed_at = []

    def observe() -> Observation:
        observed_at.append(clock.now())
        return Observation(
            me="n", now_ms=clock.wall_ms(), uptime_s=0.0, leader_id=replica.leader_id, term=1,
            commit_index=1, applied_index=1, applied_age_s=None, loops=(), local=SoftState(),
            progress={}, history=FakeHistory(),
        )  # fmt: skip

    ratings = RatingTracker(replica, dict, clock, run_inline, 0.5)
    views = ViewCache(replica, PROCESS, observe, clock, 0.5, ratings, lambda _: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(views.run, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(11)
        assert len(observed_at) == 4
        await views.refresh()
        assert observed_at[-1] == clock.now()
        await trio.sleep(2.5)
        replica.leader_id = "b"
        await trio.sleep(1)
        assert views.status.election_s <= 2 * POLL_INTERVAL_S
        nursery.cancel_scope.cancel()
