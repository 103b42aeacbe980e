"""A standalone node's data from each release opens, and upgrades to the newest format."""

import json
import re
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST, RELEASED
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import Config
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.history import History
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.settings.directory import NodePaths
from ringrift.train.data.shards import read_shard
from ringrift.train.network.weights import load_weights
from ringrift.wire.actions import SetConfigMode, SetNodeMode, ShareSettings
from tests.support.node.process import NodeProcess, games
from tests.support.released.releases import RELEASES, extract_fixture

HERE = Path(__file__).parent
ARCHIVED = list(RELEASES)[1:]
"""The first release's data is the `laptop` directory, which `test_released.py` opens."""


def extract(commit: str, directory: Path) -> dict:
    """Extract a release's `laptop` directory, and return what that release read from it."""
    extract_fixture(HERE / f"laptop-{commit}.tar.xz", directory)
    return json.loads((directory / "expected.json").read_text())


def test_every_released_format_has_fixtures() -> None:
    assert set(RELEASES.values()) == set(RELEASED)


def test_every_release_in_the_changelog_has_fixtures() -> None:
    changelog = (HERE.parents[1] / "CHANGELOG.md").read_text()
    versions = re.findall(r"^## ([\d.]+)(?: \([\d-]+\))?$", changelog, re.MULTILINE)
    row = r"^\| ([\d.]+)[^|]* \| (\w{7}) \| (\d+) \| `(.+)` \|$"
    rows = re.findall(row, (HERE / "README.md").read_text(), re.MULTILINE)
    assert {version for version, *_ in rows} == set(versions)
    assert {commit: int(number) for _, commit, number, _ in rows} == RELEASES
    for *_, data in rows:
        assert (HERE / data).exists()


@pytest.mark.extended
@pytest.mark.parametrize("commit", ARCHIVED)
def test_log_and_snapshot_have_the_released_digest(commit: str, tmp_path: Path) -> None:
    expected = extract(commit, tmp_path)
    loader = Loader(expected["cluster_id"])
    for chunk in expected["snapshot"]:
        loader.feed(bytes.fromhex(chunk))
    replayed = inspect_log(NodePaths(tmp_path / "laptop")).state
    for state in (replayed, ClusterState.from_snapshot(loader)):
        state.check()
        assert state.parameters.current.format == RELEASES[commit]
        assert state.digest() == expected["digest"]


@pytest.mark.extended
@pytest.mark.parametrize("commit", ARCHIVED)
def test_games_weights_and_history_load(commit: str, tmp_path: Path) -> None:
    expected = extract(commit, tmp_path)
    paths = NodePaths(tmp_path / "laptop")
    state = inspect_log(paths).state
    blobs = BlobStore(paths.blobs)
    shard = state.shards.rows[expected["shard"]].facts
    assert len(read_shard(blobs.path(shard.sha256), shard.sha256)[1]) == shard.games
    model = state.models.rows[expected["model"]]
    load_weights(blobs.path(model.sha256), Config.parse(model.config), model.sha256)
    with closing(History(paths.history)) as history:
        assert history.recent(1_000, None)
        assert sum(count for _, _, count in history.list_games_since(0)) == expected["games"]


@pytest.mark.extended
@pytest.mark.parametrize("commit", ARCHIVED)
def test_node_upgrades_released_data(commit: str, tmp_path: Path) -> None:
    expected = extract(commit, tmp_path)
    # A short path, because it contains a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        shutil.move(tmp_path / "laptop", site.data)
        with site.client, site.running("ringrift.node"):
            ready = site.until(
                lambda status: status.readiness == "ready" and status.active_format == NEWEST
            )
            # The fixtures omit the models of the other configurations, whose jobs would fail.
            for name in {config.name for config in ready.configs} - {"square8_2p"}:
                site.act(SetConfigMode(name, "paused"))
            site.act(ShareSettings((("pipeline.configs", '["square8_2p"]'),)))
            site.act(SetNodeMode(ready.node_id, "active"))
            site.until(lambda status: games(status) > games(ready))
        state = inspect_log(NodePaths(site.data)).state
    state.check()
    assert set(expected["models"]) <= set(state.models.rows)
    assert expected["shard"] in state.shards.rows


@pytest.mark.extended
@pytest.mark.compatibility
def test_node_does_no_work_while_an_old_format_is_held(tmp_path: Path) -> None:
    extract("136a40a", tmp_path)
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        shutil.move(tmp_path / "laptop", site.data)
        paths = NodePaths(site.data)
        paths.format_hold.touch()
        before = inspect_log(paths).state
        with site.client, site.running("ringrift.node"):
            held = site.until(
                lambda status: any(it.kind == "format_too_old" for it in status.problems)
            )
            assert (held.readiness, held.active_format) == ("starting", RELEASES["136a40a"])
            assert dict(site.read_state().work.rows) == dict(before.work.rows)
            paths.format_hold.unlink()
            site.until(
                lambda status: status.readiness == "ready" and status.active_format == NEWEST
            )
