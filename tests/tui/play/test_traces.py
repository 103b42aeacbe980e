"""Saving and loading games, and rejecting invalid files."""

import gzip
import json
from pathlib import Path

import pytest

from ringrift.cli.engine import app as engine_app
from ringrift.cli.main import exit_on_error
from ringrift.cli.play import play
from ringrift.engine.config import EngineError
from ringrift.engine.trace import load
from ringrift.engine.verify import verify_file
from ringrift.tui.play.session import Session
from tests.support.play import (
    DATA,
    advance_to_human,
    load_recorded_games,
    new_session,
    replay_with_humans,
    rows_equal,
)


def load_session(path: Path) -> Session:
    trace = load(path)
    assert trace.seats is not None and trace.seed is not None
    return Session(trace.start, trace.moves, tuple(trace.seats.split(",")), trace.seed)


def count_differences(path: Path) -> int:
    return verify_file(path, lambda _: None).differences


@pytest.mark.extended
@pytest.mark.parametrize("config", ["square8_2p", "square19_3p", "hex8_4p", "hexagonal_2p"])
def test_finished_game_round_trips(config: str, tmp_path: Path) -> None:
    path = tmp_path / "game.jsonl"
    session = new_session(config, *["random"] * int(config[-2]), seed=4)
    advance_to_human(session)
    assert " won by " in session.result_text
    assert session.run_command(f"s {path}") == [f"Saved to {path}"]
    assert count_differences(path) == 0
    again = load_session(path)
    assert again.played == session.played
    assert (again.result_text, again.is_saved) == (session.result_text, True)
    assert rows_equal(again.game, session.game)


def test_loaded_game_resumes_deterministically(tmp_path: Path) -> None:
    path = tmp_path / "game.jsonl"
    session = new_session("square8_2p", "human", "heuristic", seed=9, swap=True)
    for line in ("3,4 2", "3,4 3,6", "0,0 1", "0,0 0,1"):
        advance_to_human(session)
        session.run_command(line)
    session.run_command(f"s {path}")
    assert count_differences(path) == 0
    again = load_session(path)
    assert rows_equal(again.game, session.game)
    advance_to_human(again)
    advance_to_human(session)
    assert again.played == session.played


def test_resignation_is_saved_and_can_be_undone(tmp_path: Path) -> None:
    path = tmp_path / "game.jsonl"
    session = new_session("hex8_2p", "human", "human")
    session.run_command("0,0 1")
    assert session.run_command("r") == ["Seat 1 (human) resigned"]
    assert (session.waiting_for, session.legal) == ("over", [])
    session.run_command(f"s {path}")
    assert json.loads(path.read_text())["resigned"] == 1
    assert count_differences(path) == 0
    assert session.run_command("u") == ["Resignation undone"]
    assert session.waiting_for == "person"


def test_pie_rule_swaps_players() -> None:
    session = new_session("hex8_2p", "human", "random", swap=True)
    for line in ("0,0 1", "0,0 2,0"):
        advance_to_human(session)
        session.run_command(line)
    while session.waiting_for == "forced":
        session.step()
    session.game.play("swap_sides")
    session.game.undo()
    session.play_or_narrow(["swap_sides"])
    assert session.players == ("random", "human")


def test_corpus_game_loads_into_a_session() -> None:
    game = load_recorded_games()[0]
    assert replay_with_humans(game, game["n_steps"]).result_text.startswith("Seat")


def test_save_does_not_overwrite_unrelated_files(tmp_path: Path) -> None:
    session, mine, theirs = new_session("hex8_2p", "human", "human"), tmp_path / "a", tmp_path / "b"
    theirs.write_text("a diary")
    session.run_command("0,0 1")
    assert "already exists" in session.run_command(f"s {theirs}")[0]
    assert theirs.read_text() == "a diary"
    for _ in range(2):
        assert session.run_command(f"s {mine}") == [f"Saved to {mine}"]
    assert "Cannot save" in session.run_command(f"s {tmp_path}/none/x")[0]
    assert "Cannot save" in session.run_command("s ~nobody-of-that-name/x")[0]
    assert "Cannot save" in session.run_command("s a\0b")[0]
    assert session.run_command("s") == ["Usage: s FILE"]
    assert sorted(each.name for each in tmp_path.iterdir()) == ["a", "b"]


