"""Replica placement, the replication loop and file retention."""

import os
import random
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.models import Verdict
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.data.placement import (
    MIN_RETENTION_S,
    RetentionPolicy,
    StoredFile,
    select_for_deletion,
)
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.worker.workspace import publish_locally
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    join_command,
    make_abilities,
    make_boot,
    sha,
)
from tests.support.node.data.blob_cluster import put_blob, random_content
from tests.support.node.data.replication import EMPTY, Fleet, confirm_all
from tests.support.node.virtual_clock import VirtualClock

REJECTED = Verdict("rejected", None, (), "weak")


def test_three_nodes_keep_exactly_two_replicas() -> None:
    fleet = Fleet(["a", "b"])
    for number in range(30):
        fleet.add_shard("nab"[number % 3], number)
    assert fleet.replicate() == 30
    assert fleet.replicate() == 0
    for number in range(30):
        assert sum(sha(number) in disk for disk in fleet.disks.values()) == 2
    scan = fleet.scan("n")
    assert scan.files["shard"] == 30
    assert (scan.under_replicated.total(), fleet.scan_departures().summarize()) == (0, {})


def test_five_nodes_keep_three_replicas_excluding_ephemeral_nodes() -> None:
    fleet = Fleet(["a", "b", "c", "d"])
    fleet.join("spot", ephemeral=True)
    fleet.add_shard("spot", 1)
    assert fleet.replicate() == 3 and fleet.replicate() == 0
    assert sum(sha(1) in disk for disk in fleet.disks.values()) == 4
    small = Fleet([])
    for spot in ("spot-1", "spot-2"):
        small.join(spot, ephemeral=True)
        small.add_shard(spot, int(spot[-1]))
    small.replicate()
    # Every file needs a durable replica, but one durable node alone is not enough.
    assert small.disks["n"] == {sha(1), sha(2)}
    small.add_shard("n", 3)
    assert small.replicate() == 1


def test_outbound_only_and_draining_nodes_get_no_replicas() -> None:
    fleet = Fleet(["a"])
    fleet.join("behind-nat", reach=Reach(inbound=False))
    fleet.add_shard("n", 1)
    fleet.ledger.do(c.SetNodeMode(node="a", mode="draining", by="n"))
    assert fleet.replicate() == 0
    fleet.ledger.do(c.SetNodeMode(node="a", mode="active", by="n"))
    assert fleet.replicate() == 1 and sha(1) in fleet.disks["a"]


def test_full_node_is_skipped_for_new_replicas() -> None:
    fleet = Fleet(["a", "b"])
    fleet.full = {"a"}
    for number in range(10):
        fleet.add_shard("n", number)
    assert fleet.replicate() == 10
    assert (len(fleet.disks["a"]), len(fleet.disks["b"])) == (0, 10)


def test_outbound_only_node_uploads_sole_copies() -> None:
    fleet = Fleet(["a"])
    fleet.join("behind-nat", reach=Reach(inbound=False))
    fleet.add_shard("behind-nat", 1)
    fleet.add_shard("n", 2)
    fleet.disks["behind-nat"].add(sha(2))
    assert fleet.scan("behind-nat").push == [sha(1)]
    assert fleet.scan("n").push == []


def test_recorded_holders_are_limited() -> None:
    nodes = [f"trainer-{number}" for number in range(9)]
    fleet = Fleet(nodes)
    fleet.add_shard("n", 1)
    for node in nodes:
        fleet.disks[node].add(sha(1))
    fleet.replicate()
    (shard,) = fleet.ledger.state.shards.rows.values()
    assert len(shard.holders) == 5


def test_training_nodes_are_preferred_for_replicas() -> None:
    fleet = Fleet(["a"])
    boot = make_boot(abilities=make_abilities(kinds=("selfplay",)))
    for node in ("b", "c"):
        fleet.join(node)
        fleet.ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    for number in range(10):
        fleet.add_shard("n", number)
    fleet.replicate()
    assert len(fleet.disks["a"]) == 10 and not fleet.disks["b"]


