"""The lease checker detects claims that expire early."""

import pytest

from ringrift.cluster.state import commands as c
from ringrift.sim.checkers.raft import LeaseChecker
from tests.support.cluster.state.cluster import CONFIG, SELFPLAY
from tests.support.sim.checkers import Cluster, expect_violation

pytestmark = pytest.mark.usefixtures("newest_format")

CLAIM = (4, 5)
LEASE_S = 4.0


def make_cluster_with_claim(at: float) -> Cluster:
    """Return a cluster led by node a since time 0, in which entry 5 claims item 4 at `at`."""
    cluster = Cluster.bootstrap()
    cluster.monitor.on_elected("a", 1)
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=50, max_attempts=3, timeout_s=60)
    cluster.apply(add, 1, 3)
    cluster.clock.at = at
    cluster.apply(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1), 1, 4)
    return cluster


def test_lease_starts_when_claim_is_granted() -> None:
    cluster = make_cluster_with_claim(3.0)
    cluster.clock.at = 6.9
    with expect_violation("claims do not expire early", "a"):
        cluster.monitor.on_claim_expiry("a", CLAIM, LEASE_S)
    cluster.clock.at = 7.0
    cluster.monitor.on_claim_expiry("a", CLAIM, LEASE_S)


def test_renewal_restarts_lease() -> None:
    cluster = make_cluster_with_claim(0.0)
    cluster.clock.at = 3.0
    cluster.monitor.on_renew("a", (CLAIM,))
    cluster.clock.at = 6.9
    with expect_violation("claims do not expire early", "a"):
        cluster.monitor.on_claim_expiry("a", CLAIM, LEASE_S)


def test_duplicate_claim_does_not_renew_lease() -> None:
    cluster = make_cluster_with_claim(0.0)
    cluster.clock.at = 3.0
    cluster.apply(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1), 1, 4)
    cluster.clock.at = 4.0
    cluster.monitor.on_claim_expiry("a", CLAIM, LEASE_S)


def test_election_restarts_all_leases() -> None:
    cluster = make_cluster_with_claim(0.0)
    cluster.clock.at = 3.0
    cluster.catch_up("b")
    cluster.monitor.on_elected("b", 2)
    cluster.clock.at = 6.9
    with expect_violation("claims do not expire early", "b"):
        cluster.monitor.on_claim_expiry("b", CLAIM, LEASE_S)
    cluster.clock.at = 7.0
    cluster.monitor.on_claim_expiry("b", CLAIM, LEASE_S)


def test_reelection_discards_earlier_renewals() -> None:
    leases = LeaseChecker(lambda: 0.0)
    leases.on_elected("a", 0.0)
    leases.on_renew("a", (CLAIM,), 1.0)
    leases.on_elected("a", 10.0)
    with expect_violation("claims do not expire early", "a"):
        leases.on_claim_expiry("a", CLAIM, LEASE_S, 13.9)
    leases.on_claim_expiry("a", CLAIM, LEASE_S, 14.0)
