"""`ringrift models`, `promote` and `rollback`: inspect and export models, and set the champion.

ringrift promote hex8_2p 3f9a1c
ringrift promote hex8_2p 12
ringrift rollback hex8_2p
ringrift models list --config hex8_2p --all
ringrift models list --config hex8_2p --curve
ringrift models show hex8_2p:12
ringrift models show square8_3p:builtin
ringrift models transfer square19_2p --from hex8_2p:champion
ringrift models export champion --config hex8_2p --out champion.safetensors
ringrift models export builtin model.onnx
"""

from collections import Counter
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from msgspec import UNSET

from ringrift import builtin
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import format_size
from ringrift.cli.model_verify import verify
from ringrift.cli.shared.options import (
    MODEL_HELP,
    AsJson,
    ConfigName,
    Force,
    ModelName,
    flag,
    parse_config_name,
)
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.paths import parse_destination
from ringrift.cli.shared.submit import resolve_hash_prefix, submit
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client, open_registry
from ringrift.settings.location.locate import Need
from ringrift.wire import actions
from ringrift.wire.actions import TransferModel
from ringrift.wire.views import ModelQuery, ModelView, PromotionTestView

RECENT_MODELS = 5
"""The number of recent models that `models list` shows for each configuration by default."""

app = App(
    name="models",
    help="List, inspect and export trained models.\n\n"
    "Every command names a model in the same way: champion, latest, builtin, a generation (12, or"
    " gen1234 from four digits), a hash prefix of at least four digits, or a file. To select a "
    "game configuration, write hex8_2p:champion.",
)

Model = Annotated[ModelName, Parameter(help=f"Model: {MODEL_HELP}.")]
ModelConfig = Annotated[
    str | None, Parameter(help="Game configuration. Required only if several models match.")
]


