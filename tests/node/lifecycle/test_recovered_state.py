"""The changes that recovery makes to the cluster state."""

import random
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.recovery import (
    INDEX_GAP,
    InitialVoter,
    RecoveryError,
    build_initial_entry,
    prepare_recovered_state,
)
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import Ledger, apply_random_commands, join_command, sha
from tests.support.node.lifecycle.recovery_site import NEW, OLD, StoppedCluster
from tests.support.replacing import ConstantPatcher

ME = InitialVoter("n", "n", None)


def copy_via_snapshot(state: ClusterState, cluster_id: str) -> ClusterState:
    loader = Loader(cluster_id)
    for chunk in state.snapshot(cluster_id):
        loader.feed(chunk)
    return ClusterState.from_snapshot(loader)


def dump_tables(state: ClusterState) -> dict[str, dict[object, object]]:
    return {name: dict(table) for name, table in state.tables().items()}


@pytest.mark.extended
@settings(max_examples=25)
@given(st.integers(0, 2**32), st.integers(0, 200))
def test_recovery_preserves_committed_state(seed: int, steps: int) -> None:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(seed), steps)
    state = ledger.state
    state.voters = ("n", "x", "y")
    before, index = dump_tables(state), state.index
    prepare_recovered_state(state, ME, OLD, NEW, "operator recover", 77)
    assert (state.index, state.voters) == (index + INDEX_GAP, ("n",))
    after = dump_tables(state)
    line = state.audit.rows[state.index]
    assert (line.actor, line.at_ms, line.refused) == ("n", 77, False)
    assert NEW in line.result and f"entry {index} of {OLD}" in line.result
    assert after.pop("tokens") == {} and before.pop("tokens") is not None
    del after["audit"][state.index]
    assert after == before
    # The recovered state survives a snapshot round trip and accepts new entries.
    copy = copy_via_snapshot(state, NEW)
    copy.check()
    assert copy.digest() == state.digest()
    entry = build_initial_entry(copy, ME, 9, 78)
    copy.apply(entry)
    assert copy.voters == ("n",) and copy.term == 9
    more = c.encode_command(c.OpenSession(owner="n", boot=50))
    copy.apply(Entry(copy.index + 1, 9, 79, 0, 0, more))
    copy.check()


def test_recovery_clears_tokens_and_pending_leadership_transfer(tmp_path: Path) -> None:
    state = StoppedCluster(tmp_path).ledger.state
    assert state.tokens.rows and state.parameters.current.transfer is not None
    voter = InitialVoter("b", "b", state.members.rows["b"].key)
    roles = {row.id: row.role for row in state.members.rows.values()}
    prepare_recovered_state(state, voter, OLD, NEW, "operator recover", 1)
    assert not state.tokens.rows and state.parameters.current.transfer is None
    # Roles are unchanged, so returning voters can vote again.
    assert {row.id: row.role for row in state.members.rows.values()} == roles


def test_recovering_non_voter_is_promoted(tmp_path: Path) -> None:
    state = StoppedCluster(tmp_path).ledger.state
    voter = InitialVoter("plain", "plain", state.members.rows["plain"].key)
    prepare_recovered_state(state, voter, OLD, NEW, "operator snapshot restore", 1)
    assert state.members.rows["plain"].role == "voter" and state.voters == ("plain",)


def test_recovery_requires_registered_key_or_root_key(tmp_path: Path) -> None:
    def recovery_error(voter: InitialVoter) -> str:
        state = StoppedCluster(tmp_path).ledger.state
        with pytest.raises(RecoveryError) as error:
            prepare_recovered_state(state, voter, OLD, NEW, "operator recover", 1)
        return str(error.value)

    assert "--root" in recovery_error(InitialVoter("new", "new", None))
    assert "--root" in recovery_error(InitialVoter("new", "new", sha(7)))
    assert "does not match" in recovery_error(InitialVoter("b", "b", sha(7)))
    assert "does not match" in recovery_error(InitialVoter("b", "b", None, has_root_key=True))
    state = StoppedCluster(tmp_path).ledger.state
    taken = InitialVoter("new", "new", state.members.rows["b"].key, has_root_key=True)
    with pytest.raises(RecoveryError, match="another member"):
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


def test_revoked_member_or_empty_state_cannot_recover() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    ledger.do(c.RevokeMember(by="n", member="m"))
    with pytest.raises(RecoveryError, match="was revoked"):
        prepare_recovered_state(
            ledger.state, InitialVoter("m", "m", None), OLD, NEW, "operator recover", 1
        )
    with pytest.raises(RecoveryError, match="empty Raft log"):
        prepare_recovered_state(ClusterState(), ME, OLD, NEW, "operator recover", 1)


def test_recovering_node_replaces_revoked_member_in_full_cluster(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    bounds("ringrift.cluster.state.members", MAX_MEMBERS=2)
    new = InitialVoter("new", "new", None)
    with pytest.raises(RecoveryError, match="2 members"):
        prepare_recovered_state(ledger.state, new, OLD, NEW, "operator recover", 1)
    ledger.do(c.RevokeMember(by="n", member="m"))
    prepare_recovered_state(ledger.state, new, OLD, NEW, "operator recover", 1)
    assert list(ledger.state.members.rows) == ["n", "new"]
