"""History, session and client checkers detect violations and accept valid histories."""

import pickle

import msgspec
import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done, Refused, SessionLost
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.sim.checkers.history import Violation
from tests.support.cluster.state.cluster import CONFIG, SELFPLAY
from tests.support.sim.checkers import VOTERS, Cluster, expect_violation, make_applied

pytestmark = pytest.mark.usefixtures("newest_format")

DRAIN = c.SetNodeMode(node="n", mode="draining", by="n")
ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=50, max_attempts=3, timeout_s=60)


def test_violation_formats_and_pickles() -> None:
    found = Violation("at most one leader per term", "b", 12.5, "a and b both lead term 3.")
    assert str(found) == "At 12.500 s on b: a and b both lead term 3. [at most one leader per term]"
    copy = pickle.loads(pickle.dumps(found))
    assert (str(copy), copy.rule, copy.node, copy.at) == (str(found), found.rule, "b", 12.5)


def test_second_election_in_a_term_is_detected() -> None:
    monitor = Cluster().monitor
    monitor.on_elected("a", 1)
    monitor.on_elected("a", 2)
    with expect_violation("at most one leader per term", "b"):
        monitor.on_elected("b", 2)
    with expect_violation("at most one leader per term", "a"):
        monitor.on_elected("a", 1)


@pytest.mark.parametrize(
    "other",
    [
        make_applied(1, term=2),
        make_applied(1, session=1, seq=1),
        make_applied(1, command=DRAIN),
        make_applied(1, voters=VOTERS),
    ],
)
def test_divergent_entry_is_detected(other: object) -> None:
    cluster = Cluster()
    cluster.apply_noops(1)
    assert isinstance(other, type(cluster.history[0]))
    with expect_violation("committed entries never change", "b"):
        cluster.monitor.on_apply("b", other)


def test_divergent_result_is_detected() -> None:
    cluster = Cluster()
    cluster.apply_noops(1)
    with expect_violation("state machines are deterministic", "c"):
        cluster.monitor.on_apply("c", make_applied(1, result=Refused("no")))


def test_out_of_order_apply_is_detected() -> None:
    cluster = Cluster()
    cluster.apply_noops(3)
    with expect_violation("applied in order", "a"):
        cluster.monitor.on_apply("a", cluster.history[2])
    with expect_violation("applied in order", "b"):
        cluster.monitor.on_apply("b", cluster.history[1])
    cluster.catch_up("b")


def test_restart_must_keep_applied_entries() -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    monitor, log = cluster.monitor, cluster.log
    monitor.on_start("a", SnapshotMetadata(2, 1, VOTERS), log[2:])
    with expect_violation("applied in order", "a"):
        monitor.on_apply("a", cluster.history[3])
    cluster.catch_up("a")
    with expect_violation("applied entries are durable", "a"):
        monitor.on_start("a", SnapshotMetadata(2, 1, VOTERS), log[2:4])
    changed = msgspec.structs.replace(log[3], term=9)
    with expect_violation("applied entries are durable", "a"):
        monitor.on_start("a", SnapshotMetadata(2, 1, VOTERS), (log[2], changed, log[4]))


def test_restart_may_lose_unapplied_entries() -> None:
    cluster = Cluster()
    cluster.apply_noops(3)
    cluster.monitor.on_apply("b", cluster.history[0])
    uncommitted = msgspec.structs.replace(cluster.log[1], term=7)
    cluster.monitor.on_start("b", SnapshotMetadata(voters=VOTERS), (cluster.log[0], uncommitted))
    cluster.monitor.on_start("b", SnapshotMetadata(voters=VOTERS), cluster.log[:1])


def test_truncating_applied_entry_is_detected_after_restart() -> None:
    cluster = Cluster()
    cluster.apply_noops(3)
    cluster.monitor.on_truncate("a", 3)
    cluster.monitor.on_truncate("b", 0)
    cluster.monitor.on_start("a", SnapshotMetadata(voters=VOTERS), cluster.log)
    with expect_violation("applied entries are not truncated", "a"):
        cluster.monitor.on_truncate("a", 2)
    assert cluster.monitor.coverage.truncations == 2


@pytest.mark.parametrize(
    ("origin", "rule"),
    [
        (SnapshotMetadata(1, 1, VOTERS), "applied in order"),
        (SnapshotMetadata(9, 1, VOTERS), "snapshots match the committed log"),
        (SnapshotMetadata(4, 2, VOTERS), "snapshots match the committed log"),
        (SnapshotMetadata(4, 1, ("a", "b")), "snapshots match the committed log"),
    ],
)
def test_stale_or_uncommitted_snapshot_is_detected(origin: SnapshotMetadata, rule: str) -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    for applied in cluster.history[:2]:
        cluster.monitor.on_apply("b", applied)
    with pytest.raises(Violation) as found:
        cluster.monitor.on_snapshot_install("b", origin)
    assert found.value.rule == rule


def test_snapshot_counts_as_applied() -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    cluster.monitor.on_snapshot_install("b", SnapshotMetadata(4, 1, VOTERS))
    cluster.catch_up("b")
    with expect_violation("applied entries are not truncated"):
        cluster.monitor.on_truncate("b", 3)
    assert cluster.monitor.coverage.snapshot_installs == 1


def test_divergent_digest_is_detected() -> None:
    monitor = Cluster().monitor
    monitor.history.check_digest("a", 10, "x")
    monitor.history.check_digest("b", 20, "y")
    monitor.history.check_digest("b", 10, "x")
    with expect_violation("state machines are deterministic", "c"):
        monitor.history.check_digest("c", 20, "z")


