"""Which node copies what, until every needed file lies on enough machines, whoever leaves."""

import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import trio
from cluster_support import CONFIG, Ledger, join_command, make_abilities, make_boot, sha
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.data.placement import (
    MIN_RETENTION_S,
    ReplicaPlacement,
    ReplicaScan,
    RetentionPolicy,
    StoredFile,
    select_for_deletion,
)
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.state import commands as c
from ringrift.node.state.members import Reach
from ringrift.node.state.models import Verdict
from ringrift.node.worker.workspace import publish_locally
from tests.node.blob_cluster import put_blob, random_content
from tests.node.virtual_clock import VirtualClock

T = TypeVar("T")
FORMAT = 3
REJECTED = Verdict("rejected", None, (), "weak")
NOBODY = frozenset[str]()


class Fleet:
    """Nodes that each look at the same state and do what it says, without a network."""

    def __init__(self, nodes: list[str]) -> None:
        self.ledger = Ledger.bootstrap(state_format=FORMAT)
        self.disks: dict[str, set[str]] = {"n": set()}
        self.full = set[str]()
        for node in nodes:
            self.join(node)

    def join(self, node: str, *, ephemeral: bool = False, reach: Reach | None = None) -> None:
        said = replace(make_boot(supports=FORMAT, reach=reach), ephemeral=ephemeral)
        self.ledger.do(c.JoinMember(node=node, name=node, life=said))
        self.disks[node] = set()

    def play(self, node: str, number: int) -> None:
        """A shard of this node."""
        self.ledger.submit(0, 0, c.OpenSession(owner=node, boot=1))
        facts = c.ShardFacts(
            sha256=sha(number), bytes=1, config=CONFIG, run_id=f"{number:032x}", first_game=0,
            games=1, decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip
        self.ledger.submit(
            self.ledger.state.index, 1, c.RegisterShard(item=9, claim=1, shard=facts)
        )
        self.disks[node].add(sha(number))

    def look(self, node: str, away: frozenset[str] = NOBODY) -> ReplicaScan:
        state = self.ledger.state
        survey = ReplicaScan(
            state, node, self.disks[node], away, ReplicaPlacement.from_state(state, away, self.full)
        )
        survey.add_files(state.needed_files())
        return survey

    def round(self, away: frozenset[str] = NOBODY) -> int:
        """Every node that lives copies and tells; returns how many files were copied."""
        copied = 0
        for node in sorted(self.disks.keys() - away):
            survey = self.look(node, away)
            came = [sha256 for _, sha256 in survey.fetch]
            assert all(any(sha256 in self.disks[o] for o in self.disks.keys() - away)
                       for sha256 in came)  # fmt: skip
            self.disks[node].update(came)
            copied += len(came)
            told = c.ReportFiles(node=node, has=(*survey.has, *came), lacks=tuple(survey.lacks))
            self.ledger.do(told)
        return copied


def test_three_nodes_have_two_copies_of_each_file_and_no_more() -> None:
    fleet = Fleet(["a", "b"])
    for number in range(30):
        fleet.play("nab"[number % 3], number)
    assert fleet.round() == 30
    assert fleet.round() == 0
    for number in range(30):
        assert sum(sha(number) in disk for disk in fleet.disks.values()) == 2
    survey = fleet.look("n")
    assert (survey.files["shard"], survey.under_replicated.total(), survey.sole_copies) == (
        30,
        0,
        {},
    )


def test_five_nodes_have_three_copies_and_ephemeral_ones_do_not_count() -> None:
    fleet = Fleet(["a", "b", "c", "d"])
    fleet.join("spot", ephemeral=True)
    fleet.play("spot", 1)
    assert fleet.round() == 3 and fleet.round() == 0
    assert sum(sha(1) in disk for disk in fleet.disks.values()) == 4
    few = Fleet([])
    for spot in ("spot-1", "spot-2"):
        few.join(spot, ephemeral=True)
        few.play(spot, int(spot[-1]))
    few.round()
    # No file is left to them alone, and one lasting machine alone is not enough.
    assert few.disks["n"] == {sha(1), sha(2)}
    few.play("n", 3)
    assert few.round() == 1


def test_who_can_be_reached_by_nobody_or_drains_takes_no_copies() -> None:
    fleet = Fleet(["a"])
    fleet.join("behind", reach=Reach(inbound=False))
    fleet.play("n", 1)
    fleet.ledger.do(c.SetNodeMode(node="a", mode="draining", by="n"))
    assert fleet.round() == 0
    fleet.ledger.do(c.SetNodeMode(node="a", mode="active", by="n"))
    assert fleet.round() == 1 and sha(1) in fleet.disks["a"]


def test_a_full_disk_takes_no_copy_but_another_does() -> None:
    fleet = Fleet(["a", "b"])
    fleet.full = {"a"}
    for number in range(10):
        fleet.play("n", number)
    assert fleet.round() == 10
    assert (len(fleet.disks["a"]), len(fleet.disks["b"])) == (0, 10)


def test_who_cannot_be_reached_sends_what_only_it_has() -> None:
    fleet = Fleet(["a"])
    fleet.join("behind", reach=Reach(inbound=False))
    fleet.play("behind", 1)
    fleet.play("n", 2)
    fleet.disks["behind"].add(sha(2))
    assert fleet.look("behind").push == [sha(1)]
    assert fleet.look("n").push == []


def test_the_state_hears_of_a_few_holders_only() -> None:
    nodes = [f"trainer-{number}" for number in range(9)]
    fleet = Fleet(nodes)
    fleet.play("n", 1)
    for node in nodes:
        fleet.disks[node].add(sha(1))
    fleet.round()
    (shard,) = fleet.ledger.state.shards.rows.values()
    assert len(shard.holders) == 5


def test_files_go_to_nodes_that_train_first() -> None:
    fleet = Fleet(["a"])
    said = make_boot(supports=FORMAT, abilities=make_abilities(kinds=("selfplay",)))
    for node in ("b", "c"):
        fleet.join(node)
        fleet.ledger.do(c.JoinMember(node=node, name=node, life=said))
    for number in range(10):
        fleet.play("n", number)
    fleet.round()
    assert len(fleet.disks["a"]) == 10 and not fleet.disks["b"]


def test_a_lost_file_is_said_to_be_lost_and_who_has_the_only_copy() -> None:
    fleet = Fleet(["a", "b"])
    fleet.play("a", 1)
    survey = fleet.look("n")
    assert (survey.sole_copies, survey.unavailable) == ({"a": 1}, {})
    away = frozenset({"a"})
    survey = fleet.look("n", away)
    assert (survey.fetch, survey.unavailable) == ([], {"shard": 1})
    fleet.ledger.do(c.RevokeMember(member="a", by="n"))
    assert fleet.look("n", away).unavailable == {}  # nobody can start that machine


@settings(max_examples=40)
@given(st.integers(0, 2**32))
def test_nothing_is_lost_while_machines_go_one_at_a_time(seed: int) -> None:
    """A machine vanishes with its disk and another comes, again and again, between two rounds."""
    rng, fleet = random.Random(seed), Fleet(["a", "b", "c"])
    made = 0
    for step in range(12):
        for _ in range(rng.randint(0, 5)):
            fleet.play(rng.choice(sorted(fleet.disks)), made)
            made += 1
        for _ in range(3):
            fleet.round()
        gone = rng.choice([node for node in sorted(fleet.disks) if node != "n"])
        del fleet.disks[gone]
        away = frozenset({gone})
        for _ in range(3):
            fleet.round(away)
        if rng.random() < 0.5:
            fleet.ledger.do(c.RevokeMember(member=gone, by="n"))
        else:
            fleet.ledger.do(c.SetNodeMode(node=gone, mode="draining", by="n"))
        fleet.join(f"new-{step}")
    everywhere = set[str]().union(*fleet.disks.values())
    assert everywhere == {sha(number) for number in range(made)}
    assert fleet.ledger.state.shards.totals_for(CONFIG).games == made


def test_of_what_nothing_needs_the_oldest_goes_and_never_the_young() -> None:
    files = [StoredFile(sha(number), 100, 1_000.0 * number) for number in range(10)]
    now_s = 9_000.0 + MIN_RETENTION_S
    gone = select_for_deletion(files, RetentionPolicy({sha(1)}, {sha(8)}, 350), now_s)
    assert gone == [sha(8), *(sha(number) for number in (5, 4, 3, 2, 0))]
    assert select_for_deletion(files, RetentionPolicy({sha(1)}, NOBODY, 0), 9_000.0) == [
        sha(number) for number in (5, 4, 3, 2, 0)
    ]
    being_handed_in = [file._replace(names=2) for file in files]
    assert select_for_deletion(being_handed_in, RetentionPolicy(NOBODY, {sha(8)}, 0), now_s) == []


async def test_what_came_after_the_last_look_is_not_worthless(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    """A fit hands in an optimiser between two looks, and the next fit goes on with it."""
    ledger = Ledger.bootstrap(state_format=FORMAT)

    async def propose(command: c.Command) -> object:
        return ledger.apply(command)

    async def fetch(sha256: str) -> None:
        raise BlobError(f"the file {sha256} did not come")

    here = Replication(
        "n", lambda: ledger.state, BlobStore(tmp_path), lambda: NOBODY, lambda: NOBODY, fetch,
        publish_locally, propose, VirtualClock(), in_line, 1_000, Wakeup(),
    )  # fmt: skip
    for number in range(10, 14):
        model = ledger.publish(number, state=sha(100 + number))
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=REJECTED))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(here.run, LoopReporter(LoopRecord(), VirtualClock(), lambda: None))
        await trio.sleep(1)
        ledger.publish(14, state=sha(114))
        await trio.sleep(1)
        assert here.obsolete == {sha(110), sha(111)}
        nursery.cancel_scope.cancel()


