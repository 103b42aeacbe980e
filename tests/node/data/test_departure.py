"""Deleting a released machine loses no needed file."""

import random
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.evacuation import Evacuation
from ringrift.node.data.keeper import VERIFIED_TTL_S, Keeper, KeeperClient
from ringrift.node.data.replication import Replication
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.wire.http.requests import RequestError
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import sha
from tests.support.node.data.replication import Fleet
from tests.support.node.virtual_clock import VirtualClock

SCHEDULES = 2_000
STEPS = 14
STEP_DELAYS_S = (0, 0, 0, 0.1, 2, 6)
MAX_MESSAGE_DELAY_S = 0.2
CLOCK = VirtualClock()


@dataclass
class Disk:
    """A `BlobStore` in memory."""

    files: set[str]
    corrupt: set[str] = field(default_factory=set)
    directory = Path("blobs")

    def hashes(self) -> set[str]:
        return set(self.files)

    def has(self, sha256: str) -> bool:
        return sha256 in self.files

    def scrub(self, hashes: list[str]) -> list[str]:
        found = self.corrupt.intersection(hashes)
        self.files -= found
        self.corrupt -= found
        return [sha256 for sha256 in hashes if sha256 not in self.files]


class Cluster:
    """The real replication loop, evacuation and keeper of each node, on disks in memory.

    Gossip is as late as it can be: a node that is down counts as alive until a step reports it.
    """

    def __init__(self, rng: random.Random, nursery: trio.Nursery, nodes: int) -> None:
        self.rng = rng
        self.nursery = nursery
        self.fleet = Fleet([])
        for number in range(1, nodes):
            self.fleet.join(f"m{number}", ephemeral=number > 1 and rng.random() < 0.3)
        self.disks = {node: Disk(files) for node, files in self.fleet.disks.items()}
        self.scopes: dict[str, trio.CancelScope] = {}
        self.loops: dict[str, Replication] = {}
        self.keepers: dict[str, Keeper] = {}
        self.stopping: set[str] = set()
        self.known_down: set[str] = set()
        self.deleted: list[str] = []
        self.shards = 0
        self.client = KeeperClient(SimpleNamespace(request=self.query), self.state, CLOCK)

    def state(self):
        return self.fleet.ledger.state

    def start(self, node: str) -> None:
        self.stopping.discard(node)
        self.known_down.discard(node)
        disk = self.disks[node]
        self.keepers[node] = Keeper(
            node, self.state, disk, lambda: node in self.stopping, CLOCK, run_inline
        )
        self.loops[node] = Replication(
            node, self.state, disk, lambda: set(self.known_down), lambda: self.fleet.full,
            partial(self.fetch, node), partial(self.upload, node), self.propose, CLOCK, run_inline,
            1.0, Wakeup(), self.client.confirm_drain,
        )  # fmt: skip
        self.scopes[node] = trio.CancelScope()
        self.nursery.start_soon(self._replicate, self.loops[node], self.scopes[node])

    async def _replicate(self, loop: Replication, scope: trio.CancelScope) -> None:
        with scope:
            await loop.run(LoopReporter(LoopRecord(), CLOCK, lambda: None))

    def crash(self, node: str) -> None:
        if node in self.loops:
            self.scopes[node].cancel()
            del self.loops[node]

    def delete(self, node: str) -> None:
        self.crash(node)
        del self.disks[node]
        self.deleted.append(node)
        intact = set().union(*(disk.files - disk.corrupt for disk in self.disks.values()))
        assert intact == {sha(number) for number in range(self.shards)}, self.deleted

    async def propose(self, command: c.Command) -> None:
        self.fleet.ledger.apply(command)
        for loop in self.loops.values():
            loop.wakeup.notify()

    async def query(self, node: str, topic: str, body: bytes) -> bytes:
        await trio.sleep(self.rng.uniform(0, MAX_MESSAGE_DELAY_S))
        if node not in self.loops:
            raise RequestError(502, "unreachable")
        answer = await self.keepers[node].serve(body)
        await trio.sleep(self.rng.uniform(0, MAX_MESSAGE_DELAY_S))
        return answer

    async def fetch(self, node: str, sha256: str) -> None:
        if all(self.disks[source].scrub([sha256]) for source in self.loops):
            raise BlobError("no source")
        self.disks[node].files.add(sha256)

    async def upload(self, node: str, sha256: str) -> bool:
        targets = sorted(self.loops.keys() - self.fleet.full - {node})
        if not targets or node not in self.loops or self.disks[node].scrub([sha256]):
            return False
        target = self.rng.choice(targets)
        self.disks[target].files.add(sha256)
        await self.propose(c.ReportFiles(node=target, has=(sha256,)))
        return True

    def add_shard(self, node: str) -> None:
        self.fleet.add_shard(node, self.shards)
        self.shards += 1

    async def set_mode(self, node: str, mode: str) -> None:
        await self.propose(c.SetNodeMode(node=node, mode=mode, by="n"))

    async def drain(self, node: str, observer: str, *, revokes: bool = False) -> None:
        """Act like `drain`, or with `revokes` like `leave` and `fleet remove`."""
        await self.set_mode(node, "draining")
        while node in self.disks and observer in self.loops:
            if node in self.loops[observer].drained and not self.is_last(node):
                if revokes:
                    await self.propose(c.RevokeMember(member=node, by="n"))
                self.delete(node)
            await trio.sleep(2)

    async def stop(self, node: str) -> None:
        if node not in self.loops or node in self.stopping:
            return
        self.stopping.add(node)
        pusher = SimpleNamespace(
            store=self.disks[node],
            last_error="",
            targets=lambda: [(it, None) for it in self.loops.keys() - {node}],
            try_push=partial(self.upload, node),
        )
        boot = self.loops[node]
        stranded = await Evacuation(
            me=node, state=self.state, pusher=pusher, propose=self.propose, may_vanish=False,
            running=lambda: self.state().members.rows.keys() - self.known_down - {node},
            full=lambda: self.fleet.full, backed_up=frozenset, confirm=self.client.confirm_stop,
            voter_stopped=bool, has_leader=bool, unregistered=tuple, report=bool, clock=CLOCK,
            blocking=run_inline,
        ).run(trio.lowlevel.checkpoint, 5.0)  # fmt: skip
        if self.loops.get(node) is boot:
            self.crash(node)
            if not stranded and not self.is_last(node):
                self.delete(node)

    def is_last(self, node: str) -> bool:
        """Commands report that a single-node cluster has no other replicas."""
        return [row.id for row in self.state().members.nodes()] == [node]

    async def take_step(self) -> None:
        rng = self.rng
        node = rng.choice(sorted(self.disks))
        is_up = node in self.loops and node not in self.stopping
        is_active = self.state().members.rows[node].mode == "active"
        match rng.choice(["play", "play", "drain", "leave", "stop", "undrain", "crash", "fill"]):
            case "play" if is_up and is_active:
                self.add_shard(node)
            case "drain" | "leave" as step if self.loops:
                drain = partial(self.drain, node, rng.choice(sorted(self.loops)))
                self.nursery.start_soon(partial(drain, revokes=step == "leave"))
            case "stop" if is_up:
                self.nursery.start_soon(self.stop, node)
            case "undrain":
                await self.set_mode(node, "active")
            case "crash" if is_up:
                self.crash(node)
            case "fill":
                self.fleet.full ^= {node}
            case _ if node not in self.loops:
                self.start(node)
            case _:
                self.known_down = self.state().members.rows.keys() - self.loops.keys()


