"""`ringrift games`: exclude games from training, or restore excluded games."""

from dataclasses import dataclass
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.cli.submit import (
    parse_config_name,
    parse_hash_prefix,
    require_upgraded_node,
    submit_action,
)
from ringrift.cli.target import LOCAL_NODE, AsJson, Target, fail, flag
from ringrift.wire.actions import DropGames

app = App(name="games")


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Selection:
    """Filters for games. A game must match all of them."""

    node: Annotated[str | None, Parameter(help="Games played by this node (name or ID).")] = None
    run: Annotated[str | None, Parameter(help="Games of this self-play run (ID prefix).")] = None
    source: Annotated[
        str | None,
        Parameter(name="--import", help="Games from this source, as `ringrift import` printed it."),
    ] = None
    model: Annotated[str | None, Parameter(help="Games played by this model (hash prefix).")] = None
    config: Annotated[str | None, Parameter(help="Only games of this configuration.")] = None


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
    request = _build_drop_request(selection, undo=False, dry_run=dry_run)
    require_upgraded_node(target)
    submit_action(target, request, as_json=as_json)


@app.command
def undrop(
    *,
    selection: Selection = NO_FILTERS,
    dry_run: DryRun = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Return dropped games to training, if their grace period has not ended."""
    request = _build_drop_request(selection, undo=True, dry_run=dry_run)
    require_upgraded_node(target)
    submit_action(target, request, as_json=as_json)


def _build_drop_request(selection: Selection, *, undo: bool, dry_run: bool) -> DropGames:
    run, model, config = selection.run, selection.model, selection.config
    if not (selection.node or run or selection.source or model):
        fail("Select games with --node, --run, --import or --model", 2)
    return DropGames(
        node=selection.node,
        run=None if run is None else parse_hash_prefix(run, "run ID"),
        source=selection.source,
        model=None if model is None else parse_hash_prefix(model),
        config=None if config is None else parse_config_name(config),
        undo=undo,
        dry_run=dry_run,
    )