async def in_line(function: Callable[[], T]) -> T:
    return function()


async def test_a_node_copies_tells_and_copies_damaged_files_anew(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    ledger = Ledger.bootstrap(state_format=FORMAT)
    ledger.do(join_command("m", supports=FORMAT))
    data = [random_content(number, 4_000) for number in range(3)]
    theirs, mine = BlobStore(tmp_path / "n"), BlobStore(tmp_path / "m")
    for blob in data:
        sha256 = put_blob(theirs, blob)
        facts = c.ShardFacts(
            sha256=sha256, bytes=len(blob), config=CONFIG, run_id=sha256[:32], first_game=0,
            games=1, decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip
        ledger.do(c.RegisterShard(item=9, claim=1, shard=facts))
    room = True
    wakeup = Wakeup()

    async def fetch(sha256: str) -> None:
        if not theirs.has(sha256):
            raise BlobError(f"the file {sha256} did not come")
        put_blob(mine, theirs.path(sha256).read_bytes())

    async def propose(command: c.Command) -> object:
        applied = ledger.apply(command)
        wakeup.notify()
        return applied

    here = Replication(
        "m", lambda: ledger.state, mine, lambda: NOBODY, lambda: NOBODY if room else {"m"}, fetch,
        publish_locally, propose, VirtualClock(), in_line, 1_000, wakeup,
    )  # fmt: skip
    record = LoopRecord()

    async def until(done: Callable[[], bool]) -> None:
        with trio.move_on_after(900):
            while not done():
                await trio.sleep(1)
            return
        raise AssertionError(f"it never held; last was {record.reason}, {copies()}")

    def copies() -> set[tuple[str, ...]]:
        return {shard.holders for shard in ledger.state.shards.rows.values()}

    async with trio.open_nursery() as nursery:
        begun = trio.current_time()
        nursery.start_soon(here.run, LoopReporter(record, VirtualClock(), lambda: None))
        await until(lambda: copies() == {("m", "n")})
        assert trio.current_time() - begun >= 12_000 / 1_000  # as fast as it may
        await until(lambda: record.reason == "3 files have 2 copies or more")
        victim = min(ledger.state.shards.rows)
        put_blob(mine, b"what a failing disk gives back", victim)
        await until(lambda: copies() == {("m", "n"), ("n",)})
        await until(lambda: copies() == {("m", "n")})
        assert mine.verify(victim)
        room = False
        everything = sorted(ledger.state.shards.rows)
        mine.remove(everything)  # as when a disk is not mounted
        await until(lambda: "3 files of this node are gone from" in record.reason)
        assert not record.healthy and copies() == {("m", "n")}
        for sha256 in everything:
            put_blob(mine, theirs.path(sha256).read_bytes())
        await until(lambda: record.healthy)
        assert copies() == {("m", "n")}
        mine.remove([victim])
        await until(lambda: "fewer than 2 copies: the disks of m are nearly full" in record.reason)
        nursery.cancel_scope.cancel()


async def test_files_that_nothing_needs_go_when_the_disk_is_tight(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    store, tight = BlobStore(tmp_path), False
    blobs = [put_blob(store, random_content(number, 1_000)) for number in range(4)]
    for blob in blobs:
        os.utime(store.path(blob), (0, 0))
    known = False

    def wanted() -> RetentionPolicy | None:
        return RetentionPolicy({blobs[0]}, {blobs[1]}, 0 if tight else 10_000) if known else None

    here = Retention(store, wanted, 60.0, VirtualClock(), in_line)
    record = LoopRecord()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(here.run, LoopReporter(record, VirtualClock(), lambda: None))
        await trio.sleep(1)
        assert store.hashes() == set(blobs) and "nothing goes" in record.reason
        known = True
        await trio.sleep(60)
        assert store.hashes() == {blobs[0], *blobs[2:]}
        tight = True
        await trio.sleep(100)
        assert store.hashes() == {blobs[0]}
        assert record.metrics["removed"] == 3
        nursery.cancel_scope.cancel()
