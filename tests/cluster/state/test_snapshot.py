"""Snapshot round trips, isolation, chunk sizes and corruption detection."""

import random
import zlib

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST, FormatError
from ringrift.cluster.state.snapshot import MAX_CHUNK_BYTES, Head, Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAX_TRAINING_SHARDS
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    apply_random_commands,
    join_command,
    sha,
    shard,
    training,
)


def random_ledger(seed: int, steps: int = 300) -> Ledger:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(seed), steps)
    return ledger


def restore(chunks: list[bytes], cluster_id: str = CLUSTER_ID) -> ClusterState:
    loader = Loader(cluster_id)
    for chunk in chunks:
        loader.feed(chunk)
    return ClusterState.from_snapshot(loader)


@pytest.mark.extended
@settings(max_examples=15)
@given(st.integers(0, 2**32), st.integers(0, 300))
def test_snapshot_plus_log_tail_matches_a_full_replay(seed: int, cut: int) -> None:
    whole = random_ledger(seed)
    state = ClusterState()
    for entry in whole.entries[:cut]:
        state.apply(entry)
    copy = restore(list(state.snapshot(CLUSTER_ID)))
    assert copy.digest() == state.digest()
    for entry in whole.entries[cut:]:
        assert copy.apply(entry) == state.apply(entry)
    copy.check()
    assert copy.digest() == state.digest() == whole.state.digest()


def test_restored_state_updates_its_digest() -> None:
    ledger = random_ledger(3)
    copy = restore(list(ledger.state.snapshot(CLUSTER_ID)))
    entry = c.encode_command(c.RestartNode(node="n", by="n"))
    ledger.submit(1, 9_999, c.RestartNode(node="n", by="n"))
    last = ledger.entries[-1]
    assert last.command == entry
    copy.apply(last)
    assert copy.digest() == ledger.state.digest()


def test_digest_changes_with_every_entry_and_is_reproducible() -> None:
    ledger = random_ledger(4)
    state = ClusterState()
    seen: set[str] = set()
    for entry in ledger.entries:
        state.apply(entry)
        seen.add(state.digest())
    assert len(seen) == len(ledger.entries)
    assert state.digest() == ledger.state.digest()


def test_snapshot_is_unaffected_by_later_entries() -> None:
    ledger = random_ledger(1)
    before = ledger.state.digest()
    chunks = ledger.state.snapshot(CLUSTER_ID)
    taken = [next(chunks)]
    for chunk in chunks:
        apply_random_commands(ledger, random.Random(len(taken)), 20)
        taken.append(chunk)
    assert ledger.state.digest() != before
    assert restore(taken).digest() == before


@pytest.mark.extended
def test_chunks_stay_small_with_the_longest_rows() -> None:
    ledger = Ledger.bootstrap()
    for number in range(1, MAX_TRAINING_SHARDS + 1):
        ledger.register(number, games=1)
    shards = tuple(sha(n) for n in range(1, MAX_TRAINING_SHARDS + 1))
    ledger.add(training(shards))
    chunks = list(ledger.state.snapshot(CLUSTER_ID))
    assert len(chunks) > 8
    assert max(map(len, chunks)) <= MAX_CHUNK_BYTES
    assert restore(chunks).digest() == ledger.state.digest()


def test_rows_are_written_in_key_order() -> None:
    ledger = Ledger.bootstrap()
    for node in ("z", "b", "k"):
        ledger.do(join_command(node))
    copy = restore(list(ledger.state.snapshot(CLUSTER_ID)))
    assert list(copy.members.rows) == ["b", "k", "n", "z"]


def test_any_damaged_missing_or_swapped_chunk_is_refused() -> None:
    ledger = random_ledger(2)
    good = list(ledger.state.snapshot(CLUSTER_ID))
    rng = random.Random(5)
    for index in range(len(good)):
        position = rng.randrange(len(good[index]))
        flipped = bytearray(good[index])
        flipped[position] ^= 1 << rng.randrange(8)
        for bad in (
            [*good[:index], bytes(flipped), *good[index + 1 :]],
            [*good[:index], *good[index + 1 :]],
            [*good[:index], good[index], *good[index:]],
            [*good[:index], b"", *good[index + 1 :]],
            good[:index],
        ):
            with pytest.raises(SnapshotError):
                restore(bad)
    with pytest.raises(SnapshotError, match="out of order"):
        restore([*good, good[-1]])
    with pytest.raises(SnapshotError, match="another cluster"):
        restore(good, "cd" * 16)


def test_snapshot_spliced_from_two_states_is_refused() -> None:
    one, other = Ledger.bootstrap(), Ledger.bootstrap()
    one.register(1)
    other.do(c.RegisterShard(item=1, claim=1, shard=shard(2)))
    first, second = (list(each.state.snapshot(CLUSTER_ID)) for each in (one, other))
    assert len(first) == len(second)
    different = [index for index in range(len(first) - 1) if first[index] != second[index]]
    assert len(different) == 2
    for index in different:
        with pytest.raises(SnapshotError, match="digest"):
            restore([*first[:index], second[index], *first[index + 1 :]])


