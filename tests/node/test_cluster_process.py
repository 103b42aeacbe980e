"""A three-node cluster over mutual TLS, with real node processes and fake jobs."""

import os
import signal

import pytest

from ringrift.wire.actions import ChangeRole, SetNodeMode, TransferLeadership
from ringrift.wire.views import StatusView
from tests.support.node.process import games
from tests.support.node.process_cluster import (
    NAMES,
    cluster,
    find_leader,
    is_converged,
)

pytestmark = pytest.mark.extended


def test_cluster_survives_leader_crash_drain_and_log_corruption() -> None:
    with cluster() as nodes:
        nodes.found()
        statuses = nodes.until(is_converged)
        assert {status.nodes[0].name for status in statuses.values()} == {"first"}

        # Every node runs jobs, and training uses games from other nodes.
        nodes.until(lambda t: {node.items > 0 for node in t["first"].nodes} == {True})
        nodes.until(lambda t: all(s.configs[0].champion is not None for s in t.values()))
        # Every node knows its peers' status.
        nodes.until(lambda t: all(n.slots == 2 and n.alive for s in t.values() for n in s.nodes))

        # Killing the leader causes an election. It restarts, and no registered game is lost.
        before = nodes.until(is_converged)
        leader = find_leader(before)
        os.kill(before[leader].pid, signal.SIGKILL)
        after = nodes.until(
            lambda t: (
                is_converged(t)
                and t[leader].pid != before[leader].pid
                and games(t[leader]) > games(before[leader])
            )
        )
        assert after[leader].term > before[leader].term

        # Any node accepts leadership transfers and drain requests.
        follower = next(name for name in NAMES if name != find_leader(after))
        transfer = TransferLeadership(to=after[follower].node_id)
        nodes.until(
            lambda _: nodes.sites[follower].act(transfer).text == f"{follower} is now the leader"
        )
        moved = nodes.until(is_converged)
        other = next(name for name in NAMES if name != follower)
        nodes.sites[other].act(SetNodeMode(node=follower, mode="draining"))
        nodes.until(lambda t: t[follower].nodes != () and _get_mode(t, follower) == "drained")
        nodes.sites[follower].act(SetNodeMode(node=follower, mode="active"))
        nodes.until(lambda t: games(t[other]) > games(moved[other]))
        healed = nodes.until(lambda t: is_converged(t) and _list_unhealthy_loops(t) == [])

        # A voter with a corrupt log works as an observer until it is demoted and promoted again.
        third = next(name for name in NAMES if name not in (find_leader(healed), other))
        segment = min((nodes.sites[third].data / "log").glob("*.log"))
        damaged = bytearray(segment.read_bytes())
        damaged[len(damaged) // 2] ^= 1
        segment.write_bytes(damaged)
        os.kill(healed[third].pid, signal.SIGKILL)
        degraded = nodes.until(
            lambda t: (
                [at for at, loop, _ in _list_unhealthy_loops(t) if loop == "standing"] == [third]
            )
        )
        assert "not voting" in next(
            reason for _, loop, reason in _list_unhealthy_loops(degraded) if loop == "standing"
        )
        nodes.until(lambda t: games(t[third]) > games(degraded[third]))
        member = healed[third].node_id
        nodes.sites[other].act(ChangeRole(member=member, role="node"))
        nodes.until(
            lambda t: all(len(s.voters) == 2 for s in t.values()) and _list_unhealthy_loops(t) == []
        )
        nodes.sites[other].act(ChangeRole(member=member, role="voter"))
        nodes.until(lambda t: is_converged(t) and _list_unhealthy_loops(t) == [])


def _list_unhealthy_loops(statuses: dict[str, StatusView]) -> list[tuple[str, str, str]]:
    return [
        (name, loop.name, loop.reason)
        for name, status in statuses.items()
        for loop in status.loops
        if loop.healthy is False
    ]


def _get_mode(statuses: dict[str, StatusView], name: str) -> str:
    return next(node.mode for node in statuses[name].nodes if node.name == name)
