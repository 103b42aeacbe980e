"""Replaying game records to reconstruct their positions."""

import dataclasses
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.data.replay import Replayer
from ringrift.train.data.shards import GameRecord, RecordError, ShardFile, read_shard

MakeShard = Callable[..., ShardFile]
HEX8 = tables_for(Config.parse("hex8_2p"))


@pytest.fixture(scope="session")
def game(make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory) -> GameRecord:
    return read_shard(make_shard(tmp_path_factory.mktemp("replay"), games=1).path)[1][0]


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_replay_reconstructs_every_decision(make_shard: MakeShard, tmp_path: Path, config: str):
    _, games = read_shard(make_shard(tmp_path, config, games=2).path)
    replayer = Replayer(tables_for(Config.parse(config)))
    for record in games:
        decisions = replayer.decisions(record, swap=False)
        assert len(decisions.states) == len(decisions.actions) == len(record.rows) > 20
        for row, actions in zip(record.rows, decisions.actions, strict=True):
            np.testing.assert_array_equal(row.actions, actions)


def test_record_may_omit_decisions(game: GameRecord):
    fewer = dataclasses.replace(game, rows=game.rows[3::2])
    whole = Replayer(HEX8).decisions(game, swap=False)
    part = Replayer(HEX8).decisions(fewer, swap=False)
    np.testing.assert_array_equal(part.states, whole.states[3::2])


def assert_rejected(game: GameRecord, message: str, **changes: object) -> None:
    broken = dataclasses.replace(game, **changes)  # pyright: ignore[reportArgumentType]
    with pytest.raises(RecordError, match=message):
        Replayer(HEX8).decisions(broken, swap=False)


def test_illegal_records_are_rejected(game: GameRecord):
    moves = game.moves
    index = game.rows[5].step
    absent = (*moves[:index], "place_ring 9,9,-18 1", *moves[index + 1 :])
    assert_rejected(game, f"step {index}: move 'place_ring 9,9,-18 1' is not legal", moves=absent)
    assert_rejected(game, "does not end as recorded", winner=1 - game.winner)
    assert_rejected(game, "does not end as recorded", moves=moves[:-20])
    assert_rejected(game, "does not end as recorded", moves=(*moves, "no_line_action"))
    steps = {row.step for row in game.rows}
    forced = next(step for step in range(len(moves)) if step not in steps)
    assert_rejected(
        game,
        f"no decision at step {forced}",
        rows=(dataclasses.replace(game.rows[0], step=forced),),
    )


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_2p"])
def test_multi_part_moves_replay_to_their_positions(
    make_shard: MakeShard, tmp_path: Path, config: str
):
    """Later parts are found even if the first part of the same move was not recorded."""
    _, games = read_shard(make_shard(tmp_path, config, games=6).path)
    replayer = Replayer(tables_for(Config.parse(config)))
    later = 0
    for record in games:
        whole = replayer.decisions(record, swap=False)
        kept = [i for i, row in enumerate(record.rows) if row.part > 0]
        fewer = dataclasses.replace(record, rows=tuple(record.rows[i] for i in kept))
        np.testing.assert_array_equal(
            replayer.decisions(fewer, swap=False).states, whole.states[kept]
        )
        later += len(kept)
    assert later > 0


def test_move_prefix_reconstructs_position(game: GameRecord):
    replayer = Replayer(HEX8)
    states = replayer.decisions(game, swap=False).states
    for i in range(0, len(game.rows), 7):
        if game.rows[i].part == 0:
            position, codes = replayer.position(game.moves[: game.rows[i].step])
            np.testing.assert_array_equal(position, states[i])
            assert len(codes) == game.rows[i].step
    with pytest.raises(RecordError, match="step 0: move 'nothing' is not legal"):
        replayer.position(("nothing",))


@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_version_2_shards_remain_readable(config: str):
    """The fixture files must never be regenerated."""
    header, (record,) = read_shard(Path(__file__).with_name(f"version-2-{config}.shard"))
    assert (header.config, header.games, record.number) == (config, 1, 0)
    assert any(row.part > 0 for row in record.rows) == (config == "hex8_2p")
    decisions = Replayer(tables_for(Config.parse(header.config))).decisions(record, swap=False)
    assert len(decisions.states) == len(record.rows)
    for row, actions in zip(record.rows, decisions.actions, strict=True):
        if row.full:  # cheap searches keep no policy
            np.testing.assert_array_equal(row.actions, actions)
