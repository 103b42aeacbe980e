"""Models and shards in `ringrift play`."""

import io
import json
import threading

import pytest

from ringrift import EngineError, read_shard
from ringrift.base.errors import UserError
from ringrift.cli.main import exit_on_error
from ringrift.cli.play import play
from ringrift.cli.shared.target import Target
from ringrift.engine.trace import load, new_start
from ringrift.tui.play.advisors import Advice
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.session import Session
from tests.support.paths import ROOT
from tests.support.play import ScriptedAdvisor, finish_jobs, read_screen
from tests.support.player import save_model

SHARD = ROOT / "tests/train/data/version-2-hex8_2p.shard"


class SlowAdvisor:
    """Plays the last legal move once `release` is set, or raises `error`."""

    label, is_loaded, error = "gen 7", True, None

    def __init__(self):
        self.release, self.budgets = threading.Event(), []

    def advise(self, game, strength, seed):
        simulations = strength.simulations
        assert self.release.wait(60)
        if self.error:
            raise self.error
        self.budgets.append(simulations)
        return Advice(game.legal()[-1], (0.75, 0.25))


def open_view(advisor, *seats):
    session = Session(new_start("hex8_2p", False), (), seats, 1, {"champion": advisor})
    session.is_async = True
    return Controller(session)


@pytest.fixture
def run(monkeypatch, capsys):
    """Run `play` in line mode, and return its output."""

    def run_play(text="", **options):
        stdin = io.TextIOWrapper(io.BufferedReader(io.BytesIO(text.encode())))
        monkeypatch.setattr("sys.stdin", stdin)
        play(**options)
        return capsys.readouterr().out

    return run_play


def test_keys_work_while_the_model_thinks_and_stale_answers_are_dropped():
    advisor = SlowAdvisor()
    view = open_view(advisor, "champion", "human")
    job = view.next_job()
    view.handle_key(">")
    assert "(gen 7) is thinking" in read_screen(view)
    assert view.key_timeout is None
    advisor.release.set()
    job.run()()
    finish_jobs(view)
    view.tick()
    assert (advisor.budgets, len(view.session.played)) == ([64, 256], 1)
    assert "75%" in read_screen(view)
    view.handle_key("w")
    assert "75%" not in read_screen(view)


def test_hint_appears_when_the_model_has_answered():
    advisor = SlowAdvisor()
    view = open_view(advisor, "human", "champion")
    view.handle_key("h")
    assert not view.session.hinted
    advisor.release.set()
    finish_jobs(view)
    assert view.message == "Hint: Place 3 rings on I5"
    assert view.selection.cursor == view.session.hinted.split()[1]


def test_model_failure_is_shown_and_not_retried():
    advisor = SlowAdvisor()
    advisor.error = EngineError("Damaged file.")
    advisor.release.set()
    view = open_view(advisor, "champion", "human")
    finish_jobs(view)
    assert "Damaged file." in read_screen(view)
    assert (view.next_job(), view.key_timeout) == (None, None)


@pytest.mark.extended
def test_model_file_sets_the_configuration_and_is_saved_with_the_game(run, tmp_path):
    model, saved = save_model(tmp_path / "Models", "square8_3p"), tmp_path / "game.jsonl"
    output = run(f"h\n<\n1\n1\ns {saved}\n", seats=f"human,{model},random", simulations=4, seed=1)
    for expected in ("Win estimate: seat 1", "Hint: place_ring", "per move: 1", "seat 2: place"):
        assert expected in output
    assert load(saved).seats == f"human,{model},random"
    assert f"model {model.stem[:8]}" in run("w\n", load=saved, simulations=1)


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        ({"seats": "human,champoin"}, 2, "Unknown player 'champoin'"),
        ({"seats": "human,./absent"}, 2, "absent cannot be read"),
        ({"seats": "recorded,recorded"}, 2, "requires --load"),
        ({"game": 2}, 2, "requires --load"),
        ({"load": SHARD, "game": 999}, 2, "Game 999 does not exist"),
    ],
)
def test_invalid_options_are_reported(run, tmp_path, capsys, options, code, message):
    with pytest.raises(SystemExit, match=str(code)), exit_on_error():
        run(**options, target=Target(data=tmp_path))
    assert message in capsys.readouterr().err


def test_shard_game_is_replayed_and_never_overwritten(run, tmp_path):
    shard, record = tmp_path / "games", read_shard(SHARD)[1][-1]
    shard.write_bytes(SHARD.read_bytes())
    number = len(read_shard(SHARD)[1])
    assert tuple(run(load=shard, game=number, moves=True).splitlines()) == record.moves
    output = run(f"s {shard}\ns {tmp_path}/one.jsonl\n", load=shard, game=number)
    assert f"Seat {record.winner + 1} (recorded) won" in output and "already exists" in output
    (tmp_path / "two.jsonl").write_text("{}\n" + (tmp_path / "one.jsonl").read_text())
    assert load(tmp_path / "two.jsonl", 2).moves == record.moves
    with pytest.raises(EngineError, match="expected 1 to 2"):
        load(tmp_path / "two.jsonl", 3)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("first", "resumed", "expected"),
    [
        ({"level": 1}, {}, "level 3 of"),
        ({"simulations": 1}, {}, "per move: 16"),
        ({"level": 1}, {"level": 5}, "level 6 of"),
        ({"level": 1}, {"simulations": 64}, "per move: 256"),
    ],
)
def test_saved_game_restores_settings_unless_overridden(
    run, tmp_path, monkeypatch, first, resumed, expected
):
    monkeypatch.setattr("ringrift.tui.play.startup.ModelAdvisor", lambda _: ScriptedAdvisor())
    saved = tmp_path / "game.jsonl"
    run(f"1\n>\nw\nr\ns {saved}\n", seats="human,builtin", seed=1, **first)
    assert "Save first" not in run("q\n", load=saved, **resumed)
    output = run(f"u\n>\ns {saved}\n", load=saved, **resumed)
    for text in ("Resignation undone", expected, "Saved to"):
        assert text in output
    assert "Win estimate" not in output


def test_saved_settings_are_optional_but_validated(run, tmp_path):
    saved = tmp_path / "game.jsonl"
    run(f"1\ns {saved}\n", seed=1)
    record = json.loads(saved.read_text())
    del record["play"]
    saved.write_text(json.dumps(record))
    assert "Saved to" in run(f"s {saved}\n", load=saved)
    saved.write_text(json.dumps(record | {"play": {"level": 11}}))
    with pytest.raises(UserError, match=r"play\.level.*Correct or remove"):
        run(load=saved)
