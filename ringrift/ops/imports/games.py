"""Stream the games of recorded-game files into archive shards, with checkpoints for resuming."""

import threading
import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import msgspec

from ringrift import __version__
from ringrift.engine.config import Config
from ringrift.ops import Reporter
from ringrift.ops.imports.counts import GameCounts
from ringrift.ops.imports.destination import Destination
from ringrift.ops.imports.index import IndexedShard
from ringrift.train.data.archive.batches import Batch, PendingBatches
from ringrift.train.data.archive.conversion import ConvertedGame, Converter, compute_fingerprint
from ringrift.train.data.archive.entries import Entry
from ringrift.train.data.archive.errors import Reason, RejectedGameError
from ringrift.train.data.archive.records import RecordedGame
from ringrift.train.data.archive.sources import Format, read_entries
from ringrift.train.data.shards import PackedGame, pack_as, read_shard
from ringrift.wire.decoding import json_decoder

CHECKPOINT_INTERVAL_GAMES: Final = 2_000
"""Games read between checkpoints. A checkpoint writes every pending batch, however small."""


class _Checkpoint(msgspec.Struct):
    """How far a file has been imported.

    Attributes:
        signature: Identifies the file's contents and the program that read them.
        position: The position of the last record that was handled.
        accepted: The number of games up to `position` that the cluster has.
    """

    signature: str
    position: int | None = None
    finished: bool = False
    accepted: int = 0
    rejected: dict[Reason, int] = {}
    examples: dict[Reason, str] = {}
    missing_configs: set[str] = set()


