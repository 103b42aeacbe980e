"""Select the shards that `games drop` and `games undrop` apply to."""

from collections.abc import Callable, Iterable

from ringrift.cluster.pipeline.training.retirement import batch_hashes
from ringrift.cluster.state import commands
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.references import resolve_config
from ringrift.wire.actions import DropGames
from ringrift.wire.http.requests import RequestError

MAX_SUGGESTIONS = 10


def select_shards(state: ClusterState, request: DropGames) -> list[Shard]:
    """Return the shards that match every filter. Raises `RequestError` if there are none."""
    if not (request.node or request.run or request.source or request.model or request.lost):
        raise RequestError(400, "Select games with --node, --run, --import, --model or --lost")
    configs = [resolve_config(state, request.config).name] if request.config else state.configs.rows
    listing = state.shards.dropped if request.undo else state.shards.newest_first
    shards = [shard for config in configs for shard in listing(config)]
    noun = "dropped games" if request.undo else "games in use"

    def narrow(label: str, key: Callable[[Shard], str], matches: Callable[[str], bool]) -> None:
        available = dict.fromkeys(value for shard in shards if (value := key(shard)))
        selected = {value for value in available if matches(value)}
        if not selected:
            examples = ", ".join(map(repr, list(available)[:MAX_SUGGESTIONS])) or "none"
            raise RequestError(
                404, f"No {noun} match {describe_selection(request)}. Recent {label}: {examples}"
            )
        if len(selected) > 1:
            examples = ", ".join(sorted(selected)[:MAX_SUGGESTIONS])
            raise RequestError(404, f"Several {label} match; choose one of {examples}")
        shards[:] = [shard for shard in shards if key(shard) in selected]

    if node := request.node:
        ids = {node, *(row.id for row in state.members.rows.values() if row.name == node)}
        narrow(
            "nodes",
            lambda shard: "" if shard.imported_from else shard.maker,
            lambda id_: id_ in ids,
        )
    if run := request.run:
        narrow("runs", lambda shard: shard.facts.run_id, lambda id_: id_.startswith(run))
    if source := request.source:
        narrow("imports", lambda shard: shard.imported_from or "", lambda text: text == source)
    if model := request.model:
        narrow("models", lambda shard: shard.facts.source, lambda hash_: hash_.startswith(model))
    if request.lost:
        # A member that is only unreachable may return with its files.
        shards = [it for it in shards if not state.has_reachable_holder(it.holders, frozenset())]
        if not shards:
            raise RequestError(404, f"No {noun} match {describe_selection(request)}")
    return shards


def describe_selection(request: DropGames) -> str:
    """Return the request's filters as text for the audit log and for messages."""
    filters = {
        "node": request.node,
        "run": request.run,
        "import": request.source,
        "model": request.model,
        "files": "lost" if request.lost else None,
        "configuration": request.config,
    }
    return ", ".join(f"{name} {value}" for name, value in filters.items() if value)


def build_drop_commands(
    request: DropGames, shards: Iterable[Shard], by: str
) -> list[commands.Command]:
    """Return the commands that drop or undrop `shards`."""
    command = commands.UndropGames if request.undo else commands.DropGames
    by_config: dict[str, list[str]] = {}
    for shard in shards:
        by_config.setdefault(shard.facts.config, []).append(shard.facts.sha256)
    return [
        command(config=config, selection=describe_selection(request), shards=batch, by=by)
        for config, hashes in by_config.items()
        for batch in batch_hashes(hashes)
    ]
