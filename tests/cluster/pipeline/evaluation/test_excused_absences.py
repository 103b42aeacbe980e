"""A node is blamed for an unclaimed match only if it could have claimed it."""

import pytest

from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG, sha, training

TIMEOUT_S = 300.0


def start_test(size: int = 2) -> PanelCluster:
    cluster = PanelCluster(size)
    cluster.crown()
    cluster.publish(0.6)
    cluster.lead()
    assert any(item.target == "n1" for item in cluster.state.work.pending())
    return cluster


def wait(cluster: PanelCluster, leases: LeaseTable, *times_s: float) -> None:
    for now in times_s:
        for command in leases.relax_constraints(1, cluster.state, now):
            cluster.do(command)


def occupy(cluster: PanelCluster, node: str) -> None:
    cluster.ledger.add(training((sha(1),), None), priority=1000, target=node)
    assert cluster.ledger.claim(node=node).items


@pytest.fixture
def leases() -> LeaseTable:
    return LeaseTable(LeaseTimeouts(60, 600, 60, unclaimed_s=TIMEOUT_S))


def test_paused_time_does_not_count(leases: LeaseTable) -> None:
    cluster = start_test()
    cluster.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    wait(cluster, leases, 0, 10 * TIMEOUT_S)
    cluster.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    wait(cluster, leases, 10 * TIMEOUT_S + 1, 11 * TIMEOUT_S)
    assert not cluster.state.failures.rows
    wait(cluster, leases, 11 * TIMEOUT_S + 1)
    assert cluster.state.failures.find("n1", "evaluation").count == 1


def test_busy_node_loses_its_match_without_blame(leases: LeaseTable) -> None:
    cluster = start_test()
    occupy(cluster, "n1")
    wait(cluster, leases, 0, TIMEOUT_S)
    assert all(item.target is None for item in cluster.state.work.pending())
    assert list(cluster.state.failures.rows) == ["n"]


@pytest.mark.parametrize("condition", ["blocked", "unreachable"])
def test_unavailable_node_loses_its_match_without_blame(condition: str) -> None:
    cluster = start_test()
    getattr(cluster, condition).add("n1")
    cluster.lead()
    assert all(item.target != "n1" for item in cluster.state.work.pending())
    assert not cluster.state.failures.rows


@pytest.mark.parametrize("is_busy", [False, True])
def test_busy_panel_member_misses_a_stage_without_blame(is_busy: bool) -> None:
    cluster = start_test(4)
    if is_busy:
        occupy(cluster, "n1")
    for item in list(cluster.state.work.pending()):
        if item.target == "n1":
            cluster.do(c.CancelWork(item=item.id, by="n"))
    cluster.play_stage(next(iter(cluster.state.panels.rows)))
    assert list(cluster.state.failures.rows) == ([] if is_busy else ["n1"])