class GameImporter:
    """Imports files in order. Files with the same source label share shards.

    Methods raise `NotImportedError` if the destination fails, after which only `close` may be
    called. Once `stop` is set, `add_file` returns after the current game; `flush` then saves its
    position.
    """

    def __init__(self, destination: Destination, reporter: Reporter, stop: threading.Event) -> None:
        self._destination = destination
        self._reporter = reporter
        self._stop = stop
        self._converters: dict[Config, Converter] = {}
        self._pending = PendingBatches()
        self._unwritten: dict[bytes, tuple[GameCounts, ConvertedGame]] = {}
        self._checkpoints: dict[Path, tuple[_Checkpoint, GameCounts]] = {}
        self._writer = ThreadPoolExecutor(1)
        self._writing: tuple[Batch, Future[IndexedShard]] | None = None
        self._source = ""
        self._games_since_checkpoint = 0

    def add_file(self, path: Path, file_format: Format, source: str, counts: GameCounts) -> None:
        """Import a database or JSON file, and record the outcomes in `counts`.

        Raises:
            SourceError: The file cannot be read to its end. The games before the error are kept.
        """
        self._set_source(source)
        checkpoint = self._resume(path, counts)
        if checkpoint.finished:
            return
        started_at = time.monotonic()
        with closing(read_entries(path, file_format, checkpoint.position)) as entries:
            for entry in entries:
                self._add_entry(path, entry, counts)
                checkpoint.position = entry.position
                self._checkpoints[path] = checkpoint, counts
                self._games_since_checkpoint += 1
                if self._games_since_checkpoint >= CHECKPOINT_INTERVAL_GAMES:
                    self.flush()
                if self._stop.is_set():
                    return
                rate = (counts.read - counts.resumed) / (time.monotonic() - started_at)
                self._reporter.progress(
                    f"{entry.fraction:.0%}, {counts.format_summary()}, {rate:,.0f} games/s: "
                    f"{path.name}"
                )
        checkpoint.finished = True
        self._checkpoints[path] = checkpoint, counts

    def add_shard(self, path: Path, source: str, counts: GameCounts) -> None:
        """Import a validated archive shard, such as one from another data directory."""
        self._set_source(source)
        header, games = read_shard(path)
        for game in games:
            try:
                self._require_config(header.config, counts)
            except RejectedGameError as error:
                _count_rejection(counts, error, f"{path}, game {game.number}")
            else:
                packed = pack_as(PackedGame, game)
                self._add_game(ConvertedGame(header.config, header.swap, "exact", packed), counts)

    def flush(self) -> None:
        """Write all pending games, then save the progress through each file."""
        while (batch := self._pending.pop()) is not None:
            self._write(batch)
        self._await_write()
        self._destination.index.save_progress(
            (path, _encode_checkpoint(*entry)) for path, entry in self._checkpoints.items()
        )
        self._checkpoints.clear()
        self._games_since_checkpoint = 0

    def close(self) -> None:
        """Stop the background thread, and remove any unwritten games from the counts."""
        self._writer.shutdown()
        for counts, game in self._unwritten.values():
            _count_import(counts, game, -1)
        self._unwritten.clear()

    def _set_source(self, source: str) -> None:
        if source != self._source:
            self.flush()
            self._source = source

    def _resume(self, path: Path, counts: GameCounts) -> _Checkpoint:
        """Return a file's checkpoint, and count its games as if they had been read again."""
        signature = _compute_signature(path)
        with suppress(msgspec.DecodeError):  # The file is new, or another version read it.
            stored = self._destination.index.load_progress(path) or b""
            saved = json_decoder(_Checkpoint).decode(stored)
            has_new_config = any(map(self._destination.accepts, saved.missing_configs))
            if saved.signature == signature and not has_new_config:
                counts.duplicate = saved.accepted
                counts.rejected = Counter(saved.rejected)
                counts.examples = saved.examples
                counts.missing_configs = saved.missing_configs
                counts.resumed = counts.read
                return saved
        return _Checkpoint(signature)

    def _add_entry(self, path: Path, entry: Entry, counts: GameCounts) -> None:
        try:
            if isinstance(entry.game, RejectedGameError):
                raise entry.game
            converted = self._convert(entry.game)
            self._require_config(converted.config, counts)
        except RejectedGameError as error:
            _count_rejection(counts, error, f"{path}, {entry.location}")
        else:
            self._add_game(converted, counts)

    def _require_config(self, config: str, counts: GameCounts) -> None:
        if not self._destination.accepts(config):
            counts.missing_configs.add(config)
            raise RejectedGameError("config_not_in_cluster", config)
        self._destination.index_existing_games(config)

    def _convert(self, game: RecordedGame) -> ConvertedGame:
        if game.config not in self._converters:
            self._converters[game.config] = Converter(game.config)
        return self._converters[game.config].convert(game)

    def _add_game(self, game: ConvertedGame, counts: GameCounts) -> None:
        fingerprint = compute_fingerprint(game.config, game.packed.moves)
        if fingerprint in self._unwritten or self._destination.index.has_game(fingerprint):
            counts.duplicate += 1
            return
        self._unwritten[fingerprint] = counts, game
        _count_import(counts, game, 1)
        if (batch := self._pending.add(game, fingerprint)) is not None:
            self._write(batch)

    def _write(self, batch: Batch) -> None:
        """Compress and register a batch in the background, after the previous batch."""
        self._await_write()
        self._writing = batch, self._writer.submit(self._destination.store, batch, self._source)

    def _await_write(self) -> None:
        if self._writing is not None:
            batch, result = self._writing
            self._writing = None
            self._destination.index.add_shard(result.result(), batch.games)
            for fingerprint in batch.games:
                del self._unwritten[fingerprint]


def _count_import(counts: GameCounts, game: ConvertedGame, change: int) -> None:
    counts.imported += Counter({game.config: change})
    counts.completed += change * (game.ending == "completed")
    counts.truncated += change * (game.ending == "truncated")


def _count_rejection(counts: GameCounts, error: RejectedGameError, location: str) -> None:
    counts.rejected[error.reason] += 1
    example = f"{location}: {error}" if str(error) else location
    counts.examples.setdefault(error.reason, example.encode(errors="replace").decode())


def _encode_checkpoint(checkpoint: _Checkpoint, counts: GameCounts) -> bytes:
    checkpoint.accepted = counts.imported.total() + counts.duplicate
    checkpoint.rejected = dict(counts.rejected)
    checkpoint.examples = counts.examples
    checkpoint.missing_configs = counts.missing_configs
    return msgspec.json.encode(checkpoint)


def _compute_signature(path: Path) -> str:
    """Describe a file and its write-ahead log. A change makes the import start over."""
    parts = [__version__]
    for file in (path, Path(f"{path.resolve()}-wal")):
        with suppress(OSError):  # Reading the file reports the error.
            status = file.stat()
            parts.append(f"{status.st_size}:{status.st_mtime_ns}")
    return " ".join(parts)
