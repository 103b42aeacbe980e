"""Building the sample cache in parallel."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from ringrift.engine.config import Config
from ringrift.train.data import exports
from ringrift.train.data.exports import export_missing
from ringrift.train.data.sample_cache import export_path, has_export, load_or_export
from ringrift.train.data.shards import ShardFile
from ringrift.wire.job import Weights

MakeShard = Callable[..., ShardFile]
HEX8 = Config.parse("hex8_2p")
pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")


@pytest.fixture(scope="module")
def shards(make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory) -> list[Weights]:
    directory = tmp_path_factory.mktemp("shards")
    files = [make_shard(directory, first_game=first, games=1) for first in range(5)]
    return [Weights(file.sha256, str(file.path)) for file in files]


def run_export(directory: Path, shards: list[Weights], processes: int = 2, *, stop: bool = False):
    """Run `export_missing` and return its progress reports."""
    reports: list[tuple[int, int]] = []
    export_missing(
        directory,
        HEX8,
        shards,
        processes,
        lambda done, missing: reports.append((done, missing)),
        lambda: stop,
    )
    return reports


@pytest.mark.extended
def test_parallel_export_matches_serial_export(shards: list[Weights], tmp_path: Path):
    for shard in shards:
        load_or_export(tmp_path / "one", HEX8, shard, pytest.fail)
    reports = run_export(tmp_path / "many", shards, 3)
    assert reports[-1] == (5, 5)
    files = [sorted((tmp_path / name).iterdir()) for name in ("one", "many")]
    assert [file.name for file in files[0]] == [file.name for file in files[1]]
    assert [file.read_bytes() for file in files[0]] == [file.read_bytes() for file in files[1]]
    assert run_export(tmp_path / "many", shards) == []


@pytest.mark.extended
def test_only_missing_or_unreadable_exports_are_built(shards: list[Weights], tmp_path: Path):
    for shard in shards[:4]:
        load_or_export(tmp_path, HEX8, shard, pytest.fail)
    kept, cut = (export_path(tmp_path, shard) for shard in shards[:2])
    before = kept.stat().st_mtime_ns
    cut.write_bytes(cut.read_bytes()[:-100])
    assert run_export(tmp_path, shards)[-1] == (2, 2)
    assert kept.stat().st_mtime_ns == before
    assert all(has_export(tmp_path, HEX8, shard) for shard in shards)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks the workers")
def test_workers_do_not_import_the_modules_again(shards, tmp_path, monkeypatch):
    def mark(directory, _config, shard, _note):
        (directory / shard.sha256).touch()
        raise OSError

    monkeypatch.setattr(exports, "open_export", mark)
    run_export(tmp_path, shards)
    assert {file.name for file in tmp_path.iterdir()} == {shard.sha256 for shard in shards}


def test_parallel_export_is_skipped_with_one_process_or_one_shard(
    shards: list[Weights], tmp_path: Path
):
    assert run_export(tmp_path, shards, 1) == run_export(tmp_path, shards[:1], 8) == []
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_damaged_shard_does_not_block_others(shards: list[Weights], tmp_path: Path):
    bad = Weights(shards[0].sha256, str(tmp_path / "absent.shard"))
    assert run_export(tmp_path, [bad, *shards[1:]])[-1] == (5, 5)
    assert [has_export(tmp_path, HEX8, shard) for shard in shards] == [False] + 4 * [True]


def test_stop_leaves_no_partial_files(shards: list[Weights], tmp_path: Path):
    run_export(tmp_path, shards, stop=True)
    whole = {export_path(tmp_path, shard) for shard in shards}
    assert set(tmp_path.iterdir()) <= whole


@pytest.mark.parametrize("cached", [0, 1])
def test_size_limit_stops_the_export_after_the_newest_shards(shards, tmp_path, cached):
    for shard in shards[len(shards) - cached :]:
        load_or_export(tmp_path, HEX8, shard, pytest.fail)
    export_missing(tmp_path, HEX8, shards, 2, lambda *_: None, lambda: False, max_bytes=1)
    built = {index for index, shard in enumerate(shards) if has_export(tmp_path, HEX8, shard)}
    assert built and built <= ({4} if cached else {3, 4})
