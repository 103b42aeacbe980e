"""Shard serialization, quality metrics and corruption detection."""

import dataclasses
import errno
import hashlib
import os
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest
import zstandard
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ringrift.train.data.shards import (
    VERSION,
    DecisionRow,
    GameRecord,
    RecordError,
    ShardHeader,
    measure_quality,
    read_metrics,
    read_shard,
    write_shard,
)
from ringrift.wire.job import ShardQuality
from tests.support.paths import ROOT


def header(games: int, first: int = 0, players: int = 2) -> ShardHeader:
    return ShardHeader(
        config=f"hex8_{players}p",
        run_id="0" * 32,
        first_game=first,
        games=games,
        source="untrained",
        full_simulations=32,
        full_considered=8,
        cheap_simulations=8,
        cheap_considered=4,
        full_fraction=0.25,
    )


@st.composite
def rows(draw: st.DrawFn, step: int, part: int, players: int, models: int) -> DecisionRow:
    full = draw(st.booleans())
    choices = draw(st.integers(1 if full else 0, 6))
    rng = np.random.default_rng(draw(st.integers(0, 2**32 - 1)))
    return DecisionRow(
        step,
        full,
        rng.integers(0, 100_000, choices).astype(np.int32),
        rng.random(choices).astype(np.float16),
        rng.integers(0, 4096, choices).astype(np.int32),
        rng.random(players).astype(np.float32),
        rng.random(players).astype(np.float32),
        draw(st.integers(2, 4096)),
        part,
        draw(st.integers(0, models - 1)),
    )


@st.composite
def records(draw: st.DrawFn, number: int, players: int) -> GameRecord:
    moves = draw(st.lists(st.sampled_from(["place_ring 0,0,0 2", "no_line_action"]), max_size=8))
    places = st.tuples(st.integers(0, len(moves) - 1), st.integers(0, 2))
    decisions = sorted(draw(st.sets(places))) if moves else []
    models = draw(st.lists(st.sampled_from(["untrained", "f" * 64]), min_size=1, max_size=3))
    return GameRecord(
        number,
        tuple(moves),
        draw(st.integers(0, players - 1)),
        tuple(draw(st.lists(st.integers(1, 4), min_size=players, max_size=players))),
        tuple(draw(rows(step, part, players, len(models))) for step, part in decisions),
        draw(st.integers(0, 1000)),
        tuple(models),
        draw(st.none() | st.integers(0, 12)),
    )


@st.composite
def shards(draw: st.DrawFn) -> tuple[ShardHeader, list[GameRecord]]:
    players = draw(st.integers(2, 4))
    first = draw(st.integers(0, 1000))
    count = draw(st.integers(1, 4))
    games = [draw(records(first + i, players)) for i in range(count)]
    return header(count, first, players), games


def assert_equal(one: GameRecord, other: GameRecord) -> None:
    assert (one.number, one.moves, one.winner) == (other.number, other.moves, other.winner)
    assert (one.ranking, one.opened) == (other.ranking, other.opened)
    assert (one.models, one.opening_turns) == (other.models, other.opening_turns)
    assert len(one.rows) == len(other.rows)
    for a, b in zip(one.rows, other.rows, strict=True):
        assert (a.step, a.part, a.full, a.model) == (b.step, b.part, b.full, b.model)
        assert a.simulations == b.simulations
        for name in ("actions", "policy", "visits", "root_value", "raw_value"):
            np.testing.assert_array_equal(getattr(a, name), getattr(b, name), strict=True)


def small_shard() -> tuple[ShardHeader, list[GameRecord]]:
    row = DecisionRow(
        1,
        True,
        np.array([5, 9], np.int32),
        np.array([0.25, 0.75], np.float16),
        np.array([3, 29], np.int32),
        np.array([0.5, 0.5], np.float32),
        np.array([0.4, 0.6], np.float32),
        32,
    )
    moves = ("place_ring 0,0,0 1", "move_stack 0,0,0 1,0,-1")
    return header(1), [GameRecord(0, moves, 1, (2, 1), (row,), 3, ("untrained",), 0)]


@pytest.mark.extended
@given(shards())
@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_shard_round_trip(tmp_path: Path, shard: tuple[ShardHeader, list[GameRecord]]):
    written = write_shard(tmp_path, *shard)
    read_header, games = read_shard(written.path, written.sha256)
    assert read_header == shard[0]
    for one, other in zip(games, shard[1], strict=True):
        assert_equal(one, other)
    assert written.path.name == f"{written.sha256}.shard"
    assert hashlib.sha256(written.path.read_bytes()).hexdigest() == written.sha256
    assert written.bytes == written.path.stat().st_size
    assert written.decisions == sum(len(game.rows) for game in games)
    assert write_shard(tmp_path, *shard) == written


