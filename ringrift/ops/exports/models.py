"""Save a model as a safetensors or ONNX file."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from ringrift import builtin
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.extras import require_extra
from ringrift.base.file_names import require_matching_name
from ringrift.engine.config import Config, EngineError
from ringrift.ops import Reporter
from ringrift.ops.exports.output_file import (
    check_output_path,
    choose_output_path,
    create_output_file,
)
from ringrift.registry.evidence import obtain_certificate
from ringrift.registry.lineage import build_export_metadata
from ringrift.registry.references import ModelReference
from ringrift.registry.registry import ModelRegistry, read_model_file
from ringrift.train.base.header import HeaderError
from ringrift.train.base.model_export import stream_export
from ringrift.train.onnx.signature import EXTRA, explain_onnx_limits, is_onnx_name
from ringrift.wire.views import ModelQuery


class ExportedModel(NamedTuple):
    """A saved model. `label` names it for the user, and `fields` describe it for `--json`."""

    path: Path
    size: int
    label: str
    fields: dict[str, Any]


def export_model(
    registry: ModelRegistry,
    reference: ModelReference,
    out: Path | None,
    reporter: Reporter,
    *,
    force: bool,
) -> ExportedModel:
    """Save a model with its lineage, rating and any certificate, or a built-in model unchanged.

    If `out` names an ONNX file, save only the model's graph.
    """
    if out is not None and not os.path.isdir(out):  # noqa: PTH112 - never raises
        if is_onnx_name(out.name):
            return _export_graph(registry, reference, out, force)
        require_matching_name(out, ".safetensors", ".onnx")
    if reference.kind == "builtin":
        model = read_model_file(reference)
        path, size = _save([model.path.read_bytes()], out, f"{model.config}-{builtin.NAME}", force)
        label = f"{model.config}:{builtin.NAME} ({model.sha256[:8]})"
        return ExportedModel(path, size, label, {"sha256": model.sha256, "config": model.config})
    found = obtain_certificate(registry, registry.find(reference))
    metadata = build_export_metadata(found, registry.list_models(ModelQuery(details=False)))
    with as_user_error(EngineError):  # The name comes from the node, and becomes part of a path.
        stem = f"{Config.parse(found.config).name}-gen{found.generation}"
    try:
        chunks = stream_export(registry.read_file(found.sha256), metadata)
        path, size = _save(chunks, out, stem, force)
    except HeaderError as error:
        raise UserError(
            f"Model {found.sha256[:12]} is not a ringrift weights file ({error})", exit_code=1
        ) from error
    if metadata.certificate is not None and metadata.endorsement is None:
        reporter.warn(
            "No voter has endorsed the certificate yet, so `models verify --root` rejects this "
            "file. Export it again once all nodes are upgraded and a signing voter is running."
        )
    label = f"{found.config} generation {found.generation} ({found.sha256[:8]})"
    return ExportedModel(path, size, label, msgspec.to_builtins(metadata))


def _export_graph(
    registry: ModelRegistry, reference: ModelReference, out: Path, force: bool
) -> ExportedModel:
    check_output_path(out, force=force)
    if is_onnx_name(reference.value):
        raise UserError(explain_onnx_limits(reference.value))
    model = registry.resolve(reference)
    require_extra(EXTRA, "onnx", "onnxscript")

    from ringrift.train.network.weights import WeightsError
    from ringrift.train.onnx.export import export_onnx
    from ringrift.train.training.validation import load_validated_model

    config = Config.parse(model.config)
    with as_user_error(WeightsError):
        _, network = load_validated_model(model.path, config, model.sha256)
    path, size = _save([export_onnx(network, config)], out, out.stem, force)
    return ExportedModel(path, size, model.label, {"sha256": model.sha256, "config": model.config})


def _save(chunks: Iterable[bytes], out: Path | None, stem: str, force: bool) -> tuple[Path, int]:
    path = choose_output_path(out, f"{stem}.safetensors")
    check_output_path(path, force=force)
    with create_output_file(path, force=force) as file:
        file.writelines(chunks)
        return path, file.tell()
