"""Test match seatings and the raw results that `ringrift match` saves."""

import shutil
import signal
from dataclasses import replace
from itertools import permutations
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from ringrift.base.errors import UserError
from ringrift.builtin import get_model_path
from ringrift.ops.matches.plan import MatchPart, MatchPlan
from ringrift.ops.matches.session import _Match
from ringrift.ops.matches.store import load_parts, save_part
from ringrift.ops.matches.summary import build_outcome, compute_score, find_stop, format_outcome
from ringrift.ops.matches.workflow import MatchRequest, play_matches
from ringrift.registry.registry import ModelRegistry
from ringrift.stats.results import ResultsError, read_raw, summarize
from ringrift.wire.job import EvaluationDone, Weights
from ringrift.wire.match_details import GameEnding, MatchDetails, MoveTimes
from tests.support.results import append_raw

ONE, OTHER = Weights("1" * 64, "one"), Weights("2" * 64, "other")


def plan(config: str, opponent: Weights | str) -> MatchPlan:
    return MatchPlan(config, ONE, opponent, 20, 64, "s")


def make_result(plan: MatchPlan, rotations: int, first: int = 0) -> EvaluationDone:
    names = [f"{n:016x}" for n in range(first, first + 20)]
    return EvaluationDone(
        opponent=plan.opponent if isinstance(plan.opponent, str) else plan.opponent.sha256,
        blocks=(1,) * 20,
        rotations=rotations,
        distinct_openings=20,
        distinct_games=20 * rotations,
        seconds=1.0,
        reverse=plan.reverse,
        first_opening=first,
        openings=tuple(names),
        finals=tuple(tuple(f"{r:08x}{n[8:]}" for r in range(rotations)) for n in names),
    )


def save_result(out: Path, plan: MatchPlan, result: EvaluationDone) -> None:
    save_part(out, plan, MatchPart(result))


def load_results(out: Path, plan: MatchPlan) -> list[EvaluationDone]:
    return [part.result for part in load_parts(out, plan)]


def test_multiplayer_models_play_in_both_directions() -> None:
    assert plan("hex8_2p", OTHER).list_seatings() == [plan("hex8_2p", OTHER)]
    assert plan("hex8_3p", "random-1").list_seatings() == [plan("hex8_3p", "random-1")]
    forward, backward = plan("hex8_3p", OTHER).list_seatings()
    assert backward == replace(forward, reverse=True)
    assert all(job.reverse for job in backward.split_into_jobs())


def test_multiplayer_result_records_which_model_played_alone(tmp_path: Path) -> None:
    for each in plan("hex8_3p", OTHER).list_seatings():
        save_result(tmp_path, each, make_result(each, 3))
    forward, backward = read_raw(tmp_path / "matches.jsonl")
    assert (forward.lone, forward.others) == (backward.others, backward.lone)
    assert "1" * 64 in forward.lone


def test_model_without_search_is_rated_separately(tmp_path: Path) -> None:
    searching = plan("hex8_2p", "random-1")
    for each in (searching, replace(searching, simulations=0)):
        save_result(tmp_path, each, make_result(each, 2))
    one, other = read_raw(tmp_path / "matches.jsonl")
    assert one.lone != other.lone
    assert list(other.searches.values()) == [{"simulations": 0, "considered": 1}]


LONG = replace(plan("hex8_2p", OTHER), openings=60)


def list_remaining(out, wanted):
    jobs = wanted.split_into_jobs(load_results(out, wanted))
    return [job.first_opening + offset for job in jobs for offset in range(job.openings)]


@pytest.mark.parametrize(
    ("openings", "cores", "count"), [(5, 8, 1), (100, 8, 5), (2_000, 1, 10), (2_000, 64, 100)]
)
def test_long_match_starts_few_processes_but_uses_every_core(openings, cores, count):
    jobs = replace(LONG, openings=openings).split_into_jobs(cores=cores)
    assert len(jobs) == count
    played = [job.first_opening + offset for job in jobs for offset in range(job.openings)]
    assert played == list(range(openings))


