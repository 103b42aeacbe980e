"""Engine conformance with the bundled game records and test vectors."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from ringrift.engine.config import CONFIGS, EngineError
from ringrift.engine.verify import Report, verify_file
from tests.support.engine.games import DATA, subset_games


def _ignore_progress(report: Report) -> None:
    """Discard a progress update."""


def test_corpus_subset_covers_all_configs_move_kinds_endings_and_starts() -> None:
    games = subset_games()
    assert {f"{g['board']}_{g['players']}p" for g in games} == {c.name for c in CONFIGS}
    assert {g["result"]["reason"] for g in games} == {
        "elimination",
        "territory",
        "lps_rounds",
        "last_survivor",
        "stalemate",
    }
    assert {g["start"] for g in games} == {"initial", "synthetic", "stale", "recov"}
    moves = [step["m"].split(" ") for game in games for step in game["steps"]]
    assert {words[0] for words in moves} == {
        "place_ring",
        "skip_placement",
        "no_placement_action",
        "swap_sides",
        "move_stack",
        "overtaking_capture",
        "continue_capture_segment",
        "skip_capture",
        "no_movement_action",
        "recovery_slide",
        "skip_recovery",
        "process_line",
        "choose_line_option",
        "no_line_action",
        "eliminate_rings_from_stack",
        "choose_territory_option",
        "skip_territory_processing",
        "no_territory_action",
        "forced_elimination",
    }
    modes = {words[1] for words in moves if words[0] == "recovery_slide"}
    assert modes == {"line", "fallback", "stack_strike"}
    payments = {words[1] for words in moves if words[0] == "eliminate_rings_from_stack"}
    assert payments == {"line", "territory", "recovery"}


@pytest.mark.extended
def test_recorded_games_replay_without_differences() -> None:
    reports: list[int] = []
    report = verify_file(
        DATA / "corpus-subset.jsonl.gz", lambda report: reports.append(report.games)
    )
    assert report.examples == []
    assert (report.games, report.steps, report.differences) == (109, 11141, 0)
    assert reports == list(range(1, 110))


def test_legal_vectors_pass_and_illegal_vectors_are_rejected() -> None:
    report = verify_file(DATA / "vectors.jsonl.gz", _ignore_progress)
    assert report.examples == []
    counts = (report.vectors_held, report.vectors_refused, report.vectors_skipped)
    assert counts == (52, 27, 13)


def _write_modified_game(path: Path, change: Any) -> Path:
    game = min(subset_games(), key=lambda g: g["n_steps"])
    change(game)
    path.write_bytes(gzip.compress(json.dumps(game).encode()))
    return path


def _set_step(key: str, value: object) -> Any:
    return lambda game: game["steps"][0].__setitem__(key, value)


def _set_result(key: str, value: object) -> Any:
    return lambda game: game["result"].__setitem__(key, value)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "field"),
    [
        (_set_step("lh", "0" * 16), "hash of legal moves"),
        (_set_step("sh", "0" * 16), "state hash"),
        (_set_step("n", 99999), "number of legal moves"),
        (_set_step("legal", []), "legal moves"),
        (_set_step("state", "RR1"), "state"),
        (_set_step("p", 9), "seat"),
        (_set_step("ph", "movement?"), "phase"),
        (_set_step("m", "place_ring nowhere 1"), "move 'place_ring nowhere 1'"),
        (_set_result("winner", 9), "winner"),
        (_set_result("reason", "boredom"), "reason"),
        (_set_result("ranking", [7]), "ranking"),
    ],
)
def test_modified_record_field_is_reported(tmp_path: Path, change: Any, field: str) -> None:
    report = verify_file(_write_modified_game(tmp_path / "game.jsonl.gz", change), _ignore_progress)
    assert report.differences >= 1
    assert f" {field} is " in report.examples[0].replace(": ", ":  ")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "is empty"),
        (b"not json\n", "invalid JSON on line 1"),
        (b"[1]\n", "line 1: Expected a JSON object"),
        (b"{}\n", "missing 'steps or status' on line 1"),
        (b'{"steps": []}\n', "missing 'rules' on line 1"),
        (b"\x1f\x8b garbage", "cannot be read"),
        (gzip.compress(b'{"status": "unusable", "id": 1}\n' * 9, mtime=0)[:30], "truncated"),
        (b"\xff\xfe\n", "truncated or corrupt"),
    ],
)
def test_invalid_file_is_rejected_with_a_short_error(
    tmp_path: Path, content: bytes, message: str
) -> None:
    path = tmp_path / "file.jsonl"
    path.write_bytes(content)
    with pytest.raises(EngineError) as error:
        verify_file(path, _ignore_progress)
    assert message in str(error.value)
    assert str(error.value).count(". ") == 0


def test_missing_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(EngineError, match="cannot be read"):
        verify_file(tmp_path / "absent.jsonl", _ignore_progress)
