"""Test the games, progress output and errors of `ringrift selfplay`."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from ringrift.cli.main import exit_on_error
from ringrift.cli.selfplay import ProgressDisplay, selfplay
from ringrift.engine.config import Config
from ringrift.train.base.process import limit_cpu_usage
from ringrift.train.data.shards import read_shard
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.job import Progress, SelfplayJob
from tests.support.replacing import ObjectPatcher

pytestmark = pytest.mark.extended

CARRY = "unfinished-hex8_2p.carry"
SMALL = {"simulations": 4, "parallel": 3, "seed": 1}


@pytest.fixture(autouse=True)
def preserve_process_priority(instead: ObjectPatcher) -> None:
    instead(limit_cpu_usage, lambda threads: None)


def expect_error(capsys: pytest.CaptureFixture[str], **options: Any) -> str:
    with pytest.raises(SystemExit) as ended, exit_on_error():
        selfplay(**options)
    output = capsys.readouterr()
    assert ended.value.code == 2
    assert output.out == ""
    *progress, message = output.err.splitlines()
    assert all(line.startswith("hex8_2p  ") for line in progress)
    return message


def test_seed_is_reproducible_and_a_second_run_adds_new_games(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("one", "other", "one"):
        selfplay(out=tmp_path / name, games=2, as_json=True, **SMALL)
    first, second, third = (json.loads(line) for line in capsys.readouterr().out.splitlines())
    assert (first["games"], first["shards"], first["unfinished"]) == (2, 1, 0)
    assert (first["source"], first["seed"]) == ("untrained", 1)
    assert first | {"seconds": 0} == second | {"seconds": 0}
    assert third["run_id"] != first["run_id"]
    [shard] = (tmp_path / "other").iterdir()
    header, games = read_shard(shard, shard.stem)
    assert (header.full_simulations, header.cheap_simulations, len(games)) == (4, 2, 2)
    both = {path.name for path in (tmp_path / "one").iterdir()}
    assert len(both) == 2 and shard.name in both


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_saves_unfinished_games_for_the_next_run(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    instead: ObjectPatcher,
    monkeypatch: pytest.MonkeyPatch,
    number: signal.Signals,
) -> None:
    lines = iter(range(10**6))

    class Interrupted(ProgressDisplay):
        def update(self, line: Any) -> None:
            super().update(line)
            if next(lines) == 0:
                os.kill(os.getpid(), number)

    before = signal.getsignal(number)
    instead(ProgressDisplay, Interrupted)
    monkeypatch.setattr("ringrift.train.base.context.PROGRESS_INTERVAL_S", 0.05)
    selfplay(out=tmp_path, games=1000, **SMALL)
    assert signal.getsignal(number) is before
    output = capsys.readouterr().out
    assert "unfinished games" in output
    assert (tmp_path / CARRY).exists()
    selfplay(out=tmp_path, games=3, **SMALL)
    assert not (tmp_path / CARRY).exists()
    assert sum(len(read_shard(path)[1]) for path in tmp_path.glob("*.shard")) >= 3


def test_opponent_option_seats_a_baseline(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    opponent_options = {"opponent": "heuristic-1", "opponent_share": 1.0}
    selfplay(out=tmp_path, games=2, **opponent_options, **SMALL)
    assert "model untrained and heuristic-1, seed 1" in capsys.readouterr().out
    [shard] = tmp_path.iterdir()
    assert all("heuristic-1" in game.models for game in read_shard(shard)[1])
    assert "'wizard'" in expect_error(capsys, out=tmp_path, games=1, opponent="wizard", **SMALL)


def test_time_limit_stops_selfplay(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    selfplay(out=tmp_path, minutes=0.0005, as_json=True, **SMALL)
    assert json.loads(capsys.readouterr().out)["unfinished"] == 3


def test_invalid_options_are_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    out = tmp_path / "out"
    assert "either --games N or --minutes M." in expect_error(capsys, out=out)
    assert "either --games N or --minutes M." in expect_error(capsys, out=out, games=1, minutes=1.0)
    assert "--games: expected `int` >= 1" in expect_error(capsys, out=out, games=0)
    assert "--minutes must be" in expect_error(capsys, out=out, minutes=0.0)
    assert "--simulations" in expect_error(capsys, out=out, games=1, simulations=1)
    assert "--parallel" in expect_error(capsys, out=out, games=1, parallel=0)
    assert "'hex9'" in expect_error(capsys, out=out, games=1, config="hex9")
    assert "cannot be read" in expect_error(capsys, out=out, games=1, model=tmp_path / "absent")
    assert not out.exists()
    (tmp_path / "file").write_text("")
    assert "Not a directory" in expect_error(capsys, out=tmp_path / "file" / "x", games=1)


def test_model_for_another_board_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = Config.parse("square8_2p")
    network = initial_network(config, 0)
    info = WeightsInfo(
        config=config.name, architecture=network.architecture, parent=None, run_id="0" * 32
    )
    model = save_weights(tmp_path, network, info).path
    options = {"out": tmp_path / "out", "games": 1, "config": "hex8_2p", **SMALL}
    assert "square8_2p" in expect_error(capsys, model=str(model), **options)
    assert not (tmp_path / "out").exists()


def test_full_disk_is_reported_without_a_traceback(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def raise_disk_full(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", raise_disk_full)
    assert "No space left" in expect_error(capsys, out=tmp_path, games=1, **SMALL)
    assert list(tmp_path.iterdir()) == []


JOB = SelfplayJob(config="hex8_2p", run_id="0" * 32, games=1_200, out_dir="out")


def make_progress(done: int, rate: float | None) -> Progress:
    return Progress(
        done, 1_200, "games", rate, {"decisions_per_s": 250.4, "evaluations_per_s": 9_800.2}
    )


def test_progress_shows_the_speed_and_the_remaining_time() -> None:
    lines: list[str] = []
    view = ProgressDisplay(JOB, lines.append, lambda: 90.0)
    view.update(Progress(1, 4, "kernel groups compiled", None))
    view.update(make_progress(100, 5.0))
    view.ends_at = 95.0
    view.update(make_progress(900, 5.0))
    assert lines[0] == "compiling the game engine (first run only): 1 of 4 parts"
    assert lines[1] == (
        "hex8_2p  100 of 1,200 games  5.00 games/s  250 decisions/s  9,800 evaluations/s  ETA 4 min"
    )
    assert lines[2].startswith("hex8_2p  900 games") and lines[2].endswith("ETA 5 s")


def test_selfplay_runs_as_a_subprocess(tmp_path: Path) -> None:
    command = [sys.executable, "-c", "from ringrift.cli.main import main; main()"]
    done = subprocess.run(
        [
            *command,
            "selfplay",
            "--games",
            "1",
            "--simulations",
            "2",
            "--out",
            str(tmp_path),
            "--json",
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    assert json.loads(done.stdout)["games"] == 1
