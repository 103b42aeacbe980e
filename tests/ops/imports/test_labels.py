"""`games drop --import` accepts the directory that `import` was given."""

import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.client import node_socket_path
from ringrift.ops.imports.labels import label_directory
from ringrift.wire.views import ErrorView
from tests.support.cli import ringrift
from tests.support.fake_node import fake_node


@pytest.mark.extended
@pytest.mark.parametrize(
    ("given", "labeled", "expected"),
    [
        ("old/", None, "directory"),
        ("old", None, "directory"),
        ("./old/../old", None, "directory"),
        ("old", "in use", "old"),
        ("old", "dropped", "old"),
        ("old/games.jsonl", None, "old/games.jsonl"),
    ],
)
def test_directory_selects_its_import_unless_it_is_a_label(
    tmp_path, monkeypatch, given, labeled, expected
):
    monkeypatch.chdir(tmp_path)
    Path("old").mkdir()
    Path("old/games.jsonl").touch()
    with tempfile.TemporaryDirectory() as data, fake_node(node_socket_path(Path(data))) as node:
        node.status = replace(node.status, supported_format=15)
        record = node.respond

        def respond(method, target, body):
            reply = record(method, target, body)
            probe = node.actions[-1] if method == "POST" and node.actions[-1].dry_run else None
            if probe and labeled != ("dropped" if probe.undo else "in use"):
                return 404, ErrorView(error="No games match")
            return reply

        node.respond = respond
        assert ringrift("games", "drop", "--import", given, "--data", data).returncode == 0
    [dropped] = [action.source for action in node.actions if not action.dry_run]
    assert dropped == (label_directory(tmp_path / "old") if expected == "directory" else expected)
