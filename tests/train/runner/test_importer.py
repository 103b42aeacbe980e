"""Identifying, ordering and rejecting files for import."""

import dataclasses
import os
from pathlib import Path

import pytest
from msgspec.structs import replace
from safetensors.numpy import save

from ringrift.engine.config import Config
from ringrift.train.data.shards import read_shard, write_shard
from ringrift.train.network.weights import load_weights
from ringrift.train.runner.importer import (
    ImportedModel,
    ImportedOptimizer,
    ImportedShard,
    ImportFileError,
    inspect_file,
    order_for_import,
)
from tests.support.paths import ROOT
from tests.support.train.damaged_models import save_unchecked

LEARN = ROOT / "tests/released/learn"
SHARDS = sorted((LEARN / "shards").glob("*.shard"))
FIRST, SECOND = "244e50a0", "8eb06f98"  # model hashes, oldest first


def find_released_file(pattern: str) -> Path:
    (path,) = LEARN.glob(pattern)
    return path


def test_files_from_released_version_are_identified() -> None:
    games, network = inspect_file(SHARDS[0]), inspect_file(find_released_file(f"models/{SECOND}*"))
    assert isinstance(games, ImportedShard) and games.sha256 == SHARDS[0].stem
    assert isinstance(network, ImportedModel)
    assert (network.config, str(network.parent)[:8]) == ("hex8_2p", FIRST)
    optimiser = inspect_file(find_released_file("models/dcc9ab93*"))
    assert isinstance(optimiser, ImportedOptimizer) and optimiser.network == network.sha256


def test_import_order_is_parents_first_then_oldest_shards() -> None:
    newer, older = ImportedShard(Path("a"), "a" * 64, 9), ImportedShard(Path("b"), "b" * 64, 3)
    child = ImportedModel(Path("c"), "c" * 64, 5, "hex8_2p", "d" * 64)
    parent = ImportedModel(Path("d"), "d" * 64, 6, "hex8_2p", "e" * 64)
    old, new = (
        ImportedModel(Path(item), item * 64, at, "hex8_2p", None)
        for item, at in (("2", 1), ("3", 9))
    )
    paired, orphan = (
        ImportedOptimizer(Path("f"), "f" * 64, "c" * 64),
        ImportedOptimizer(Path("0"), "0" * 64, "1" * 64),
    )
    ordered, unpaired = order_for_import([paired, newer, new, child, orphan, older, parent, old])
    assert [item.path.name for item in ordered] == ["2", "d", "c", "3", "b", "a"]
    assert ordered[2] == dataclasses.replace(child, optimiser=paired)
    assert unpaired == [orphan]


def test_shard_timestamp_comes_from_mtime(tmp_path: Path) -> None:
    shard = tmp_path / "old.shard"
    shard.write_bytes(SHARDS[0].read_bytes())
    os.utime(shard, (5.0, 7.5))
    found = inspect_file(shard)
    assert isinstance(found, ImportedShard) and found.written_ms == 7500


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "No such file"),
        (b"", "is not a ringrift shard"),
        (b"\x08\0\0\0\0\0\0\0not json", "is not a ringrift shard"),
        (b"\x02\0\0\0\0\0\0\0[]", "is not a ringrift shard"),
        (save({}, {"format": "pt"}), "is not a ringrift shard"),
        (save({}, {"ringrift": '{"config": "chess"}'}), "model for another game: .*'chess'"),
        (save({}, {"ringrift": '{"config": "hex8_2p"}'}), "is not a ringrift weights file"),
        (SHARDS[0].read_bytes()[:-9], "is damaged"),
        (b"RRCARRY\n", "unfinished games"),
    ],
)
def test_invalid_file_error_names_the_file(
    tmp_path: Path, content: bytes | None, message: str
) -> None:
    path = tmp_path / "input"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(ImportFileError, match=message) as caught:
        inspect_file(path)
    assert str(path) in str(caught.value) and "\n" not in str(caught.value)


def test_directory_is_rejected() -> None:
    with pytest.raises(ImportFileError, match="directory"):
        inspect_file(LEARN)


def test_model_with_old_encoding_is_rejected(tmp_path: Path) -> None:
    info, network = load_weights(find_released_file(f"models/{FIRST}*"), Config.parse("hex8_2p"))
    old = save_unchecked(tmp_path, network, replace(info, encoding=1))
    with pytest.raises(ImportFileError, match=r"encoding version 1"):
        inspect_file(old.path)


def test_illegal_games_are_rejected(tmp_path: Path) -> None:
    header, games = read_shard(SHARDS[0])
    other = write_shard(tmp_path, replace(header, config="square8_2p"), games)
    with pytest.raises(ImportFileError, match="cannot be replayed"):
        inspect_file(other.path)
