"""Liveness and consistency checks at the end of a run."""

import random

import msgspec
import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import SessionLost
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationOutcome
from ringrift.node.raft.ready import SnapshotMetadata
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    Ledger,
    draw_random_command,
)
from tests.support.sim.checkers import VOTERS, Cluster, expect_violation

pytestmark = pytest.mark.usefixtures("newest_format")

DRAIN = c.SetNodeMode(node="n", mode="draining", by="n")


def _start_write(cluster: Cluster) -> None:
    cluster.monitor.on_write_call(7, 1, 3, c.encode_command(DRAIN))


def _make_healed_cluster() -> Cluster:
    """Return a caught-up cluster that healed at 50 s and has no known leader yet."""
    cluster = Cluster.bootstrap()
    cluster.catch_up("b", "c")
    cluster.clock.at = 50.0
    cluster.monitor.on_heal(VOTERS)
    return cluster


def _agree_on_leader(cluster: Cluster) -> None:
    for node in VOTERS:
        cluster.monitor.progress.on_leader_change(node, 2, "b")


def _finish(cluster: Cluster) -> None:
    cluster.monitor.check_final_state(dict.fromkeys(VOTERS, cluster.state))


def test_healthy_cluster_passes_final_check() -> None:
    cluster = _make_healed_cluster()
    cluster.clock.at = 59.9
    _agree_on_leader(cluster)
    cluster.clock.at = 60.0
    _start_write(cluster)
    applied = cluster.apply(DRAIN, 1, 3)
    cluster.monitor.on_write_return(7, "a", applied.index, applied.result)
    cluster.monitor.on_read_call(8)
    cluster.monitor.on_read_return(8, "b", 4)
    cluster.catch_up("b", "c")
    _finish(cluster)


def test_voters_must_agree_on_leader_within_10_s() -> None:
    never = _make_healed_cluster()
    never.monitor.progress.on_leader_change("a", 2, "b")
    never.monitor.progress.on_leader_change("b", 2, "b")
    never.monitor.progress.on_leader_change("c", 1, "b")
    with expect_violation("a leader is elected within 10 s of recovery", "c"):
        _finish(never)
    late = _make_healed_cluster()
    late.clock.at = 60.1
    _agree_on_leader(late)
    with expect_violation("a leader is elected within 10 s of recovery"):
        _finish(late)


def test_leader_agreement_survives_healing_but_not_restart() -> None:
    cluster = Cluster()
    _agree_on_leader(cluster)
    cluster.monitor.on_heal(VOTERS)
    _finish(cluster)
    other = Cluster()
    _agree_on_leader(other)
    other.monitor.on_start("a", SnapshotMetadata(voters=VOTERS), ())
    other.monitor.on_heal(VOTERS)
    with expect_violation("a leader is elected within 10 s of recovery", "a"):
        _finish(other)


def test_removed_voter_is_not_checked() -> None:
    cluster = _make_healed_cluster()
    change = cluster.commit(c.ChangeVoters(), 0, 0, voters=("a", "b"))
    cluster.monitor.on_apply("a", change)
    cluster.monitor.on_apply("b", change)
    cluster.monitor.progress.on_leader_change("a", 1, "a")
    cluster.monitor.progress.on_leader_change("b", 1, "a")
    cluster.monitor.check_final_state({"a": cluster.state, "b": cluster.state})


def test_lagging_voter_is_detected() -> None:
    cluster = _make_healed_cluster()
    _agree_on_leader(cluster)
    cluster.apply_noops(1)
    cluster.catch_up("b")
    cluster.clock.at = 51.0
    with expect_violation("voters catch up", "c"):
        _finish(cluster)


def test_last_second_commits_need_not_reach_all_voters() -> None:
    cluster = _make_healed_cluster()
    _agree_on_leader(cluster)
    behind = cluster.copy_state()
    cluster.apply_noops(1)
    cluster.catch_up("b")
    cluster.clock.at = 50.9
    cluster.monitor.check_final_state({"a": cluster.state, "b": cluster.state, "c": behind})


def test_unfinished_operation_is_detected() -> None:
    cluster = _make_healed_cluster()
    _agree_on_leader(cluster)
    _start_write(cluster)
    with expect_violation("operations terminate"):
        _finish(cluster)


def test_rejection_completes_an_operation() -> None:
    cluster = _make_healed_cluster()
    _agree_on_leader(cluster)
    cluster.clock.at = 61.0
    _start_write(cluster)
    cluster.monitor.on_reject(7)
    _finish(cluster)


def test_divergent_final_state_is_detected() -> None:
    cluster = _make_healed_cluster()
    _agree_on_leader(cluster)
    divergent = ClusterState()
    with expect_violation("applied in order", "c"):
        cluster.monitor.check_final_state({"a": cluster.state, "b": cluster.state, "c": divergent})
    for entry in cluster.log:
        other = c.SetConfigMode(config=CONFIG, mode="paused", by="n")
        command = entry.command if entry.index < 3 else c.encode_command(other)
        divergent.apply(msgspec.structs.replace(entry, command=command))
    with expect_violation("state machines are deterministic", "c"):
        cluster.monitor.check_final_state({"a": cluster.state, "b": cluster.state, "c": divergent})


def _is_modeled(command: c.Command) -> bool:
    """Exclude removals, and partial or impossible reports, which no simulated client sends."""
    match command:
        case c.RegisterShard(shard=facts):
            return facts.games <= SELFPLAY.games_per_shard
        case c.CompleteWork(outcome=EvaluationOutcome(histogram=histogram)):
            return sum(histogram) == 20
        case _:
            return not isinstance(command, c.DropGames | c.LeaveCluster | c.RetireModels)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(5))
def test_long_valid_history_is_not_flagged(seed: int) -> None:
    ledger = Ledger.bootstrap()
    rng = random.Random(seed)
    while len(ledger.entries) < 1_500:
        if _is_modeled(command := draw_random_command(ledger, rng)):
            ledger.do(command)
    cluster = Cluster()
    for entry in ledger.entries:
        applied = cluster.apply(c.decode_command(entry.command), entry.session, entry.seq)
        if entry.session and not isinstance(applied.result, SessionLost):
            cluster.monitor.on_write_call(entry.index, entry.session, entry.seq, entry.command)
            cluster.monitor.on_write_return(entry.index, "a", applied.index, applied.result)
    half = len(cluster.history) // 2
    cluster.monitor.on_snapshot_install("b", SnapshotMetadata(half, 1, VOTERS))
    cluster.catch_up("b", "c")
    _agree_on_leader(cluster)
    cluster.monitor.on_heal(VOTERS)
    _finish(cluster)
    assert cluster.monitor.coverage.acknowledged > 500
    assert cluster.monitor.coverage.lease_expiries > 0
