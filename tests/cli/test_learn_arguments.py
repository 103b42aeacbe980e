"""Test argument validation for `learn` and `match`, and graceful shutdown of `learn`."""

import json
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from tests.support.cli import ringrift
from tests.support.paths import ROOT
from tests.support.processes import open_process


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("--config", "hex9"), "config"),
        (("--config", "hex8_2p", "--minutes", "nan"), "got nan"),
        (("--config", "hex8_2p", "--minutes", "inf"), "got inf"),
        (("--config", "hex8_2p", "--cores", "0"), "--cores"),
        (("--config", "hex8_2p", "--learning-rate", "2"), "learning_rate"),
        (("--set", "pipeline.learnig_rate=0.1"), "did you mean pipeline.learning_rate"),
        (("--learning-rate", "0.1", "--set", "pipeline.learning_rate=0.2"), "set twice"),
        (("--data", "elsewhere"), "need --from"),
        (("--from", "absent.safetensors"), "absent.safetensors cannot be read"),
    ],
)
def test_learn_rejects_invalid_arguments_without_creating_files(
    tmp_path: Path, arguments: tuple[str, ...], expected: str
) -> None:
    done = ringrift("learn", *arguments, "--out", str(tmp_path / "run"))
    assert done.returncode == 2
    assert expected in done.stderr
    assert "Traceback" not in done.stderr
    assert not (tmp_path / "run").exists()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("option", "value", "expected"),
    [
        ("--openings", "5", "--openings"),
        ("--simulations", "1", "--simulations"),
        ("--cores", "0", "--cores"),
        ("--config", "nope", "config"),
        ("--model", "absent.safetensors", "absent.safetensors cannot be read"),
        ("--out", "weights.safetensors", "--out: cannot write to weights.safetensors"),
        ("--against", "weights.safetensors", "against itself"),
        ("--against", "heuristc-2", "heuristc-2"),
        ("--seed", "s" * 65, "--seed"),
        ("--out", "torn", "torn/matches.jsonl"),
    ],
)
def test_match_rejects_invalid_arguments_before_playing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: str, value: str, expected: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (model,) = (ROOT / "tests/released/learn").glob("models/244e50a0*")
    (tmp_path / "weights.safetensors").write_bytes(model.read_bytes())
    (tmp_path / "torn").mkdir()
    (tmp_path / "torn" / "matches.jsonl").write_text('{"lone": "hex8')
    options = {"--model": "weights.safetensors", "--against": "random-1"} | {option: value}
    done = ringrift("match", *(part for pair in options.items() for part in pair))
    assert done.returncode == 2
    assert expected in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_learn_makes_the_run_directory_absolute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Job processes have their own working directory, so a relative path would break."""
    runs: list[Path] = []
    monkeypatch.chdir(tmp_path)

    def run(runner) -> None:
        runs.append(runner.directory.path)
        raise SystemExit(0)

    monkeypatch.setattr("ringrift.ops.learn.runner.Runner.run_until_signal", run)
    assert ringrift("learn", "--out", "runs/one").returncode == 0
    assert runs == [tmp_path / "runs" / "one"]


@pytest.mark.extended
def test_learn_stops_gracefully_on_sigterm_and_resumes(tmp_path: Path) -> None:
    command = "from ringrift.cli.main import main; main()"
    arguments = ["learn", "--config", "hex8_2p", "--out", str(tmp_path / "run"), "--json"]
    for _ in range(2):
        with open_process(
            [sys.executable, "-c", command, *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as run:
            # A child process alone does not show that the run has started: importing trio runs
            # ldconfig.
            assert json.loads(run.stdout.readline())["name"]
            while not (children := psutil.Process(run.pid).children(recursive=True)):
                assert run.poll() is None
                time.sleep(0.05)
            run.terminate()
            _, errors = run.communicate(timeout=60)
        assert (run.returncode, len(errors.splitlines())) == (0, 1), errors
        assert not any(child.is_running() for child in children)
