"""Membership: tokens, keys, roles, boots, relays and revocation."""

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import MAX_RELAYS, Reach
from ringrift.cluster.state.results import Done, Refused, Result, SessionLost, SessionOpened
from ringrift.wire.events import MemberAdmitted, MemberRevoked, NodeStarted
from ringrift.wire.join import Place
from ringrift.wire.raft import Entry
from tests.support.cluster.state.admission import admit, create_token, make_closed_cluster
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger, join_command, make_boot, sha
from tests.support.replacing import ConstantPatcher

OUTBOUND_ONLY = Reach(inbound=False)


def refusal(result: Result) -> str:
    assert isinstance(result, Refused), result
    assert result.reason.endswith(".")
    return result.reason


# Joining


def test_open_cluster_makes_only_the_first_member_a_voter() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    assert [row.role for row in ledger.state.members.rows.values()] == ["voter", "node"]
    keyed = c.JoinMember(node="k", name="k", boot_record=make_boot(), key=sha(3))
    assert "has not been admitted" in refusal(ledger.do(keyed))


def test_closed_cluster_requires_admission_and_a_matching_key() -> None:
    ledger = make_closed_cluster()
    assert ledger.state.members.rows["n"].key == sha(500)
    assert "has not been admitted" in refusal(ledger.do(join_command("m")))
    secret = create_token(ledger, 2, "node")
    assert "has not been admitted" in refusal(ledger.do(join_command("m")))
    applied = ledger.apply(c.AdmitMember(by="n", token=secret, member="m", name="m", key=sha(502)))
    assert applied.events == (MemberAdmitted(member="m", role="node"),)
    row = ledger.state.members.rows["m"]
    assert (row.role, row.key, row.boot_record, row.boot, row.is_schedulable) == (
        "node",
        sha(502),
        None,
        0,
        False,
    )
    assert "different key" in refusal(ledger.do(join_command("m")))
    started = ledger.apply(c.JoinMember(node="m", name="m", boot_record=make_boot(), key=sha(502)))
    assert started.events == (NodeStarted(node="m", boot=1),)
    assert ledger.state.members.rows["m"].is_schedulable


def test_single_use_token_admits_one_key_idempotently() -> None:
    ledger = make_closed_cluster()
    secret = create_token(ledger, 2, "voter")
    first = admit(ledger, secret, "m", 502)
    assert isinstance(first, Done)
    assert admit(ledger, secret, "m", 502) == first
    assert "already been used" in refusal(admit(ledger, secret, "m", 503))
    assert "already been used" in refusal(admit(ledger, secret, "o", 502))
    assert "token is unknown" in refusal(admit(ledger, sha(99), "o", 504))
    ledger.do(c.RevokeMember(member="m", by="alice"))
    assert "already been used" in refusal(admit(ledger, secret, "m", 502))
    ledger.do(c.ExpireToken(token=secret, by="token-expiry"))
    assert "token is unknown" in refusal(admit(ledger, secret, "m", 502))


def test_member_ids_and_keys_are_unique() -> None:
    ledger = make_closed_cluster()
    secret = create_token(ledger, 2, "node")
    assert "already a member" in refusal(admit(ledger, secret, "alice", 502))
    assert "belongs to another member" in refusal(admit(ledger, secret, "m", 501))
    assert isinstance(admit(ledger, secret, "m", 502), Done)
    again = c.CreateToken(by="n", token=secret, role="voter", lifetime_s=9)
    assert "already exists" in refusal(ledger.do(again))


def test_keyless_member_needs_a_token_issued_for_its_id() -> None:
    ledger = Ledger.bootstrap()
    unrestricted = create_token(ledger, 1, "voter")
    assert "already a member" in refusal(admit(ledger, unrestricted, "n", 500))
    other = create_token(ledger, 2, "voter", member="m")
    assert "not issued for n" in refusal(admit(ledger, other, "n", 500))
    viewer = create_token(ledger, 3, "viewer", member="n")
    assert "has the role voter" in refusal(admit(ledger, viewer, "n", 500))
    own = create_token(ledger, 4, "voter", member="n")
    assert isinstance(admit(ledger, own, "n", 500), Done)
    row = ledger.state.members.rows["n"]
    assert (row.key, row.boot, row.role) == (sha(500), 1, "voter")
    assert not ledger.state.members.is_open


# Boots


