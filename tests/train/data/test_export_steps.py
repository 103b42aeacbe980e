"""The compiled recorder gives the steps that the engine's notation defines."""

import numpy as np
import pytest

from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import CONFIGS, Config, EngineError
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import Tables, new_state, tables_for
from ringrift.engine.steps import StepRecorder
from ringrift.train.data import export_steps
from ringrift.train.data.export_steps import CompiledStepRecorder
from ringrift.train.data.replay import Referee, play_random_turns

pytestmark = pytest.mark.extended
TABLES = tables_for(Config("hex8", 2))


def play_moves(tables: Tables, seed: int, turns: int = 10**6) -> list[str]:
    referee = Referee(tables)
    _, codes = play_random_turns(referee, new_state(tables), turns, seed_rng(seed))
    return list(referee.format_moves(new_state(tables), codes)[0])


def assert_same_steps(tables: Tables, moves: list[str], *, swap: bool = False) -> None:
    rows = new_state(tables, swap), new_state(tables, swap)
    expected = StepRecorder(tables).record(rows[0], moves)
    assert CompiledStepRecorder(tables).record(rows[1], moves) == expected
    assert np.array_equal(*rows)


@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_random_games_have_the_same_steps(config: Config) -> None:
    tables = tables_for(config)
    for seed in range(1 if is_large_board(config.name) else 8):
        assert_same_steps(tables, play_moves(tables, seed, turns=300))


@pytest.mark.parametrize("length", [0, 1, 25, 26, 60])
def test_unfinished_game_with_the_pie_rule_has_the_same_steps(length: int) -> None:
    assert_same_steps(TABLES, play_moves(TABLES, 1)[:length], swap=True)


@pytest.mark.parametrize(("limit", "value"), [("MAX_TEXT_BYTES", 5_000), ("MAX_STEPS", 4)])
def test_kernel_stays_within_its_buffers(limit: str, value: int, monkeypatch) -> None:
    monkeypatch.setattr(export_steps, limit, value)
    assert_same_steps(TABLES, play_moves(TABLES, 2))


@pytest.mark.parametrize("move", ["no_line_action", "place_ring 0,0,0 11", "place_ring 0,0,0", "é"])
def test_wrong_move_is_rejected(move: str) -> None:
    with pytest.raises(EngineError, match=move.split()[0]):
        CompiledStepRecorder(TABLES).record(new_state(TABLES), [move, "skip_placement"])