@pytest.mark.parametrize("addition", ["another game", "another field"])
def test_save_never_replaces_data_that_was_not_loaded(tmp_path, addition):
    session = new_session("hex8_2p", "human", "human")
    path = tmp_path / "game.jsonl"
    session.run_command(f"s {path}")
    saved = path.read_text()
    content = 2 * saved if addition == "another game" else '{"models":[],' + saved[1:]
    path.write_text(content)
    session.run_command("0,0 1")
    assert "Cannot save" in session.run_command(f"s {path}")[0]
    assert path.read_text() == content
    assert not session.is_saved


def test_compressed_file_stays_compressed(tmp_path):
    session = new_session("hex8_2p", "human", "human")
    path = tmp_path / "game.jsonl.gz"
    for _ in range(2):
        assert session.run_command(f"s {path}") == [f"Saved to {path}"]
    assert json.loads(gzip.decompress(path.read_bytes()))["steps"] == []


def test_quit_offers_to_save(tmp_path: Path) -> None:
    session = new_session("hex8_2p", "human", "human")
    session.run_command("0,0 1")
    assert "Save first?" in session.run_command("q")[0]
    assert "Cannot save" in session.run_command(f"{tmp_path}/none/x")[0]
    assert not session.left
    session.run_command("q")
    assert session.run_command(f"{tmp_path}/x") == [f"Saved to {tmp_path}/x"]
    assert session.left


def invalid_files() -> dict[str, bytes]:
    game = min(load_recorded_games(), key=lambda game: game["n_steps"])
    line = json.dumps(game)
    return {
        "empty": b"",
        "text": b"once upon a time",
        "binary": bytes(range(256)),
        "cut": line[:-100].encode(),
        "cut gzip": gzip.compress(line.encode())[:-400],
        "damaged gzip": gzip.compress(line.encode())[:40] + b"x" * 400,
        "list": b"[1, 2]",
        "deep": b"[" * 100_000,
        "vectors": (DATA / "vectors.jsonl.gz").read_bytes(),
        "start": json.dumps(game | {"init": "RR1|chess"}).encode(),
        "start of another kind": json.dumps(game | {"init": 5}).encode(),
        "steps": json.dumps(game | {"steps": [{"m": None}]}).encode(),
        "illegal": json.dumps(game | {"steps": [{"m": "skip_capture"}]}).encode(),
        "rings": json.dumps(game | {"rules": {"ringsPerPlayer": "x", "lpsRounds": 3}}).encode(),
        "huge rings": json.dumps(
            game | {"rules": {"ringsPerPlayer": 10**30, "lpsRounds": 3}}
        ).encode(),
    }


@pytest.mark.extended
@pytest.mark.parametrize("case", invalid_files())
def test_invalid_file_prints_a_one_line_error(
    case: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "game.jsonl"
    path.write_bytes(invalid_files()[case])
    with pytest.raises(EngineError):
        load(path)
    assert_usage_error(capsys, load=path)


def assert_usage_error(capsys: pytest.CaptureFixture[str], **options: object) -> None:
    with pytest.raises(SystemExit) as stopped, exit_on_error():
        play(**options)  # type: ignore[arg-type]
    output = capsys.readouterr()
    assert (stopped.value.code, output.out, output.err.count("\n")) == (2, "", 1), output.err


@pytest.mark.parametrize(
    "options",
    [
        {"load": Path("/nonexistent/game")},
        {"load": Path("/")},
        {"load": Path("/dev/null")},
        {"config": "chess"},
        {"config": "hex8_2p", "seats": "human"},
        {"seats": "human,grandmaster"},
        {"seats": ""},
        {"config": "hex8_3p", "swap": True},
        {"moves": True},
        {"load": Path("x"), "config": "hex8_2p"},
    ],
)
def test_invalid_options_print_a_one_line_error(
    options: dict[str, object], capsys: pytest.CaptureFixture[str]
) -> None:
    assert_usage_error(capsys, **options)


def test_saved_game_can_be_verified_and_printed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "game.jsonl"
    session = new_session("square8_2p", "random", "random")
    advance_to_human(session)
    session.run_command(f"s {path}")
    with pytest.raises(SystemExit) as stopped, exit_on_error():
        engine_app(["verify", str(path)])
    assert stopped.value.code == 0
    capsys.readouterr()
    play(load=path, moves=True)
    assert capsys.readouterr().out.splitlines() == [played.text for played in session.played]
