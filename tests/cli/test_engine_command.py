"""Test the output and exit codes of `ringrift engine`."""

import gzip
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from ringrift.cli.engine import app
from ringrift.cli.main import exit_on_error
from ringrift.engine.trace import load
from tests.support.paths import ROOT

DATA = ROOT / "tests/engine/data"
STATE = (
    "RR1|square8|n=2|ph=movement|p=1|hand=15,17|elim=0,0|terr=0,1|S=3,3:11;3,4:2|M=0,0:1;0,1:2"
    "|C=7,7:2|must=3,3|pend=-|rec=0|act=1|lps=1:1-:0:0|swap=0|win=-"
)


def _run(*arguments: str) -> int:
    with pytest.raises(SystemExit) as stopped, exit_on_error():
        app(list(arguments))
    assert isinstance(stopped.value.code, int)
    return stopped.value.code


def _short_game() -> dict[str, Any]:
    with gzip.open(DATA / "corpus-subset.jsonl.gz", "rt") as lines:
        return min((json.loads(line) for line in lines), key=lambda game: game["n_steps"])


def _write(path: Path, game: dict[str, Any]) -> str:
    path.write_text(json.dumps(game) + "\n")
    return str(path)


@pytest.mark.extended
def test_verify_accepts_valid_games_and_vectors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    game = _short_game()
    path = _write(tmp_path / "game.jsonl", game)
    assert _run("verify", path, str(DATA / "vectors.jsonl.gz")) == 0
    out = capsys.readouterr().out
    assert f"{path}: 0 differences" in out
    assert f"1 game, {game['n_steps']} steps" in out
    assert "52 vectors passed, 27 rejected as illegal, 13 skipped as unusable" in out


@pytest.mark.extended
def test_verify_reports_differences(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    game = _short_game()
    game["result"]["winner"] = 4
    game["steps"][0]["n"] += 1
    assert _run("verify", _write(tmp_path / "game.jsonl", game)) == 1
    out = capsys.readouterr().out
    assert "2 differences" in out
    assert "winner is" in out


def test_verify_accepts_a_reformatted_game(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    game = _short_game()
    game["rules"] = {name: str(value) for name, value in game["rules"].items()}
    for step in game["steps"]:
        step |= {"n": str(step["n"]), "p": float(step["p"])}
    path = tmp_path / "game.json"
    text = f"Our game\n\n{json.dumps(game, indent=2)}\n\n\n".replace("\n", "\r\n")
    path.write_bytes(text.encode("utf-16"))
    assert _run("verify", str(path)) == 0
    assert "1 game," in capsys.readouterr().out
    assert load(path).moves == tuple(step["m"] for step in game["steps"])


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"init": 5}, "line 1: Invalid init"),
        ({"steps": [1]}, "line 1: Invalid steps"),
        ({"rules": {"ringsPerPlayer": "many"}}, "line 1: Invalid ringsPerPlayer"),
    ],
)
def test_invalid_field_error_includes_the_line_number(
    change: dict[str, object], message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert _run("verify", _write(tmp_path / "game.jsonl", _short_game() | change)) == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((), "at least one file"),
        (("absent.jsonl",), "absent.jsonl cannot be read"),
        ((__file__,), "JSON on line 1"),
    ],
)
def test_verify_rejects_unusable_files(
    arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert _run("verify", *arguments) == 2
    captured = capsys.readouterr()
    assert message in captured.err
    assert captured.err.count("\n") == 1
    assert captured.out == ""


def test_show_draws_the_position(capsys: pytest.CaptureFixture[str]) -> None:
    app(["show", STATE, "--legal"], result_action="return_value")
    out = capsys.readouterr().out
    assert " 3   ·     ·     ·  { ●2  }  ·" in out
    assert " 0   •     ·" in out
    assert out.splitlines()[8].endswith("▒▒2▒▒")
    assert " ○ 2                        17 0/18 1/33" in out
    assert "seat 1, movement: Move or capture" in out
    assert "overtaking_capture 3,3 3,4 3,5" in out


def test_show_shifts_hex_rows(capsys: pytest.CaptureFixture[str]) -> None:
    state = STATE.replace("square8", "hex8").replace(
        "S=3,3:11;3,4:2|M=0,0:1;0,1:2", "S=0,0,0:11|M="
    )
    state = state.replace("C=7,7:2", "C=4,0,-4:2").replace("must=3,3", "must=0,0,0")
    app(["show", state], result_action="return_value")
    lines = capsys.readouterr().out.splitlines()
    assert lines[5].startswith("     ·     ·     ·     ·  { ●2  }  ·")
    assert lines[5].endswith("▒▒2▒▒  y0")
    assert lines[1].startswith(f"{'':10}x-1    ·     ·")


def test_show_rejects_an_invalid_state(capsys: pytest.CaptureFixture[str]) -> None:
    assert _run("show", STATE.replace("p=1", "p=7")) == 2
    assert "state field p" in capsys.readouterr().err


@pytest.mark.extended
def test_importing_the_command_is_cheap() -> None:
    code = (
        "import sys, ringrift.cli.engine; "
        "print([m for m in ('numba', 'numpy', 'torch', 'textual') if m in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
