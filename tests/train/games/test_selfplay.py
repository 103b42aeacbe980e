"""Self-play jobs: writing shards and resuming unfinished games."""

import errno
import logging
import os
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.state import REASON_NAMES, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.shards import GameRecord, RecordError, read_metrics, read_shard
from ringrift.train.games.batch import CarryError, Opponent, read_carry, write_carry
from ringrift.train.games.selfplay import MAX_SHARD_CHOICES, ShardBuffer, run_selfplay
from ringrift.wire.job import (
    VICTORY_TYPES,
    ModelLoaded,
    Progress,
    SelfplayDone,
    ShardWritten,
    Weights,
)
from tests.support.replacing import ObjectPatcher
from tests.support.train.search import ConstantEvaluator, HashEvaluator
from tests.support.train.selfplay import (
    RUN,
    comparable_fields,
    count_game_lengths,
    make_job,
    read_games,
    run_selfplay_job,
)

NEW = Weights("f" * 64, "/nowhere")


def run_id(number: int) -> str:
    return f"{number:032x}"


def get_result(end) -> SelfplayDone:
    assert isinstance(end.result, SelfplayDone)
    return end.result


@pytest.mark.extended
def test_shards_hold_all_games_in_order(tmp_path: Path):
    end, lines = run_selfplay_job(make_job(tmp_path))
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    assert [(s.first_game, s.games) for s in shards] == [(0, 2), (2, 2), (4, 1)]
    for shard in shards:
        header, games = read_shard(Path(shard.path), shard.sha256)
        assert (header.source, header.run_id) == ("untrained", RUN)
        assert shard.steps == sum(len(game.moves) for game in games)
        assert all(game.models == ("untrained",) for game in games)
    assert sorted(game.opened for game in read_games(lines)) == [0, 1, 2, 3, 4]
    assert not end.partial
    assert (get_result(end).games, get_result(end).decisions) == (
        5,
        sum(s.decisions for s in shards),
    )


@pytest.mark.extended
def test_job_selects_the_search_rule(tmp_path: Path):
    halving, best_first = (
        [game.moves for game in read_games(run_selfplay_job(make_job(tmp_path, rule=rule))[1])]
        for rule in ("halving", "best-first")
    )
    assert len(halving) == len(best_first) and halving != best_first


def test_progress_reports_games_and_rates(tmp_path: Path):
    _, lines = run_selfplay_job(make_job(tmp_path, games=1))
    progress = [line for line in lines if isinstance(line, Progress)]
    assert progress
    assert all(0 <= p.done <= p.total == 1 and p.unit == "games" for p in progress)
    assert progress[0].rate is None
    assert progress[-1].metrics["evaluations_per_s"] > 0


@pytest.mark.extended
def test_stopped_job_writes_finished_games(tmp_path: Path):
    spec = make_job(tmp_path, games=40, parallel_games=8, games_per_shard=40)
    end, lines = run_selfplay_job(spec, steps=420)
    [shard] = [line for line in lines if isinstance(line, ShardWritten)]
    assert end.partial
    assert 0 < get_result(end).games < 40
    assert (shard.first_game, shard.games) == (0, get_result(end).games)
    assert get_result(end).carried == 0
    assert len(list(tmp_path.iterdir())) == 1


@given(st.integers(0, 30), st.integers(1, 12))
def test_shard_buffer_returns_each_game_once(games: int, per_shard: int):
    buffer = ShardBuffer(per_shard)
    records = [GameRecord(n, (), 0, (1, 2), (), n, (), 0) for n in range(games)]
    cut = [shard for record in records if (shard := buffer.add(record))]
    assert all(len(shard) == per_shard for shard in cut)
    assert [game for shard in [*cut, buffer.flush()] for game in shard] == records
    assert buffer.flush() == []


