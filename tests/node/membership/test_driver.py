"""The gossip driver with a virtual clock and in-memory connections."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.state.members import Member, Reach
from ringrift.node.membership.driver import GossipDriver
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire.peer import GossipMessage
from tests.support.cluster.state.cluster import make_boot
from tests.support.node.membership.gossip import SOFT, TIMING
from tests.support.node.virtual_clock import VirtualClock

VOTERS = ("v1", "v2", "v3")
RELAYS = ("v1", "v2")


def member(name: str, *, inbound: bool = True) -> Member:
    reach = Reach() if inbound else Reach(inbound=False, anchors=RELAYS)
    role = "voter" if name in VOTERS else "node"
    return Member(
        id=name, name=name, role=role, boot_record=make_boot(1, reach=reach), joined_at_ms=0
    )


@dataclass
class GossipCluster:
    """A set of gossip drivers and the connections between them."""

    nursery: trio.Nursery
    rows: dict[str, Member]

    def __post_init__(self) -> None:
        self.drivers: dict[str, GossipDriver] = {}
        self.records = {name: LoopRecord() for name in self.rows}
        self.scopes: dict[str, trio.CancelScope] = {}
        self.streams: set[frozenset[str]] = set()
        self.full: set[str] = set()

    def start(self, name: str) -> None:
        def send(to: str, message: GossipMessage) -> bool:
            assert frozenset({name, to}) in self.streams
            if name in self.full:
                return False
            self.nursery.start_soon(self._deliver, name, to, message)
            return True

        driver = self.drivers[name] = GossipDriver(
            name, 1, TIMING, VirtualClock(), random.Random(name),
            send=send, members=self.rows.values,
            soft_state=lambda: replace(SOFT, loop_lag_ms=int(trio.current_time())),
        )  # fmt: skip
        self.nursery.start_soon(self._run_driver, name, driver)

    def link(self, one: str, other: str) -> None:
        self.streams.add(frozenset({one, other}))
        self.drivers[one].on_connected(other)
        self.drivers[other].on_connected(one)

    def kill(self, name: str) -> None:
        self.scopes[name].cancel()
        del self.drivers[name]
        for peer in [p for p in self.drivers if frozenset({name, p}) in self.streams]:
            self.streams.discard(frozenset({name, peer}))
            self.drivers[peer].on_disconnected(name)
            self.drivers[peer].on_redial_failed(name)

    def statuses(self, target: str) -> set[str]:
        return {
            d.member_statuses()[target].status for name, d in self.drivers.items() if name != target
        }

    async def _run_driver(self, name: str, driver: GossipDriver) -> None:
        with trio.CancelScope() as self.scopes[name]:
            await driver.run(LoopReporter(self.records[name], VirtualClock(), lambda: None))

    async def _deliver(self, sender: str, to: str, message: GossipMessage) -> None:
        await trio.sleep(0.002)
        if to in self.drivers and frozenset({sender, to}) in self.streams:
            self.drivers[to].receive(sender, message)


@asynccontextmanager
async def open_cluster() -> AsyncIterator[GossipCluster]:
    """Start three voters and one node that uses two of them as relays."""
    async with trio.open_nursery() as nursery:
        cluster = GossipCluster(
            nursery, {name: member(name, inbound=name != "far") for name in (*VOTERS, "far")}
        )
        for name in cluster.rows:
            cluster.start(name)
        await trio.sleep(0.01)
        for one, other in (("v1", "v2"), ("v1", "v3"), ("v2", "v3"), ("far", "v1"), ("far", "v2")):
            cluster.link(one, other)
        yield cluster
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_nodes_exchange_liveness_and_soft_state(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        await trio.sleep(100)
        for name in cluster.rows:
            assert cluster.statuses(name) == {"alive"}
        for name, driver in cluster.drivers.items():
            record = cluster.records[name]
            assert (record.healthy, record.metrics["alive"], record.metrics["ill_health"]) == (
                True,
                3,
                0,
            )
            seen = driver.soft_states()
            assert seen.keys() == cluster.rows.keys()
            for one in seen.values():
                published_at = one.state.loop_lag_ms
                assert published_at is not None
                assert abs(one.published_at - published_at) < 1.1
                assert trio.current_time() - one.published_at < 20
            assert driver.counters.probes > 50
            assert driver.counters.failed == driver.counters.dropped == 0


@pytest.mark.extended
async def test_killed_node_is_declared_dead_within_five_seconds(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        await trio.sleep(20)
        cluster.kill("v3")
        await trio.sleep(5)
        assert cluster.statuses("v3") == {"dead"}
        cluster.kill("far")
        await trio.sleep(5)
        assert cluster.statuses("far") == {"dead"}
        assert cluster.drivers["v1"].member_statuses()["far"].since_s < 5


async def test_revoked_member_is_removed_immediately(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        await trio.sleep(20)
        cluster.rows["far"] = replace(cluster.rows["far"], revoked=7)
        cluster.drivers["v1"].refresh_members()
        assert "far" not in cluster.drivers["v1"].member_statuses()
        assert "far" not in cluster.drivers["v1"].soft_states()
        await trio.sleep(1.1)
        assert all(
            "far" not in d.member_statuses() for n, d in cluster.drivers.items() if n != "far"
        )


@pytest.mark.extended
async def test_dropped_messages_are_counted_and_tolerated(
    autojump_clock: MockClock,
) -> None:
    async with open_cluster() as cluster:
        await trio.sleep(20)
        cluster.full.add("v1")
        await trio.sleep(2)
        cluster.full.clear()
        assert cluster.drivers["v1"].counters.dropped > 0
        await trio.sleep(20)
        for name in cluster.rows:
            assert cluster.statuses(name) == {"alive"}


async def test_only_unreachable_voters_count_as_a_partition(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        await trio.sleep(5)
        cluster.kill("far")
        cluster.kill("v3")
        await trio.sleep(60)
        ages = cluster.drivers["v1"].last_contact_ages()
        assert cluster.records["v1"].healthy and ages["v2"] < 1.1 < ages["v3"]
        cluster.kill("v2")
        await trio.sleep(120)
        assert not cluster.records["v1"].healthy
