"""Pictures are swapped whole; networks are rated off the loop, and seldom."""

import random
from collections.abc import Callable
from types import SimpleNamespace
from typing import TypeVar

import trio
from single_voter import open_single_voter
from trio.testing import MockClock

from ringrift.node.api.cache import POLL_INTERVAL_S, ViewCache
from ringrift.node.api.views import ProcessInfo
from ringrift.node.health.observed import Observation
from ringrift.node.raft.proposer import Proposer
from ringrift.node.rating_tracker import MAX_REFRESH_INTERVAL_S, RatingTracker
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.sim.disk import MemoryDisk
from ringrift.node.state.commands import SetConfigMode
from ringrift.node.state.state import ClusterState
from ringrift.wire.events import AnyEvent
from ringrift.wire.peer import SoftState
from tests.node.api.test_views import Past
from tests.node.virtual_clock import VirtualClock

WHO = ProcessInfo("0" * 32, "n", "n", "1", "laptop", 42)
T = TypeVar("T")


async def in_line(function: Callable[[], T]) -> T:
    return function()


async def test_pictures_follow_the_state_and_the_digest_names_its_entry(
    autojump_clock: MockClock,
) -> None:
    clock = VirtualClock()
    replica = await open_single_voter(
        MemoryDisk(random.Random(1)), clock, in_line, node_id="n", cluster_id="0" * 32
    )

    def observe() -> Observation:
        return Observation(
            me="n", now_ms=clock.wall_ms(), uptime_s=0.0, leader_id=replica.leader_id, term=1,
            commit_index=replica.commit_index, applied_index=replica.applied_index,
            applied_age_s=None, loops=(), local=SoftState(),
            progress={}, history=Past(),
        )  # fmt: skip

    built: list[float] = []
    told: list[AnyEvent] = []

    async def counted(function: Callable[[], T]) -> T:
        built.append(clock.now())
        return function()

    pictures = ViewCache(
        replica,
        WHO,
        observe,
        clock,
        0.5,
        RatingTracker(replica, dict, clock, counted, 0.5),
        told.append,
    )
    assert pictures.status is None
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        nursery.start_soon(pictures.ratings.run, LoopReporter(LoopRecord(), clock, lambda: None))
        nursery.start_soon(pictures.run, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(0.2)
        first = pictures.status
        assert first is not None
        assert first.state_digest == f"2:{replica.state.digest()}"
        await Proposer(replica, VirtualClock(), "n", 1).propose(
            SetConfigMode(config="hex8_2p", mode="active", by="n")
        )
        await trio.sleep(1)
        second, models = pictures.status, pictures.models
        assert second is not None
        assert models is not None
        assert [config.name for config in second.configs] == ["hex8_2p"]
        assert models.baselines.keys() == {"hex8_2p"}
        assert second.applied_index == 4
        assert second.state_digest == f"4:{replica.state.digest()}" != first.state_digest
        await trio.sleep(6)
        # The networks are drawn off the loop, first without ratings, and not again while they stay
        # the same.
        assert len(built) == 3
        await trio.sleep(MAX_REFRESH_INTERVAL_S)
        assert len(built) == 4
        nursery.cancel_scope.cancel()


async def test_another_leader_is_shown_at_once(autojump_clock: MockClock) -> None:
    clock, replica = VirtualClock(), SimpleNamespace(state=ClusterState(), leader_id="a")

    def observe() -> Observation:
        return Observation(
            me="n", now_ms=clock.wall_ms(), uptime_s=0.0, leader_id=replica.leader_id, term=1,
            commit_index=1, applied_index=1, applied_age_s=None, loops=(), local=SoftState(),
            progress={}, history=Past(),
        )  # fmt: skip

    pictures = ViewCache(
        replica,
        WHO,
        observe,
        clock,
        60.0,
        RatingTracker(replica, dict, clock, in_line, 60.0),
        lambda _: None,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pictures.ratings.run, LoopReporter(LoopRecord(), clock, lambda: None))
        nursery.start_soon(pictures.run, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(7)
        for leader in (None, "b"):
            replica.leader_id = leader
            await trio.sleep(2 * POLL_INTERVAL_S)
            assert pictures.status is not None
            assert pictures.status.leader_id == leader
        nursery.cancel_scope.cancel()
