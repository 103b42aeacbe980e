"""The cluster view from a voter that runs no jobs and from nodes behind NAT, as real processes."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest

from ringrift.client import Client, RefusedError, Remote
from ringrift.wire.actions import CreateToken, SetNodeMode
from ringrift.wire.details import AccessView
from ringrift.wire.views import NodeView, StatusView
from tests.support.node.process import NodeProcess, wait_for_all
from tests.support.node.process_cluster import SETTINGS, ringrift

pytestmark = pytest.mark.extended

BEHIND_NAT = SETTINGS + "inbound = false\n"
PROFILES = {
    "voter": SETTINGS.replace("slots = 2", "kinds = []"),
    "watcher": BEHIND_NAT.replace("slots = 2", "kinds = []"),
    "worker": BEHIND_NAT.replace("slots = 2", "slots = 1").replace(
        "'good', '2'", "'crash training', '0.5'"
    ),
}


@dataclass
class Cluster:
    directory: Path
    sites: dict[str, NodeProcess]

    def join(self, name: str, role: str, data: Path, profile: Path) -> None:
        token = self.sites["voter"].act(CreateToken(role=role, lifetime_s=600)).token
        assert token is not None
        ringrift("join", token, "--name", name, "--data", data, "--profile", profile)

    def agree_on(self, extract: Callable[[StatusView], object]) -> object:
        """Poll until `extract` returns the same true value on every node."""

        def is_agreed(statuses: list[StatusView]) -> bool:
            first, *others = map(extract, statuses)
            return bool(first) and all(value == first for value in others)

        return extract(wait_for_all(self.sites.values(), is_agreed)[0])


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        subject = Cluster(Path(directory), {})
        for name, profile in PROFILES.items():
            (subject.directory / name).mkdir()
            site = subject.sites[name] = NodeProcess(subject.directory / name)
            stack.callback(site.client.close)
            site.profile.write_text(profile.replace("games_per_item = 32", "games_per_item = 512"))
            if name == "voter":
                where = ("--data", site.data, "--profile", site.profile)
                root = subject.directory / "root.pem"
                ringrift("init", *where, "--name", name, "--timing", "local", "--root", root)
            else:
                subject.join(name, "node", site.data, site.profile)
            stack.enter_context(site.running("ringrift.node"))
            site.until(lambda status: status.leader_id is not None)
        yield subject


def find_worker(status: StatusView) -> NodeView | None:
    return next((node for node in status.nodes if node.name == "worker"), None)


def test_nodes_agree_on_progress_and_speed(cluster: Cluster) -> None:
    def extract(status: StatusView) -> object:
        assert all(stage.state != "blocked" or "break" in stage.reason for stage in status.stages)
        progress = [
            (item.id, item.claim, item.progress.unit, item.progress.total, item.progress.rate)
            for item in status.work
            if item.progress is not None and item.kind == "selfplay"
        ]
        worker = find_worker(status)
        rate = worker and worker.games_per_s  # It is known after 30 seconds of shards.
        return progress and rate and (rate, status.games_per_s, progress)

    node_rate, cluster_rate, [(*_, job_rate)] = cluster.agree_on(extract)
    # The stored rate also covers the time between jobs.
    assert 0 < node_rate == cluster_rate <= 1.25 * job_rate
    # The count changes too quickly to be equal everywhere, but it must be recent.
    for site in cluster.sites.values():
        site.until(
            lambda status: any(
                item.progress is not None and item.progress.done > 0 and item.progress.age_s < 3
                for item in status.work
            )
        )


def test_nodes_agree_on_circuit_breakers_and_attempts(cluster: Cluster) -> None:
    def extract(status: StatusView) -> object:
        worker = find_worker(status)
        circuits = () if worker is None else worker.circuits or ()
        return [(each.name, each.failures, each.reason) for each in circuits]

    [(name, _, reason)] = cluster.agree_on(extract)
    assert name == "training" and reason
    for site in cluster.sites.values():
        item = min((it for it in site.client.work() if it.kind == "training"), key=lambda it: it.id)
        detail = site.client.work_item(item.id)
        attempt = detail.attempts[0]
        assert attempt.node == item.last_node and attempt.node.startswith("worker-")
        assert (attempt.outcome, attempt.reason) == ("failed", reason)
        assert int(detail.parameters["shards"]) > 0


def test_node_behind_nat_reads_details_of_another(cluster: Cluster) -> None:
    detail = cluster.sites["watcher"].client.node("worker")
    assert detail.error == "" and detail.node.inbound is False and detail.node.rtt_ms is None
    assert detail.loops and "worker" in {loop.name for loop in detail.loops}
    assert [peer.node.partition("-")[0] for peer in detail.peers or ()] == ["voter"]
    assert detail.settings and detail.settings["worker.slots"] == "1"
    assert detail.settings["worker.command"] == "(set)"
    view = cluster.sites["voter"].client.node(detail.node.id).node
    assert view.rtt_ms is not None and view.disk_bytes and view.loop_count == len(detail.loops)
    assert abs(view.clock_offset_s) < 5 and view.certificate_expires_s > 86_400


def test_nodes_agree_on_wait_reasons(cluster: Cluster) -> None:
    def list_reasons(status: StatusView, code: str) -> object:
        waiting = {item.id: item.waiting for item in status.work if item.waiting is not None}
        return any(reason.code == code for reason in waiting.values()) and waiting

    cluster.agree_on(lambda status: list_reasons(status, "no_slot"))
    cluster.sites["watcher"].act(SetNodeMode(node="worker", mode="draining"))
    waiting = cluster.agree_on(lambda status: list_reasons(status, "drained"))
    placement = cluster.sites["voter"].client.work_item(next(iter(waiting))).placement
    assert [each.checks["active"] for each in placement] == ["fail", "skipped", "skipped"]


def test_routes_report_and_enforce_permissions(cluster: Cluster) -> None:
    voter = cluster.sites["voter"]
    assert voter.client.access() == AccessView("local", actions=True, logs=True)
    with httpx.Client(base_url=f"http://127.0.0.1:{8770 + voter.offset}") as loopback:
        anonymous = {"role": "anonymous", "actions": False, "logs": False}
        assert loopback.get("/access").json() == anonymous
        assert loopback.get("/work").json()["items"]
        statuses = {"/work/x": 400, "/work/999999": 404, "/nodes/absent": 404, "/logs": 404}
        assert {path: loopback.get(path).status_code for path in statuses} == statuses
        assert "/work/{id}" in loopback.get("/absent").json()["error"]
    credentials = {"node": cluster.sites["watcher"].data}
    for role in ("viewer", "operator"):
        credentials[role] = cluster.directory / role
        cluster.join(role, role, credentials[role], voter.profile)
    for role, data in credentials.items():
        with Client(Remote(f"https://127.0.0.1:{8775 + voter.offset}", data)) as client:
            allowed = role == "operator"
            assert client.access() == AccessView(role, actions=allowed, logs=allowed)
            assert client.work() and client.node("worker").error == ""
            if not allowed:
                with pytest.raises(RefusedError, match="requires the operator role") as caught:
                    client.logs()
                assert caught.value.status == 403
