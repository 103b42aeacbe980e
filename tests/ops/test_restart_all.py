"""`ringrift restart --all` and its quorum guard, against a simulated cluster."""

import itertools
import json
from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.cli import nodes
from ringrift.cli.main import exit_on_error
from ringrift.cli.shared.output import Console
from ringrift.client import NotRunningError
from ringrift.ops.restart import RollingRestart, check_cluster
from ringrift.wire.actions import TransferLeadership
from ringrift.wire.rolling import check_restart
from tests.support import dashboard

RESTART_S, CATCH_UP_S = 3.0, 2.0


class FakeCluster:
    """A client of node `me`. Every letter is a node, and the first voter leads."""

    def __init__(self, voters: str = "abc", workers: str = "xy", me: str = "a") -> None:
        self.voters, self.me, self.leader, self.time = voters, me, voters[0], 0.0
        self.boots = dict.fromkeys(voters + workers, 1)
        self.down, self.broken, self.lagging = set(), set(), set()
        self.up_at = dict.fromkeys(self.boots, -100.0)
        self.steps: list[str] = []
        self.fewest_ready = len(voters)

    def describe(self, name: str):
        is_up = name not in self.down and self.time >= self.up_at[name]
        is_behind = name in self.lagging or self.time < self.up_at[name] + CATCH_UP_S
        return replace(
            dashboard.STATUS.nodes[0],
            id=name,
            name=name,
            version="new",
            alive=is_up or (False if name in self.down else None),
            age_s=self.time - self.up_at[name],
            boot=self.boots[name],
            readiness=("catching_up" if is_behind else "ready") if is_up else None,
        )

    def status(self):
        if not self.describe(self.me).alive:
            raise NotRunningError("The node is not running.")
        return replace(
            dashboard.STATUS,
            node_id=self.me,
            build="new",
            leader_id=self.leader,
            voter_quorum_ok=True,
            voters=tuple(self.voters),
            nodes=tuple(map(self.describe, self.boots)),
        )

    def act(self, request) -> None:
        self.status()
        if isinstance(request, TransferLeadership):
            self.leader = request.to
            self.steps.append(f">{request.to}")
            return
        self.steps.append(request.node)
        self.boots[request.node] += 1
        self.up_at[request.node] = self.time + RESTART_S
        self.down |= self.broken & {request.node}
        ready = sum(self.describe(voter).readiness == "ready" for voter in self.voters)
        self.fewest_ready = min(self.fewest_ready, ready)

    def sleep(self, seconds: float) -> None:
        self.time += seconds

    def restart_all(self, parallel: int = 1) -> RollingRestart:
        rolling = RollingRestart(self, Console(), 30, parallel, lambda: self.time, self.sleep)
        rolling.run(self.status())
        return rolling


def test_workers_restart_first_and_the_leader_last_after_a_transfer():
    cluster = FakeCluster()
    assert cluster.restart_all().restarted == list("xybca")
    assert cluster.steps == ["x", "y", "b", "c", ">c", "a"]
    assert cluster.fewest_ready == 2


def test_only_non_voters_restart_together():
    cluster = FakeCluster(workers="wxyz", me="w")
    cluster.restart_all(parallel=10)
    assert cluster.steps == list("xyzwbca")
    assert (cluster.fewest_ready, cluster.time) == (2, 4 * (RESTART_S + CATCH_UP_S))


@pytest.mark.parametrize(("broken", "steps"), [("x", "x"), ("b", "xyb")])
def test_restart_stops_at_the_first_node_that_does_not_return(broken, steps):
    cluster = FakeCluster()
    cluster.broken.add(broken)
    with pytest.raises(UserError, match=f"{broken} is not ready"):
        cluster.restart_all()
    assert cluster.steps == list(steps)


@pytest.mark.parametrize("condition", ["down", "lagging"])
def test_no_other_voter_restarts_while_one_of_three_is_unavailable(condition):
    cluster = FakeCluster()
    getattr(cluster, condition).add("c")
    with pytest.raises(UserError, match="quorum"):
        check_cluster(cluster.status())
    with pytest.raises(UserError, match="quorum"):
        cluster.restart_all()
    assert cluster.steps == ["x", "y"]


def test_unreachable_nodes_are_skipped_if_the_quorum_allows():
    cluster = FakeCluster(voters="abcde")
    cluster.down |= {"c", "x"}
    assert check_cluster(cluster.status()) == []
    rolling = cluster.restart_all()
    assert (rolling.restarted, rolling.skipped) == (list("ybdea"), ["x", "c"])
    assert cluster.fewest_ready == 3


@pytest.mark.parametrize("size", range(1, 8))
def test_guard_allows_a_restart_exactly_if_a_majority_remains(size):
    voters = "abcdefg"[:size]
    for down in itertools.product((False, True), repeat=size - 1):
        cluster = FakeCluster(voters)
        cluster.down = set(itertools.compress(voters[1:], down))
        blocker = check_restart(cluster.status(), "a")
        expected = "quorum" if any(down) else "no_fault_tolerance"
        assert (blocker and blocker.code) == (None if 2 * down.count(False) > size else expected)
        assert check_restart(cluster.status(), "x") is None


def test_small_clusters_need_confirmation_and_earlier_releases_are_refused():
    assert [w.code for w in check_cluster(FakeCluster("ab").status())] == ["quorum", "quorum"]
    assert check_cluster(FakeCluster("a", "").status()) == []
    status = FakeCluster().status()
    earlier = replace(status.nodes[-1], version="old", readiness=None)
    with pytest.raises(UserError, match="earlier release"):
        check_cluster(replace(status, nodes=(*status.nodes[:-1], earlier)))


def test_json_result_lists_skipped_nodes_and_exits_1(monkeypatch, capsys):
    cluster = FakeCluster()
    cluster.down.add("y")
    monkeypatch.setattr(nodes, "open_client", lambda _: nullcontext(cluster))
    monkeypatch.setattr(
        "ringrift.ops.restart.RollingRestart",
        lambda *arguments: RollingRestart(*arguments, lambda: cluster.time, cluster.sleep),
    )
    with pytest.raises(SystemExit, match="1"), exit_on_error():
        nodes.restart(all_nodes=True, as_json=True)
    result = json.loads(capsys.readouterr().out)
    assert result == {"restarted": list("xbca"), "skipped": ["y"], "remaining": [], "error": None}


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        (("a",), {"all_nodes": True}),
        ((), {"parallel": 2}),
        ((), {"all_nodes": True, "timeout": ""}),
    ],
)
def test_invalid_options_exit_2(arguments, options):
    with pytest.raises(SystemExit, match="2"), exit_on_error():
        nodes.restart(*arguments, **options)
