"""Parsing, validation and caching of mDNS announcements."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.membership.addresses import MAX_ADDRESSES, Hint
from ringrift.node.membership.mdns import (
    MAX_NAMES,
    Announcement,
    ServiceCache,
    ServiceRecords,
    parse_records,
)

ME = Announcement("me", "a" * 32, "0.1.0", 8775)


def make_records(announcement: Announcement, *addresses: str) -> ServiceRecords:
    txt: dict[bytes, bytes | None] = {k.encode(): v.encode() for k, v in announcement.txt().items()}
    return ServiceRecords(txt, addresses or ("10.0.0.2",), announcement.port)


def make_announcement(node: str) -> Announcement:
    return replace(ME, node=node)


def add_service(cache: ServiceCache, name: str, records: ServiceRecords | None) -> None:
    cache.on_change(name, gone=False)
    assert cache.take_queries(1) == (name,)
    cache.record_response(name, records)


def test_announcement_round_trips() -> None:
    assert parse_records(make_records(ME, "10.0.0.2", "fd00::1")) == (ME, ("10.0.0.2", "fd00::1"))


@pytest.mark.parametrize(
    "change",
    [
        {b"node": None},
        {b"node": b""},
        {b"node": b"x" * 65},
        {b"node": b"a b"},
        {b"node": b"a\n"},
        {b"node": "ä".encode()},
        {b"node": b"\xff\xfe"},
        {b"incarnation": b"A" * 32},
        {b"incarnation": b"a" * 31},
        {b"incarnation": None},
        {b"version": b"\x00"},
        {b"version": b"v" * 65},
    ],
)
def test_malformed_txt_record_is_rejected(change: dict[bytes, bytes | None]) -> None:
    records = make_records(ME)
    assert parse_records(replace(records, txt={**records.txt, **change})) is None


@pytest.mark.parametrize("port", [None, 0, -1, 65_536])
def test_invalid_port_is_rejected(port: int | None) -> None:
    assert parse_records(replace(make_records(ME), port=port)) is None


def test_addresses_are_filtered_and_limited() -> None:
    bad = ("nonsense", "224.0.0.1", "0.0.0.0", "::", "fe80::1", "ff02::1", "fe80::1%eth0")
    good = tuple(f"10.0.0.{i}" for i in range(1, 100))
    result = parse_records(make_records(ME, *bad, *good))
    assert result is not None
    assert result[1] == good[:MAX_ADDRESSES]


@pytest.mark.extended
@given(
    st.dictionaries(
        st.sampled_from([b"node", b"incarnation", b"version", b"x"]) | st.binary(max_size=8),
        st.none() | st.binary(max_size=80),
    ),
    st.lists(st.text(max_size=20), max_size=20),
    st.none() | st.integers(),
)
def test_parsing_arbitrary_records_never_raises(
    txt: dict[bytes, bytes | None], addresses: list[str], port: int | None
) -> None:
    assert parse_records(ServiceRecords(txt, tuple(addresses), port)) is None or txt.keys() >= {
        b"node",
        b"version",
    }


def test_only_peers_in_this_cluster_become_hints() -> None:
    cache = ServiceCache(ME)
    add_service(cache, "me", make_records(ME))
    add_service(cache, "friend", make_records(make_announcement("friend"), "10.0.0.3", "10.0.0.4"))
    add_service(cache, "renamed-2", make_records(make_announcement("friend"), "10.0.0.3"))
    for node, cluster_id in (("x", "b" * 32), ("y", "b" * 32), ("me", "c" * 32)):
        add_service(cache, node + cluster_id, make_records(Announcement(node, cluster_id, "9", 5)))
    add_service(cache, "garbage", ServiceRecords({}, (), None))
    add_service(cache, "silent", None)
    assert set(cache.hints()) == {
        Hint("10.0.0.3", 8775, "friend", "mdns"),
        Hint("10.0.0.4", 8775, "friend", "mdns"),
    }
    assert cache.metrics() == {
        "nodes": 1,
        "foreign_nodes": 3,
        "foreign_clusters": 2,
        "unreadable": 1,
    }


def test_withdrawn_service_is_removed_during_query() -> None:
    cache = ServiceCache(ME)
    add_service(cache, "a", make_records(make_announcement("a")))
    cache.on_change("b", gone=False)
    assert cache.take_queries(9) == ("b",)
    cache.on_change("a", gone=True)
    cache.on_change("b", gone=True)
    cache.on_change("never-heard-of", gone=True)
    cache.record_response("b", make_records(make_announcement("b")))
    assert cache.hints() == []
    assert not cache.has_pending_queries


def test_failed_query_is_retried_and_keeps_cached_records() -> None:
    cache = ServiceCache(ME)
    add_service(cache, "a", None)
    add_service(cache, "b", make_records(make_announcement("b")))
    assert not cache.has_pending_queries
    cache.retry_unresolved()
    assert cache.take_queries(9) == ("a",)
    add_service(cache, "b", None)
    assert len(cache.hints()) == 1


def test_announcement_flood_does_not_evict_peers() -> None:
    cache = ServiceCache(ME)
    add_service(cache, "friend", make_records(make_announcement("friend")))
    for i in range(10_000):
        cache.on_change(f"noise{i}", gone=False)
    queried = cache.take_queries(10_000)
    assert len(queried) == MAX_NAMES - 1
    for name in queried:
        cache.record_response(name, make_records(make_announcement(name)))
    assert len(cache.hints()) == MAX_NAMES
    cache.on_change("late", gone=False)
    assert not cache.has_pending_queries, "the cache is full of peers"
    cache.on_change("friend", gone=True)
    cache.on_change("late", gone=False)
    assert cache.take_queries(9) == ("late",)
