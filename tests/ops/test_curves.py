"""Curves for TensorBoard."""

import shutil
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from tensorboard.backend.event_processing.event_file_loader import EventFileLoader
from tensorboard.util import tensor_util

from ringrift.base.errors import UserError
from ringrift.ops.curves import workflow
from ringrift.ops.curves.event_files import RunWriter
from ringrift.ops.curves.series import Point, build_series
from ringrift.ops.curves.workflow import find_runs
from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.legacy.conversion import convert_legacy_run
from ringrift.registry.errors import ModelError
from ringrift.registry.registry import ModelRegistry
from ringrift.wire.files import ShardView
from ringrift.wire.views import RatingView, TrainingView
from tests.support import dashboard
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


def make_registry(models=(), shards=(), games=None) -> nullcontext[Mock]:
    registry = Mock()
    registry.list_models.return_value.models = models
    registry.list_shards.return_value = Mock(shards=shards, cursor=None, games=games or {})
    return nullcontext(registry)


def test_each_value_has_its_own_tag_under_its_configuration_and_track(tmp_path: Path) -> None:
    job = TrainingView(1, 600, 1, 1, 2, 3, 4, 5, seconds=100)
    ratings = {"rating": RatingView(7, 1, 1), "gain": RatingView(8, 1, 1)}
    model = replace(dashboard.MODELS.models[0], training=job, games_seen=50, track="gpu", **ratings)
    shards = [replace(make_shard(at), config="square8_2p") for at in (60, 0)]
    registry = make_registry([model], shards, {"square8_2p": 900})
    workflow.write_curves(lambda: {"run": lambda: registry}, tmp_path, Mock(), follow=False)
    points = {tag: (step, value) for tag, step, value in read_events(tmp_path / "run")}
    assert points["square8_2p games/samples_per_game"] == (900, 50)
    assert {tag: it for tag, it in points.items() if not tag.startswith("square8_2p games/")} == {
        "hex8_2p loss/policy_training/gpu": (50, 2),
        "hex8_2p loss/value_training/gpu": (50, 3),
        "hex8_2p loss/policy_validation/gpu": (50, 4),
        "hex8_2p loss/value_validation/gpu": (50, 5),
        "hex8_2p speed/training_samples_per_s/gpu": (50, 6),
        "hex8_2p elo/rating/gpu": (50, 7),
        "hex8_2p elo/gain/gpu": (50, 8),
    }


@pytest.mark.extended
def test_follow_adds_new_runs_and_points_and_retries_unreadable_runs(tmp_path, monkeypatch) -> None:
    # The number of shards of each run, or None if it cannot be read.
    polls = [{"a": 2}, {"a": None, "b": 2}, {"a": None, "b": 2}, {"a": 4, "b": 2}]

    def open_registry(path: Path) -> nullcontext[Mock]:
        if (count := polls[0][path.name]) is None:
            raise ModelError("restarting")
        return make_registry(shards=[make_shard(60 * n) for n in range(count, 0, -1)])

    def sleep(seconds: float) -> None:
        del polls[0]
        if not polls:
            raise SystemExit
        create_runs()

    def create_runs() -> None:
        for name in polls[0]:
            (tmp_path / "runs" / name).mkdir(parents=True, exist_ok=True)
            (tmp_path / "runs" / name / "identity.json").touch()

    create_runs()
    monkeypatch.setattr(ModelRegistry, "for_directory", open_registry)
    monkeypatch.setattr(workflow, "time", Mock(sleep=sleep))
    done = ringrift("curves", tmp_path / "runs", "--out", tmp_path / "logs", "--follow")
    assert done.stderr.count("restarting") == 1
    for name, expected in (("a", [200, 400]), ("b", [200])):
        events = read_events(tmp_path / "logs/runs" / name)
        assert [step for tag, step, _ in events if tag.endswith("seat_1_wins")] == expected
