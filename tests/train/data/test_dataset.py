"""Training targets, the sample cache and the training window."""

import dataclasses
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.state import COLLAPSED, STACK, TURN, tables_for
from ringrift.train.data import sample_cache
from ringrift.train.data.dataset import (
    FIELDS,
    Dataset,
    DatasetError,
    concatenate_datasets,
    is_validation_game,
    take_newest_games,
)
from ringrift.train.data.replay import Replayer
from ringrift.train.data.sample_cache import ExportFile, export_path, load_or_export, prune_exports
from ringrift.train.data.shards import (
    DecisionRow,
    RecordError,
    ShardFile,
    read_shard,
    write_shard,
)
from ringrift.wire.job import Weights
from tests.support.train.windows import TrainingWindow, load_training_window

MakeShard = Callable[..., ShardFile]
HEX8 = Config.parse("hex8_2p")


@pytest.fixture(scope="session")
def shards(make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory) -> list[ShardFile]:
    directory = tmp_path_factory.mktemp("shards")
    return [make_shard(directory, first_game=first, games=3) for first in (0, 3)]


def as_local_file(shard: ShardFile) -> Weights:
    return Weights(shard.sha256, str(shard.path))


def ignore(*_: object) -> None:
    pass


def load_window(
    directory: Path, shards: list[ShardFile], window_rows: int = 10_000
) -> TrainingWindow:
    found = load_training_window(
        directory,
        HEX8,
        [as_local_file(shard) for shard in shards],
        window_rows=window_rows,
        progress=ignore,
        stop=lambda: False,
        note=pytest.fail,
    )
    assert found is not None
    return found


def load_dataset(directory: Path, shards: list[ShardFile], window_rows: int = 10_000) -> Dataset:
    return load_window(directory, shards, window_rows).dataset


def assert_datasets_equal(one: Dataset, other: Dataset) -> None:
    for name in FIELDS:
        np.testing.assert_array_equal(getattr(one, name), getattr(other, name), err_msg=name)


@pytest.mark.extended
def test_samples_match_recorded_decisions(shards: list[ShardFile], tmp_path: Path):
    data = load_dataset(tmp_path, shards)
    games = [game for shard in shards for game in read_shard(shard.path)[1]]
    rows = [(number, row) for number, game in enumerate(games) for row in game.rows]
    assert (data.rows, data.games) == (len(rows), len(games))
    assert data.full.sum() == sum(row.full for _, row in rows)
    assert data.source.tolist() == [b"untrained"] * len(games)
    for i, (number, row) in enumerate(rows):
        assert int(data.game[i]) == number
        policy = data.policy[data.offsets[i] : data.offsets[i + 1]]
        assert bool(data.full[i]) == row.full
        assert policy.tolist() == (row.policy.tolist() if row.full else [])
        # The fixture's root values equal the outcome, so every n-step target does too.
        assert data.later[i].argmax() == games[number].winner


def test_dataset_records_game_outcomes(shards: list[ShardFile], tmp_path: Path):
    data = load_dataset(tmp_path, shards)
    t = tables_for(HEX8)
    games = [game for shard in shards for game in read_shard(shard.path)[1]]
    for number, game in enumerate(games):
        final = Replayer(t).decisions(game, swap=False).final
        assert tuple(data.ranking[number]) == game.ranking
        assert data.turns[number] == final[TURN]
        owned = data.owner[number]
        for seat in range(2):
            cells = np.isin(final[48 : 48 + t.cells], (COLLAPSED + seat, STACK + seat))
            np.testing.assert_array_equal(owned == 1 + seat, cells)
    assert data.eliminations.max() >= 1
    assert (data.turns[data.game] - data.turn_numbers(np.arange(data.rows)) >= 0).all()


def test_exports_are_deterministic(shards: list[ShardFile], tmp_path: Path):
    one, two = (load_window(tmp_path / name, shards) for name in "ab")
    assert one.sha256 == two.sha256
    for shard in shards:
        first, second = (export_path(tmp_path / name, as_local_file(shard)) for name in "ab")
        assert first.read_bytes() == second.read_bytes()
    assert load_window(tmp_path / "a", shards[:1]).sha256 != one.sha256


def test_cached_export_is_reused(shards: list[ShardFile], tmp_path: Path):
    whole = load_dataset(tmp_path, shards)
    absent = [ShardFile(Path("/absent"), s.sha256, 0, 0, 0, 0, 0) for s in shards]
    assert_datasets_equal(load_dataset(tmp_path, absent), whole)


