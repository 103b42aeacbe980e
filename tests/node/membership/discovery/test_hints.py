"""The address book: expiry, dial order, backoff and size limits."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.membership.addresses import (
    HINT_TTL_S,
    MAX_BACKOFF_S,
    MAX_HINTS,
    MAX_PER_NODE,
    MAX_TAILSCALE_BACKOFF_S,
    Address,
    AddressBook,
    Hint,
    Source,
)


def hint(host: str, node: str | None = "n", source: Source = "mdns", port: int = 1) -> Hint:
    return Hint(host, port, node, source)


def test_address_from_several_sources_is_reported_as_new_only_once() -> None:
    book = AddressBook()
    assert book.add([hint("a")], 0)
    assert not book.add([hint("a"), hint("a", source="tailscale")], 1)
    assert book.add([hint("a"), hint("b"), hint("a")], 2)
    assert book.addresses("n", 2) == (("a", 1), ("b", 1))
    assert book.nodes(2) == ("n",)
    assert len(book) == 2


def test_added_hints_expire_and_replaced_hints_persist() -> None:
    book = AddressBook()
    book.add([hint("seen"), hint("seen-again")], 0)
    book.replace("static", [hint("written", None, "static")], 0)
    book.add([hint("seen-again")], 10)
    assert book.addresses("n", HINT_TTL_S) == (("seen", 1), ("seen-again", 1))
    assert book.addresses("n", HINT_TTL_S + 1) == (("seen-again", 1),)
    book.add([], HINT_TTL_S + 11)
    assert len(book) == 1
    assert book.nodes(HINT_TTL_S + 11) == ()
    assert book.list_unidentified_addresses(1e9) == (("written", 1),)
    assert not book.replace("static", [], 1e9)
    assert len(book) == 0
    assert book.replace("static", [hint("written", None, "static")], 1e9), "it is new again"


def test_replace_keeps_hints_from_other_sources() -> None:
    book = AddressBook()
    book.replace("members", [hint("a", source="members"), hint("b", source="members")], 0)
    book.add([hint("a")], 0)
    book.record_failure("n", ("b", 1), 0)
    assert not book.replace("members", [hint("b", source="members")], 0)
    assert book.addresses("n", 0) == (("a", 1), ("b", 1))
    book.replace("members", [], 0)
    assert book.addresses("n", 0) == (("a", 1),)
    with pytest.raises(ValueError, match="members"):
        book.replace("members", [hint("a")], 0)


def test_dial_order_prefers_recent_success_then_trust() -> None:
    book = AddressBook()
    book.add([hint("mdns"), hint("tail", source="tailscale"), hint("old"), hint("new")], 0)
    book.replace("members", [hint("member", source="members")], 0)
    book.record_success("n", ("old", 1), 0)
    book.record_success("n", ("new", 1), 5)
    order = ("new", "old", "member", "mdns", "tail")
    assert book.addresses("n", 5) == tuple((host, 1) for host in order)


@pytest.mark.extended
def test_failed_address_backs_off_exponentially() -> None:
    book = AddressBook()
    book.add([hint("a", None), hint("b", None)], 0)
    now, delays = 0.0, []
    for _ in range(100):
        book.record_failure(None, ("a", 1), now)
        assert book.list_unidentified_addresses(now) == (("b", 1),)
        began = now
        while ("a", 1) not in book.list_unidentified_addresses(now):
            now += 0.5
            book.add([hint("a", None), hint("b", None)], now)
        delays.append(now - began)
    assert delays[:4] == [1, 2, 4, 8]
    assert delays == sorted(delays)
    assert delays[-1] == MAX_BACKOFF_S


def test_tailscale_hints_back_off_longer_than_seeds() -> None:
    book = AddressBook()
    book.add([hint("phone", None, "tailscale"), hint("seed", None, "tailscale")], 0)
    book.replace("static", [hint("seed", None, "static")], 0)
    for _ in range(2000):
        book.record_failure(None, ("phone", 1), 0)
        book.record_failure(None, ("seed", 1), 0)
    assert book.list_unidentified_addresses(MAX_BACKOFF_S) == (("seed", 1),)
    assert set(book.list_unidentified_addresses(MAX_TAILSCALE_BACKOFF_S)) == {
        ("seed", 1),
        ("phone", 1),
    }


def test_only_verified_addresses_skip_identification() -> None:
    book = AddressBook()
    book.add([hint("a", None, "static"), hint("a", "liar"), hint("b", None, "tailscale")], 0)
    assert book.list_unidentified_addresses(0) == (("a", 1), ("b", 1))
    book.record_success("n", ("b", 1), 0)
    assert book.list_unidentified_addresses(0) == (("a", 1),)
    assert book.addresses("n", 0) == (("b", 1),)
    book.record_failure("n", ("b", 1), 1)
    assert book.list_unidentified_addresses(1) == (("a", 1), ("b", 1)), "the node has left"


def test_negative_timestamps_do_not_affect_order() -> None:
    book = AddressBook()
    book.add([hint("a"), hint("b")], -50)
    book.record_success("n", ("b", 1), 0.0)
    assert book.addresses("n", 0.0) == (("b", 1), ("a", 1))


def test_failure_of_unknown_address_is_ignored() -> None:
    book = AddressBook()
    book.record_failure("n", ("a", 1), 0)
    book.record_failure(None, ("a", 1), 0)
    assert len(book) == 0


@pytest.mark.extended
def test_hint_flood_does_not_evict_trusted_addresses() -> None:
    book = AddressBook()
    book.replace("members", [hint("member", source="members")], 0)
    book.add([hint("lan", "friend")], 0)
    book.record_success("friend", ("lan", 1), 1)
    for i in range(10_000):
        book.add([hint(f"h{i}", f"fake{i}"), hint(f"h{i}", "n"), hint(f"h{i}", None)], 2 + i / 1e4)
        assert len(book) <= MAX_HINTS
    assert len(book.addresses("n", 3)) == MAX_PER_NODE
    assert book.addresses("n", 3)[0] == ("member", 1)
    assert book.addresses("friend", 3) == (("lan", 1),)
    assert book.addresses("fake9999", 3) == (("h9999", 1),), "ties keep the newest hint"
    book.add((hint(f"x{i}", None) for i in range(10_000)), 4)
    assert len(book) <= MAX_HINTS
    assert book.addresses("friend", 4) == (("lan", 1),)


_nodes = st.sampled_from(["a", "b", None])
_sources = st.sampled_from(["mdns", "tailscale", "static", "members", "seeds"])
_hints = st.builds(Hint, st.sampled_from("pqrs"), st.integers(1, 3), _nodes, _sources)
_steps = st.lists(
    st.tuples(
        st.sampled_from(["note", "replace", "worked", "failed"]),
        st.lists(_hints, min_size=1, max_size=4),
        st.floats(0.01, HINT_TTL_S),
    ),
    max_size=25,
)


@pytest.mark.extended
@given(_steps)
def test_address_book_matches_reference_model(
    steps: list[tuple[str, list[Hint], float]],
) -> None:
    book, now = AddressBook(), 0.0
    model: dict[tuple[str | None, Address], dict[str, float]] = {}
    for operation, hints, wait in steps:
        now += wait
        node, address = hints[0].node, (hints[0].host, hints[0].port)
        if operation == "note":
            book.add(hints, now)
            for h in hints:
                model.setdefault((h.node, (h.host, h.port)), {})[h.source] = now
        elif operation == "replace":
            source = hints[0].source
            book.replace(source, [h for h in hints if h.source == source], now)
            for times in model.values():
                times.pop(source, None)
            for h in hints:
                if h.source == source:
                    model.setdefault((h.node, (h.host, h.port)), {})[source] = math.inf
        elif operation == "failed":
            book.record_failure(node, address, now)
            assert node is not None or address not in book.list_unidentified_addresses(now)
        elif node is not None:
            book.record_success(node, address, now)
            model.setdefault((node, address), {})["proof"] = now
            assert book.addresses(node, now)[0] == address
            assert address not in book.list_unidentified_addresses(now)
        fresh = {
            key for key, times in model.items() if max([-1e9, *times.values()]) >= now - HINT_TTL_S
        }
        for name in ("a", "b"):
            known = book.addresses(name, now)
            assert sorted(known) == sorted(a for n, a in fresh if n == name)
            assert (name in book.nodes(now)) == bool(known)
        assert {(None, a) for a in book.list_unidentified_addresses(now)} <= fresh