def with_checksum(body: bytes) -> bytes:
    """Prefix an arbitrary body with a valid checksum."""
    return zlib.crc32(body).to_bytes(4, "big") + body


@pytest.mark.extended
@settings(max_examples=200)
@given(st.data())
def test_corruption_with_valid_checksums_is_detected(data: st.DataObject) -> None:
    """A mutation either raises `SnapshotError` or leaves the state unchanged."""
    ledger = Ledger.bootstrap()
    ledger.register(1)
    ledger.publish(5)
    good = list(ledger.state.snapshot(CLUSTER_ID))
    index = data.draw(st.integers(0, len(good) - 1))
    body = bytearray(good[index][4:])
    for _ in range(data.draw(st.integers(1, 3))):
        body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))
    chunks = [*good[:index], with_checksum(bytes(body)), *good[index + 1 :]]
    try:
        state = restore(chunks)
    except SnapshotError as error:
        assert str(error).endswith(".")
    else:
        assert state.digest() == ledger.state.digest()


@pytest.mark.parametrize(
    ("body", "about"),
    [
        (b"\xc1", "Cannot decode"),
        (b"\x91" * 3000, "Cannot decode"),
        (msgspec.msgpack.encode({"chunk": "other"}), "Cannot decode"),
        (msgspec.msgpack.encode({"chunk": "rows", "table": "gold", "rows": []}), "unknown table"),
        (msgspec.msgpack.encode({"chunk": "rows", "table": "work", "rows": [7]}), "Cannot decode"),
    ],
)
def test_malformed_chunk_is_refused_with_a_reason(body: bytes, about: str) -> None:
    good = list(Ledger.bootstrap().state.snapshot(CLUSTER_ID))
    with pytest.raises(SnapshotError, match=about):
        restore([good[0], with_checksum(body)])


def test_newer_snapshot_format_is_refused() -> None:
    head = Head(format=NEWEST + 1, incarnation=CLUSTER_ID, index=1, term=1, voters=())
    with pytest.raises(FormatError, match=f"uses state format {NEWEST + 1}"):
        restore([with_checksum(msgspec.msgpack.encode(head))])


def test_voters_are_part_of_the_snapshot_and_digest() -> None:
    digests: set[str] = set()
    for voters in (("m", "n"), ("n", "o")):
        state = Ledger.bootstrap().state
        command = c.encode_command(c.ChangeVoters())
        state.apply(Entry(state.index + 1, 1, 0, 0, 0, command, voters))
        copy = restore(list(state.snapshot(CLUSTER_ID)))
        assert (copy.voters, copy.digest()) == (voters, state.digest())
        digests.add(copy.digest())
    assert len(digests) == 2


def test_inconsistent_state_is_refused_during_loading() -> None:
    def set_unknown_claimant(ledger: Ledger) -> None:
        item = ledger.add()
        ledger.claim()
        row = ledger.state.work.rows[item]
        assert row.claim is not None
        ledger.state.work.rows[item] = replace(row, claim=replace(row.claim, node="x"))

    def add_missing_dependency(ledger: Ledger) -> None:
        item = ledger.add()
        row = ledger.state.work.rows[item]
        ledger.state.work.rows[item] = replace(row, waits_for=(1,))

    def inflate_totals(ledger: Ledger) -> None:
        ledger.register(1)
        totals = ledger.state.shards.totals
        totals[CONFIG] = replace(totals[CONFIG], games=33)

    def set_unknown_champion(ledger: Ledger) -> None:
        rows = ledger.state.configs.rows
        rows[CONFIG] = replace(rows[CONFIG], champion=sha(9))

    def clear_join_time(ledger: Ledger) -> None:
        rows = ledger.state.members.rows
        rows["n"] = replace(rows["n"], joined_at_ms=None)

    for corrupt in (
        set_unknown_claimant,
        add_missing_dependency,
        inflate_totals,
        set_unknown_champion,
        clear_join_time,
    ):
        ledger = Ledger.bootstrap()
        corrupt(ledger)
        with pytest.raises(SnapshotError, match=r"Inconsistent|consistency"):
            restore(list(ledger.state.snapshot(CLUSTER_ID)))


def test_tables_out_of_order_are_refused() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    good = list(ledger.state.snapshot(CLUSTER_ID))
    with pytest.raises(SnapshotError, match="out of order"):
        restore([good[0], good[-2], *good[1:]])


def test_duplicate_row_is_refused() -> None:
    good = list(Ledger.bootstrap().state.snapshot(CLUSTER_ID))
    with pytest.raises(SnapshotError, match="Duplicate row"):
        restore([good[0], good[1], good[1], *good[2:]])