def test_scan_reports_unavailable_and_lost_files() -> None:
    fleet = Fleet(["a", "b"])
    fleet.add_shard("a", 1)
    scan = fleet.scan("n")
    assert (scan.lost, scan.unavailable) == ([], {})
    unreachable = frozenset({"a"})
    scan = fleet.scan("n", unreachable)
    assert (scan.fetch, scan.unavailable) == ([], {"shard": 1})
    fleet.ledger.do(c.RevokeMember(member="a", by="n"))
    scan = fleet.scan("n", unreachable)  # A revoked node cannot return.
    assert ([file.sha256 for file in scan.lost], scan.unavailable) == ([sha(1)], {})


@pytest.mark.extended
@settings(max_examples=40)
@given(st.integers(0, 2**32))
def test_no_file_is_lost_when_nodes_fail_one_at_a_time(seed: int) -> None:
    """Nodes are repeatedly lost with their disks and replaced, with time to replicate between."""
    rng, fleet = random.Random(seed), Fleet(["a", "b", "c"])
    produced = 0
    for step in range(12):
        for _ in range(rng.randint(0, 5)):
            fleet.add_shard(rng.choice(sorted(fleet.disks)), produced)
            produced += 1
        for _ in range(3):
            fleet.replicate()
        removed = rng.choice([node for node in sorted(fleet.disks) if node != "n"])
        del fleet.disks[removed]
        unreachable = frozenset({removed})
        for _ in range(3):
            fleet.replicate(unreachable)
        if rng.random() < 0.5:
            fleet.ledger.do(c.RevokeMember(member=removed, by="n"))
        else:
            fleet.ledger.do(c.SetNodeMode(node=removed, mode="draining", by="n"))
        fleet.join(f"new-{step}")
    stored = set[str]().union(*fleet.disks.values())
    assert stored == {sha(number) for number in range(produced)}
    assert fleet.ledger.state.shards.totals_for(CONFIG).games == produced


def test_retention_deletes_oldest_unneeded_files_but_keeps_recent_ones() -> None:
    files = [StoredFile(sha(number), 100, 1_000.0 * number) for number in range(10)]
    now_s = 9_000.0 + MIN_RETENTION_S
    removed = select_for_deletion(files, RetentionPolicy({sha(1)}, {sha(8)}, 350), now_s)
    assert removed == [sha(8), *(sha(number) for number in (5, 4, 3, 2, 0))]
    assert select_for_deletion(files, RetentionPolicy({sha(1)}, EMPTY, 0), 9_000.0) == [
        sha(number) for number in (5, 4, 3, 2, 0)
    ]
    linked = [file._replace(links=2) for file in files]
    assert select_for_deletion(linked, RetentionPolicy(EMPTY, {sha(8)}, 0), now_s) == []


@pytest.mark.parametrize("when", ["during", "after"])
async def test_optimizer_state_that_a_scan_missed_is_not_obsolete(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, when: str
) -> None:
    """Training can submit an optimizer state at any time, and the next job needs it."""
    ledger = Ledger.bootstrap()
    list_needed_files = type(ledger.state).needed_files

    def list_and_publish(state):
        yield from list_needed_files(state)
        if sha(14) not in state.models.rows:
            ledger.publish(14, state=sha(114))

    async def propose(command: c.Command) -> object:
        return ledger.apply(command)

    async def fetch(sha256: str) -> None:
        raise BlobError(f"cannot fetch file {sha256}")

    loop = Replication(
        "n", lambda: ledger.state, BlobStore(tmp_path), lambda: EMPTY, lambda: EMPTY, fetch,
        publish_locally, propose, VirtualClock(), run_inline, 1_000, Wakeup(), confirm_all,
    )  # fmt: skip
    for number in range(10, 14):
        model = ledger.publish(number, state=sha(100 + number))
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=REJECTED))
    if when == "during":
        monkeypatch.setattr(type(ledger.state), "needed_files", list_and_publish)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run, LoopReporter(LoopRecord(), VirtualClock(), lambda: None))
        await trio.sleep(1)
        if when == "after":
            ledger.publish(14, state=sha(114))
        await trio.sleep(1)
        assert loop.obsolete == {sha(110), sha(111)}
        nursery.cancel_scope.cancel()