@pytest.mark.extended
@pytest.mark.parametrize("order", list(permutations([0, 20, 40])))
def test_parts_in_any_order_become_one_line(tmp_path, order):
    remaining = set(range(60))
    for first in order:
        save_result(tmp_path, LONG, make_result(LONG, 2, first))
        remaining -= set(range(first, first + 20))
        assert list_remaining(tmp_path, LONG) == sorted(remaining)
    (match,) = read_raw(tmp_path / "matches.jsonl")
    assert [int(key, 16) for key in match.openings] == list(range(60))
    assert list_remaining(tmp_path, replace(LONG, openings=63)) == [60, 61, 62]
    assert [len(part.blocks) for part in load_results(tmp_path, replace(LONG, openings=25))] == [25]


def test_games_never_count_twice(tmp_path):
    save_result(tmp_path, LONG, make_result(LONG, 2))
    for other in (replace(LONG, judge=ONE), replace(LONG, candidate=OTHER, opponent=ONE)):
        with pytest.raises(ResultsError):
            load_parts(tmp_path, other)
        assert load_parts(tmp_path, replace(other, seed="another")) == []
    with pytest.raises(ResultsError):
        save_result(tmp_path, LONG, make_result(LONG, 2, 10))
    path = tmp_path / "matches.jsonl"
    append_raw(path, *read_raw(path))
    assert [len(part.blocks) for part in load_results(tmp_path, LONG)] == [20]


def test_too_many_openings_are_rejected():
    request = MatchRequest("builtin", ["random-1"], openings=10**9)
    with pytest.raises(UserError) as raised:
        play_matches(request, Mock(), Mock())
    assert raised.value.exit_code == 2


@pytest.mark.extended
def test_terminated_match_resumes_although_its_model_file_is_replaced(tmp_path, monkeypatch):
    model = shutil.copy(get_model_path("hex8_2p"), tmp_path)
    request = MatchRequest(model, ["random-1"], None, 60, 0, out=tmp_path / "out", cores=1)

    def play(after_part):
        def save(*arguments):
            save_part(*arguments)
            after_part()

        monkeypatch.setattr("ringrift.ops.matches.session.save_part", save)
        with ModelRegistry.locate(tmp_path) as registry:
            return play_matches(request, registry, Mock())

    with pytest.raises(UserError) as raised:
        play(lambda: signal.raise_signal(signal.SIGTERM))
    assert raised.value.exit_code == 1
    (saved,) = read_raw(request.out / "matches.jsonl")
    _, (outcome,) = play(lambda: Path(model).write_text("replaced"))
    (score,) = outcome.scores
    (finished,) = read_raw(request.out / "matches.jsonl")
    assert 0 < len(saved.finals) < 60
    assert saved.finals == finished.finals[: len(saved.finals)]
    assert (score.games, score.distinct_openings) == (120, 60)
    assert sum(score.wins_by_seat) == sum(finished.blocks)


def test_position_that_occurs_in_two_parts_is_saved_and_summarized(tmp_path):
    first = make_result(LONG, 2)
    last = make_result(LONG, 2, 40)
    repeating = msgspec.structs.replace(last, openings=(first.openings[0], *last.openings[1:]))
    for part in (first, repeating):
        save_result(tmp_path, LONG, part)
    summary = summarize({"file": read_raw(tmp_path / "matches.jsonl")}, "random-1")
    assert [match.games for match in summary.matches] == [40, 40]


@pytest.mark.extended
@pytest.mark.parametrize("undecided", [False, True])
def test_saved_match_continues_with_its_kind_of_openings(tmp_path, undecided):
    save_result(tmp_path, replace(LONG, undecided_openings=undecided), make_result(LONG, 2))
    match = _Match(LONG, "name", tmp_path, None, Mock())
    assert {job.undecided_openings for job in match.resume(1)} == {undecided}
    match.add_part(make_result(LONG, 2, 40), MatchDetails((), MoveTimes(0, 0), MoveTimes(0, 0)))
    assert {saved.version for saved in read_raw(tmp_path / "matches.jsonl")} == {1 + undecided}


def make_part(first: int, blocks: tuple[int, ...]) -> MatchPart:
    """Return 20 openings. With one win, seat 1 takes both games, and only it wins by territory."""
    winners = {0: (2, 1), 1: (1, 1), 2: (1, 2)}
    endings = tuple(
        tuple(GameEnding(seat, "territory" if seat == 1 else "elimination") for seat in winners[n])
        for n in blocks
    )
    return MatchPart(msgspec.structs.replace(make_result(LONG, 2, first), blocks=blocks), endings)


