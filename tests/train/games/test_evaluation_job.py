"""Evaluation jobs: whole, split and reversed matches."""

import itertools
import json
from unittest.mock import Mock

import msgspec
import pytest

from ringrift.engine.baselines import RANDOM_NAME
from ringrift.engine.config import Config
from ringrift.engine.heuristic import HEURISTIC_NAME
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.games import evaluation
from ringrift.train.games.evaluation import run_evaluation
from ringrift.train.games.match import play_match
from ringrift.train.games.openings import even_utility
from ringrift.train.games.player import BaselinePlayer, SearchPlayer, match_player
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.tactics.wins import WinFinder, WinSearch
from ringrift.wire.job import (
    INDEXED_SEED_PREFIX,
    SERVED_SEED_PREFIX,
    UNDECIDED_SEED_PREFIX,
    EvaluationDone,
    EvaluationJob,
    Finished,
    Progress,
    Weights,
)
from ringrift.wire.match_details import MatchDetails
from tests.support.replacing import ObjectPatcher
from tests.support.train.search import ConstantEvaluator

MODEL = Weights(sha256="a" * 64, path="a network")


@pytest.fixture(autouse=True)
def constant_models(instead: ObjectPatcher) -> None:
    """Replace every model with a fast, constant evaluator."""

    def load(config: Config, path, *, sha256, **_) -> ConstantEvaluator:
        assert (str(path), sha256) == (MODEL.path, MODEL.sha256)
        even = even_utility(config.players)
        return ConstantEvaluator(tables_for(config), [even] * config.players)

    instead(load_evaluator, load)


def run(stop_after: int = 10**9, **changes) -> tuple[Finished, list[Progress]]:
    lines, seconds, polls = [], itertools.count(), itertools.count()
    job = EvaluationJob(
        **{
            "config": "hex8_2p",
            "run_id": "1" * 32,
            "candidate": MODEL,
            "opponent": RANDOM_NAME,
            "simulations": 2,
            **changes,
        }
    )
    context = JobContext(
        lambda: float(next(seconds)), lines.append, lambda: next(polls) >= stop_after
    )
    return run_evaluation(job, context), lines


def run_to_completion(**changes) -> EvaluationDone:
    finished, _ = run(**changes)
    assert isinstance(finished.result, EvaluationDone)
    assert not finished.partial
    return finished.result


@pytest.mark.extended
def test_fixed_length_match_plays_all_openings():
    result = run_to_completion()
    assert (result.opponent, result.rotations, result.reverse) == (RANDOM_NAME, 2, False)
    assert len(result.blocks) == len(result.openings) == len(result.finals) == 20
    assert result.distinct_openings == len(set(result.openings)) == 20
    assert result.distinct_games == len({final for block in result.finals for final in block})


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_listed_games_replay_the_same_games_as_a_match(config):
    job = {"config": config, "seed": "2" * 32, "opponent": MODEL}
    seats, match = int(config[-2]), run_to_completion(openings=4, **job)
    listed = run(games=tuple(range(4 * seats)), **job)[0].result
    wins = [sum(listed.wins[at : at + seats]) for at in range(0, 4 * seats, seats)]
    assert tuple(wins) == match.blocks
    assert (listed.distinct_openings, listed.distinct_games) == (4, match.distinct_games)
    sample = (1, 4, 7)
    replayed = run(games=sample, run_id="3" * 32, **job)[0].result
    assert replayed.wins == tuple(listed.wins[game] for game in sample)


def test_stopped_list_of_games_has_no_result():
    finished, _ = run(stop_after=3, games=(0, 1))
    assert finished.partial and finished.result is None


def evaluations_per_decision(simulations: int) -> float:
    metrics = run(simulations=simulations)[1][-1].metrics
    return metrics["evaluations_per_s"] / metrics["decisions_per_s"]


@pytest.mark.extended
def test_zero_simulations_uses_raw_policy():
    # The model makes half of the decisions, with one evaluation each.
    assert evaluations_per_decision(0) == pytest.approx(0.5, abs=0.1)
    assert evaluations_per_decision(2) > 0.75


@pytest.mark.extended
def test_split_match_depends_on_seed_not_run_id():
    whole = run_to_completion(openings=40, seed="match")
    first = run_to_completion(openings=20, seed="match", run_id="2" * 32)
    second = run_to_completion(openings=20, seed="match", run_id="3" * 32, first_opening=20)
    assert first.blocks + second.blocks == whole.blocks
    assert first.openings + second.openings == whole.openings
    assert first.finals + second.finals == whole.finals
    assert run_to_completion(openings=20, seed="another").openings != first.openings


@pytest.mark.extended
@pytest.mark.parametrize("reverse", [False, True])
def test_reverse_makes_opponent_the_lone_player(reverse: bool, instead: ObjectPatcher):
    seated = []

    def spy(tables, lone, others, **options):
        seated.append((type(lone._player), type(others._player)))
        return play_match(tables, lone, others, **options)

    instead(play_match, spy)
    result = run_to_completion(
        config="hex8_3p", opponent=HEURISTIC_NAME, reverse=reverse, judge=MODEL
    )
    assert result.reverse is reverse
    pair = (SearchPlayer, BaselinePlayer)
    assert seated == [pair[::-1] if reverse else pair]


@pytest.mark.extended
def test_job_stopped_before_its_first_complete_block_has_no_result():
    finished, _ = run(stop_after=5)
    assert finished == Finished(result=None, partial=True)


