"""Curves for TensorBoard."""

import shutil
from pathlib import Path

import pytest
from tensorboard.backend.event_processing.event_file_loader import EventFileLoader
from tensorboard.util import tensor_util

from ringrift.base.errors import UserError
from ringrift.ops.curves.event_files import RunWriter
from ringrift.ops.curves.series import Point, build_series
from ringrift.ops.curves.workflow import find_runs
from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.legacy.conversion import convert_legacy_run
from ringrift.wire.files import ShardView
from tests.support.cli import ringrift
from tests.support.paths import ROOT


def read_events(directory: Path) -> list[tuple[str, int, float]]:
    return [
        (value.tag, event.step, float(tensor_util.make_ndarray(value.tensor)))
        for path in sorted(directory.iterdir())
        for event in EventFileLoader(str(path)).Load()
        for value in event.summary.value
    ]


def make_shard(at: float, imported_from: str | None = None) -> ShardView:
    victories = {"elimination": 75, "territory": 25}
    return ShardView(
        "", 1, "hex8_2p", "", 100, 5000, None, "", imported_from, at, (2, 8), victories
    )


def test_game_statistics_count_retired_games_in_their_steps_and_skip_imports() -> None:
    shards = [
        make_shard(0),
        make_shard(60),
        make_shard(70, "old"),
        make_shard(120),
        make_shard(180),
    ]
    series = build_series([], shards, 1500)
    assert series["games/seat_2_wins"] == [Point(1200, 60, 0.8), Point(1500, 180, 0.8)]
    assert series["games/won_by_territory"][0].value == 0.25
    assert series["speed/games_per_hour"] == [Point(1500, 180, 6000)]


def test_writer_repeats_only_the_points_from_the_first_change(tmp_path: Path) -> None:
    writer = RunWriter(tmp_path)
    writer.write({"elo": [Point(1, 1, 10), Point(2, 2, 20)]})
    writer.write({"elo": [Point(1, 1, 10), Point(2, 2, 25), Point(3, 3, 30)]})
    writer.close()
    assert [event[1:] for event in read_events(tmp_path)] == [(1, 10), (2, 20), (2, 25), (3, 30)]


def test_runs_with_the_same_name_stay_apart(tmp_path: Path) -> None:
    for name in ("a/control/seed-1", "b/control/seed-1"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "identity.json").touch()
    assert list(find_runs([tmp_path / "a", tmp_path / "b"])) == [
        "a/control/seed-1",
        "b/control/seed-1",
    ]
    (tmp_path / "c").mkdir()
    with pytest.raises(UserError, match="holds no run"):
        find_runs([tmp_path / "a", tmp_path / "c"])


@pytest.mark.extended
@pytest.mark.compatibility
def test_stopped_run_with_a_long_path_has_its_losses(tmp_path: Path) -> None:
    run = shutil.copytree(ROOT / "tests/released/learn", tmp_path / ("x" * 100) / "run")
    convert_legacy_run(RunDirectory(run))
    done = ringrift("curves", run, "--out", tmp_path / "logs")
    assert done.returncode == 0, done.stderr
    tags = [tag for tag, _, _ in read_events(tmp_path / "logs" / "run")]
    assert tags.count("hex8_2p loss/policy_training") == 3
