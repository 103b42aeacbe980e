"""The order in which peers are tried as download sources."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.node.data.transfer import (
    FETCH_BACKOFF,
    MAX_MISS_RECORDS,
    MISS_TTL_S,
    BlobLocation,
    SourceSelector,
    locate_blob,
)
from ringrift.wire.join import Place
from tests.support.cluster.state.cluster import (
    ALL_KINDS,
    Ledger,
    make_abilities,
    make_boot,
    sha,
    shard,
    training,
    training_outcome,
)

NODES = [f"node-{number}" for number in range(6)]
REACHABLE = Reach(addresses=(Place("10.0.0.1", 8775),))
REACHES = st.sampled_from(
    [REACHABLE, REACHABLE, REACHABLE, Reach(), Reach(inbound=False, addresses=REACHABLE.addresses)]
)


def build_ledger(reaches: dict[str, Reach], trains: set[str]) -> Ledger:
    ledger = Ledger.bootstrap()
    for node, reach in reaches.items():
        abilities = make_abilities(kinds=ALL_KINDS if node in trains else ("selfplay",))
        boot = make_boot(abilities=abilities, reach=reach)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    return ledger


def register_shard(ledger: Ledger, node: str, number: int = 7) -> str:
    """Register a shard from `node` and return its hash."""
    ledger.submit(0, 0, c.OpenSession(owner=node, boot=1))
    command = c.RegisterShard(item=4711, claim=1, shard=shard(number))
    ledger.submit(ledger.state.index, 1, command)
    return sha(number)


@pytest.mark.extended
@given(
    st.dictionaries(st.sampled_from(NODES), REACHES),
    st.sets(st.sampled_from(NODES)),
    st.sampled_from(NODES),
    st.sets(st.sampled_from(NODES)),
    st.sets(st.sampled_from(NODES)),
    st.integers(0, 1000),
)
def test_sources_are_ranked_by_failures_then_holders_then_trainers(
    reaches: dict[str, Reach],
    trains: set[str],
    holder: str,
    failed: set[str],
    missed: set[str],
    seed: int,
) -> None:
    ledger = build_ledger(reaches, trains)
    blob = register_shard(ledger, holder)
    sources = SourceSelector("node-0", CircuitBreakers())
    for node in failed:
        sources.record_failure(node, "refused", 100.0)
    for node in missed:
        sources.record_miss(node, blob, 100.0)
    order = sources.order(ledger.state, blob, 101.0, random.Random(seed))
    ordered_ids = [source.id for source in order]
    servers = {node for node, reach in reaches.items() if reach.inbound and reach.addresses}
    assert sorted(ordered_ids) == sorted(servers - {"node-0"})
    bad = failed | missed
    ranks = [(node in bad, node != holder, node not in trains) for node in ordered_ids]
    assert ranks == sorted(ranks)
    assert all(source.reach.addresses == REACHABLE.addresses for source in order)


def test_ties_are_shuffled_deterministically_by_seed() -> None:
    ledger = build_ledger(dict.fromkeys(NODES, REACHABLE), set())
    sources = SourceSelector("node-0", CircuitBreakers())

    def order(seed: int) -> tuple[str, ...]:
        found = sources.order(ledger.state, sha(1), 0.0, random.Random(seed))
        return tuple(source.id for source in found)

    assert order(1) == order(1)
    assert len({order(seed)[0] for seed in range(50)}) == 5


def test_recorded_misses_are_per_blob_and_expire() -> None:
    ledger = build_ledger(dict.fromkeys(NODES[:3], REACHABLE), set())
    blob = register_shard(ledger, "node-1")
    sources = SourceSelector("node-0", CircuitBreakers())

    def first(sha256: str, now: float) -> str:
        return sources.order(ledger.state, sha256, now, random.Random(1))[0].id

    sources.record_miss("node-1", blob, 0.0)
    assert first(blob, 1.0) == "node-2"
    assert first(register_shard(ledger, "node-1", 8), 1.0) == "node-1"
    assert first(blob, MISS_TTL_S) == "node-1"
    for number in range(2 * MAX_MISS_RECORDS):
        sources.record_miss("node-2", sha(number), MISS_TTL_S)
    assert first(blob, MISS_TTL_S) == "node-1"


def test_failed_source_is_last_until_its_breaker_is_reset_or_expires() -> None:
    ledger = build_ledger(dict.fromkeys(NODES[:3], REACHABLE), set())
    blob, circuits = register_shard(ledger, "node-1"), CircuitBreakers()
    sources = SourceSelector("node-0", circuits)

    def order(now: float) -> list[str]:
        return [source.id for source in sources.order(ledger.state, blob, now, random.Random(1))]

    sources.record_failure("node-1", "hash mismatch", 0.0)
    assert order(1.0) == ["node-2", "node-1"]
    (view,) = circuits.views(1.0)
    assert (view.name, view.state, view.reason) == ("fetch from node-1", "open", "hash mismatch")
    circuits.reset(view.name)
    assert order(1.0) == ["node-1", "node-2"]
    sources.record_failure("node-1", "hash mismatch", 0.0)
    assert circuits.views(300.0) == ()

    circuits.record_failure("link to node-1", "refused", 300.0, FETCH_BACKOFF)
    sources.record_failure("node-1", "refused", 300.0)
    assert [view.name for view in circuits.views(301.0)] == ["link to node-1"]
    assert order(301.0) == ["node-2", "node-1"]


def test_revoked_node_is_not_a_source() -> None:
    ledger = build_ledger(dict.fromkeys(NODES[:3], REACHABLE), set())
    ledger.do(c.RevokeMember(member="node-1", by="n"))
    order = SourceSelector("node-0", CircuitBreakers()).order(
        ledger.state, sha(1), 0.0, random.Random(1)
    )
    assert [source.id for source in order] == ["node-2"]


def test_locate_blob_finds_only_registered_files() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim().claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=training_outcome(sha(2))))
    assert locate_blob(ledger.state, sha(1)) == BlobLocation(("n",), 5000)
    assert locate_blob(ledger.state, sha(2)) == BlobLocation(("n",), 1000)
    assert locate_blob(ledger.state, sha(3)) == BlobLocation()
