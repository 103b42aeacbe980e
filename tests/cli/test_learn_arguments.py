"""Wrong requests of `ringrift learn` and `ringrift match`: one sentence, exit 2, nothing begun."""

import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest
from in_process import ringrift

from ringrift.cli.learn import learn
from ringrift.learn.run import LearningRun


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("--config", "hex9"), "config"),
        (("--config", "hex8_2p", "--minutes", "nan"), "minutes is nan"),
        (("--config", "hex8_2p", "--minutes", "inf"), "minutes is inf"),
        (("--config", "hex8_2p", "--cores", "0"), "cores is 0"),
        (("--config", "hex8_2p", "--learning-rate", "2"), "learning-rate"),
    ],
)
def test_learn_refuses_and_leaves_nothing(
    tmp_path: Path, arguments: tuple[str, ...], words: str
) -> None:
    done = ringrift("learn", *arguments, "--out", str(tmp_path / "run"))
    assert done.returncode == 2
    assert words in done.stderr
    assert len(done.stderr.splitlines()) == 1
    assert not (tmp_path / "run").exists()


@pytest.mark.parametrize(
    ("option", "value", "words"),
    [
        ("--openings", "5", "openings is 5"),
        ("--simulations", "1", "simulations is 1"),
        ("--cores", "0", "cores is 0"),
        ("--config", "nope", "config"),
        ("--model", "absent.safetensors", "absent.safetensors cannot be read"),
        ("--out", "weights.safetensors", "out: weights.safetensors cannot be written"),
        ("--against", "weights.safetensors", "against itself"),
        ("--against", "heuristc-2", "heuristc-2"),
        ("--seed", "s" * 65, "seed has 65 characters"),
        ("--out", "torn", "ends within a line"),
    ],
)
def test_match_refuses_before_it_plays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: str, value: str, words: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "weights.safetensors").write_bytes(b"no weights, but they are never read")
    (tmp_path / "torn").mkdir()
    (tmp_path / "torn" / "matches.jsonl").write_text('{"lone": "hex8')
    asked = {"--model": "weights.safetensors", "--against": "random-1"} | {option: value}
    done = ringrift("match", *(part for pair in asked.items() for part in pair))
    assert done.returncode == 2
    assert words in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_learn_hands_its_children_a_whole_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They work in a directory of their own, where a relative one would be another."""
    runs: list[LearningRun] = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("trio.run", lambda _run, learning: runs.append(learning))
    learn(config="hex8_2p", out=Path("runs/one"))
    [run] = runs
    run.journal.close()
    assert run.directory == tmp_path / "runs" / "one"


def test_sigterm_ends_learning_in_good_order_and_it_can_go_on(tmp_path: Path) -> None:
    command = "from ringrift.cli.main import main; main()"
    arguments = ["learn", "--config", "hex8_2p", "--out", str(tmp_path / "run"), "--json"]
    for _ in range(2):
        with subprocess.Popen(
            [sys.executable, "-c", command, *arguments], stderr=subprocess.PIPE, text=True
        ) as run:
            while not (children := psutil.Process(run.pid).children(recursive=True)):
                assert run.poll() is None
                time.sleep(0.05)
            run.terminate()
            _, said = run.communicate(timeout=60)
        assert (run.returncode, said) == (0, "")
        assert not any(child.is_running() for child in children)
