"""`ringrift match` passes its options to the jobs, and saves and reports their results."""

import json
from unittest.mock import Mock

import pytest

from ringrift.ops.matches.plan import MatchPlan
from ringrift.ops.matches.session import play_plans
from ringrift.ops.matches.summary import format_outcome
from ringrift.stats.results import read_raw
from ringrift.wire.job import Weights
from tests.support.cli import CommandResult, ringrift
from tests.support.matches import FakeMatches
from tests.support.registry import CHAMPION, LATEST, blob_path

pytestmark = pytest.mark.extended
URL = "http://127.0.0.1:1/move"


@pytest.fixture(autouse=True)
def matches(tmp_path, monkeypatch) -> FakeMatches:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("ringrift.ops.models.validate_model", Mock())
    monkeypatch.setattr("ringrift.ops.matches.workflow.check_server", Mock())
    for name, sha256 in (("new.safetensors", LATEST), ("old.safetensors", CHAMPION)):
        (tmp_path / name).write_bytes(blob_path(sha256).read_bytes())
    return FakeMatches().install(monkeypatch)


def match(options: str) -> CommandResult:
    return ringrift(*f"match --model new.safetensors --data no-node {options}".split())


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (
            "--against old.safetensors --simulations 8 --against-simulations 0 --seed abc",
            {"opponent": CHAMPION, "simulations": 8, "opponent_simulations": 0, "seed": "abc"},
        ),
        ("--against new.safetensors --against-simulations 8", {"opponent": LATEST}),
        ("--against random-1 --simulations 0", {"opponent": "random-1", "simulations": 0}),
        ("--against random-1 --judge old.safetensors", {"judge": CHAMPION, "opponent_url": None}),
        ("--against random-1 --move-ms 7", {"move_ms": 7, "record_games": False}),
        (f"--against {URL}", {"opponent_url": URL}),
    ],
)
def test_each_option_reaches_every_job(matches, options: str, expected: dict) -> None:
    done = match(f"{options} --openings 130 --cores 3")
    assert (done.returncode, matches.played, matches.peak) == (0, 130, 3), done.stderr
    for job in matches.jobs:
        values = {name: getattr(job, name) for name in expected}
        assert {name: getattr(it, "sha256", it) for name, it in values.items()} == expected
        assert job.candidate.sha256 == LATEST


def test_each_opponent_gets_its_own_result(matches) -> None:
    matches.wins = lambda job: job.opponent == "random-1"
    done = match("--against random-1 --against old.safetensors --against random-1 --json")
    result = json.loads(done.stdout)
    verdicts = [(it["opponent"], it["verdict"]) for it in result["verdicts"]]
    assert verdicts == [("random-1", "better"), (CHAMPION, "worse")]
    assert [(it["move_ms"], it["opponent_move_ms"]) for it in result["matches"]] == [(2, 5)] * 2
    assert matches.played == 200


def test_failure_keeps_the_openings_of_stopped_jobs_and_none_is_replayed(matches, tmp_path) -> None:
    command = "--against random-1 --openings 160 --cores 2 --out out --save-games games.jsonl"
    matches.fails = lambda job: job.first_opening == 0
    assert (match(command).returncode, len(matches.jobs)) == (1, 2)
    (saved,) = read_raw(tmp_path / "out/matches.jsonl")
    assert 0 < len(saved.blocks) == matches.played < matches.jobs[0].openings

    matches.fails = lambda job: False
    assert (match(command).returncode, matches.played) == (0, 160)
    games = (tmp_path / "games.jsonl").read_text().splitlines()
    assert len(games) == len(set(games)) == 320
    assert (match(f"{command} --seed 2").returncode, matches.played) == (2, 160)


def test_games_are_saved_only_once_their_results_are(matches, tmp_path, monkeypatch) -> None:
    """Otherwise the resumed match would append them again."""
    monkeypatch.setattr("ringrift.ops.matches.session.save_part", Mock(side_effect=OSError))
    assert match("--against random-1 --out out --save-games games.jsonl").returncode == 1
    assert not (tmp_path / "games.jsonl").exists()


def test_each_sequential_test_stops_once_decided_and_stays_decided(matches) -> None:
    matches.wins = lambda job: job.opponent == "random-1"
    command = "--against random-1 --against heuristic-2 --sequential 50 --cores 1 --out out --json"
    for _ in range(2):
        verdicts = json.loads(match(command).stdout)["verdicts"]
        assert [it["sequential"] for it in verdicts] == ["accepted", "rejected"]
        assert len(matches.jobs) == 2


def test_model_that_wins_in_both_roles_of_a_multiplayer_match_is_better(matches) -> None:
    matches.wins = lambda job: not job.reverse
    plan = MatchPlan("hex8_3p", Weights(LATEST, "new"), Weights(CHAMPION, "old"), 20)
    outcome = play_plans({"old": plan}, None, 1, Mock())["old"]
    assert [(it.reverse, it.score) for it in outcome.scores] == [(False, 1), (True, 0)]
    assert outcome.verdict.verdict == "better"
    times = [line.split()[3] for line in format_outcome(plan, outcome, "old") if " ms " in line]
    assert times == ["2.00", "5.00"]