def test_written_shard_reports_counts(tmp_path: Path):
    written = write_shard(tmp_path, *small_shard())
    assert (written.games, written.decisions, written.full_rows, written.steps) == (1, 1, 1, 2)
    assert [path.name for path in tmp_path.iterdir()] == [written.path.name]


def make_decision(
    step: int, *policy: float, simulations: int = 32, full: bool = True
) -> DecisionRow:
    choices = len(policy)
    return DecisionRow(
        step, full, np.arange(choices, dtype=np.int32), np.array(policy, np.float16),
        np.ones(choices, np.int32), np.zeros(2, np.float32), np.zeros(2, np.float32), simulations,
    )  # fmt: skip


def make_game(number: int, moves: str, *rows: DecisionRow) -> GameRecord:
    return GameRecord(number, tuple(moves), 0, (1, 2), rows, number, ("untrained",), 0)


def test_quality_measures_entropy_and_simulations():
    flat, one_hot = (
        make_decision(0, 0.25, 0.25, 0.25, 0.25),
        make_decision(1, 0, 1, 0, simulations=64),
    )
    cheap = make_decision(2, 0.5, 0.5, simulations=8, full=False)
    assert measure_quality([make_game(0, "abc", flat)]) == ShardQuality(32.0, 1.0, 0)
    assert measure_quality([make_game(0, "abc", flat, one_hot, cheap)]) == ShardQuality(
        48.0, 0.5, 0
    )
    assert measure_quality([make_game(0, "abc", cheap)]) == ShardQuality(None, None, 0)
    taught = make_decision(0, 0, 1, 0, simulations=0)  # a warm-start sample
    assert measure_quality([make_game(0, "abc", taught)]) == ShardQuality(None, None, 0)


def test_shared_move_prefixes_count_as_repeated():
    rows = [make_decision(step, 0.5, 0.5) for step in range(4)]
    games = [make_game(n, moves, *rows) for n, moves in enumerate(("abcd", "xbcd", "abzz", "abcd"))]
    # The second "abcd" repeats 4 positions, "abzz" repeats 3, and "xbcd" repeats 1.
    assert measure_quality(games).repeated == 4 + 3 + 1
    assert measure_quality(games[:2]).repeated == 1  # only the initial position


def test_quality_is_stored_and_absent_in_old_shards(tmp_path: Path):
    first, games = small_shard()
    written = write_shard(tmp_path, first, games)
    assert read_metrics(written.path)[0] == measure_quality(games)
    for older in (ROOT / "tests/released/learn/shards").iterdir():
        assert read_metrics(older)[0] is None
    written.path.write_bytes(b"no shard")
    assert read_metrics(written.path)[0] is None
    assert read_metrics(tmp_path / "gone.shard")[0] is None


@pytest.mark.extended
def test_every_flipped_byte_is_detected(tmp_path: Path):
    written = write_shard(tmp_path, *small_shard())
    good = written.path.read_bytes()
    damaged = tmp_path / "damaged.shard"
    for place in range(len(good)):
        damaged.write_bytes(good[:place] + bytes([good[place] ^ 0x40]) + good[place + 1 :])
        with pytest.raises(RecordError):
            read_shard(damaged)


@pytest.mark.extended
def test_every_truncation_is_detected(tmp_path: Path):
    written = write_shard(tmp_path, *small_shard())
    good = written.path.read_bytes()
    damaged = tmp_path / "damaged.shard"
    for length in range(len(good)):
        damaged.write_bytes(good[:length])
        with pytest.raises(RecordError):
            read_shard(damaged)


def test_read_error_names_the_file(tmp_path: Path):
    written = write_shard(tmp_path, *small_shard())
    good = written.path.read_bytes()
    written.path.write_bytes(good[:-1] + b"\x00")
    with pytest.raises(RecordError, match=r"^shard [^ ]*\.shard is damaged: checksum mismatch\.$"):
        read_shard(written.path)
    with pytest.raises(RecordError, match="expected SHA-256"):
        read_shard(written.path, written.sha256)
    with pytest.raises(RecordError, match="cannot be read"):
        read_shard(tmp_path / "absent.shard")


def test_newer_format_version_is_rejected(tmp_path: Path):
    written = write_shard(tmp_path, *small_shard())
    content = bytearray(written.path.read_bytes())
    content[8:10] = (9).to_bytes(2, "little")
    content[10:42] = hashlib.sha256(bytes(content[8:10]) + bytes(content[42:])).digest()
    written.path.write_bytes(content)
    with pytest.raises(RecordError, match=r"newer version .*format version 9"):
        read_shard(written.path)


