"""A run of an earlier release keeps its settings, and loses only the files that it replaces."""

import shutil
from pathlib import Path

from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.legacy.conversion import convert_legacy_run
from ringrift.ops.learn.prepare import prepare_run
from tests.support.learn import make_request
from tests.support.paths import ROOT, create_files


def copy_run(tmp_path: Path) -> Path:
    return shutil.copytree(ROOT / "tests/released/learn", tmp_path / "learn")


def test_other_files_survive_a_migration_and_a_repeated_one(tmp_path: Path) -> None:
    run = copy_run(tmp_path)
    files = create_files(run, f"shards/{'0' * 64}.shard models/mine.state")
    convert_legacy_run(RunDirectory(run))
    assert [*run.glob("shards/*"), *run.glob("models/*.state")] == files
    files += create_files(run, "work/exports/games.jsonl")
    convert_legacy_run(RunDirectory(run))
    assert all(path.exists() for path in files)


def test_run_resumes_with_the_settings_and_time_in_its_journal(tmp_path: Path) -> None:
    record, settings = prepare_run(RunDirectory(copy_run(tmp_path)), make_request(seed=0))
    assert round(record.elapsed_s) == 134
    assert settings.pipeline.parallel_games == 8
