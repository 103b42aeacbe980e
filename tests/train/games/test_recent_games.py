"""Converting self-play games for display, and saving a bounded sample of them."""

import logging
import os
from pathlib import Path

import pytest

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.game import Game
from ringrift.engine.state import tables_for
from ringrift.train.data.shards import GameRecord
from ringrift.train.games.display import build_game_view
from ringrift.train.games.sampler import MAX_TIME_SHARE, MIN_INTERVAL_S, GameSampler
from ringrift.tui.play.position import Position, cap_height
from ringrift.wire import game_files
from ringrift.wire.games import GameView
from tests.support.train.selfplay import comparable_fields, make_job, read_games, run_selfplay_job

NOW = 1_700_000_000.0
TABLES = tables_for(Config("hex8", 2))
FAST = {"full_simulations": 2, "full_considered": 2, "random_openings": 1.0}


def play(out: Path, **fields) -> list[GameRecord]:
    return read_games(run_selfplay_job(make_job(out, **({"games": 1} | FAST | fields)))[1])


def convert(config: Config, record: GameRecord) -> GameView:
    name = game_files.format_name(config.name, NOW, 0)
    view = build_game_view(tables_for(config), record, name=name, at=NOW)
    return game_files.decode_game(game_files.encode_game(view))


def read_saved(directory: Path) -> list[GameView]:
    return [game_files.decode_game(path.read_bytes()) for path in sorted(directory.iterdir())]


@pytest.fixture(scope="module")
def record(tmp_path_factory) -> GameRecord:
    return play(tmp_path_factory.mktemp("shards"))[0]


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_final_board_scores_and_winner_match_the_engine(tmp_path: Path, config: Config):
    [record] = play(tmp_path, config=config.name)
    view, game = convert(config, record), Game.new(config.name)
    for move in record.moves:
        game.play(move)
    final = Position.read(game.state)

    expected = {
        final.coordinates[name]: ("stack", int(rings[-1]) - 1, len(rings), cap_height(rings))
        for name, rings in final.stacks.items()
    }
    for content, owners in (("marker", final.markers), ("territory", final.collapsed)):
        for name, owner in owners.items():
            expected[final.coordinates[name]] = (content, int(owner) - 1, 0, 0)
    board = {
        view.cells[change.cell]: (change.content, change.seat, change.height, change.cap)
        for step in view.steps
        for change in step.changes
    }
    assert {cell: it for cell, it in board.items() if it[0] != "empty"} == expected
    assert view.steps[-1].eliminated == tuple(map(int, final.eliminated))
    assert view.steps[-1].territory == tuple(map(int, final.territory))
    assert view.summary.winner == int(final.winner) - 1

    searched = [step for step in view.steps if step.values is not None]
    assert len(searched) == sum(row.part == 0 for row in record.rows)
    assert all(sum(step.values) == pytest.approx(1, abs=0.01) for step in searched)
    assert any(step.candidates for step in searched)
    for step in searched:
        if step.candidates:
            assert [it.move for it in step.candidates if it.played] == [step.move]
            policies = [it.policy for it in step.candidates]
            assert policies == sorted(policies, reverse=True)


@pytest.mark.extended
def test_recovery_is_listed_among_its_candidates(tmp_path: Path):
    records = play(tmp_path, config="square8_4p", games=60, full_fraction=1.0)
    steps = [step for it in records for step in convert(Config("square8", 4), it).steps]
    recoveries = [step for step in steps if step.move.endswith(" recovery") and step.values]
    assert recoveries
    for step in recoveries:
        assert [it.move for it in step.candidates if it.played] == [step.move]


@pytest.mark.extended
def test_saving_games_does_not_change_selfplay(tmp_path: Path):
    recent = tmp_path / "recent"
    plain = play(tmp_path / "a", games=3)
    sampled = play(tmp_path / "b", games=3, recent_games_dir=str(recent))
    assert list(map(comparable_fields, sampled)) == list(map(comparable_fields, plain))
    assert read_saved(recent)[0].steps == convert(Config("hex8", 2), plain[0]).steps


def test_warm_start_game_has_no_win_estimates(tmp_path: Path):
    play(tmp_path, teacher="heuristic-2", recent_games_dir=str(tmp_path / "recent"))
    [game] = read_saved(tmp_path / "recent")
    assert (game.summary.model, game.summary.player) == (None, "heuristic-2")
    assert all(step.values is None and not step.candidates for step in game.steps)


@pytest.mark.extended
def test_jobs_share_one_rate_and_keep_only_the_newest_games(tmp_path: Path, record: GameRecord):
    now = [NOW]
    abandoned = tmp_path / ".killed.partial"
    abandoned.touch()
    os.utime(abandoned, (0, 0))
    (tmp_path / game_files.format_name("hex8_2p", NOW + 10**6, 0)).touch()
    jobs = [make_job(tmp_path, run_id=c * 32, recent_games_dir=str(tmp_path)) for c in "ab"]
    samplers = [GameSampler(job, TABLES, lambda: now[0], lambda: now[0]) for job in jobs]
    for second in range(int(10 * MIN_INTERVAL_S) + 1):
        now[0] = NOW + second
        for sampler in samplers:
            sampler.offer(record)
    times = [game.summary.at - NOW for game in read_saved(tmp_path)]
    assert times == [n * MIN_INTERVAL_S for n in range(11)][-game_files.MAX_GAMES_PER_CONFIG :]


def test_slow_saves_are_spaced_out(tmp_path: Path, record: GameRecord):
    now = [NOW]

    def slow_wall_clock() -> float:
        now[0] += 1  # Each save takes a second.
        return now[0]

    job = make_job(tmp_path, recent_games_dir=str(tmp_path))
    sampler = GameSampler(job, TABLES, lambda: now[0], slow_wall_clock)
    while now[0] < NOW + 2.5 / MAX_TIME_SHARE:
        sampler.offer(record)
        now[0] += 1
    assert len(read_saved(tmp_path)) == 3


def test_unwritable_directory_does_not_stop_selfplay(tmp_path: Path, caplog):
    (tmp_path / "file").touch()
    assert len(play(tmp_path, games=2, recent_games_dir=str(tmp_path / "file" / "recent"))) == 2
    assert [it.levelno for it in caplog.records] == [logging.WARNING]
