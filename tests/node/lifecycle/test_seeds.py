"""A node saves the voters' addresses, but never those of a state that it is still replaying."""

from pathlib import Path

import pytest
import trio

from ringrift.node.lifecycle import seeds
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.settings.directory import Identity, NodePaths
from ringrift.settings.location.join_addresses import load_join_addresses, save_join_address
from ringrift.wire.join import Place
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger
from tests.support.node.virtual_clock import VirtualClock

SAVED = {"a": (Place("a", 1),)}
PUBLIC = Place("public", 1)
CURRENT = {"b": (Place("b", 1),)}


@pytest.mark.parametrize(
    ("boot", "has_leader", "expected"), [(1, True, CURRENT), (2, True, SAVED), (1, False, SAVED)]
)
async def test_only_a_current_state_replaces_the_seeds(
    tmp_path: Path, monkeypatch, autojump_clock, boot: int, has_leader: bool, expected
) -> None:
    monkeypatch.setattr(seeds, "voter_addresses", lambda _: CURRENT)
    paths = NodePaths(tmp_path)
    seeds.save_seeds(paths, SAVED)
    state = Ledger.bootstrap().state
    changes = []
    joined = []
    save_join_address(paths, PUBLIC)
    keeper = seeds.SeedKeeper(
        paths,
        Identity("n", CLUSTER_ID, boot),
        lambda: state,
        lambda: has_leader,
        changes.append,
        VirtualClock(),
        run_inline,
        joined.append,
    )
    with trio.move_on_after(10):
        await keeper.run(LoopReporter(LoopRecord(), VirtualClock(), lambda: None))
    assert changes == [seeds.load_seeds(paths)] == [expected]
    assert set(joined) == {load_join_addresses(paths)} == {(PUBLIC,)}