def test_games_must_match_header(tmp_path: Path):
    _, games = small_shard()
    for wrong in (header(2), header(1, first=3)):
        with pytest.raises(RecordError):
            write_shard(tmp_path, wrong, games)
    with pytest.raises(RecordError, match="found 0 games"):
        write_shard(tmp_path, header(0), [])
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"winner": 2}, "invalid winner 2"),
        ({"ranking": (1,), "winner": 0}, "expected values for 1 seats"),
        ({"moves": ("no_line_action",)}, "out of order at step 1, part 0"),
        ({"models": ()}, "step 1: invalid model index 0"),
        ({"opened": -1}, "negative start index"),
    ],
)
def test_malformed_games_are_rejected(tmp_path: Path, change: dict[str, Any], message: str):
    shard_header, (game,) = small_shard()
    with pytest.raises(RecordError, match=message):
        write_shard(tmp_path, shard_header, [dataclasses.replace(game, **change)])
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"visits": np.array([1], np.int32)}, "differ in length"),
        ({"part": -1}, "out of order at step 1, part -1"),
        ({"model": 1}, "step 1: invalid model index 1"),
        (
            {name: np.zeros(0, np.int32) for name in ("actions", "policy", "visits")},
            "has no policy",
        ),
    ],
)
def test_malformed_decisions_are_rejected(tmp_path: Path, change: dict[str, Any], message: str):
    shard_header, (game,) = small_shard()
    row = dataclasses.replace(game.rows[0], **change)
    with pytest.raises(RecordError, match=message):
        write_shard(tmp_path, shard_header, [dataclasses.replace(game, rows=(row,))])


def write_raw_shard(path: Path, version: int, body: bytes) -> Path:
    """Write an arbitrary body with a valid shard prefix and checksum."""
    sealed = version.to_bytes(2, "little") + body
    path.write_bytes(b"RRSHARD\n" + sealed[:2] + hashlib.sha256(sealed).digest() + body)
    return path


COLUMNS = ["steps", "parts", "models of rows", "full", "simulations", "choices", "actions"]
COLUMNS += ["policy", "visits", "root_values", "raw_values", "surprises"]


def packed_game(changes: dict[str, object]) -> list[object]:
    """Return the serialized form of a game without decisions, with `changes` applied."""
    game: dict[str, object] = {"number": 0, "opened": 0, "opening_turns": 0, "moves": []}
    game |= {"models": [], "winner": 0, "ranking": [1, 2]}
    columns = dict.fromkeys(COLUMNS, b"")
    rows = columns | {name: value for name, value in changes.items() if name in columns}
    rest = {name: value for name, value in changes.items() if name not in columns}
    return [*(game | rest).values(), list(rows.values())]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"full": b"\x01"}, "game 0 has columns of unequal length"),
        ({"actions": b"\x01\x00\x00\x00"}, "game 0 has choice counts"),
        ({"steps": b"\x01"}, "is invalid"),
        ({"winner": "me"}, r"Expected `int`, got `str` - at `\$\[1\]\[0\]\[\d\]`"),
        ({"number": 5}, "expected game 0, got game 5"),
    ],
)
def test_invalid_body_with_valid_checksum_is_rejected(
    tmp_path: Path, changes: dict[str, object], message: str
):
    body = zstandard.compress(msgspec.msgpack.encode([header(1), [packed_game(changes)]]))
    with pytest.raises(RecordError, match=message):
        read_shard(write_raw_shard(tmp_path / "foreign.shard", VERSION, body))


def test_game_without_decisions_is_readable(tmp_path: Path):
    body = zstandard.compress(msgspec.msgpack.encode([header(1), [packed_game({"moves": ["a"]})]]))
    path = write_raw_shard(tmp_path / "foreign.shard", VERSION, body)
    assert read_shard(path)[1][0].moves == ("a",)


def test_full_disk_leaves_no_partial_shard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    earlier = write_shard(tmp_path, *small_shard())

    def raise_disk_full(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", raise_disk_full)
    shard_header, (game,) = small_shard()
    with pytest.raises(RecordError, match=r"Cannot write a shard .*No space left.*Free up space"):
        write_shard(tmp_path, shard_header, [dataclasses.replace(game, opened=4)])
    assert list(tmp_path.iterdir()) == [earlier.path]
    assert read_shard(earlier.path, earlier.sha256)[1][0].moves == game.moves


def test_oversized_or_invalid_body_is_not_decompressed(tmp_path: Path):
    # A frame header alone: single segment, 8-byte content size of 2**40.
    bomb = bytes.fromhex("28b52ffde0") + (1 << 40).to_bytes(8, "little") + b"\x00" * 8
    with pytest.raises(RecordError, match="decompresses to more than"):
        read_shard(write_raw_shard(tmp_path / "bomb.shard", 2, bomb))
    with pytest.raises(RecordError, match="cannot be decompressed"):
        read_shard(write_raw_shard(tmp_path / "noise.shard", 2, b"noise" * 20))