def test_incorrect_deduplication_is_detected() -> None:
    cluster = Cluster.bootstrap()
    first = cluster.apply(DRAIN, 1, 3)
    repeat = cluster.apply(DRAIN, 1, 3)
    assert repeat.first_index == first.index
    index = repeat.index + 1
    for wrong in (
        make_applied(index, command=DRAIN, session=1, seq=3, result=first.result),
        make_applied(
            index, command=DRAIN, session=1, seq=3, result=Done("else"), first=first.index
        ),
        make_applied(index, command=DRAIN, session=1, seq=4, first=first.index),
        make_applied(
            index,
            command=DRAIN,
            session=1,
            seq=3,
            result=first.result,
            first=first.index,
            events=first.events,
        ),
    ):
        with expect_violation("a command runs once", "b"):
            fresh = Cluster()
            for applied in (*cluster.history, wrong):
                fresh.monitor.on_apply("b", applied)


def test_command_in_closed_session_is_detected() -> None:
    cluster = Cluster.bootstrap()
    cluster.apply(c.OpenSession(owner="n", boot=2), 0, 0)
    lost = cluster.apply(DRAIN, 1, 3)
    assert isinstance(lost.result, SessionLost)
    for session in (1, 2):
        with expect_violation("commands require an open session"):
            fresh = Cluster()
            late = make_applied(6, command=DRAIN, session=session, seq=9)
            for applied in (*cluster.history, late):
                fresh.monitor.on_apply("b", applied)


def test_active_session_must_not_expire_or_be_rejected() -> None:
    cluster = Cluster.bootstrap()
    with expect_violation("a session in use stays open"):
        expired = c.ExpireSession(session=1, last_index=2)
        cluster.monitor.on_apply("a", make_applied(4, command=expired, session=1, seq=3))
    other = Cluster.bootstrap()
    with expect_violation("a session in use stays open"):
        lost = SessionLost("Session 1 has expired.")
        other.monitor.on_apply("a", make_applied(4, command=DRAIN, session=1, seq=3, result=lost))


def test_old_sequence_number_and_expired_session_may_be_rejected() -> None:
    cluster = Cluster.bootstrap()
    for seq in range(3, 70):
        cluster.apply(DRAIN, 1, seq)
    assert isinstance(cluster.apply(DRAIN, 1, 1).result, SessionLost)
    last = cluster.state.sessions.rows[1].last_index
    cluster.apply(c.OpenSession(owner="leader", boot=1), 0, 0)
    opened = cluster.state.index
    assert isinstance(
        cluster.apply(c.ExpireSession(session=1, last_index=last), opened, 1).result, Done
    )
    assert isinstance(cluster.apply(DRAIN, 1, 69).result, SessionLost)


def _start_write(cluster: Cluster) -> None:
    cluster.monitor.on_write_call(7, 1, 3, c.encode_command(DRAIN))


def test_response_must_match_history() -> None:
    cluster = Cluster.bootstrap()
    _start_write(cluster)
    with expect_violation("acknowledged commands survive", "b"):
        cluster.monitor.on_write_return(7, "b", 4, Done("node n is now draining"))
    applied = cluster.apply(DRAIN, 1, 3)
    cluster.apply_noops(1)
    with expect_violation("acknowledged commands survive"):
        cluster.monitor.on_write_return(7, "b", 4, Done("something else"))
    with expect_violation("acknowledged commands survive"):
        cluster.monitor.on_write_return(7, "b", 5, Done("nothing"))
    cluster.monitor.on_write_return(7, "b", 4, applied.result)
    cluster.monitor.on_write_return(7, "c", 4, applied.result)
    assert cluster.monitor.coverage.acknowledged == 1


def test_changed_response_is_detected() -> None:
    cluster = Cluster.bootstrap()
    _start_write(cluster)
    first = cluster.apply(DRAIN, 1, 3)
    repeat = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", first.index, first.result)
    with expect_violation("retries return the same result", "b"):
        cluster.monitor.on_write_return(7, "b", repeat.index, repeat.result)
    with expect_violation("retries return the same result", "b"):
        cluster.monitor.on_write_return(7, "b", first.index, Refused("no"))


def test_session_lost_is_not_an_acknowledgement() -> None:
    cluster = Cluster.bootstrap()
    cluster.apply(c.OpenSession(owner="n", boot=2), 0, 0)
    _start_write(cluster)
    lost = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", lost.index, lost.result)
    assert cluster.monitor.coverage.acknowledged == 0


def test_retry_across_failover_is_counted() -> None:
    cluster = Cluster.bootstrap()
    cluster.monitor.on_elected("a", 1)
    _start_write(cluster)
    first = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_retry(7)
    assert cluster.monitor.coverage.retries_across_failover == 0
    cluster.monitor.on_elected("b", 2)
    cluster.term = 2
    cluster.monitor.on_retry(7)
    cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "b", first.index, first.result)
    assert cluster.monitor.coverage.retries_across_failover == 1
    assert cluster.monitor.coverage.leader_changes == 1


def test_stale_or_uncommitted_read_is_detected() -> None:
    cluster = Cluster.bootstrap()
    _start_write(cluster)
    applied = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", applied.index, applied.result)
    cluster.monitor.on_read_call(8)
    with expect_violation("reads see only committed entries", "b"):
        cluster.monitor.on_read_return(8, "b", 5)
    with expect_violation("reads are linearizable", "b"):
        cluster.monitor.on_read_return(8, "b", 3)
    cluster.monitor.on_read_return(8, "b", 4)
