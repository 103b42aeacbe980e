"""Exporting through a real node that is behind NAT and lacks the files."""

import json
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from ringrift.registry.sources import read_stopped_node
from ringrift.train.base.model_export import inspect_model_file
from ringrift.wire.files import ShardQuery
from tests.node.test_remote_process import get_peer_url, join, run_rejected
from tests.support.cli import ringrift as run_cli
from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import SETTINGS, ringrift
from tests.support.registry import CHAMPION, blob_path, stopped_node

pytestmark = pytest.mark.extended

IDLE_SETTINGS = SETTINGS.replace("[worker]", "[worker]\nkinds = []")


def make_node(directory: Path, settings: str, stack: ExitStack) -> NodeProcess:
    directory.mkdir()
    node = NodeProcess(directory)
    node.profile.write_text(settings)
    stack.callback(node.client.close)
    return node


def test_export_through_a_node_that_lacks_the_file(tmp_path: Path) -> None:
    with stopped_node() as source:
        shard = read_stopped_node(source).list_shards(ShardQuery()).shards[0].sha256
    with tempfile.TemporaryDirectory(prefix="rr-") as name, ExitStack() as stack:
        directory = Path(name)
        voter = make_node(directory / "voter", IDLE_SETTINGS, stack)
        worker = make_node(directory / "worker", IDLE_SETTINGS + "inbound = false\n", stack)
        on_voter = ("--data", voter.data, "--profile", voter.profile)
        ringrift(
            "init", *on_voter, "--name", "v", "--timing", "local", "--root", directory / "root"
        )
        stack.enter_context(voter.running("ringrift.node"))
        voter.until(lambda status: status.leader_id == status.node_id)
        join(voter, "node", worker.data, "worker", worker.profile)
        for role in ("operator", "viewer"):
            join(voter, role, directory / role, role, voter.profile)
        ringrift("import", blob_path(CHAMPION), blob_path(shard), *on_voter)
        ringrift("promote", "hex8_2p", CHAMPION[:8], *on_voter)
        model, games = tmp_path / "model.safetensors", tmp_path / "games.jsonl"

        with worker.running("ringrift.node"):
            model_list = worker.data / "models.json"
            worker.until(lambda _: model_list.exists() and '"champion"' in model_list.read_text())
            # The served list is rebuilt separately, and may be one refresh behind the saved one.
            listing = ("models", "list", "--data", worker.data)
            worker.until(lambda _: "champion" in ringrift(*listing))
            assert not any(blob_path(each, worker.data).exists() for each in (CHAMPION, shard))
            ringrift("models", "export", "champion", model, "--data", worker.data)
            ringrift("games", "export", games, "--newest", "2", "--data", worker.data)
        assert inspect_model_file(model).sha256 == CHAMPION
        assert len(games.read_text().splitlines()) == 2

        # The non-voter is now stopped, and has kept the file that it fetched.
        ringrift("models", "export", "champion", model, "--force", "--data", worker.data)

        remote = ("--url", get_peer_url(voter), "--data")
        ringrift("models", "export", "1", model, "--force", *remote, directory / "operator")
        listed = ringrift("games", "list", "--json", *remote, directory / "viewer")
        assert [each["sha256"] for each in json.loads(listed)["shards"]] == [shard]
        denied = ("models", "export", "1", tmp_path / "denied")
        assert "operator role" in run_rejected(*denied, *remote, directory / "viewer")
        loopback = f"http://127.0.0.1:{8770 + voter.offset}"
        assert "Unix socket" in run_rejected(*denied, "--url", loopback)
        assert set(tmp_path.iterdir()) == {model, games}

        reimported = run_cli("import", model, *on_voter)
        assert "already" in reimported.stdout + reimported.stderr
        assert len(voter.client.recent_events(names=["MODEL_IMPORTED"])) == 1
