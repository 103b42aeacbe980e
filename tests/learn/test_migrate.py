"""Migration deletes only the files of a legacy run."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from ringrift.learn.journal import Journal
from ringrift.learn.migrate import migrate_legacy_run
from ringrift.learn.start import build_run_settings, create_or_resume_run
from tests.support.paths import ROOT, create_files


def migrate(run: Path) -> None:
    with closing(Journal(run / "journal", lambda _: None)) as journal:
        progress = create_or_resume_run(journal, build_run_settings("hex8_2p", 0, None))
        migrate_legacy_run(run, progress, pytest.fail, 1_000_000, lambda digits: "1" * digits)


def test_other_files_survive_a_migration_and_later_starts(tmp_path: Path) -> None:
    run = shutil.copytree(ROOT / "tests/released/learn", tmp_path / "learn")
    files = create_files(run, f"shards/{'0' * 64}.shard models/mine.state")
    migrate(run)
    assert [*run.glob("shards/*"), *run.glob("models/*.state")] == files
    files += create_files(run, "work/exports/games.jsonl")
    migrate(run)
    assert all(path.exists() for path in files)
