"""Select a cluster's games, and read them one shard at a time."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.registry.references import parse_reference
from ringrift.registry.registry import ModelRegistry
from ringrift.wire.files import ShardQuery, ShardView

if TYPE_CHECKING:
    from ringrift.train.data.shards import GameRecord, ShardHeader

MAX_PAGES = 1_000
"""Far more pages than the largest shard index has."""


@dataclass(frozen=True, slots=True)
class SelectedShard:
    """A shard, of which the newest `games` games are selected."""

    shard: ShardView
    games: int


def select_games(
    registry: ModelRegistry, config: str | None, model: str | None, newest: int | None
) -> list[SelectedShard]:
    """Return the shards that hold the matching games, newest first.

    Args:
        registry: The cluster.
        config: Only games of this configuration.
        model: Only games played by the model with this reference.
        newest: The maximum number of games.

    Raises:
        ModelError: The model is unknown or ambiguous, or the shards cannot be listed.
    """
    query = ShardQuery(config=config)
    if model is not None:
        reference = parse_reference(model, config)
        # Games can outlive their model's entry, so a hash prefix is not looked up.
        prefix = reference.value if reference.kind == "hash" else registry.find(reference).sha256
        query = ShardQuery(config=reference.config, model=prefix)
    selected: list[SelectedShard] = []
    total = 0
    for shard in _list_all_shards(registry, query):
        games = shard.games if newest is None else min(shard.games, newest - total)
        selected.append(SelectedShard(shard, games))
        total += games
        if total == newest:
            break
    if model is not None and len({each.shard.model for each in selected}) > 1:
        raise ModelReferenceError(f"Ambiguous model {model}; use a longer prefix.")
    return selected


def _list_all_shards(registry: ModelRegistry, query: ShardQuery) -> Iterator[ShardView]:
    for _ in range(MAX_PAGES):
        page = registry.list_shards(query)
        yield from page.shards
        if page.cursor is None:
            return
        query = replace(query, before=page.cursor)
    raise ModelUnavailableError(f"The node listed more than {MAX_PAGES:,} pages of shards.")


def read_games(
    registry: ModelRegistry, selected: SelectedShard, scratch: Path
) -> tuple[ShardHeader, list[GameRecord]]:
    """Download a shard to the file `scratch`, and return its selected games, newest first.

    Raises:
        ModelUnavailableError: The shard cannot be downloaded.
        RecordError: The shard is invalid.
    """
    from ringrift.train.data.shards import read_shard

    with scratch.open("wb") as file:
        file.writelines(registry.read_file(selected.shard.sha256))
    header, games = read_shard(scratch, selected.shard.sha256)
    return header, list(reversed(games))[: selected.games]
