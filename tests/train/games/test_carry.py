"""Reading and writing carry files of unfinished games."""

import errno
import os
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ringrift.train.data.shards import DecisionRow, read_shard
from ringrift.train.games.batch import CarryError, Opponent, UnfinishedGame, read_carry, write_carry
from tests.support.paths import ROOT

ROW = DecisionRow(
    1,
    True,
    np.array([5, 9], np.int32),
    np.array([0.25, 0.75], np.float16),
    np.array([3, 29], np.int32),
    np.array([0.5, 0.5], np.float32),
    np.array([0.4, 0.6], np.float32),
    32,
)
MOVES = ("place_ring 0,0,0 1", "move_stack 0,0,0 1,0,-1")
GAME = UnfinishedGame(
    3, MOVES, (ROW,), ("untrained", "heuristic-1"), 2, Opponent(1, "heuristic-1"), 9, 7
)


@st.composite
def games(draw: st.DrawFn) -> UnfinishedGame:
    rows = st.sampled_from([(), (ROW,), (ROW, replace(ROW, part=1, model=1))])
    return UnfinishedGame(
        draw(st.integers(0, 10**6)),
        MOVES,
        draw(rows),
        ("untrained", "f" * 64),
        draw(st.integers(0, 12)),
        draw(st.none() | st.builds(Opponent, st.integers(0, 1), st.just("random-1"))),
        draw(st.integers(0, 2**64 - 1)),
        draw(st.integers(0, 2**64 - 1)),
    )


def comparable_fields(game: UnfinishedGame) -> tuple[object, ...]:
    rows = [(r.step, r.part, r.model, r.actions.tolist(), r.policy.tolist()) for r in game.rows]
    rest = (game.opened, game.moves, game.models, game.opening_turns, game.opponent)
    return rows, *rest, game.seed, game.rng


@pytest.mark.extended
@given(st.lists(games(), max_size=4))
@settings(max_examples=40, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_carry_file_round_trip(tmp_path: Path, written: list[UnfinishedGame]):
    path = tmp_path / "carry"
    write_carry(path, "hex8_2p", written)
    assert list(map(comparable_fields, read_carry(path, "hex8_2p"))) == list(
        map(comparable_fields, written)
    )
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.extended
def test_truncation_and_corruption_are_detected(tmp_path: Path):
    path = tmp_path / "carry"
    write_carry(path, "hex8_2p", [GAME])
    good = path.read_bytes()
    for offset in range(len(good)):
        for bad in (good[:offset], good[:offset] + bytes([good[offset] ^ 16]) + good[offset + 1 :]):
            path.write_bytes(bad)
            with pytest.raises(CarryError, match=r"^[^\n]*carry [^\n]*\.$"):
                read_carry(path, "hex8_2p")


@pytest.mark.parametrize(
    ("game", "message"),
    [
        (replace(GAME, models=()), "step 1: invalid model index 0"),
        (replace(GAME, moves=MOVES[:1]), "out of order at step 1, part 0"),
        (replace(GAME, rows=(replace(ROW, visits=ROW.visits[:1]),)), "choice counts"),
    ],
)
def test_invalid_games_are_rejected(tmp_path: Path, game: UnfinishedGame, message: str):
    write_carry(tmp_path / "carry", "hex8_2p", [game])
    with pytest.raises(CarryError, match=message):
        read_carry(tmp_path / "carry", "hex8_2p")


def test_wrong_config_or_file_type_is_rejected(tmp_path: Path):
    path = tmp_path / "carry"
    write_carry(path, "hex8_2p", [GAME])
    with pytest.raises(CarryError, match=r"hex8_2p games, expected hex8_3p\.$"):
        read_carry(path, "hex8_3p")
    with pytest.raises(CarryError, match="is not a ringrift carry"):
        read_carry(ROOT / "tests/train/data/version-2-square8_3p.shard", "square8_3p")
    with pytest.raises(ValueError, match="is not a ringrift shard"):
        read_shard(path)
    with pytest.raises(CarryError, match="cannot be read"):
        read_carry(tmp_path, "hex8_2p")


def test_full_disk_preserves_previous_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    path = tmp_path / "carry"
    write_carry(path, "hex8_2p", [GAME])

    def raise_disk_full(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", raise_disk_full)
    with pytest.raises(CarryError, match=r"Cannot save 2 unfinished games .*No space left"):
        write_carry(path, "hex8_2p", [GAME, GAME])
    assert len(read_carry(path, "hex8_2p")) == 1
    assert list(tmp_path.iterdir()) == [path]