@app.command(name="list")
def list_models(
    *,
    config: Annotated[str | None, Parameter(help="Only models of this configuration.")] = None,
    show_all: Annotated[bool, flag("Include older models. --json always does.", "--all")] = False,
    curve: Annotated[bool, flag("Print the Elo curve as CSV, or as JSON with --json.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """List each configuration's champion, self-play model and newest models."""
    from ringrift.present.curve_csv import format_curve_csv
    from ringrift.present.model_report import format_model_table
    from ringrift.wire.views.curves import build_curve

    name = None if config is None else parse_config_name(config)
    limit = None if show_all or as_json or curve else RECENT_MODELS
    with open_registry(target) as registry:
        view = registry.list_models(
            ModelQuery(config=name, limit=limit, current=True, details=as_json and not curve)
        )
    models = [model for model in view.models if name in (None, model.config)]
    if as_json:
        print_json(build_curve(view, name) if curve else models)
        return
    if curve:
        print(format_curve_csv(build_curve(view, name)), end="")
        return
    if not models:
        print("No models yet. A model appears when a training job finishes.")
        return
    models.sort(key=lambda model: (model.config, -model.generation))
    seen: Counter[str] = Counter()
    shown = list[ModelView]()
    for model in models:
        seen[model.config] += 1
        is_recent = seen[model.config] <= RECENT_MODELS
        if show_all or is_recent or model.is_current:
            shown.append(model)
    print(*format_model_table(shown), sep="\n")
    total = sum(view.counts.get(each, listed) for each, listed in seen.items())
    if len(shown) < total:
        print(f"Showing {len(shown):,} of {total:,} models. Use --all to list them all.")


@app.command
def show(
    model: Model = "champion",
    /,
    *,
    config: ModelConfig = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show a model's lineage, rating, matches and verdict. Files and builtin need no node."""
    import msgspec

    from ringrift.present.model_report import format_model, format_model_file, format_recipe
    from ringrift.registry.errors import ModelUnavailableError
    from ringrift.registry.evidence import load_archived_details
    from ringrift.registry.lineage import build_export_metadata
    from ringrift.registry.references import parse_reference
    from ringrift.registry.registry import read_model_file

    with open_registry(target) as registry:
        reference = parse_reference(model, config)
        if reference.is_file:
            file = read_model_file(reference)
            result = {"path": str(file.path), "sha256": file.sha256, "config": file.config}
            result |= {"parent": file.parent, **msgspec.to_builtins(file.export or {})}
            result |= {"training": file.training} if file.training else {}
            result |= {"recipe": file.recipe} if file.recipe else {}
            lines = format_model_file(file)
        else:
            found = registry.find(reference)
            view = registry.list_models(ModelQuery(details=False))
            try:
                found = load_archived_details(registry, found)
            except ModelUnavailableError as error:
                warn(f"The checks and the panel are not shown. {error}")
            metadata = build_export_metadata(found, view)
            result = {**msgspec.to_builtins(found), "lineage": metadata.lineage}
            candidate = None if found.verdict or as_json else _find_candidate(target, found)
            lines = format_model(found, metadata, view, candidate)
            if (recipe := registry.read_local_recipe(found.sha256)) is not None:
                result["recipe"] = recipe
                lines += ["", *format_recipe(recipe)]
    if as_json:
        print_json(result)
    else:
        print(*lines, sep="\n")


def _find_candidate(target: Target, model: ModelView) -> PromotionTestView | None:
    """Return the progress of a model's promotion test, which only a running node knows."""
    from ringrift.client import NotRunningError

    try:
        with open_client(target) as client:
            configs = client.status().configs
    except NotRunningError:
        return None
    candidates = (candidate for config in configs for candidate in config.candidates)
    return next((each for each in candidates if each.sha256 == model.sha256), None)


@app.command
def export(
    model: Model = "champion",
    /,
    out: Annotated[
        Path | None,
        Parameter(
            help="Output file, ending in .safetensors or .onnx, or a directory. Default: "
            "CONFIG-genN.safetensors.",
            converter=parse_destination,
        ),
    ] = None,
    *,
    config: ModelConfig = None,
    force: Force = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Save a model as a safetensors file, with its lineage, rating and any certificate.

    Works through any node, which fetches the file if needed. Requires the node's Unix socket or
    the operator role. If the local node is stopped, reads its data directory. A built-in model
    needs no node, and is saved unchanged as CONFIG-builtin.safetensors. A name that ends in .onnx
    selects an ONNX graph instead, which needs the optional ONNX packages.
    """
    from ringrift.ops.exports.models import export_model
    from ringrift.registry.references import parse_reference

    with open_registry(target) as registry:
        saved = export_model(registry, parse_reference(model, config), out, Console(), force=force)
    if as_json:
        print_json({"path": str(saved.path.absolute()), "bytes": saved.size, **saved.fields})
    else:
        print(f"Exported {saved.label} to {saved.path} ({format_size(saved.size)}).")


@app.command
def transfer(
    config: Annotated[str, Parameter(help="Game configuration that receives the model.")],
    /,
    *,
    source: Annotated[
        str | None,
        Parameter(
            name="--from",
            help="Source model, such as hex8_2p:champion or a hash prefix. Default: the champion "
            "of the most closely related configuration.",
        ),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Convert a scout model to another board or player count, as a candidate for promotion."""
    from ringrift.registry.references import parse_reference

    name = parse_config_name(config)
    source_hash = None
    if source is not None:
        with (
            as_user_error(UserError, option="--from"),
            open_registry(target, Need.CONNECTION) as registry,
        ):
            source_hash = registry.find(parse_reference(source, None), live_only=True).sha256
    with open_client(target) as client:
        submit(client, TransferModel(config=name, source=source_hash), as_json=as_json)


app.command(verify)


Title = Annotated[
    actions.TitleName,
    Parameter(help="Title to change. A champion that needs no GPU is also the CPU champion."),
]


def promote(
    config: ConfigName,
    model: Model,
    /,
    *,
    title: Title = "champion",
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Promote a model without evaluating it.

    Self-play and training continue from a new champion. `ringrift rollback` undoes this.
    """
    from ringrift.registry.references import parse_reference

    name = parse_config_name(config)
    is_builtin = parse_reference(model, name).kind == "builtin"
    selected = builtin.NAME if is_builtin else resolve_hash_prefix(target, model, name)
    _change_champion(target, name, selected, title, as_json)


def rollback(
    config: ConfigName,
    /,
    *,
    title: Title = "champion",
    yes: Annotated[bool, flag("Do not ask for confirmation if no champion would remain.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Undo the latest promotion.

    Rejects the champion and its descendants, and cancels jobs that use them. Self-play and training
    continue from the previous champion. To undo a rollback, promote the model again; its
    descendants stay rejected. Rolling back the CPU champion keeps a champion that needs a GPU, and
    rolling back such a champion keeps the CPU champion unless that descends from it.
    """
    _change_champion(target, parse_config_name(config), None, title, as_json, yes=yes)


def _change_champion(
    target: Target,
    config: str,
    model: str | None,
    title: actions.TitleName,
    as_json: bool,
    *,
    yes: bool = False,
) -> None:
    request = actions.SetChampion(config, model, title=UNSET if title == "champion" else title)
    with open_client(target) as client:
        submit(client, request, yes=yes, as_json=as_json)
