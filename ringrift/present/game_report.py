"""Format the output of `ringrift games list`."""

from collections.abc import Sequence

from ringrift.present import text
from ringrift.present.table import format_table
from ringrift.registry.games import SelectedShard
from ringrift.wire.files import ShardView
from ringrift.wire.views import ModelView

NO_GAMES = "No stored games match."


def format_games(
    selected: Sequence[SelectedShard], models: Sequence[ModelView], now_s: float, limit: int
) -> list[str]:
    """Format the first `limit` shards, followed by the totals of all shards."""
    if not selected:
        return [NO_GAMES]
    generations = {model.sha256: f"gen{model.generation}" for model in models}

    def format_player(shard: ShardView) -> str:
        if shard.model is None:
            return text.UNKNOWN
        return generations.get(shard.model, shard.model[:12])

    rows = [
        (
            each.shard.config,
            format_player(each.shard),
            f"{each.games:,}",
            text.age(max(0.0, now_s - each.shard.at)),
            each.shard.run_id[:8],
            f"import {each.shard.imported_from}" if each.shard.imported_from else each.shard.node,
        )
        for each in selected[:limit]
    ]
    header = ("CONFIG", "MODEL", "GAMES", "AGE", "RUN", "SOURCE")
    totals = f"Games: {sum(each.games for each in selected):,}. Shards: {len(selected):,}."
    if len(rows) < len(selected):
        totals += f" Showing the newest {len(rows)} shards; use --all to list them all."
    return [*format_table(header, rows, right=("GAMES", "AGE")), totals]