def test_only_the_original_process_can_update_its_boot() -> None:
    ledger = Ledger.bootstrap()
    twin = c.JoinMember(node="n", name="n", boot_record=make_boot(1, nonce=2))
    assert "another process" in refusal(ledger.do(twin))
    moved = make_boot(reach=Reach(addresses=(Place("10.0.0.7", 8775),)))
    again = ledger.apply(c.JoinMember(node="n", name="new name", boot_record=moved))
    assert (again.result, again.events) == (Done.of("node_updated", node="n"), ())
    assert ledger.state.members.rows["n"].boot_record == moved
    assert ledger.state.members.rows["n"].name == "new name"
    after = c.JoinMember(node="n", name="n", boot_record=make_boot(2, nonce=2))
    assert isinstance(ledger.do(after), Done)
    assert "boot 1 is outdated" in refusal(ledger.do(join_command("n")))


def test_node_commands_are_refused_for_operators() -> None:
    ledger = make_closed_cluster()
    person = c.JoinMember(node="alice", name="alice", boot_record=make_boot(), key=sha(501))
    requests = [
        person,
        c.SetNodeMode(node="alice", mode="draining", by="n"),
        c.RestartNode(node="alice", by="n"),
        c.ResetCircuits(node="alice", by="n"),
    ]
    for request in requests:
        assert "is not a node" in refusal(ledger.do(request))
    claim = c.ClaimWork(node="alice", boot=1, kinds=("selfplay",), slots=1)
    assert isinstance(ledger.do(claim), Refused)


# Relays


def test_relays_must_be_distinct_reachable_nodes_including_two_voters() -> None:
    ledger = Ledger.bootstrap()
    for node in ("a", "b", "c"):
        ledger.do(join_command(node))
    ledger.do(c.ChangeRole(member="a", role="voter", by="n"))

    def join_with_relays(*relays: str) -> Result:
        reach = Reach(inbound=False, anchors=relays)
        return ledger.do(c.JoinMember(node="x", name="x", boot_record=make_boot(reach=reach)))

    assert "must be distinct" in refusal(join_with_relays("a", "a"))
    assert "must be distinct" in refusal(join_with_relays("a", "n", "x"))
    assert "cannot be a relay" in refusal(join_with_relays("a", "n", "stranger"))
    assert "2 relays of x must be voters" in refusal(join_with_relays("a", "b", "c"))
    assert isinstance(join_with_relays("a", "n", "c"), Done)
    needless = make_boot(reach=Reach(anchors=("a",)))
    assert "must not use relays" in refusal(
        ledger.do(c.JoinMember(node="y", name="y", boot_record=needless))
    )
    with pytest.raises(c.CommandError):
        join_with_relays("a", "n", "c", "b")
    assert MAX_RELAYS == 3
    ledger.state.check()


def test_revoked_and_outbound_only_nodes_are_removed_as_relays() -> None:
    ledger = Ledger.bootstrap()
    for node in ("a", "b"):
        ledger.do(join_command(node))
    reach = Reach(inbound=False, anchors=("n", "a", "b"))
    ledger.do(c.JoinMember(node="x", name="x", boot_record=make_boot(reach=reach)))
    ledger.do(c.RevokeMember(member="a", by="n"))
    ledger.do(c.JoinMember(node="b", name="b", boot_record=make_boot(2, reach=OUTBOUND_ONLY)))
    row = ledger.state.members.rows["x"]
    assert row.boot_record is not None and row.boot_record.reach.anchors == ("n",)
    ledger.state.check()


# Revocation and roles


def test_revocation_closes_sessions_and_releases_work() -> None:
    ledger = make_closed_cluster()
    admit(ledger, create_token(ledger, 2, "node"), "m", 502)
    ledger.do(c.JoinMember(node="m", name="m", boot_record=make_boot(), key=sha(502)))
    opened = ledger.submit(0, 0, c.OpenSession(owner="m", boot=1))
    assert isinstance(opened, SessionOpened)
    held, targeted = ledger.add(priority=60), ledger.add(target="m")
    claimed = ledger.claim(node="m")
    assert claimed.items == (held,)
    applied = ledger.apply(c.RevokeMember(member="m", by="alice"))
    assert MemberRevoked(member="m") in applied.events
    rows = ledger.state.work.rows
    assert (rows[held].state, rows[held].attempts, rows[targeted].target) == ("pending", 0, None)
    done = c.ReturnWork(item=held, claim=claimed.claim, reason="late")
    assert isinstance(ledger.submit(opened.session, 1, done), SessionLost)
    assert "has been revoked" in refusal(ledger.submit(0, 0, c.OpenSession(owner="m", boot=2)))
    again = c.JoinMember(node="m", name="m", boot_record=make_boot(2), key=sha(502))
    assert "has been revoked" in refusal(ledger.do(again))
    assert isinstance(
        ledger.do(c.ClaimWork(node="m", boot=1, kinds=("selfplay",), slots=1)), Refused
    )
    assert isinstance(ledger.do(c.RevokeMember(member="m", by="alice")), Done)
    ledger.state.check()


