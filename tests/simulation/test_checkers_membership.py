"""Voters change one at a time: in the decided history and in every leader's log."""

from checker_support import VOTERS, Cluster, expect_violation, make_applied

from ringrift.node.raft.ready import SnapshotMetadata


def test_decided_voters_differ_by_one_node_at_a_time() -> None:
    cluster = Cluster()
    cluster.monitor.on_apply("a", make_applied(1, voters=("a", "b", "c", "d")))
    cluster.monitor.on_apply("a", make_applied(2, voters=("a", "b", "c", "d")))
    with expect_violation("one voter at a time"):
        cluster.monitor.on_apply("a", make_applied(3, voters=("a", "b", "c", "e")))


def test_a_leader_changes_one_voter_at_a_time_and_waits_until_it_is_decided() -> None:
    cluster = Cluster()
    watch = cluster.monitor
    watch.on_elected("a", 1)
    cluster.apply_noops(1)
    with expect_violation("one voter at a time", "a"):
        watch.on_config_append("a", 1, 2, ("a", "d"), 1)
    watch.on_config_append("a", 1, 2, ("a", "b", "c", "d"), 1)
    with expect_violation("one membership change at a time", "a"):
        watch.on_config_append("a", 1, 3, ("a", "b", "c", "d", "e"), 1)
    watch.on_config_append("a", 1, 3, ("a", "b", "c", "d", "e"), 2)


def test_a_leader_decides_an_entry_of_its_term_before_it_changes_voters() -> None:
    cluster = Cluster()
    cluster.apply_noops(2)
    cluster.monitor.on_elected("a", 2)
    with expect_violation("a leader decides before it changes voters", "a"):
        cluster.monitor.on_config_append("a", 2, 4, ("a", "b"), 2)


def test_a_follower_takes_several_changes_at_once_and_a_leader_knows_what_it_took() -> None:
    cluster = Cluster()
    watch = cluster.monitor
    watch.on_elected("a", 1)
    cluster.apply_noops(1)
    cluster.catch_up("b")
    watch.on_config_append("b", 1, 2, ("a", "b"), 0)
    watch.on_config_append("b", 1, 3, ("a", "b", "d"), 0)
    watch.on_elected("b", 2)
    with expect_violation("one membership change at a time", "b"):
        watch.on_config_append("b", 2, 5, ("a", "b"), 2)
    watch.on_truncate("b", 2)
    watch.on_config_append("b", 2, 5, ("a", "b", "c"), 3)


def test_a_restarted_node_has_the_changes_of_its_recovered_log() -> None:
    cluster = Cluster()
    watch = cluster.monitor
    cluster.apply_noops(1)
    watch.on_config_append("b", 1, 2, ("a", "b"), 0)
    watch.on_config_append("b", 1, 3, ("a", "b", "d"), 0)
    kept = make_applied(2, voters=("a", "b")).entry
    watch.on_start("b", SnapshotMetadata(voters=VOTERS), (cluster.log[0], kept))
    watch.on_elected("b", 2)
    with expect_violation("one voter at a time", "b"):
        watch.on_config_append("b", 2, 4, ("a", "b", "d", "e"), 3)
    with expect_violation("one membership change at a time", "b"):
        watch.on_config_append("b", 2, 4, ("a",), 1)


def test_membership_changes_count_when_they_are_decided_during_a_partition() -> None:
    watch = Cluster().monitor
    watch.on_apply("a", make_applied(1, voters=("a", "b")))
    watch.set_partitioned(True)
    watch.on_apply("a", make_applied(2, voters=("a", "b", "c")))
    watch.set_partitioned(False)
    watch.on_apply("a", make_applied(3, voters=("a", "b")))
    assert watch.coverage.changes_in_partition == 1


def test_a_node_counts_by_the_newest_voters_in_its_log() -> None:
    cluster = Cluster()
    watch = cluster.monitor
    watch.membership.check_active_voters("b", VOTERS)
    watch.on_config_append("b", 1, 2, ("a", "b", "c", "d"), 1)
    watch.membership.check_active_voters("b", ("a", "b", "c", "d"))
    with expect_violation("the newest voters in the log count", "b"):
        watch.membership.check_active_voters("b", VOTERS)
    watch.on_truncate("b", 1)
    watch.membership.check_active_voters("b", VOTERS)
    with expect_violation("the newest voters in the log count", "b"):
        watch.membership.check_active_voters("b", ("a", "b", "c", "d"))
