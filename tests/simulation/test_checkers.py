"""Each rule of the simulator's checkers finds what breaks it, and nothing in a sound history."""

import pickle

import msgspec
import pytest
from checker_support import VOTERS, Cluster, expect_violation, make_applied
from cluster_support import CONFIG, SELFPLAY

from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.node.sim.checkers.history import Violation
from ringrift.node.state import commands as c
from ringrift.node.state.results import Done, Refused, SessionLost

DRAIN = c.SetNodeMode(node="n", mode="draining", by="n")
ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=50, max_attempts=3, timeout_s=60)


def test_a_violation_is_one_sentence_that_survives_the_way_between_processes() -> None:
    found = Violation("one leader a term", "b", 12.5, "a and b both lead term 3.")
    assert str(found) == "At 12.500 s on b: a and b both lead term 3. [one leader a term]"
    copy = pickle.loads(pickle.dumps(found))
    assert (str(copy), copy.rule, copy.node, copy.at) == (str(found), found.rule, "b", 12.5)


def test_a_term_has_one_leader_and_only_once() -> None:
    watch = Cluster().monitor
    watch.on_elected("a", 1)
    watch.on_elected("a", 2)
    with expect_violation("one leader a term", "b"):
        watch.on_elected("b", 2)
    with expect_violation("one leader a term", "a"):
        watch.on_elected("a", 1)


@pytest.mark.parametrize(
    "other",
    [
        make_applied(1, term=2),
        make_applied(1, session=1, seq=1),
        make_applied(1, command=DRAIN),
        make_applied(1, voters=VOTERS),
    ],
)
def test_what_one_node_applied_every_node_applies(other: object) -> None:
    cluster = Cluster()
    cluster.apply_noops(1)
    assert isinstance(other, type(cluster.history[0]))
    with expect_violation("committed entries never change", "b"):
        cluster.monitor.on_apply("b", other)


def test_equal_entries_have_equal_results() -> None:
    cluster = Cluster()
    cluster.apply_noops(1)
    with expect_violation("states equal at equal index", "c"):
        cluster.monitor.on_apply("c", make_applied(1, result=Refused("no")))


def test_entries_are_applied_in_order_without_holes() -> None:
    cluster = Cluster()
    cluster.apply_noops(3)
    with expect_violation("applied in order", "a"):
        cluster.monitor.on_apply("a", cluster.history[2])
    with expect_violation("applied in order", "b"):
        cluster.monitor.on_apply("b", cluster.history[1])
    cluster.catch_up("b")


def test_a_life_begins_at_its_snapshot_and_with_all_that_was_applied() -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    watch, log = cluster.monitor, cluster.log
    watch.on_start("a", SnapshotMetadata(2, 1, VOTERS), log[2:])
    with expect_violation("applied in order", "a"):
        watch.on_apply("a", cluster.history[3])
    cluster.catch_up("a")
    with expect_violation("applied entries are durable", "a"):
        watch.on_start("a", SnapshotMetadata(2, 1, VOTERS), log[2:4])
    changed = msgspec.structs.replace(log[3], term=9)
    with expect_violation("applied entries are durable", "a"):
        watch.on_start("a", SnapshotMetadata(2, 1, VOTERS), (log[2], changed, log[4]))


def test_a_node_may_lose_or_keep_other_entries_beyond_what_it_applied() -> None:
    cluster = Cluster()
    cluster.apply_noops(3)
    cluster.monitor.on_apply("b", cluster.history[0])
    undecided = msgspec.structs.replace(cluster.log[1], term=7)
    cluster.monitor.on_start("b", SnapshotMetadata(voters=VOTERS), (cluster.log[0], undecided))
    cluster.monitor.on_start("b", SnapshotMetadata(voters=VOTERS), cluster.log[:1])


def test_what_a_node_applied_is_not_truncated_in_any_life() -> None:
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
        (SnapshotMetadata(9, 1, VOTERS), "a snapshot is of the decided history"),
        (SnapshotMetadata(4, 2, VOTERS), "a snapshot is of the decided history"),
        (SnapshotMetadata(4, 1, ("a", "b")), "a snapshot is of the decided history"),
    ],
)
def test_a_snapshot_leads_ahead_and_is_of_what_was_decided(
    origin: SnapshotMetadata, rule: str
) -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    for applied in cluster.history[:2]:
        cluster.monitor.on_apply("b", applied)
    with pytest.raises(Violation) as found:
        cluster.monitor.on_snapshot_install("b", origin)
    assert found.value.rule == rule