def test_large_games_fill_a_shard_early():
    row = SimpleNamespace(actions=range(MAX_SHARD_CHOICES // 6 + 1))
    buffer = ShardBuffer(128)
    records = [GameRecord(n, (), 0, (1, 2), (row, row), n, (), 0) for n in range(7)]
    assert [len(buffer.add(record)) for record in records] == [0, 0, 3, 0, 0, 3, 0]


@pytest.mark.extended
def test_interrupted_runs_play_same_games_as_one_run(tmp_path: Path):
    """Time limits therefore do not bias the distribution of game lengths."""
    carry = str(tmp_path / "unfinished")
    whole = read_games(run_selfplay_job(make_job(tmp_path / "one", games=12, parallel_games=12))[1])
    sliced: list[GameRecord] = []
    slices = 0
    while len(sliced) < 12:
        again = make_job(
            tmp_path / "many",
            run_id=run_id(slices) if slices else RUN,
            games=12 - len(sliced),
            parallel_games=12,
            carry=carry,
        )
        end, lines = run_selfplay_job(again, steps=17 + 11 * (slices % 4))
        sliced += read_games(lines)
        slices += 1
        assert end.partial == (len(sliced) < 12) == Path(carry).exists()
        assert get_result(end).carried == 12 - len(sliced)
    assert slices > 8
    assert count_game_lengths(sliced) == count_game_lengths(whole)
    order = {game.opened: comparable_fields(game) for game in whole}
    assert {game.opened: comparable_fields(game) for game in sliced} == order


@pytest.mark.extended
def test_ongoing_job_keeps_slots_full(tmp_path: Path):
    carry = tmp_path / "unfinished"
    end, lines = run_selfplay_job(make_job(tmp_path, carry=str(carry), games=4, ongoing=True))
    played = read_games(lines)
    assert not end.partial
    assert 4 <= get_result(end).games == len(played) <= 6
    left = read_carry(carry, "hex8_2p")
    assert get_result(end).carried == len(left) > 0
    opened = [game.opened for game in (*played, *left)]
    assert sorted(opened) == list(range(len(opened)))  # every game is finished or carried over


@pytest.mark.extended
def test_ongoing_job_tolerates_carry_write_failure(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, instead: ObjectPatcher
):
    def full(path: Path, config: str, games: object) -> None:
        raise CarryError("3 unfinished games cannot be written.")

    instead(write_carry, full)
    end, lines = run_selfplay_job(
        make_job(tmp_path, carry=str(tmp_path / "unfinished"), games=2, ongoing=True)
    )
    assert not end.partial
    assert (get_result(end).games, get_result(end).carried) == (len(read_games(lines)), 0)
    assert "cannot be written" in caplog.text


@pytest.mark.extended
def test_resumed_game_records_both_models(tmp_path: Path):
    carry = str(tmp_path / "unfinished")
    run_selfplay_job(make_job(tmp_path, carry=carry), steps=120)
    tables = tables_for(Config.parse("hex8_2p"))
    spec = make_job(tmp_path / "new", carry=carry, run_id=run_id(1), weights=NEW, games=3)
    end, lines = run_selfplay_job(spec, evaluator=ConstantEvaluator(tables, [0.5, 0.5]))
    assert not end.partial
    games = read_games(lines)
    assert [game.number for game in games] == [0, 1, 2]
    assert {game.models for game in games} == {("untrained", NEW.sha256)}
    for game in games:
        models = [row.model for row in game.rows]
        assert models == sorted(models) and set(models) == {0, 1}
    assert read_shard(next((tmp_path / "new").glob("*.shard")))[0].source == NEW.sha256


def test_surplus_games_stay_in_carry_file(tmp_path: Path):
    carry = tmp_path / "unfinished"
    run_selfplay_job(make_job(tmp_path, carry=str(carry)), steps=60)
    run_selfplay_job(
        make_job(tmp_path, carry=str(carry), run_id=run_id(9)), steps=0
    )  # stopped before it began
    before = {game.opened: game for game in read_carry(carry, "hex8_2p")}
    assert sorted(before) == [0, 1, 2]
    end, lines = run_selfplay_job(make_job(tmp_path, carry=str(carry), run_id=run_id(1), games=1))
    assert (end.partial, get_result(end).carried) == (False, 2)
    [played] = read_games(lines)
    left = read_carry(carry, "hex8_2p")
    assert sorted([played.opened, *(game.opened for game in left)]) == [0, 1, 2]
    assert all(game.rng == before[game.opened].rng for game in left)


@pytest.mark.extended
def test_orphaned_carry_file_is_adopted(tmp_path: Path):
    own, orphan = tmp_path / "own", tmp_path / "orphan"
    for path, number in ((own, 0), (orphan, 1)):
        run_selfplay_job(make_job(tmp_path, carry=str(path), run_id=run_id(number)), steps=60)
    wanted = {game.moves for path in (own, orphan) for game in read_carry(path, "hex8_2p")}
    spec = make_job(
        tmp_path / "new", carry=str(own), adopt=(str(orphan),), run_id=run_id(2), games=6
    )
    _, lines = run_selfplay_job(spec)
    assert not orphan.exists()
    played = {game.moves for game in read_games(lines)}
    assert len(played) == len(wanted) == 6
    assert all(any(game[: len(prefix)] == prefix for game in played) for prefix in wanted)


def test_resumed_game_keeps_its_opponent(tmp_path: Path):
    carry = str(tmp_path / "unfinished")
    two = {"games": 2, "parallel_games": 2}
    opponent_fields = {"opponent": "heuristic-1", "opponent_share": 1.0}
    whole = read_games(run_selfplay_job(make_job(tmp_path, **two, **opponent_fields))[1])
    run_selfplay_job(make_job(tmp_path, carry=carry, **two, **opponent_fields), steps=30)
    _, lines = run_selfplay_job(make_job(tmp_path / "new", carry=carry, run_id=run_id(1), **two))
    assert {comparable_fields(game)[2] for game in read_games(lines)} == {
        game.moves for game in whole
    }
    assert all("heuristic-1" in game.models for game in read_games(lines))


def test_model_opponent_takes_one_seat_until_its_job_ends(tmp_path: Path):
    model = builtin.get_model_path("hex8_2p")
    opponent = Weights(sha256(model.read_bytes()).hexdigest(), str(model))
    carry = str(tmp_path / "unfinished")
    two = {"games": 2, "parallel_games": 2}
    job = make_job(tmp_path, carry=carry, opponent=opponent, opponent_share=1.0, **two)
    for game in read_games(run_selfplay_job(job)[1]):
        assert opponent.sha256 in game.models
        assert {game.models[row.model] for row in game.rows} == {"untrained"}
    run_selfplay_job(job, steps=30)
    _, lines = run_selfplay_job(make_job(tmp_path / "new", carry=carry, run_id=run_id(1), **two))
    assert any(opponent.sha256 in game.models for game in read_games(lines))


def test_carry_file_is_deleted_before_play(tmp_path: Path):
    """A crash may lose unfinished games, but never resumes one twice."""
    carry = tmp_path / "unfinished"
    run_selfplay_job(make_job(tmp_path, carry=str(carry)), steps=60)

    class Killed(BaseException):
        pass

    class Killer:
        def evaluate(self, planes):
            assert not carry.exists()
            raise Killed

    with pytest.raises(Killed):
        run_selfplay_job(make_job(tmp_path, carry=str(carry), run_id=run_id(1)), evaluator=Killer())
    assert not carry.exists()


@pytest.mark.extended
@pytest.mark.parametrize("how", ["flipped", "illegal", "other config", "unknown opponent"])
def test_invalid_carry_file_is_quarantined(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, how: str
):
    carry = tmp_path / "unfinished"
    run_selfplay_job(make_job(tmp_path, carry=str(carry)), steps=60)
    games = read_carry(carry, "hex8_2p")
    if how == "flipped":
        content = bytearray(carry.read_bytes())
        content[-3] ^= 1
        carry.write_bytes(content)
    elif how == "illegal":
        bad = replace(games[0], moves=("place_ring 9,9,-18 1",), rows=())
        write_carry(carry, "hex8_2p", [bad, *games[1:]])
    elif how == "other config":
        write_carry(carry, "hex8_3p", [])
    else:
        write_carry(carry, "hex8_2p", [replace(games[0], opponent=Opponent(1, "unknown-7"))])
    bad_bytes = carry.read_bytes()
    with caplog.at_level(logging.WARNING):
        end, lines = run_selfplay_job(
            make_job(tmp_path, carry=str(carry), run_id=run_id(1), games=1)
        )
    assert not end.partial
    assert len(read_games(lines)) == 1
    assert (tmp_path / "unfinished.damaged").read_bytes() == bad_bytes
    [message] = caplog.messages
    assert message.startswith("Cannot resume unfinished games") and message.endswith(".")
    assert "\n" not in message


@pytest.mark.extended
def test_full_disk_fails_job_and_keeps_earlier_shards(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    synced = iter([True])
    real = os.fsync

    def fsync(fd: int) -> None:
        if not next(synced, os.path.isdir(f"/proc/self/fd/{fd}")):  # noqa: PTH112
            raise OSError(errno.ENOSPC, "No space left on device")
        real(fd)

    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(RecordError, match=r"Cannot write a shard .*No space left on device"):
        run_selfplay_job(make_job(tmp_path))
    [path] = tmp_path.iterdir()
    assert read_shard(path, path.stem)[0].games == 2


@pytest.mark.parametrize(
    "fields",
    [{"opponent_share": 0.5}, {"opponent": "heuristic-1"}],
    ids=["no opponent", "no share"],
)
def test_opponent_and_share_must_be_set_together(tmp_path: Path, fields: dict):
    with pytest.raises(ValueError, match="must be set together"):
        run_selfplay_job(make_job(tmp_path, **fields))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_ongoing_job_writes_slow_games_before_a_shard_is_full(tmp_path: Path):
    job = make_job(tmp_path, games=12, games_per_shard=128, ongoing=True)
    end, lines = run_selfplay_job(job)
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    assert len(shards) > 1
    assert [game.number for game in read_games(lines)] == list(range(get_result(end).games))


def test_progress_counts_decisions_before_the_first_game_ends(tmp_path: Path):
    _, lines = run_selfplay_job(make_job(tmp_path), steps=40)
    reports = [line for line in lines if isinstance(line, Progress)]
    assert reports[-1].done == 0
    assert reports[-1].metrics["decisions"] > reports[0].metrics["decisions"]


@pytest.mark.extended
@pytest.mark.parametrize("opponent_share", [0.0, 1.0])
def test_shard_statistics_count_seat_wins_only_in_standard_selfplay(tmp_path, opponent_share):
    opponent = "random-1" if opponent_share else None
    job = make_job(
        tmp_path, games=8, games_per_shard=8, opponent=opponent, opponent_share=opponent_share
    )
    _, lines = run_selfplay_job(job)
    [shard] = [line for line in lines if isinstance(line, ShardWritten)]
    _, stats = read_metrics(Path(shard.path))
    standard = [game.winner for game in read_games(lines) if game.opening_turns == 0]
    assert 0 < len(standard) < sum(stats.victories) == 8
    assert stats.seat_wins == ((0, 0) if opponent else (standard.count(0), standard.count(1)))


def test_victory_types_match_the_engine():
    assert REASON_NAMES[1:] == VICTORY_TYPES


@pytest.mark.extended
def test_reloadable_job_switches_models_without_losing_games(tmp_path: Path):
    old, lines = Weights("e" * 64, "/nowhere"), []
    job = make_job(tmp_path, weights=old, reloadable=True, games=6, games_per_shard=4)
    tables = tables_for(Config.parse(job.config))

    def request_model() -> Weights | None:
        return NEW if any(isinstance(line, ShardWritten) for line in lines) else None

    context = JobContext(lambda: 0.0, lines.append, lambda: False, request_model)
    run_selfplay(job, HashEvaluator(tables), context, lambda _: HashEvaluator(tables))
    assert [line.sha256 for line in lines if isinstance(line, ModelLoaded)] == [
        old.sha256,
        NEW.sha256,
    ]
    shards = [read_shard(Path(line.path)) for line in lines if isinstance(line, ShardWritten)]
    assert [(header.source, header.games) for header, _ in shards] == [
        (old.sha256, 4),
        (NEW.sha256, 2),
    ]
    assert (old.sha256, NEW.sha256) in [game.models for game in shards[1][1]]
    for header, games in shards:
        build_dataset(Config.parse(job.config), header, games)  # The games replay.