async def run_schedule(seed: int) -> int:
    """Return the number of machines that were deleted."""
    rng = random.Random(seed)
    async with trio.open_nursery() as nursery:
        cluster = Cluster(rng, nursery, nodes=rng.randint(2, 5))
        for _ in range(3):
            cluster.add_shard(rng.choice(sorted(cluster.disks)))
        for _ in range(rng.randint(0, 2)):
            cluster.fleet.replicate()
        for node in cluster.disks:
            cluster.start(node)
        for _ in range(STEPS):
            await cluster.take_step()
            await trio.sleep(rng.choice(STEP_DELAYS_S))
        nursery.cancel_scope.cancel()
    return len(cluster.deleted)


@pytest.mark.extended
async def test_no_schedule_of_departures_loses_a_file(autojump_clock: MockClock) -> None:
    deleted = [await run_schedule(seed) for seed in range(SCHEDULES)]
    assert sum(count >= 1 for count in deleted) > SCHEDULES / 2
    assert sum(count >= 2 for count in deleted) > SCHEDULES / 10


async def test_drain_waits_until_a_corrupt_replica_is_replaced(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    cluster = Cluster(random.Random(0), nursery, nodes=2)
    for _ in range(20):
        cluster.add_shard("m1")
    cluster.fleet.replicate()
    cluster.disks["n"].corrupt.add(sha(15))
    for node in ("n", "m1"):
        cluster.start(node)
    with trio.fail_after(60):
        await cluster.drain("m1", observer="m1")
    assert cluster.deleted == ["m1"]


async def test_node_that_was_active_since_its_scan_is_not_drained(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    cluster = Cluster(random.Random(0), nursery, nodes=2)
    await cluster.set_mode("m1", "draining")
    cluster.start("n")
    await trio.sleep(1)
    assert cluster.loops["n"].drained == {"m1"}
    await cluster.set_mode("m1", "active")
    cluster.add_shard("m1")
    await cluster.set_mode("m1", "draining")
    assert not cluster.loops["n"].drained


async def test_keeper_refuses_until_it_has_applied_the_drain(autojump_clock: MockClock) -> None:
    state = Fleet(["a"]).ledger.state
    keeper = Keeper("n", lambda: state, Disk(set()), bool, CLOCK, run_inline)
    for index, answer in ((state.index, b"confirmed"), (state.index + 1, b"refused")):
        assert await keeper.serve(b'{"node": "a", "index": %d, "verify_s": 1}' % index) == answer


async def test_keeper_resumes_slow_hashing_and_repeats_it_later(autojump_clock: MockClock) -> None:
    fleet = Fleet(["a"])
    for number in range(6):
        fleet.add_shard("a", number)
    fleet.replicate()
    disk = Disk(fleet.disks["n"])

    async def run_slowly(function):
        await trio.sleep(1)
        return function()

    keeper = Keeper("n", lambda: fleet.ledger.state, disk, bool, CLOCK, run_slowly)
    queries = SimpleNamespace(request=lambda node, topic, body: keeper.serve(body))
    client = KeeperClient(queries, keeper.state, CLOCK)
    assert await client.confirm_stop("a", ["n"]) == {"n"}
    assert [await client.confirm_drain("a", ["n"]) for _ in range(2)] == [set(), {"n"}]
    disk.corrupt.add(sha(0))
    await trio.sleep(VERIFIED_TTL_S + 1)
    assert await client.confirm_stop("a", ["n"]) == set()


async def test_keeper_that_drains_while_hashing_refuses(autojump_clock: MockClock) -> None:
    fleet = Fleet(["a"])
    fleet.add_shard("a", 1)
    fleet.replicate()
    disk = Disk(fleet.disks["n"])
    disk.scrub = lambda hashes: fleet.drain("n")
    keeper = Keeper("n", lambda: fleet.ledger.state, disk, bool, CLOCK, run_inline)
    assert await keeper.serve(b'{"node": "a", "index": 1, "verify_s": 1}') == b"refused"


def test_obstacle_names_each_node_that_could_take_the_files() -> None:
    fleet = Fleet(["a", "b", "c"])
    fleet.add_shard("a", 1)
    fleet.drain("a")
    assert fleet.scan_departures().summarize()["a"].obstacle is None
    fleet.drain("b")
    fleet.full = {"c"}
    files = fleet.scan_departures(frozenset("n")).summarize()["a"]
    assert (files.count, files.examples) == (1, (f"shard {sha(1)[:12]}",))
    assert files.obstacle.startswith("free disk space on c, or start n, or undrain b")


def test_backup_counts_only_if_no_keeper_has_room() -> None:
    fleet = Fleet(["a"])
    fleet.add_shard("a", 1)
    fleet.drain("a")
    assert fleet.scan_departures(backed_up={sha(1)}).list_ready() == []
    fleet.full = {"n"}
    assert fleet.scan_departures().list_ready() == []
    scan = fleet.scan_departures(backed_up={sha(1)})
    assert scan.may_go("a", set()) and scan.not_backed_up == 0


def test_only_node_of_a_cluster_can_be_drained() -> None:
    fleet = Fleet([])
    fleet.add_shard("n", 1)
    fleet.drain("n")
    scan = fleet.scan_departures()
    assert scan.may_go("n", set()) and scan.not_backed_up == 1