def test_a_snapshot_takes_the_place_of_what_was_applied() -> None:
    cluster = Cluster()
    cluster.apply_noops(5)
    cluster.monitor.on_snapshot_install("b", SnapshotMetadata(4, 1, VOTERS))
    cluster.catch_up("b")
    with expect_violation("applied entries are not truncated"):
        cluster.monitor.on_truncate("b", 3)
    assert cluster.monitor.coverage.snapshot_installs == 1


def test_digests_are_equal_at_equal_index() -> None:
    watch = Cluster().monitor
    watch.history.check_digest("a", 10, "x")
    watch.history.check_digest("b", 20, "y")
    watch.history.check_digest("b", 10, "x")
    with expect_violation("states equal at equal index", "c"):
        watch.history.check_digest("c", 20, "z")


def test_a_command_runs_once_and_repeats_get_the_first_answer() -> None:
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


def test_a_command_of_an_ended_or_unopened_session_never_runs() -> None:
    cluster = Cluster.bootstrap()
    cluster.apply(c.OpenSession(owner="n", boot=2), 0, 0)
    lost = cluster.apply(DRAIN, 1, 3)
    assert isinstance(lost.result, SessionLost)
    for session in (1, 2):
        with expect_violation("a command of no open session never runs"):
            fresh = Cluster()
            late = make_applied(6, command=DRAIN, session=session, seq=9)
            for applied in (*cluster.history, late):
                fresh.monitor.on_apply("b", applied)


def test_a_session_in_use_is_neither_expired_nor_refused() -> None:
    cluster = Cluster.bootstrap()
    with expect_violation("a session in use stays open"):
        expired = c.ExpireSession(session=1, last_index=2)
        cluster.monitor.on_apply("a", make_applied(4, command=expired, session=1, seq=3))
    other = Cluster.bootstrap()
    with expect_violation("a session in use stays open"):
        lost = SessionLost("Session 1 has expired.")
        other.monitor.on_apply("a", make_applied(4, command=DRAIN, session=1, seq=3, result=lost))


def test_a_number_out_of_the_window_may_be_refused_and_an_expired_session_too() -> None:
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


def _asked(cluster: Cluster) -> None:
    cluster.monitor.on_write_call(7, 1, 3, c.encode_command(DRAIN))


def test_an_answer_is_what_the_history_says() -> None:
    cluster = Cluster.bootstrap()
    _asked(cluster)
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


def test_an_answer_that_was_given_is_never_given_otherwise() -> None:
    cluster = Cluster.bootstrap()
    _asked(cluster)
    first = cluster.apply(DRAIN, 1, 3)
    repeat = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", first.index, first.result)
    with expect_violation("answers never change", "b"):
        cluster.monitor.on_write_return(7, "b", repeat.index, repeat.result)
    with expect_violation("answers never change", "b"):
        cluster.monitor.on_write_return(7, "b", first.index, Refused("no"))


def test_an_answer_that_the_session_is_lost_acknowledges_nothing() -> None:
    cluster = Cluster.bootstrap()
    cluster.apply(c.OpenSession(owner="n", boot=2), 0, 0)
    _asked(cluster)
    lost = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", lost.index, lost.result)
    assert cluster.monitor.coverage.acknowledged == 0


def test_a_retry_across_failover_counts_when_it_got_the_first_result() -> None:
    cluster = Cluster.bootstrap()
    cluster.monitor.on_elected("a", 1)
    _asked(cluster)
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


def test_a_read_sees_what_was_told_and_what_was_decided_no_more_and_no_less() -> None:
    cluster = Cluster.bootstrap()
    _asked(cluster)
    applied = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", applied.index, applied.result)
    cluster.monitor.on_read_call(8)
    with expect_violation("a read sees only what was decided", "b"):
        cluster.monitor.on_read_return(8, "b", 5)
    with expect_violation("a read sees all that returned before it", "b"):
        cluster.monitor.on_read_return(8, "b", 3)
    cluster.monitor.on_read_return(8, "b", 4)