@pytest.mark.extended
def test_stopped_match_and_its_remainder_equal_the_uninterrupted_match():
    whole = run_to_completion(openings=50, simulations=0)
    finished, _ = run(stop_after=120, openings=50, simulations=0)
    first = finished.result
    assert finished.partial and isinstance(first, EvaluationDone) and 0 < len(first.blocks) < 50
    played = len(first.blocks)
    rest = run_to_completion(openings=50 - played, first_opening=played, simulations=0)
    assert (first.blocks + rest.blocks, first.finals + rest.finals) == (whole.blocks, whole.finals)


@pytest.mark.extended
def test_large_board_match_reports_decisions_before_any_game_ends():
    _, lines = run(stop_after=3, config="square19_2p", simulations=0)
    assert [(line.done, line.metrics["decisions"]) for line in lines] == [(0, 8), (0, 16), (0, 24)]


@pytest.mark.extended
@pytest.mark.parametrize("reverse", [False, True])
def test_progress_reports_the_candidates_share_of_wins(reverse: bool):
    finished, lines = run(config="hex8_3p", simulations=0, reverse=reverse)
    assert isinstance(finished.result, EvaluationDone)
    lone_share = sum(finished.result.blocks) / 60
    assert "score" not in lines[0].metrics
    assert lines[-1].metrics["score"] == pytest.approx(1 - lone_share if reverse else lone_share)


@pytest.mark.parametrize(
    ("job", "is_filtered"),
    [
        ({}, True),
        ({"undecided_openings": False}, False),
        ({"games": (0,), "seed": UNDECIDED_SEED_PREFIX}, True),
        ({"games": (0,), "seed": SERVED_SEED_PREFIX}, True),
        ({"games": (0,), "seed": INDEXED_SEED_PREFIX}, False),
    ],
)
def test_job_or_panel_seed_selects_undecided_openings(monkeypatch, job, is_filtered):
    checked = []
    monkeypatch.setattr(WinFinder, "find", lambda _, row: checked.append(row) or WinSearch((), 0))
    run(openings=1, **job)
    assert bool(checked) == is_filtered


@pytest.mark.extended
@pytest.mark.parametrize(("opponent_simulations", "expected"), [(None, [2, 2]), (4, [2, 4])])
def test_each_model_searches_with_its_own_budget(instead, opponent_simulations, expected):
    budgets = []

    def create(tables, evaluator, simulations, *, slots, original=match_player):
        budgets.append(simulations)
        return original(tables, evaluator, simulations, slots=slots)

    instead(match_player, create)
    run(stop_after=0, opponent=MODEL, opponent_simulations=opponent_simulations)
    assert budgets == expected


@pytest.mark.parametrize("limits", [(8, 2), (2, 8)])
def test_match_is_as_concurrent_as_its_faster_backend_needs(limits, monkeypatch):
    expected = run_to_completion(opponent=MODEL, openings=3)
    play = Mock(wraps=play_match)
    monkeypatch.setattr(evaluation, "play_match", play)
    monkeypatch.setattr(evaluation, "_choose_concurrency", Mock(side_effect=limits))
    assert run_to_completion(opponent=MODEL, openings=3).finals == expected.finals
    assert play.call_args.kwargs["concurrent_games"] == 8


@pytest.mark.extended
@pytest.mark.parametrize("reverse", [False, True])
def test_details_name_each_games_players_and_winner(tmp_path, reverse: bool):
    path = tmp_path / "details.json"
    options = {"config": "hex8_3p", "openings": 2, "first_opening": 5, "simulations": 0}
    done = run_to_completion(reverse=reverse, details_path=path, record_games=True, **options)
    details = msgspec.json.decode(path.read_bytes(), type=MatchDetails)
    wins = [sum(it.winner == seat for seat, it in enumerate(block, 1)) for block in details.endings]
    assert tuple(wins) == done.blocks
    assert (details.candidate.moves > details.opponent.moves) == reverse
    lone = RANDOM_NAME if reverse else MODEL.sha256
    records = [json.loads(bytes(record)) for record in details.records]
    assert [record["models"].index(lone) for record in records] == [0, 1, 2] * 2
    winners = [ending.winner for block in details.endings for ending in block]
    assert [record["result"]["winner"] for record in records] == winners


def test_timed_match_gives_both_models_the_time_and_selects_even_openings(monkeypatch):
    create = Mock()
    play = Mock(return_value=None)
    monkeypatch.setattr(evaluation, "TimedPlayer", create)
    monkeypatch.setattr(evaluation, "play_match", play)
    run(opponent=MODEL, move_ms=5)
    assert [call.args[2] for call in create.call_args_list] == [0.005, 0.005]
    assert play.call_args.kwargs["search"] is not None


@pytest.mark.extended
def test_server_plays_the_opponents_moves_and_its_rejections_are_reported(tmp_path, monkeypatch):
    server = Mock(rejected=3, first_rejection="illegal")
    server.choose.side_effect = lambda positions: [int(it.legal[0]) for it in positions]
    monkeypatch.setattr(evaluation, "ServerPlayer", lambda tables, url: {"url": server}[url])
    path = tmp_path / "details.json"
    run_to_completion(opponent="server-1", opponent_url="url", openings=1, details_path=path)
    details = msgspec.json.decode(path.read_bytes(), type=MatchDetails)
    assert (details.rejected, details.first_rejection, details.records) == (3, "illegal", ())
    assert details.opponent.moves == sum(len(it.args[0]) for it in server.choose.mock_calls) > 0
    assert server.mock_calls[-1][0] == "close"
