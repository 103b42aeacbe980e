"""A single node's real state machine, blob store and backup components, without a process."""

import hashlib
import io
import os
import sys
import time
from contextlib import redirect_stderr, redirect_stdout
from functools import cache
from pathlib import Path
from unittest.mock import patch

import trio
from msgspec.structs import replace

from ringrift.cli.main import build_parser, exit_on_error
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Done, Refused
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.backup.fallback import BackupFallback
from ringrift.node.data.backup.location import open_destination
from ringrift.node.data.backup.repository import Repository, file_name
from ringrift.node.data.backup.snapshots import SnapshotId
from ringrift.node.data.backup.store import MAX_CONCURRENT_REQUESTS
from ringrift.node.data.backup.writer import BackupWriter, Progress
from ringrift.node.data.blobs import BlobStore
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.worker.workspace import fetch_without_peers
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import BackupSettings
from ringrift.wire.backup import BackupRequest
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    shard,
    training,
    training_outcome,
)
from tests.support.node.virtual_clock import VirtualClock

FILE_BYTES = 1_000
_parser = cache(build_parser)


def cli(*arguments: object) -> tuple[int, str]:
    """Run a command in this process; return its exit code and output."""
    output, code = io.StringIO(), 0
    with (
        redirect_stdout(output),
        redirect_stderr(output),
        patch.object(sys, "stdin", io.StringIO()),
    ):
        try:
            with exit_on_error():
                _parser()(list(map(str, arguments)))
        except SystemExit as end:
            code = end.code or 0
    return code, output.getvalue()


def is_intact(path: Path) -> bool:
    return path.is_file() and hashlib.sha256(path.read_bytes()).hexdigest() == path.name


def damage(path: Path, how: str) -> None:
    """Delete a file, truncate it, or "rot" it without changing its size or modification time."""
    data, status = path.read_bytes(), path.stat()
    if how == "delete":
        path.unlink()
    elif how == "truncate":
        path.write_bytes(data[: len(data) // 2])
    elif data:
        path.write_bytes(data[:-1] + bytes([(data[-1] + 1) % 256]))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


class ManualClock(VirtualClock):
    """Time that moves only when a test changes `seconds`."""

    seconds = 0.0

    def now(self) -> float:
        return self.seconds

    def wall_ms(self) -> int:
        return 4_000_000_000_000 + int(1000 * self.seconds)


class MeteredStore:
    """Counts and delays the requests to a store. A listing takes one per page, as in S3."""

    max_lookups = MAX_CONCURRENT_REQUESTS

    def __init__(self, store, delay_s: float = 0.0, page_size: int = 1_000) -> None:
        self.location = store.location
        self.requests: list[str] = []
        self._store = store
        self._delay_s = delay_s
        self._page_size = page_size

    def __getattr__(self, method: str):
        def call(*arguments):
            self._charge(method)
            return getattr(self._store, method)(*arguments)

        return call

    def list(self, prefix: str):
        self._charge("list")
        for number, info in enumerate(self._store.list(prefix), start=1):
            if number % self._page_size == 0:
                self._charge("list")
            yield info

    def _charge(self, method: str) -> None:
        self.requests.append(method)
        time.sleep(self._delay_s)


class Site:
    """Node "n" in `root/data`, backing up to `root/nas` unless `settings` say otherwise."""

    def __init__(self, root: Path, environment: dict[str, str] | None = None, **settings) -> None:
        self.paths, self.nas = NodePaths(root / "data"), root / "nas"
        self.paths.data.mkdir(parents=True)
        self.nas.mkdir()
        self.settings = BackupSettings(**{"to": str(self.nas), **settings})
        self.environment = environment or {}
        self.ledger, self.clock = Ledger.bootstrap(NEWEST), ManualClock()
        self.node, self.cluster, self.files = "n", CLUSTER_ID, 0
        self.unreachable: set[str] = set()
        self.restart()

    @property
    def state(self) -> ClusterState:
        return self.ledger.state

    @property
    def latest(self) -> SnapshotId:
        return SnapshotId(self.cluster, self.state.index)

    def restart(self) -> None:
        """Discard everything that a node keeps only in memory."""
        self.blobs = BlobStore(self.paths.blobs)
        shared = {
            "open": self.open,
            "data": self.paths.data,
            "cluster": self.cluster,
            "state": lambda: self.state,
            "blobs": self.blobs,
            "clock": self.clock,
            "blocking": run_inline,
        }
        self.fallback = BackupFallback(
            **shared,
            node=self.node,
            fetch_from_peers=fetch_without_peers,
            unreachable=lambda: self.unreachable,
            disk_is_full=lambda: False,
            propose=self.propose,
        )
        self.writer = BackupWriter(**shared, settings=self.settings, fetch=self.fallback.fetch)

    def open(self) -> Repository:
        return open_destination(self.settings, self.environment)

    async def propose(self, command: c.Command) -> object:
        return self.ledger.apply(command)

    def stored(self, sha256: str) -> Path:
        return self.nas / file_name(sha256)

    def add_file(self, size: int = FILE_BYTES) -> str:
        self.files += 1
        data, source = str(self.files).encode().ljust(size), self.paths.data / "output"
        source.write_bytes(data)
        path = self.blobs.add(source, hashlib.sha256(data).hexdigest(), size)
        source.unlink()
        return path.name

    def play(self, size: int = FILE_BYTES) -> str:
        """Register a shard of 32 games."""
        sha256 = self.add_file(size)
        facts = replace(shard(self.files), sha256=sha256, bytes=size, run_id=sha256[:32])
        assert not isinstance(
            self.ledger.do(c.RegisterShard(item=0, claim=0, shard=facts)), Refused
        )
        return sha256

    def promote(self) -> str:
        """Train a model with optimizer state and make it champion."""
        item = self.ledger.add(training((self.play(),)))
        outcome = replace(training_outcome(self.add_file()), state=self.add_file())
        claim = self.ledger.claim(node=self.node).claim
        self.ledger.do(c.CompleteWork(item=item, claim=claim, outcome=outcome))
        promotion = c.SetChampion(config=CONFIG, model=outcome.model, reason="test", by=self.node)
        assert isinstance(self.ledger.do(promotion), Done)
        return outcome.model

    def retire(self, sha256: str) -> None:
        """Remove a shard from the state and from this node."""
        self.ledger.do(c.ForgetShards(shards=(sha256,)))
        self.blobs.remove([sha256])

    def archive(self, count: int) -> list[Path]:
        """Put old files that no snapshot needs in the backup directory."""
        paths = [self.stored(hashlib.sha256(b"%d" % n).hexdigest()) for n in range(count)]
        for path in paths:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
            os.utime(path, (0, 0))
        return paths

    def back_up(self, **options: bool) -> Progress:
        progress = Progress()
        trio.run(self.writer.run, BackupRequest(**options) if options else None, progress)
        return progress

    def recover(self) -> LoopRecord:
        record = LoopRecord()
        trio.run(self.fallback.recover_lost_files, LoopReporter(record, self.clock, lambda: None))
        return record