def test_saved_match_keeps_its_results_by_seat_and_victory_type(tmp_path):
    save_part(tmp_path, LONG, make_part(20, (2,) * 5 + (0,) * 15))
    save_part(tmp_path, LONG, make_part(0, (1,) * 20))
    score = compute_score(LONG, load_parts(tmp_path, LONG), [])
    assert score.wins_by_seat == (25, 5)
    assert score.wins_by_victory == {"territory": 25, "elimination": 5}
    assert score.losses_by_victory == {"territory": 35, "elimination": 15}


def test_summary_names_victory_types_as_the_rules_do():
    part = make_part(0, (2,) * 20)
    endings = tuple(
        tuple(GameEnding(it.winner, "lps_rounds") for it in row) for row in part.endings
    )
    score = compute_score(LONG, [MatchPart(part.result, endings)], [])
    lines = format_outcome(LONG, build_outcome(LONG, [score], None), "other")
    assert any("last player standing 40" in line for line in lines)


def test_reasons_are_unknown_if_an_earlier_release_saved_a_part(tmp_path):
    save_result(tmp_path, LONG, make_result(LONG, 2))
    save_part(tmp_path, LONG, make_part(20, (2,) * 20))
    score = compute_score(LONG, load_parts(tmp_path, LONG), [])
    assert (score.games, score.wins_by_seat, score.wins_by_victory) == (80, None, None)


@pytest.mark.parametrize(
    ("wins", "verdict", "words"),
    [(2, "better", "stronger than"), (1, "inconclusive", "no difference"), (0, "worse", "weaker")],
)
def test_verdict_follows_the_interval(wins, verdict, words):
    outcome = build_outcome(LONG, [compute_score(LONG, [make_part(0, (wins,) * 20)], [])], None)
    assert outcome.verdict.verdict == verdict
    assert words in format_outcome(LONG, outcome, "other")[-1]


def test_sequential_test_counts_only_the_openings_before_a_gap_and_its_stop():
    sequential = replace(LONG, sequential_elo=50.0)
    first, second = make_part(0, (2, 0) * 8 + (2,) * 4), make_part(20, (2,) * 20)
    assert find_stop(sequential, [second]) is None
    openings, is_accepted = find_stop(sequential, [second, first])
    assert is_accepted and 20 < openings < 40
    assert compute_score(sequential, [second, first], []).games == 2 * openings


def test_sequential_match_is_marked_as_early_and_not_continued_as_a_fixed_one(tmp_path):
    save_part(tmp_path, replace(LONG, sequential_elo=50.0), make_part(0, (2,) * 20))
    assert [match.early for match in read_raw(tmp_path / "matches.jsonl")] == [True]
    with pytest.raises(ResultsError, match="with --sequential"):
        load_parts(tmp_path, LONG)


def test_each_budget_is_another_player(tmp_path):
    plans = [LONG, replace(LONG, opponent_simulations=0), replace(LONG, move_ms=5.0)]
    (tmp_path / "matches.jsonl").touch()
    for each in plans:
        assert load_parts(tmp_path, each) == []
        save_result(tmp_path, each, make_result(each, 2))
    assert len({match.others for match in read_raw(tmp_path / "matches.jsonl")}) == len(plans)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"move_ms": 5.0, "simulations": 64}, "remove --simulations"),
        ({"against_simulations": 8}, "needs an opponent that is a model"),
        ({"simulations": -3}, "from 2 to 4096"),
        ({"save_games": Path("games.npz")}, "ending in .jsonl"),
        ({"against": ["http://127.0.0.1:1/status"]}, "expected http://HOST:PORT/move"),
        ({"against": ["http://me:secret@127.0.0.1:1/move"]}, "must not contain credentials"),
    ],
)
def test_option_without_effect_is_rejected(options, expected):
    request = replace(MatchRequest("builtin", ["random-1"]), **options)
    with pytest.raises(UserError, match=expected):
        play_matches(request, Mock(), Mock())
