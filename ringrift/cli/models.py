"""`ringrift models`, `promote` and `rollback`: inspect and export models, and set the champion."""

import os
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift import builtin
from ringrift.base.format import format_size
from ringrift.cli.model_transfer import transfer
from ringrift.cli.model_verify import verify
from ringrift.cli.shared.models import MODEL_HELP, ModelName, open_registry, resolve_hash_prefix
from ringrift.cli.shared.submit import ConfigName, parse_config_name, submit
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    fail,
    flag,
    open_client,
    print_json,
    warn,
)
from ringrift.ops.exports.output_file import Force, create_output_file
from ringrift.wire import actions
from ringrift.wire.views import ModelQuery, ModelView

if TYPE_CHECKING:
    from ringrift.train.base.model_export import ModelFile

RECENT_MODELS = 5
"""The number of recent models that `models list` shows for each configuration by default."""

app = App(name="models")

Model = Annotated[ModelName, Parameter(help=f"Model: {MODEL_HELP}.")]
ModelConfig = Annotated[
    str | None, Parameter(help="Game configuration. Required only if several models match.")
]


@app.command(name="list")
def list_models(
    *,
    config: Annotated[str | None, Parameter(help="Only models of this configuration.")] = None,
    show_all: Annotated[bool, flag("Include older models. --json always does.", "--all")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """List each configuration's champion, self-play model and newest models."""
    from ringrift.present.model_report import format_model_table

    name = None if config is None else parse_config_name(config)
    limit = None if show_all or as_json else RECENT_MODELS
    with open_registry(target) as registry:
        view = registry.list_models(
            ModelQuery(config=name, limit=limit, current=True, details=as_json)
        )
    models = [model for model in view.models if name in (None, model.config)]
    if as_json:
        print_json(models)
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
        if show_all or is_recent or model.status in ("champion", "generator"):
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

    from ringrift.present.model_report import format_model, format_model_file
    from ringrift.registry import ModelUnavailableError, parse_reference
    from ringrift.registry.evidence import load_archived_details
    from ringrift.registry.lineage import build_export_metadata
    from ringrift.registry.registry import read_model_file

    with open_registry(target) as registry:
        reference = parse_reference(model, config)
        if reference.is_file:
            file = read_model_file(reference)
            result = {"path": str(file.path), "sha256": file.sha256, "config": file.config}
            result |= {"parent": file.parent, **msgspec.to_builtins(file.export or {})}
            result |= {"training": file.training} if file.training else {}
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
            lines = format_model(found, metadata, view)
    if as_json:
        print_json(result)
    else:
        print(*lines, sep="\n")


@app.command
def export(
    model: Model = "champion",
    /,
    out: Annotated[
        Path | None,
        Parameter(help="Output file or directory. Default: CONFIG-genN.safetensors."),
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
    needs no node, and is saved unchanged as CONFIG-builtin.safetensors.
    """
    import msgspec

    from ringrift.registry import parse_reference
    from ringrift.registry.evidence import obtain_certificate
    from ringrift.registry.lineage import build_export_metadata
    from ringrift.registry.registry import read_model_file
    from ringrift.train.base.header import HeaderError
    from ringrift.train.base.model_export import stream_export

    with open_registry(target) as registry:
        reference = parse_reference(model, config)
        if reference.kind == "builtin":
            _export_builtin(read_model_file(reference), out, force=force, as_json=as_json)
            return
        found = obtain_certificate(registry, registry.find(reference))
        metadata = build_export_metadata(found, registry.list_models(ModelQuery(details=False)))
        path = _choose_output_path(out, f"{parse_config_name(found.config)}-gen{found.generation}")
        with create_output_file(path, force=force) as file:
            try:
                file.writelines(stream_export(registry.read_file(found.sha256), metadata))
            except HeaderError as error:
                fail(f"Model {found.sha256[:12]} is not a ringrift weights file ({error})", 1)
            size = file.tell()
    if metadata.certificate is not None and metadata.endorsement is None:
        warn(
            "No voter has endorsed the certificate yet, so `models verify --root` rejects this "
            "file. Export it again once all nodes are upgraded and a signing voter is running."
        )
    if as_json:
        print_json({"path": str(path.absolute()), "bytes": size, **msgspec.to_builtins(metadata)})
    else:
        print(
            f"Exported {found.config} generation {found.generation} ({found.sha256[:8]}) to "
            f"{path} ({format_size(size)})."
        )


app.command(transfer)
app.command(verify)


def _export_builtin(model: "ModelFile", out: Path | None, *, force: bool, as_json: bool) -> None:

    path = _choose_output_path(out, f"{model.config}-{builtin.NAME}")
    with create_output_file(path, force=force) as file:
        size = file.write(model.path.read_bytes())
    if as_json:
        identity = {"sha256": model.sha256, "config": model.config}
        print_json({"path": str(path.absolute()), "bytes": size, **identity})
    else:
        print(
            f"Exported {model.config}:{builtin.NAME} ({model.sha256[:8]}) to {path} "
            f"({format_size(size)})."
        )


def _choose_output_path(out: Path | None, stem: str) -> Path:
    if out is None or (os.access(out, os.F_OK) and out.is_dir()):
        return (out or Path()) / f"{stem}.safetensors"
    return out


def promote(
    config: ConfigName,
    model: Model,
    /,
    *,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Make a model the champion without evaluating it. A built-in model is imported first."""
    from ringrift.registry import parse_reference

    name = parse_config_name(config)
    with open_registry(target):
        is_builtin = parse_reference(model, name).kind == "builtin"
    selected = builtin.NAME if is_builtin else resolve_hash_prefix(target, model, name)
    _change_champion(target, actions.SetChampion(config=name, model=selected), as_json)


def rollback(
    config: ConfigName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Restore the previous champion."""
    _change_champion(target, actions.SetChampion(config=parse_config_name(config)), as_json)


def _change_champion(target: Target, request: actions.SetChampion, as_json: bool) -> None:
    with open_client(target) as client:
        outdated = client.status().active_format is None
        submit(client, request, as_json=as_json)
    if outdated:
        warn(
            "This node runs an earlier release, so only the champion changed. Resetting the "
            "self-play model and training parent requires every node to be upgraded."
        )
