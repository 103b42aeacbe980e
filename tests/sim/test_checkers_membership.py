"""The membership checker enforces single-server changes."""

import pytest

from ringrift.node.raft.ready import SnapshotMetadata
from tests.support.sim.checkers import VOTERS, Cluster, expect_violation, make_applied

pytestmark = pytest.mark.usefixtures("newest_format")


def test_committed_change_of_two_voters_is_detected() -> None:
    cluster = Cluster()
    cluster.monitor.on_apply("a", make_applied(1, voters=("a", "b", "c", "d")))
    cluster.monitor.on_apply("a", make_applied(2, voters=("a", "b", "c", "d")))
    with expect_violation("membership changes affect one voter"):
        cluster.monitor.on_apply("a", make_applied(3, voters=("a", "b", "c", "e")))


def test_leader_must_make_one_change_at_a_time() -> None:
    cluster = Cluster()
    monitor = cluster.monitor
    monitor.on_elected("a", 1)
    cluster.apply_noops(1)
    with expect_violation("membership changes affect one voter", "a"):
        monitor.on_config_append("a", 1, 2, ("a", "d"), 1)
    monitor.on_config_append("a", 1, 2, ("a", "b", "c", "d"), 1)
    with expect_violation("one membership change at a time", "a"):
        monitor.on_config_append("a", 1, 3, ("a", "b", "c", "d", "e"), 1)
    monitor.on_config_append("a", 1, 3, ("a", "b", "c", "d", "e"), 2)


def test_leader_must_commit_in_term_before_changing_voters() -> None:
    cluster = Cluster()
    cluster.apply_noops(2)
    cluster.monitor.on_elected("a", 2)
    with expect_violation("leaders commit before changing voters", "a"):
        cluster.monitor.on_config_append("a", 2, 4, ("a", "b"), 2)


def test_new_leader_inherits_changes_appended_as_follower() -> None:
    cluster = Cluster()
    monitor = cluster.monitor
    monitor.on_elected("a", 1)
    cluster.apply_noops(1)
    cluster.catch_up("b")
    monitor.on_config_append("b", 1, 2, ("a", "b"), 0)
    monitor.on_config_append("b", 1, 3, ("a", "b", "d"), 0)
    monitor.on_elected("b", 2)
    with expect_violation("one membership change at a time", "b"):
        monitor.on_config_append("b", 2, 5, ("a", "b"), 2)
    monitor.on_truncate("b", 2)
    monitor.on_config_append("b", 2, 5, ("a", "b", "c"), 3)


def test_restart_restores_changes_from_recovered_log() -> None:
    cluster = Cluster()
    monitor = cluster.monitor
    cluster.apply_noops(1)
    monitor.on_config_append("b", 1, 2, ("a", "b"), 0)
    monitor.on_config_append("b", 1, 3, ("a", "b", "d"), 0)
    kept = make_applied(2, voters=("a", "b")).entry
    monitor.on_start("b", SnapshotMetadata(voters=VOTERS), (cluster.log[0], kept))
    monitor.on_elected("b", 2)
    with expect_violation("membership changes affect one voter", "b"):
        monitor.on_config_append("b", 2, 4, ("a", "b", "d", "e"), 3)
    with expect_violation("one membership change at a time", "b"):
        monitor.on_config_append("b", 2, 4, ("a",), 1)


def test_changes_during_partition_are_counted() -> None:
    monitor = Cluster().monitor
    monitor.on_apply("a", make_applied(1, voters=("a", "b")))
    monitor.set_partitioned(True)
    monitor.on_apply("a", make_applied(2, voters=("a", "b", "c")))
    monitor.set_partitioned(False)
    monitor.on_apply("a", make_applied(3, voters=("a", "b")))
    assert monitor.coverage.changes_in_partition == 1


def test_node_must_use_latest_configuration() -> None:
    cluster = Cluster()
    monitor = cluster.monitor
    monitor.membership.check_active_voters("b", VOTERS)
    monitor.on_config_append("b", 1, 2, ("a", "b", "c", "d"), 1)
    monitor.membership.check_active_voters("b", ("a", "b", "c", "d"))
    with expect_violation("nodes use the latest configuration", "b"):
        monitor.membership.check_active_voters("b", VOTERS)
    monitor.on_truncate("b", 1)
    monitor.membership.check_active_voters("b", VOTERS)
    with expect_violation("nodes use the latest configuration", "b"):
        monitor.membership.check_active_voters("b", ("a", "b", "c", "d"))
