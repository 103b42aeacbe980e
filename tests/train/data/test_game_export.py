"""Games written as records and as NPZ arrays."""

import dataclasses
import io
import json
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from ringrift.engine import trace
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import new_state, tables_for
from ringrift.train.data.game_export import write_arrays, write_records
from ringrift.train.data.replay import Referee, play_random_turns, winning_seat
from ringrift.train.data.shards import DecisionRow, GameRecord, ShardHeader
from ringrift.wire.files import ShardView
from tests.support.paths import ROOT

ALL_CONFIGS = pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
HEADER = ShardHeader(
    config="hex8_2p",
    run_id="ab" * 16,
    first_game=0,
    games=3,
    source="untrained",
    full_simulations=4,
    full_considered=2,
    cheap_simulations=2,
    cheap_considered=2,
    full_fraction=0.5,
)
SHARD = ShardView("", 1, "hex8_2p", "", 3, 0, None, "node-1", None, 1_700_000_000.5)


def play_game(config: Config, number: int, choices: int | None, turns: int = 10**6) -> GameRecord:
    """Play randomly. The first move is recorded as a decision, unless `choices` is None."""
    tables = tables_for(config)
    referee, state = Referee(tables), new_state(tables)
    _, moves = play_random_turns(referee, state, turns, seed_rng(number))
    values, actions = np.full(config.players, 0.25, np.float32), np.arange(choices or 0)
    row = DecisionRow(0, bool(choices), actions, actions / 4, actions * 2, values, values, 4)
    return GameRecord(
        number=number,
        moves=referee.format_moves(new_state(tables), moves)[0],
        winner=winning_seat(state),
        ranking=referee.ranking(state),
        rows=() if choices is None else (row,),
        opened=number,
        models=("untrained",),
        opening_turns=None,
    )


@pytest.mark.extended
@ALL_CONFIGS
def test_record_loads_as_a_saved_game(config: Config, tmp_path: Path) -> None:
    game, path = play_game(config, 7, None, turns=4), tmp_path / "games.jsonl"
    with path.open("wb") as file:
        write_records(file, [(SHARD, replace(HEADER, config=config.name), game)])
    record = json.loads(path.read_text())
    assert (record["board"], record["players"]) == (config.board, config.players)
    assert (record["run"], record["number"]) == (HEADER.run_id, 7)
    assert trace.load(path).moves == game.moves


def export_arrays(config: Config, games: list[GameRecord], directory: Path) -> dict:
    header = replace(HEADER, config=config.name)
    with (directory / "games.npz").open("wb") as file:
        write_arrays(file, [(SHARD, header, game) for game in games], config, directory)
    with np.load(directory / "games.npz", allow_pickle=False) as arrays:
        return dict(arrays)


@pytest.mark.extended
@ALL_CONFIGS
def test_arrays_hold_the_game_and_its_network_inputs(config: Config, tmp_path: Path) -> None:
    game, tables = play_game(config, 0, 3), tables_for(config)
    arrays = export_arrays(config, [game], tmp_path)
    planes = np.zeros((tables.planes, tables.height, tables.width), np.float32)
    write_planes(tables, new_state(tables), planes, new_scratch(tables))
    assert arrays["config"] == config.name
    assert np.array_equal(arrays["planes"], [planes.astype(np.float16)])
    assert arrays["ranking"].tolist() == [list(game.ranking)]
    assert arrays["moves"].tobytes().decode().split("\n") == list(game.moves)


def test_both_formats_carry_each_games_origin(tmp_path: Path) -> None:
    config = Config.parse("hex8_2p")
    game = play_game(config, 0, 2)
    games = [
        dataclasses.replace(game, opening_turns=3),
        dataclasses.replace(game, opening_turns=0, models=("untrained", "random-1")),
        game,
    ]
    file = io.BytesIO()
    write_records(file, [(SHARD, HEADER, each) for each in games])
    records = [json.loads(line) for line in file.getvalue().splitlines()]
    arrays = export_arrays(config, games, tmp_path)
    assert [record["opening_turns"] for record in records] == [3, 0, None]
    assert arrays["opening_turns"].tolist() == [3, 0, -1]
    assert [record["has_baseline"] for record in records] == [False, True, False]
    assert arrays["has_baseline"].tolist() == [False, True, False]
    origin = ("untrained", "node-1", SHARD.at)
    assert (records[0]["model"], records[0]["node"], records[0]["stored_at"]) == origin
    assert (
        arrays["model"][0].decode(),
        arrays["node"][0].decode(),
        arrays["stored_at"][0],
    ) == origin


def test_offsets_delimit_games_decisions_and_choices(tmp_path: Path) -> None:
    config = Config.parse("hex8_2p")
    games = [play_game(config, number, choices) for number, choices in enumerate([2, None, 0, 3])]
    arrays = export_arrays(config, games, tmp_path)
    assert arrays["decision_offsets"].tolist() == [0, 1, 1, 2, 3]
    assert arrays["choice_offsets"].tolist() == [0, 2, 2, 5]
    assert arrays["visits"].tolist() == [0, 2, 0, 2, 4]
    moves = np.split(arrays["moves"], arrays["move_offsets"][1:-1])
    assert [tuple(it.tobytes().decode().split("\n")) for it in moves] == [g.moves for g in games]
    guide = (ROOT / "docs/reference/records.md").read_text()
    assert not [name for name in arrays if f"`{name}`" not in guide]
