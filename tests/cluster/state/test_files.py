"""Replica tracking, required files and shard retirement."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Done, Refused, ShardKept
from ringrift.cluster.state.shards import Totals
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.events import ChampionLost, GamesRetired
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    join_command,
    make_boot,
    sha,
    shard,
    training,
)
from tests.support.replacing import ConstantPatcher

NO_NODES = frozenset[str]()


def make_ledger(*nodes: str) -> Ledger:
    """Create a format 3 ledger with node "n" and the given nodes."""
    ledger = Ledger.bootstrap()
    for node in nodes:
        ledger.do(join_command(node))
    return ledger


def restore(ledger: Ledger) -> ClusterState:
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    return ClusterState.from_snapshot(loader)


def holders(state: ClusterState) -> dict[str, tuple[str, ...]]:
    return {file.sha256: file.holders for file in state.needed_files()}


def promote(ledger: Ledger, model: str, against: str | None = None) -> None:
    verdict = Verdict("promoted", against, (), "better")
    assert isinstance(ledger.do(c.Promote(config=CONFIG, model=model, verdict=verdict)), Done)


def test_creator_is_the_only_holder_until_replicas_are_reported() -> None:
    ledger = make_ledger("m")
    model = ledger.publish(5, state=sha(105))
    assert holders(ledger.state) == dict.fromkeys((model, sha(105), sha(1)), ("n",))
    ledger.do(c.ReportFiles(node="m", has=(sha(1), sha(105), sha(99))))
    assert holders(ledger.state) == {model: ("n",), sha(105): ("m", "n"), sha(1): ("m", "n")}
    ledger.do(c.ReportFiles(node="n", lacks=(sha(105), model)))
    assert holders(ledger.state) == {model: (), sha(105): ("m",), sha(1): ("m", "n")}
    assert restore(ledger).digest() == ledger.state.digest()
    assert isinstance(ledger.do(c.ReportFiles(node="x", has=(sha(1),))), Refused)


def test_shard_without_replicas_still_counts_and_can_reappear() -> None:
    ledger = make_ledger("m")
    ledger.register(1)
    ledger.do(c.ReportFiles(node="n", lacks=(sha(1),)))
    assert holders(ledger.state) == {sha(1): ()}
    assert ledger.state.shards.totals_for(CONFIG).games == 32
    ledger.do(c.ReportFiles(node="m", has=(sha(1),)))
    assert holders(ledger.state) == {sha(1): ("m",)}


def test_file_is_available_only_if_a_reachable_member_holds_it() -> None:
    ledger = make_ledger("m")
    state = ledger.state
    assert state.has_reachable_holder(("m",), NO_NODES)
    assert state.has_reachable_holder(("m", "n"), {"m"})
    assert not state.has_reachable_holder(("m",), {"m"})
    assert not state.has_reachable_holder((), NO_NODES)
    ledger.do(c.RevokeMember(member="m", by="n"))
    assert not state.has_reachable_holder(("m",), NO_NODES)


def test_models_are_retained_while_in_use_or_needed_for_rollback() -> None:
    ledger = make_ledger()
    models = [ledger.publish(number, state=sha(100 + number)) for number in range(5, 15)]
    champion = None
    for model in models[:5]:
        promote(ledger, model, champion)
        champion = model
    for model in models[5:]:
        verdict = Verdict("rejected", champion, (), "")
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
    ledger.do(c.SetGenerator(config=CONFIG, model=models[6], reason="newest"))
    kinds = {file.sha256: file.kind for file in ledger.state.needed_files()}
    weights = {sha256 for sha256, kind in kinds.items() if kind == "network"}
    # The recent champions, the self-play model and the two newest models.
    assert weights == {*models[:5], models[6], *models[8:]}
    optimizers = {sha256 for sha256, kind in kinds.items() if kind == "optimiser"}
    # A rollback resumes training from the previous champion.
    assert optimizers == {sha(108), sha(109), sha(113), sha(114)}
    ledger.add(training((sha(1),), models[5]))
    assert {models[5], sha(110)} <= holders(ledger.state).keys()


def test_retired_shards_still_count_and_cannot_be_resubmitted() -> None:
    ledger = make_ledger()
    for number in range(1, 6):
        ledger.register(number)
    totals = ledger.state.shards.totals_for(CONFIG)
    applied = ledger.apply(c.RetireShards(config=CONFIG, shards=(sha(1), sha(2), sha(77))))
    assert applied.events == (GamesRetired(config=CONFIG, shards=2, games=64),)
    shards = ledger.state.shards
    assert (shards.totals_for(CONFIG), shards.by_age(CONFIG)) == (totals, [sha(3), sha(4), sha(5)])
    again = ledger.register(2)
    assert isinstance(again, Refused) and "already been counted" in again.reason
    # A run can continue after one of its shards is retired.
    later = c.RegisterShard(item=1, claim=1, shard=shard(9, run=2, first=32))
    assert ledger.do(later) == ShardKept(sha(9), True)
    ledger.do(c.ForgetShards(shards=(sha(3),)))
    assert ledger.state.shards.totals_for(CONFIG).games == totals.games
    ledger.state.check()
    copy = restore(ledger)
    assert copy.digest() == ledger.state.digest()
    assert copy.shards.totals_for(CONFIG) == ledger.state.shards.totals_for(CONFIG)


def test_retired_game_ranges_have_a_size_limit(bounds: ConstantPatcher) -> None:
    ledger = make_ledger()
    for number in range(1, 9):
        ledger.register(number)
    bounds("ringrift.cluster.state.shards", MAX_REMEMBERED_BYTES=150)
    assert ledger.state.shards.dedup_horizon_ms(CONFIG) == 0
    moments: list[int] = []
    for number in range(1, 7):
        moments.append(ledger.apply(c.RetireShards(config=CONFIG, shards=(sha(number),))).at_ms)
    shards = ledger.state.shards
    assert shards.retired.bytes <= 150 and shards.totals_for(CONFIG).games == 8 * 32
    assert shards.dedup_horizon_ms(CONFIG) in moments[:-1]
    assert shards.dedup_horizon_ms("hex8_3p") == 0
    assert isinstance(ledger.register(6), Refused)
    assert restore(ledger).digest() == ledger.state.digest()


@pytest.mark.extended
@settings(max_examples=25)
@given(st.integers(0, 2**32), st.integers(200, 2_000))
def test_restored_state_deduplicates_retired_games_identically(seed: int, max_bytes: int) -> None:
    rng, ledger = random.Random(seed), make_ledger()
    copy = restore(ledger)
    with pytest.MonkeyPatch.context() as patch:
        ConstantPatcher(patch)("ringrift.cluster.state.shards", MAX_REMEMBERED_BYTES=max_bytes)
        for step in range(150):
            known = ledger.state.shards.by_age(CONFIG)
            if len(known) > 4 and rng.random() < 0.3:
                old = known[: rng.randint(1, 4)]
                command: c.Command = c.RetireShards(config=CONFIG, shards=tuple(old))
            else:
                run, first = rng.randint(1, 12), 8 * rng.randint(0, 9)
                facts = shard(1_000 + step, run=run, first=first, games=8)
                command = c.RegisterShard(item=1, claim=1, shard=facts)
            applied = ledger.apply(command)
            assert copy.apply(applied.entry) == applied
            if rng.random() < 0.1:
                copy = restore(ledger)
    ledger.state.check()
    assert copy.digest() == ledger.state.digest()


def test_totals_merge_field_by_field() -> None:
    assert Totals(1, 2, 3, 4, 5, 6).merge(Totals(1, 1, 1, 1, 1, 1)) == Totals(2, 3, 4, 5, 6, 7)


def test_champion_can_be_set_manually_and_cleared() -> None:
    ledger = make_ledger()
    first, second = ledger.publish(5), ledger.publish(6)
    promote(ledger, first)
    reason = "it won the match of yesterday"
    chosen = c.SetChampion(config=CONFIG, model=second, reason=reason, by="n")
    assert ledger.do(chosen) == Done.of("model_promoted", model=second[:12], config=CONFIG)
    row = ledger.state.models.rows[second]
    assert row.verdict == Verdict("promoted", first, (), reason)
    ledger.do(replace(chosen, model=first))
    assert ledger.state.configs.rows[CONFIG].champion == first
    applied = ledger.apply(replace(chosen, model=None, reason="gone"))
    assert applied.events == (ChampionLost(config=CONFIG, reason="gone"),)
    assert isinstance(ledger.do(replace(chosen, model=sha(77))), Refused)
    assert isinstance(ledger.do(replace(chosen, config="hex8_4p")), Refused)


def test_signers_are_unknown_until_all_nodes_report() -> None:
    ledger = make_ledger("m", "o")
    members = ledger.state.members

    def announce(node: str, *, signs: bool) -> None:
        boot = replace(make_boot(), signs=signs)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))

    announce("n", signs=True)
    announce("m", signs=False)
    assert members.signers() is None
    announce("o", signs=False)
    assert members.signers() == ["n"]
    announce("n", signs=False)
    assert members.signers() == []
