"""Where converted games go: into a cluster, or nowhere for a dry run."""

import tempfile
import time
from pathlib import Path
from typing import Protocol

from ringrift.client import ClientError
from ringrift.cluster.pipeline.training.archive import MAX_ARCHIVE_SHARDS, is_archive
from ringrift.cluster.state.shards import Shard
from ringrift.ops import Reporter
from ringrift.ops.imports.importer import RETRYABLE, Importer, NotImportedError
from ringrift.ops.imports.index import ImportIndex, IndexedShard
from ringrift.train.data.archive.batches import Batch
from ringrift.train.data.archive.conversion import compute_fingerprint
from ringrift.train.data.shards import RecordError, read_moves


class Destination(Protocol):
    """A receiver of archive shards. Methods raise `NotImportedError`."""

    index: ImportIndex

    def accepts(self, config: str) -> bool:
        """Return whether games of this configuration can be imported."""
        ...

    def index_existing_games(self, config: str) -> None:
        """Make sure that `index` has the destination's games of this configuration."""

    def store(self, batch: Batch, source: str) -> IndexedShard:
        """Store a batch of games. This runs in another thread, so it must not use `index`."""
        ...


class DryRunDestination:
    """Discards games, but remembers them to count duplicates."""

    def __init__(self, index: ImportIndex) -> None:
        self.index = index

    def accepts(self, config: str) -> bool:
        return True

    def index_existing_games(self, config: str) -> None:
        pass

    def store(self, batch: Batch, source: str) -> IndexedShard:
        name = next(iter(batch.games)).hex()
        return IndexedShard(name, batch.config, name, 0, 0)


class ClusterDestination:
    """Registers archive shards through a local node."""

    def __init__(self, index: ImportIndex, importer: Importer, reporter: Reporter) -> None:
        self.index = index
        self._importer = importer
        self._reporter = reporter
        state = self._state = importer.fetch_current_state()
        self._archive_shards = sum(map(is_archive, state.shards.rows.values()))
        self._horizons_ms = {
            name: state.shards.dedup_horizon_ms(name) for name in state.configs.rows
        }
        self._indexed_configs: set[str] = set()
        index.retain_shards(self._is_counted)

    def accepts(self, config: str) -> bool:
        return config in self._state.configs.rows

    def index_existing_games(self, config: str) -> None:
        if config in self._indexed_configs:
            return
        self._indexed_configs.add(config)
        shards = [*self._state.shards.newest_first(config), *self._state.shards.dropped(config)]
        missing = [shard for shard in shards if not self.index.has_shard(shard.facts.sha256)]
        for number, shard in enumerate(missing, 1):
            self._reporter.progress(f"Indexing {config} shard {number:,} of {len(missing):,}")
            if (games := self._read_games(shard)) is not None:
                facts = shard.facts
                self.index.add_shard(
                    IndexedShard(facts.sha256, config, facts.run_id, facts.first_game, _now_ms()),
                    (compute_fingerprint(config, moves) for moves in games),
                )

    def store(self, batch: Batch, source: str) -> IndexedShard:
        if self._archive_shards >= MAX_ARCHIVE_SHARDS:
            raise NotImportedError(
                f"The cluster has reached the limit of {MAX_ARCHIVE_SHARDS:,} shards of imported "
                "games. Remove an earlier import with `ringrift games drop --import`, or give many "
                "small files one label with --from so that they share shards."
            )
        shard = self._importer.add_batch(batch, source)
        self._archive_shards += 1
        return IndexedShard(shard.sha256, shard.config, shard.run_id, 0, _now_ms())

    def _is_counted(self, shard: IndexedShard) -> bool:
        """Return whether a shard is registered or retired, as opposed to lost or deleted."""
        shards = self._state.shards
        return (
            shard.sha256 in shards.rows
            or shards.was_retired(shard.run_id, shard.first_game)
            or shard.indexed_ms < self._horizons_ms.get(shard.config, 0)
        )

    def _read_games(self, shard: Shard) -> list[tuple[str, ...]] | None:
        """Return a shard's games, or None for a self-play shard that this node does not store."""
        sha256 = shard.facts.sha256
        try:
            return read_moves(self._importer.store.path(sha256), sha256)
        except RecordError:
            if not is_archive(shard):
                return None
        try:
            with tempfile.NamedTemporaryFile() as file:
                file.writelines(self._importer.client.download(sha256))
                file.flush()
                return read_moves(Path(file.name), sha256)
        except (ClientError, RecordError, OSError) as error:
            if shard.dropped:
                return None
            raise NotImportedError(
                f"Cannot check for duplicates, because shard {sha256[:12]} of an earlier import is "
                f"unavailable ({error}). Start a node that stores it, or drop it with `ringrift "
                f"games drop --run {shard.facts.run_id}`.",
                RETRYABLE,
            ) from error


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
