"""Group converted games into archive shards, within a fixed memory budget."""

import hashlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from ringrift.base.bounded import MIB
from ringrift.train.data.archive.conversion import ConvertedGame
from ringrift.train.data.shards import PackedGame, ShardFile, ShardHeader, write_packed_shard
from ringrift.wire.archive import ARCHIVE_RUN_SUFFIX

MAX_SHARD_GAMES: Final = 250
MAX_SHARD_BYTES: Final = 16 * MIB
"""Uncompressed size limit. Readers limit the compression ratio of shards above 32 MiB."""
MAX_PENDING_BYTES: Final = 48 * MIB
"""Total size of the unwritten games above which the largest batch is written early."""


@dataclass(slots=True)
class Batch:
    """The games of one future shard, by fingerprint."""

    config: str
    swap: bool
    games: dict[bytes, PackedGame] = field(default_factory=dict[bytes, PackedGame])
    size: int = 0

    def write(self, directory: Path) -> tuple[ShardHeader, ShardFile]:
        """Write the shard. Its run ID depends only on its games. Raises RecordError."""
        digest = hashlib.sha256(b"".join(self.games)).hexdigest()
        header = ShardHeader(
            config=self.config,
            run_id=digest[:16] + ARCHIVE_RUN_SUFFIX,
            first_game=0,
            games=len(self.games),
            source="untrained",
            full_simulations=0,
            full_considered=0,
            cheap_simulations=0,
            cheap_considered=0,
            full_fraction=1.0,
            swap=self.swap,
        )
        games = [
            replace(game, number=number, opened=number)
            for number, game in enumerate(self.games.values())
        ]
        return header, write_packed_shard(directory, header, games)


class PendingBatches:
    """The batches that are still being filled, one for each configuration and pie rule setting."""

    def __init__(self) -> None:
        self._batches: dict[tuple[str, bool], Batch] = {}

    def add(self, game: ConvertedGame, fingerprint: bytes) -> Batch | None:
        """Add a game. If a batch must be written now, remove and return it."""
        key, size = (game.config, game.swap), _estimate_size(game.packed)
        full = None
        if (batch := self._batches.get(key)) and batch.size + size > MAX_SHARD_BYTES:
            full = self._batches.pop(key)
        batch = self._batches.setdefault(key, Batch(*key))
        batch.games[fingerprint] = game.packed
        batch.size += size
        if full is not None:
            return full
        if len(batch.games) >= MAX_SHARD_GAMES:
            return self._batches.pop(key)
        if sum(batch.size for batch in self._batches.values()) > MAX_PENDING_BYTES:
            return self.pop()
        return None

    def pop(self) -> Batch | None:
        """Remove and return the largest batch, if there is one."""
        key = max(self._batches, key=lambda key: self._batches[key].size, default=None)
        return None if key is None else self._batches.pop(key)


def _estimate_size(game: PackedGame) -> int:
    """Return an upper bound on the stored size of a game, in bytes."""
    rows = game.rows
    policies = len(rows.actions) + len(rows.policy) + len(rows.visits)
    return policies + 64 * len(rows.full) + sum(map(len, game.moves)) + 3 * len(game.moves) + 256
