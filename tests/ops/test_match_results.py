"""Test match seatings and the raw results that `ringrift match` saves."""

from dataclasses import replace
from pathlib import Path

from ringrift.ops.match import expand_seatings
from ringrift.ops.match_runner import MatchPlan
from ringrift.ops.results import save_result
from ringrift.train.stats.results import read_raw
from ringrift.wire.job import EvaluationDone, Weights

ONE, OTHER = Weights("1" * 64, "one"), Weights("2" * 64, "other")


def plan(config: str, opponent: Weights | str) -> MatchPlan:
    return MatchPlan(config, ONE, opponent, 20, 64, "s")


def make_result(plan: MatchPlan, rotations: int) -> EvaluationDone:
    names = [f"{n:016x}" for n in range(20)]
    return EvaluationDone(
        opponent=plan.opponent if isinstance(plan.opponent, str) else plan.opponent.sha256,
        blocks=(1,) * 20,
        rotations=rotations,
        distinct_openings=20,
        distinct_games=20 * rotations,
        seconds=1.0,
        reverse=plan.reverse,
        openings=tuple(names),
        finals=tuple(tuple(f"{r:08x}{n[8:]}" for r in range(rotations)) for n in names),
    )


def test_multiplayer_models_play_in_both_directions() -> None:
    assert expand_seatings(plan("hex8_2p", OTHER)) == [plan("hex8_2p", OTHER)]
    assert expand_seatings(plan("hex8_3p", "random-1")) == [plan("hex8_3p", "random-1")]
    forward, backward = expand_seatings(plan("hex8_3p", OTHER))
    assert backward == replace(forward, reverse=True)
    assert all(job.reverse for job in backward.split_into_jobs())


def test_multiplayer_result_records_which_model_played_alone(tmp_path: Path) -> None:
    for each in expand_seatings(plan("hex8_3p", OTHER)):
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
