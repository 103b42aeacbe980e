"""`work list`, `work show`, `health`, `circuits` and `audit`, and the IDs that commands accept."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from ringrift.client import node_socket_path
from ringrift.wire.details import (
    AttemptView,
    NodeDetailView,
    PlacementView,
    WorkDetailView,
    WorkListView,
)
from ringrift.wire.views import WaitReasonView
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.dashboard import change
from tests.support.fake_node import FakeNode, fake_node

REASON = WaitReasonView(code="no_slot", text="no free slot", detail="all 4 slots are in use")
PENDING = change(dashboard.WORK[2], id=900, waiting=REASON)


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        server.status = dashboard.CLUSTER
        yield server


def serve(node: FakeNode, path: str, view: object) -> None:
    node.raw[path] = 200, msgspec.json.encode(view)


def test_work_list_shows_progress_and_waiting_reasons(node: FakeNode, data: Path) -> None:
    serve(node, "/work", WorkListView(at=0, items=(dashboard.WORK[0], PENDING)))
    _, running, pending = ringrift("work", "list", "--data", data).stdout.splitlines()
    assert "40 of 64 games" in running
    assert pending.startswith("#900") and "no free slot" in pending


def test_work_show_explains_a_pending_item(node: FakeNode, data: Path) -> None:
    busy = [PlacementView(f"n{n}", {}, "slots are in use", "later") for n in range(199)]
    detail = WorkDetailView(
        at=0,
        item=PENDING,
        placement=(*busy, PlacementView("n-22c4", {}, "drained", "never")),
        attempts=(AttemptView("n-22c4", 1e9, 5.0, "failed", "out of memory"),),
        parameters={"games": "64"},
    )
    serve(node, "/work/900", detail)
    page = ringrift("work", "show", "#900", "--data", data).stdout
    for fact in (REASON.detail, "and 196 more", "bellows", "drained", "out of memory"):
        assert fact in page
    assert f"ringrift logs --job 900 --data {data}" in page
    as_json = ringrift("work", "show", "900", "--json", "--data", data).stdout
    assert msgspec.json.decode(as_json, type=WorkDetailView) == detail


def test_circuits_lists_another_node_or_reports_why_it_cannot(node: FakeNode, data: Path) -> None:
    detail = NodeDetailView(at=0, node=dashboard.NODE, work=(), circuits=dashboard.CIRCUITS[:1])
    serve(node, "/nodes/n-22c4", detail)
    assert len(json.loads(ringrift("circuits", "bellows", "--json", "--data", data).stdout)) == 1
    serve(node, "/nodes/n-22c4", change(detail, circuits=None, error="it is unreachable"))
    done = ringrift("circuits", "bellows", "--data", data)
    assert (done.returncode, done.stdout) == (1, "") and "unreachable" in done.stderr


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    ["drain --detach", "restart", "circuits reset", "operator revoke", "operator raft add-voter"],
)
def test_display_name_selects_one_of_two_namesakes(
    node: FakeNode, data: Path, command: str
) -> None:
    done = ringrift(*command.split(), "anvil-b7d2", "--data", data)
    assert done.returncode == 0, done.stderr
    assert "n-b7d2" in msgspec.structs.astuple(node.actions[0])


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("training", 0),
        ("training:hex8_2p", 0),
        ("backup", 0),
        ("fetch from n-22c4", 0),
        ("link to n-22c4", 0),
        ("training:hex9_2p", 2),
    ],
)
def test_circuits_reset_checks_the_name(node: FakeNode, data: Path, name: str, code: int) -> None:
    assert ringrift("circuits", "reset", "--only", name, "--data", data).returncode == code
    assert [action.circuit for action in node.actions] == ([] if code else [name])


@pytest.mark.parametrize(("command", "mode"), [("pause", "paused"), ("resume", "active")])
def test_pause_and_resume_default_to_every_configuration(node, data, command, mode) -> None:
    assert ringrift(command, "--data", data).returncode == 0
    expected = [(config.name, mode) for config in node.status.configs]
    assert [(action.config, action.mode) for action in node.actions] == expected != []


@pytest.mark.parametrize("mode", ["active", "paused"])
def test_work_for_a_paused_configuration_is_queued_with_a_warning(node, data, mode) -> None:
    config = change(node.status.configs[0], mode=mode)
    node.status = change(node.status, configs=(config,))
    result = ringrift("work", "add", config.name, "--data", data)
    assert (len(node.actions), "ringrift resume" in result.stderr) == (1, mode == "paused")


@pytest.mark.parametrize(
    ("level", "options", "explained"),
    [("HEALTHY", [], False), ("HEALTHY", ["--explain"], True), ("WARNING", [], True)],
)
def test_health_explains_a_low_score_without_problems(node, data, level, options, explained):
    health = change(dashboard.HEALTH, level=level)
    node.status = change(node.status, health=health, problems=())
    output = ringrift("health", *options, "--data", data).stdout
    assert (health.parts[-1].reason in output) == explained