async def test_replication_fetches_reports_and_repairs_files(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    data = [random_content(number, 4_000) for number in range(3)]
    remote, local = BlobStore(tmp_path / "n"), BlobStore(tmp_path / "m")
    for blob in data:
        sha256 = put_blob(remote, blob)
        facts = c.ShardFacts(
            sha256=sha256, bytes=len(blob), config=CONFIG, run_id=sha256[:32], first_game=0,
            games=1, decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip
        ledger.do(c.RegisterShard(item=9, claim=1, shard=facts))
    has_space = True
    wakeup = Wakeup()

    async def fetch(sha256: str) -> None:
        if not remote.has(sha256):
            raise BlobError(f"cannot fetch file {sha256}")
        put_blob(local, remote.path(sha256).read_bytes())

    async def propose(command: c.Command) -> object:
        applied = ledger.apply(command)
        wakeup.notify()
        return applied

    loop = Replication(
        "m", lambda: ledger.state, local, lambda: EMPTY,
        lambda: EMPTY if has_space else {"m"}, fetch,
        publish_locally, propose, VirtualClock(), run_inline, 1_000, wakeup, confirm_all,
    )  # fmt: skip
    record = LoopRecord()

    async def until(done: Callable[[], bool]) -> None:
        with trio.move_on_after(900):
            while not done():
                await trio.sleep(1)
            return
        raise AssertionError(f"timed out: {record.reason}, {holder_sets()}")

    def holder_sets() -> set[tuple[str, ...]]:
        return {shard.holders for shard in ledger.state.shards.rows.values()}

    async with trio.open_nursery() as nursery:
        started_at = trio.current_time()
        nursery.start_soon(loop.run, LoopReporter(record, VirtualClock(), lambda: None))
        await until(lambda: holder_sets() == {("m", "n")})
        assert trio.current_time() - started_at >= 12_000 / 1_000  # The rate limit applies.
        await until(lambda: record.reason == "3 files have at least 2 replicas")
        victim = min(ledger.state.shards.rows)
        put_blob(local, b"corrupt", victim)
        await until(lambda: holder_sets() == {("m", "n"), ("n",)})
        await until(lambda: holder_sets() == {("m", "n")})
        assert local.verify(victim)
        has_space = False
        everything = sorted(ledger.state.shards.rows)
        local.remove(everything)  # Simulate an unmounted disk.
        await until(lambda: "3 files are missing from" in record.reason)
        assert record.problem is not None and record.problem.kind == "files_missing"
        assert not record.healthy and holder_sets() == {("m", "n")}
        for sha256 in everything:
            put_blob(local, remote.path(sha256).read_bytes())
        await until(lambda: record.healthy)
        assert holder_sets() == {("m", "n")}
        local.remove([victim])
        await until(lambda: "fewer than 2 replicas: low disk space on m" in record.reason)
        nursery.cancel_scope.cancel()


async def test_unneeded_files_are_deleted_when_disk_is_low(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    store, low_space = BlobStore(tmp_path), False
    blobs = [put_blob(store, random_content(number, 1_000)) for number in range(4)]
    for blob in blobs:
        os.utime(store.path(blob), (0, 0))
    known = False

    def policy() -> RetentionPolicy | None:
        return (
            RetentionPolicy({blobs[0]}, {blobs[1]}, 0 if low_space else 10_000) if known else None
        )

    loop = Retention(store, policy, 60.0, VirtualClock(), run_inline)
    record = LoopRecord()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run, LoopReporter(record, VirtualClock(), lambda: None))
        await trio.sleep(1)
        assert store.hashes() == set(blobs) and "paused" in record.reason
        known = True
        await trio.sleep(60)
        assert store.hashes() == {blobs[0], *blobs[2:]}
        low_space = True
        await trio.sleep(100)
        assert store.hashes() == {blobs[0]}
        assert record.metrics["removed"] == 3
        nursery.cancel_scope.cancel()
