"""Every non-interactive command has `--json`, and then prints only JSON to standard output."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from cyclopts import App

from ringrift.cli.main import build_parser
from ringrift.client import node_socket_path
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.fake_node import FakeNode, fake_node

WITHOUT_JSON = {"up", "node", "play", "completion", "fleet watch"}
"""Commands that run until they are stopped, are interactive, or print a shell script."""


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        server.status = dashboard.change(dashboard.CLUSTER, supported_format=11)
        yield server


def list_commands_without_json(app: App, path: tuple[str, ...] = ()) -> Iterator[str]:
    if app.default_command is not None:
        arguments = app.assemble_argument_collection()
        if not any("--json" in argument.names for argument in arguments):
            yield " ".join(path)
    for name in app:
        if not name.startswith("-"):
            yield from list_commands_without_json(app[name], (*path, name))


@pytest.mark.extended
def test_every_non_interactive_command_has_json() -> None:
    assert set(list_commands_without_json(build_parser())) == WITHOUT_JSON


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    [
        "config set pipeline.batch_size=8",
        "config undo pipeline.batch_size",
        "config unset pipeline.batch_size",
        "feedback on velocity",
        "feedback off velocity",
        "work add hex8_2p",
        "pause hex8_2p",
        "resume hex8_2p",
        "promote hex8_2p ab12",
        "rollback hex8_2p",
        "drain bellows --detach",
        "undrain bellows",
        "restart bellows",
        "token create",
        "token revoke ab12",
        "games drop --node bellows",
        "games undrop --node bellows",
        "operator raft transfer",
        "operator raft add-voter bellows",
        "operator raft remove-peer bellows",
        "operator role bellows node",
        "operator revoke bellows",
        "operator timing wan",
    ],
)
def test_action_prints_only_its_reply(node: FakeNode, data: Path, command: str) -> None:
    done = ringrift(*command.split(), "--json", "--data", data)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["index"] == 1874
    assert len(node.actions) == 1


@pytest.mark.parametrize(
    ("command", "count"),
    [("work cancel 1 #2", 2), ("work retry 1", 1), ("circuits reset --all", 4)],
)
def test_bulk_action_prints_a_list(node: FakeNode, data: Path, command: str, count: int) -> None:
    done = ringrift(*command.split(), "--json", "--data", data)
    assert len(json.loads(done.stdout)) == len(node.actions) == count


def test_failed_bulk_action_lists_the_applied_actions(node: FakeNode, data: Path) -> None:
    respond = node.respond
    node.respond = lambda *request: (409, {"error": "No."}) if node.actions else respond(*request)
    done = ringrift("work", "cancel", "1", "2", "3", "--json", "--data", data)
    assert (done.returncode, len(json.loads(done.stdout))) == (1, 1)


def test_offline_commands_print_messages_to_stderr(data: Path) -> None:
    options = ("--json", "--data", data / "node")
    created = ringrift("init", "--root", data / "root.pem", *options)
    assert "Next:" in created.stderr
    assert len(json.loads(created.stdout)["cluster"]) == 32
    signer = ringrift("operator", "authority", "--root", data / "root.pem", *options)
    assert json.loads(signer.stdout)["authorized"] is False
    failed = ringrift("init", "--root", data / "root.pem", *options)
    assert (failed.returncode, failed.stdout) == (2, "")
    profile = data / "own.toml"
    assert json.loads(ringrift("profile", "new", profile, "--json").stdout)["extends"] == "cpu"
    assert json.loads(ringrift("profile", "check", profile, "--json").stdout)["valid"]