def test_current_voters_and_the_last_operator_cannot_be_revoked() -> None:
    ledger = make_closed_cluster()
    for member, role in (("n", "node"), ("alice", "viewer")):
        assert "is the last" in refusal(ledger.do(c.RevokeMember(member=member, by="n")))
        change = c.ChangeRole(member=member, role=role, by="n")
        assert "is the last" in refusal(ledger.do(change))
    admit(ledger, create_token(ledger, 2, "voter"), "m", 502)
    admit(ledger, create_token(ledger, 3, "operator"), "bob", 503)
    voters = c.encode_command(c.ChangeVoters())
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, voters, ("n",)))
    reason = refusal(ledger.do(c.RevokeMember(member="n", by="n")))
    assert "is a voter" in reason
    assert isinstance(ledger.do(c.RevokeMember(member="m", by="n")), Done)
    assert isinstance(ledger.do(c.ChangeRole(member="alice", role="viewer", by="n")), Done)
    assert "is the last operator" in refusal(ledger.do(c.RevokeMember(member="bob", by="n")))


def test_role_cannot_change_between_node_and_operator() -> None:
    ledger = make_closed_cluster()
    for member, role in (("n", "operator"), ("alice", "node")):
        change = c.ChangeRole(member=member, role=role, by="n")
        assert "Cannot change the role" in refusal(ledger.do(change))
    assert isinstance(ledger.do(c.ChangeRole(member="n", role="voter", by="n")), Done)
    assert "unknown or has been revoked" in refusal(
        ledger.do(c.ChangeRole(member="x", role="node", by="n"))
    )


def test_full_table_evicts_the_oldest_revoked_member(bounds: ConstantPatcher) -> None:
    ledger = make_closed_cluster()
    for number, member in enumerate(("m", "o")):
        admit(ledger, create_token(ledger, 10 + number, "node"), member, 510 + number)
    bounds("ringrift.cluster.state.members", MAX_MEMBERS=4)
    secret = create_token(ledger, 2, "node")
    assert "4 members" in refusal(admit(ledger, secret, "p", 502))
    for member in ("o", "m"):
        ledger.do(c.RevokeMember(member=member, by="alice"))
    assert isinstance(admit(ledger, secret, "p", 502), Done)
    assert list(ledger.state.members.rows) == ["n", "alice", "m", "p"]
    gone = c.JoinMember(node="o", name="o", boot_record=make_boot(), key=sha(511))
    assert "has not been admitted" in refusal(ledger.do(gone))


# Cluster parameters


def test_timing_profile_is_cluster_wide() -> None:
    ledger = make_closed_cluster()
    assert ledger.state.parameters.current.timing == "local"
    ledger.do(c.SetTiming(timing="wan", by="alice"))
    assert ledger.state.parameters.current.timing == "wan"
    assert isinstance(ledger.do(c.SetTiming(timing="wan", by="alice")), Done)


def test_circuit_resets_and_drain_deadlines_are_stored_in_the_member_row() -> None:
    ledger = make_closed_cluster()
    ledger.do(c.ResetCircuits(node="n", by="alice"))
    ledger.do(c.ResetCircuits(node="n", by="alice", circuit="training"))
    assert ledger.state.members.rows["n"].circuit == "training"
    assert ledger.state.members.rows["n"].circuits_generation == 2
    ledger.do(c.SetNodeMode(node="n", mode="draining", deadline_s=60, by="alice"))
    assert ledger.state.members.rows["n"].deadline_s == 60
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="alice"))
    assert ledger.state.members.rows["n"].deadline_s is None
    ledger.do(c.SetNodeMode(node="n", mode="active", deadline_s=60, by="alice"))
    assert ledger.state.members.rows["n"].deadline_s is None
    ledger.state.check()


def test_state_stores_only_hashes_of_tokens_and_keys() -> None:
    # The field types accept only SHA-256 hashes.
    with pytest.raises(c.CommandError):
        c.encode_command(c.CreateToken(by="n", token="5ecret" * 8, role="node", lifetime_s=9))
    with pytest.raises(c.CommandError):
        c.encode_command(
            c.AdmitMember(by="n", token=sha(1), member="m", name="m", key="-----BEGIN PUBLIC KEY")
        )
    chunks = b"".join(make_closed_cluster().state.snapshot(CLUSTER_ID))
    assert sha(1).encode() in chunks and sha(501).encode() in chunks
