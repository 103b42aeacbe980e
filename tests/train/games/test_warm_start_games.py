"""Warm-start games played by a baseline teacher."""

from pathlib import Path

import numpy as np
import pytest

from ringrift.engine.config import Config, EngineError
from ringrift.engine.state import tables_for
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.shards import GameRecord, ShardHeader
from ringrift.train.games.batch import ExplorationSettings
from ringrift.train.games.warm_start import WarmStartGames
from tests.support.train.selfplay import make_job, read_games, run_selfplay_job

CONFIG = Config.parse("hex8_3p")
RANDOM_OPENINGS = ExplorationSettings(random_openings=1.0)


def play(teacher: str = "heuristic-1", games: int = 2, *, run: int = 1) -> list[GameRecord]:
    source = WarmStartGames(
        tables_for(CONFIG), teacher, RANDOM_OPENINGS, run_id=f"{run:032x}", games=games
    )
    played: list[GameRecord] = []
    while not source.is_finished:
        played += source.step()
    assert source.decisions == sum(len(game.rows) for game in played)
    return played


def test_targets_are_teacher_choices_and_outcome() -> None:
    games = play()
    header = ShardHeader(
        config=CONFIG.name, run_id="0" * 32, first_game=0, games=2, source="untrained",
        full_simulations=2, full_considered=2, cheap_simulations=2, cheap_considered=2,
        full_fraction=1.0,
    )  # fmt: skip
    data = build_dataset(CONFIG, header, games)  # also validates the games by replaying them
    assert data.full.all()
    won = data.ranking[data.game] == 1
    np.testing.assert_array_equal(data.later, won)
    for game in games:
        assert game.models == ("heuristic-1",)
        assert 1 <= game.opening_turns <= 9
        assert all(sorted(row.policy)[-2:] == [0, 1] for row in game.rows)


def test_game_is_determined_by_run_id_and_number() -> None:
    first, again, other = play(), play(games=1), play(run=2)
    assert first[0].moves == again[0].moves
    assert len({game.moves for game in (*first, *other)}) == 4


def test_teacher_must_be_a_baseline() -> None:
    with pytest.raises(EngineError, match=r"grandmaster.*random-1"):
        play("grandmaster")


@pytest.mark.extended
def test_stop_does_not_wait_for_current_game(tmp_path: Path) -> None:
    spec = make_job(tmp_path, teacher="heuristic-2", games=9, games_per_shard=9)
    first, *_ = read_games(run_selfplay_job(spec)[1])
    end, lines = run_selfplay_job(spec, steps=len({row.step for row in first.rows}) + 3)
    assert end.partial
    assert [game.moves for game in read_games(lines)] == [first.moves]
