"""`ringrift games`: list, summarize and export games, or exclude them from training.

ringrift games list --model hex8_2p:champion
ringrift games stats --config hex8_2p
ringrift games export games.jsonl.gz --newest 1000
ringrift games export games.npz --config hex8_2p --model 12
ringrift games drop --node gpu-3 --dry-run
ringrift games undrop --import old-node
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.base.format import format_size, plural
from ringrift.cli.shared.options import (
    MODEL_HELP,
    AsJson,
    Force,
    ModelName,
    flag,
    number,
    parse_config_name,
    parse_hash_prefix,
)
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.submit import resolve_hash_prefix, submit
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client, open_registry
from ringrift.wire.actions import DropGames
from ringrift.wire.views import ModelQuery

if TYPE_CHECKING:
    from ringrift.registry.games import SelectedShard
    from ringrift.registry.registry import ModelRegistry

LISTED_SHARDS = 20
"""The number of shards that `games list` shows by default."""

app = App(name="games", help="List and export games, or drop them from training.")

GamesModel = Annotated[
    ModelName | None, Parameter(help=f"Games played by this model: {MODEL_HELP}.")
]
GamesConfig = Annotated[str | None, Parameter(help="Only games of this configuration.")]


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Filters:
    """Filters for listing and exporting games."""

    config: GamesConfig = None
    model: GamesModel = None
    newest: Annotated[int | None, number("Only this many of the newest matching games.", 1)] = None

    def select(self, registry: ModelRegistry) -> list[SelectedShard]:
        """Return the shards with the matching games, newest first."""
        from ringrift.registry.games import select_games

        config = None if self.config is None else parse_config_name(self.config)
        return select_games(registry, config, self.model, self.newest)


ALL_GAMES = Filters()


@app.command(name="list")
def list_games(
    *,
    filters: Filters = ALL_GAMES,
    show_all: Annotated[bool, flag("Include older shards. --json always does.", "--all")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """List the stored games by shard, newest first. Dropped and retired games are not listed."""
    from ringrift.base.clock import SystemClock
    from ringrift.present.game_report import format_games

    with open_registry(target) as registry:
        selected = filters.select(registry)
        if as_json:
            games = sum(each.games for each in selected)
            print_json({"games": games, "shards": [each.shard for each in selected]})
            return
        models = registry.list_models(ModelQuery(details=False)).models
    limit = len(selected) if show_all else LISTED_SHARDS
    print(*format_games(selected, models, SystemClock().wall_ms() / 1000, limit), sep="\n")


@app.command
def stats(
    *, config: GamesConfig = None, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Show the seat balance, length and victory types of recent self-play games."""
    from ringrift.present.game_stats import LEGEND, format_game_stats

    name = None if config is None else parse_config_name(config)
    with open_client(target) as client:
        known = client.status().configs
    configs = [each for each in known if name in (None, each.name)]
    if name is not None and not configs:
        available = ", ".join(each.name for each in known) or "none"
        raise UserError(f"This cluster does not train {name}. Its configurations: {available}")
    if as_json:
        print_json({each.name: each.game_stats for each in configs})
    else:
        print(*format_game_stats(configs), "", LEGEND, sep="\n")


@app.command
def export(
    out: Annotated[
        Path,
        Parameter(help="Output file: .jsonl or .jsonl.gz for game records, or .npz for arrays."),
    ],
    *,
    filters: Filters = ALL_GAMES,
    skip_missing: Annotated[
        bool, flag("Skip shards that no reachable node has, instead of failing.")
    ] = False,
    force: Force = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Save games as records or NumPy arrays, newest first.

    Works through any node, which fetches the files if needed. Requires the node's Unix socket or
    the operator role. If the local node is a stopped voter, reads its data directory.
    """
    from ringrift.ops.exports.games import check_export_path, export_games

    check_export_path(out, force=force)
    with open_registry(target) as registry, Console() as console:
        selected = filters.select(registry)
        result = export_games(
            registry, selected, out, console, force=force, skip_missing=skip_missing
        )
    if as_json:
        print_json(result)
        return
    skipped = f" Skipped {result.skipped:,} unavailable games." if result.skipped else ""
    games = plural(result.games, "game")
    print(f"Exported {games} to {out} ({format_size(result.bytes)}).{skipped}")


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Selection:
    """Filters for games. A game must match all of them."""

    node: Annotated[str | None, Parameter(help="Games played by this node (name or ID).")] = None
    run: Annotated[str | None, Parameter(help="Games of this self-play run (ID prefix).")] = None
    source: Annotated[
        NameOrPath | None,
        Parameter(
            name="--import",
            help="Games with this label from `ringrift import`, or from this directory.",
        ),
    ] = None
    model: GamesModel = None
    lost: Annotated[bool, flag("Games whose files no member holds.")] = False
    config: GamesConfig = None


NO_FILTERS = Selection()
DryRun = Annotated[bool, flag("Count the matching games without changing anything.")]


@app.command
def drop(
    *,
    selection: Selection = NO_FILTERS,
    dry_run: DryRun = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Exclude games from training. Models already trained on them are not affected.

    The games are kept for pipeline.undo_grace_s (one day by default), then removed permanently.
    """
    _submit_drop(target, selection, undo=False, dry_run=dry_run, as_json=as_json)


@app.command
def undrop(
    *,
    selection: Selection = NO_FILTERS,
    dry_run: DryRun = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Return dropped games to training, if their grace period has not ended."""
    _submit_drop(target, selection, undo=True, dry_run=dry_run, as_json=as_json)


def _submit_drop(
    target: Target, selection: Selection, *, undo: bool, dry_run: bool, as_json: bool
) -> None:
    from ringrift.ops.imports.labels import resolve_label

    run = selection.run
    model = selection.model
    config = None if selection.config is None else parse_config_name(selection.config)
    if not (selection.node or run or selection.source or model or selection.lost):
        raise UserError("Select games with --node, --run, --import, --model or --lost")
    request = DropGames(
        node=selection.node,
        run=None if run is None else parse_hash_prefix(run, "run ID"),
        model=None if model is None else resolve_hash_prefix(target, model, config),
        lost=selection.lost,
        config=config,
        undo=undo,
        dry_run=dry_run,
    )
    with open_client(target) as client:
        source = selection.source and resolve_label(client, selection.source)
        submit(client, msgspec.structs.replace(request, source=source), as_json=as_json)
