"""What of the state changes when a new incarnation goes on from it, and that nothing else does."""

import random
from pathlib import Path

import pytest
from cluster_support import Ledger, apply_random_commands, join_command, sha
from hypothesis import given, settings
from hypothesis import strategies as st
from recovery_site import NEW, OLD, StoppedCluster
from replacing import ConstantPatcher

from ringrift.node.lifecycle.recovery import (
    INDEX_GAP,
    InitialVoter,
    RecoveryError,
    build_initial_entry,
    prepare_recovered_state,
)
from ringrift.node.state import commands as c
from ringrift.node.state.snapshot import Loader
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import Entry

ME = InitialVoter("n", "n", None)


def copied(state: ClusterState, incarnation: str) -> ClusterState:
    loader = Loader(incarnation)
    for chunk in state.snapshot(incarnation):
        loader.feed(chunk)
    return ClusterState.from_snapshot(loader)


def rows(state: ClusterState) -> dict[str, dict[object, object]]:
    return {name: dict(table) for name, table in state.tables().items()}


@settings(max_examples=25)
@given(st.integers(0, 2**32), st.integers(0, 200))
def test_whatever_was_decided_goes_on(seed: int, steps: int) -> None:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(seed), steps)
    state = ledger.state
    state.voters = ("n", "x", "y")
    before, index = rows(state), state.index
    prepare_recovered_state(state, ME, OLD, NEW, "operator recover", 77)
    assert (state.index, state.voters) == (index + INDEX_GAP, ("n",))
    after = rows(state)
    line = state.audit.rows[state.index]
    assert (line.actor, line.at_ms, line.refused) == ("n", 77, False)
    assert NEW in line.result and f"entry {index} of {OLD}" in line.result
    assert after.pop("tokens") == {} and before.pop("tokens") is not None
    del after["audit"][state.index]
    assert after == before
    # It is a state as good as any other: it can be kept, fed, and goes on.
    copy = copied(state, NEW)
    copy.check()
    assert copy.digest() == state.digest()
    entry = build_initial_entry(copy, ME, 9, 78)
    copy.apply(entry)
    assert copy.voters == ("n",) and copy.term == 9
    more = c.encode_command(c.OpenSession(owner="n", boot=50))
    copy.apply(Entry(copy.index + 1, 9, 79, 0, 0, more))
    copy.check()


def test_tokens_and_the_wish_for_another_leader_end(tmp_path: Path) -> None:
    state = StoppedCluster(tmp_path).ledger.state
    assert state.tokens.rows and state.charter.current.transfer is not None
    founder = InitialVoter("b", "b", state.members.rows["b"].key)
    roles = {row.id: row.role for row in state.members.rows.values()}
    prepare_recovered_state(state, founder, OLD, NEW, "operator recover", 1)
    assert not state.tokens.rows and state.charter.current.transfer is None
    # The others stay what they were: whoever comes back may vote again.
    assert {row.id: row.role for row in state.members.rows.values()} == roles


def test_a_node_that_had_no_vote_becomes_a_voter(tmp_path: Path) -> None:
    state = StoppedCluster(tmp_path).ledger.state
    founder = InitialVoter("plain", "plain", state.members.rows["plain"].key)
    prepare_recovered_state(state, founder, OLD, NEW, "operator snapshot restore", 1)
    assert state.members.rows["plain"].role == "voter" and state.voters == ("plain",)


def test_a_stranger_needs_the_root_key_and_no_other_key_passes(tmp_path: Path) -> None:
    def refused(founder: InitialVoter) -> str:
        state = StoppedCluster(tmp_path).ledger.state
        with pytest.raises(RecoveryError) as error:
            prepare_recovered_state(state, founder, OLD, NEW, "operator recover", 1)
        return str(error.value)

    assert "--root" in refused(InitialVoter("new", "new", None))
    assert "--root" in refused(InitialVoter("new", "new", sha(7)))
    assert "another key" in refused(InitialVoter("b", "b", sha(7)))
    assert "another key" in refused(InitialVoter("b", "b", None, has_root_key=True))
    state = StoppedCluster(tmp_path).ledger.state
    taken = InitialVoter("new", "new", state.members.rows["b"].key, has_root_key=True)
    with pytest.raises(RecoveryError, match="another member's"):
        prepare_recovered_state(state, taken, OLD, NEW, "operator recover", 1)
    state = StoppedCluster(tmp_path).ledger.state
    prepare_recovered_state(
        state,
        InitialVoter("new", "new", sha(7), has_root_key=True),
        OLD,
        NEW,
        "operator recover",
        1,
    )
    row = state.members.rows["new"]
    assert (row.role, row.key) == ("voter", sha(7))
    state.check()


def test_who_was_turned_away_founds_nothing() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    ledger.do(c.RevokeMember(by="n", member="m"))
    with pytest.raises(RecoveryError, match="no node of this cluster"):
        prepare_recovered_state(
            ledger.state, InitialVoter("m", "m", None), OLD, NEW, "operator recover", 1
        )
    with pytest.raises(RecoveryError, match="no decided entry"):
        prepare_recovered_state(ClusterState(), ME, OLD, NEW, "operator recover", 1)


def test_in_a_full_cluster_who_was_revoked_makes_room_for_the_founder(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    bounds(MAX_MEMBERS=2)
    new = InitialVoter("new", "new", None)
    with pytest.raises(RecoveryError, match="2 members, its most"):
        prepare_recovered_state(ledger.state, new, OLD, NEW, "operator recover", 1)
    ledger.do(c.RevokeMember(by="n", member="m"))
    prepare_recovered_state(ledger.state, new, OLD, NEW, "operator recover", 1)
    assert list(ledger.state.members.rows) == ["n", "new"]