@pytest.mark.extended
@pytest.mark.parametrize("damage", ["cut", "flipped", "other bytes"])
def test_damaged_export_is_logged_and_rebuilt(shards: list[ShardFile], tmp_path: Path, damage: str):
    shard = as_local_file(shards[0])
    rows, digest = load_or_export(tmp_path, HEX8, shard, note=pytest.fail)
    path = export_path(tmp_path, shard)
    good = path.read_bytes()
    bad = bytearray(good)
    if damage == "flipped":
        bad[len(bad) // 2] ^= 1
    path.write_bytes({"cut": good[:-100], "other bytes": b"no export"}.get(damage, bytes(bad)))
    reports: list[str] = []
    again, digest_again = load_or_export(tmp_path, HEX8, shard, note=reports.append)
    assert len(reports) == 1
    assert str(path) in reports[0] and reports[0].endswith("Rebuilding it.")
    assert_datasets_equal(again, rows)
    assert digest_again == digest
    assert path.read_bytes() == good


def test_stale_export_is_rejected(shards: list[ShardFile], tmp_path: Path, monkeypatch):
    shard = as_local_file(shards[0])
    load_or_export(tmp_path, HEX8, shard, note=pytest.fail)
    path = export_path(tmp_path, shard)
    with pytest.raises(DatasetError, match="has shard "):
        ExportFile(path, HEX8, "0" * 64).read()
    with pytest.raises(DatasetError, match="has config hex8_2p, expected square8_2p"):
        ExportFile(path, Config.parse("square8_2p"), shard.sha256).read()
    monkeypatch.setattr(sample_cache, "VERSION", 9)
    with pytest.raises(DatasetError, match=r"has version \d+, expected 9"):
        ExportFile(path, HEX8, shard.sha256).read()


def test_window_selects_newest_complete_games(shards: list[ShardFile], tmp_path: Path):
    newest_two = read_shard(shards[-1].path)[1][-2:]
    wanted = sum(row.full for game in newest_two for row in game.rows)
    data = load_dataset(tmp_path, shards, window_rows=wanted)
    assert data.full.sum() == wanted
    whole = load_dataset(tmp_path, shards)
    assert_datasets_equal(data, take_newest_games(whole, 2))
    assert load_dataset(tmp_path, shards, window_rows=1).games == 1


def test_concatenated_shards_equal_window(shards: list[ShardFile], tmp_path: Path):
    whole = load_dataset(tmp_path, shards)
    parts = [
        load_or_export(tmp_path, HEX8, as_local_file(shard), note=pytest.fail)[0]
        for shard in shards
    ]
    assert_datasets_equal(concatenate_datasets(parts), whole)
    assert_datasets_equal(
        concatenate_datasets([take_newest_games(parts[0], 1), parts[1]]),
        take_newest_games(whole, 4),
    )


def test_memory_limit_truncates_window_and_is_logged(shards: list[ShardFile], tmp_path: Path):
    reports: list[str] = []
    found = load_training_window(
        tmp_path,
        HEX8,
        [as_local_file(shard) for shard in shards],
        window_rows=10_000,
        most_bytes=1_000,
        progress=ignore,
        stop=lambda: False,
        note=reports.append,
    )
    assert found is not None and found.dataset.games == 3
    rows = int(found.dataset.full.sum())
    assert len(reports) == 1 and f"truncated to {rows} " in reports[0]


def test_exports_outside_window_are_pruned(shards: list[ShardFile], tmp_path: Path):
    load_dataset(tmp_path, shards)
    prune_exports(tmp_path, [as_local_file(shards[1])])
    assert list(tmp_path.iterdir()) == [export_path(tmp_path, as_local_file(shards[1]))]


def test_validation_split_is_a_stable_five_percent():
    held = [is_validation_game("a" * 32, number) for number in range(4000)]
    assert 0.035 < sum(held) / 4000 < 0.065
    assert held == [is_validation_game("a" * 32, number) for number in range(4000)]
    assert held != [is_validation_game("b" * 32, number) for number in range(4000)]


def test_progress_counts_full_search_samples(shards: list[ShardFile], tmp_path: Path):
    reports: list[tuple[int, int]] = []
    load_training_window(
        tmp_path,
        HEX8,
        [as_local_file(shard) for shard in shards],
        window_rows=10_000,
        progress=lambda rows, window: reports.append((rows, window)),
        stop=lambda: False,
        note=pytest.fail,
    )
    assert [window for _, window in reports] == [10_000, 10_000]
    assert [rows for rows, _ in reports] == [
        shards[1].full_rows,
        shards[0].full_rows + shards[1].full_rows,
    ]


def test_loading_stops_between_shards(shards: list[ShardFile], tmp_path: Path):
    polls: list[bool] = []

    def stop() -> bool:
        polls.append(True)
        return len(polls) == 2

    found = load_training_window(
        tmp_path,
        HEX8,
        [as_local_file(shard) for shard in shards],
        window_rows=10_000,
        progress=ignore,
        stop=stop,
        note=pytest.fail,
    )
    assert found is None
    assert len(polls) == 2


def test_wrong_config_or_empty_shard_list_is_rejected(
    make_shard: MakeShard, shards: list[ShardFile], tmp_path: Path
):
    other = make_shard(tmp_path / "other", "square8_2p", games=1)
    with pytest.raises(DatasetError, match=r"square8_2p games, expected hex8_2p\.$"):
        load_dataset(tmp_path / "out", [*shards, other])
    with pytest.raises(DatasetError, match="no full-search samples"):
        load_dataset(tmp_path / "out", [])
    assert not (tmp_path / "out").exists()


def test_damaged_shard_fails_export(shards: list[ShardFile], tmp_path: Path):
    bad = tmp_path / "bad.shard"
    bad.write_bytes(shards[0].path.read_bytes()[:-1])
    with pytest.raises(RecordError, match="expected SHA-256"):
        load_or_export(
            tmp_path / "out", HEX8, Weights(shards[0].sha256, str(bad)), note=pytest.fail
        )
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    ("policy", "message"),
    [([1.0], "policy has 1 choices"), (None, r"policy sums to 2\.\d+, not 1")],
)
def test_invalid_policy_is_rejected(
    shards: list[ShardFile], tmp_path: Path, policy: list[float] | None, message: str
):
    header, games = read_shard(shards[0].path)
    row = games[0].rows[0]
    k = len(row.actions) if policy is None else len(policy)
    wrong = DecisionRow(
        row.step,
        True,
        row.actions[:k],
        (row.policy * 2 if policy is None else np.array(policy)).astype(np.float16),
        row.visits[:k],
        row.root_value,
        row.raw_value,
        row.simulations,
    )
    old = games[0]
    games[0] = dataclasses.replace(old, rows=(wrong, *old.rows[1:]))
    shard = write_shard(tmp_path, header, games)
    with pytest.raises(RecordError, match=message):
        load_dataset(tmp_path / "out", [shard])
