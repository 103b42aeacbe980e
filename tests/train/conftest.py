"""Fixtures for shards of games played without search, and a fork server for fast job starts."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift.engine.config import Config
from ringrift.node.worker.forkserver import SOCKET
from ringrift.train.data.shards import ShardFile, write_shard
from tests.support.train.shards import MakeShard, play_record, shard_header


@pytest.fixture(scope="session")
def make_shard() -> MakeShard:
    """Return a factory that plays games and writes them to a shard."""

    def make(
        directory: Path, config: str = "hex8_2p", first_game: int = 0, games: int = 4
    ) -> ShardFile:
        parsed = Config.parse(config)
        numbers = range(first_game, first_game + games)
        records = [
            play_record(parsed, n, seed=1000 + n, heuristic_seat=n % parsed.players)
            for n in numbers
        ]
        return write_shard(directory, shard_header(config, first_game, games), records)

    return make


@pytest.fixture(scope="session")
def forkserver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Start a fork server and yield the directory that contains its socket."""
    directory = tmp_path_factory.mktemp("work")
    process = subprocess.Popen(
        [sys.executable, "-m", "ringrift.train.forkserver", SOCKET],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=directory,
    )
    assert process.stdin is not None and process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    yield directory
    process.stdin.close()
    assert process.wait(240.0) == 0
    process.stdout.close()
    assert not (directory / SOCKET).exists()
