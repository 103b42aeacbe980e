"""Prepare the game engine and a model for an operation that plays games on this machine."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.processes import PYTHON
from ringrift.engine.config import Config
from ringrift.ops import Reporter
from ringrift.registry.errors import ModelError
from ringrift.registry.registry import ModelRegistry, ResolvedModel
from ringrift.train.onnx.signature import ONNX_SUFFIX, explain_onnx_limits, is_onnx_name
from ringrift.wire.job import Weights

if TYPE_CHECKING:
    from ringrift.player.model import Model


def announce_compilation(reporter: Reporter) -> None:
    """Explain the delay if the game engine's kernels are not cached yet."""
    from ringrift.engine.compiler.jit import has_cached_kernels

    if not has_cached_kernels():
        reporter.note("Compiling the game engine (first run only).")


def compile_missing_kernels(reporter: Reporter) -> None:
    """Compile a node's kernels in advance, so that no CPU budget pays for them."""
    from ringrift.train.runner.kernel_status import list_missing_groups

    if list_missing_groups():
        reporter.note("Compiling the kernels (first run only). This takes a few minutes.")
        # A failure is not fatal, because the first job compiles what is missing and reports errors.
        with subprocess.Popen((*PYTHON, "-m", "ringrift.train.runner.precompile")):
            pass


def resolve_model(
    registry: ModelRegistry, option: str, text: str, config: str | None, *, onnx: bool = False
) -> ResolvedModel:
    """Resolve an option's model. An existing file takes precedence over other meanings.

    An ONNX file is accepted only with `onnx`.
    """
    if is_onnx_name(text) and not onnx:
        raise UserError(f"{option}: {explain_onnx_limits(text)}")
    is_file = os.access(text, os.F_OK) and Path(text).is_file()  # Tolerates invalid names.
    with as_user_error(ModelError, option=option):
        return registry.resolve(Path(text) if is_file else text, config)


def validate_model(model: ResolvedModel, option: str, reporter: Reporter) -> None:
    """Check that a model runs. This imports PyTorch, so check everything else first."""
    from ringrift.train.network.weights import WeightsError
    from ringrift.train.onnx.evaluator import validate_onnx
    from ringrift.train.onnx.session import OnnxError, OnnxNetwork
    from ringrift.train.training.validation import load_validated_model

    announce_compilation(reporter)
    with as_user_error(WeightsError, OnnxError, option=option):
        if model.is_onnx:
            validate_onnx(OnnxNetwork.read(model.path))
        else:
            load_validated_model(model.path, Config.parse(model.config), model.sha256)


def load_model(
    registry: ModelRegistry,
    option: str,
    text: str,
    config: str | None,
    reporter: Reporter,
    copy_to: Path | None = None,
    *,
    onnx: bool = False,
) -> tuple[Weights, str]:
    """Resolve an option's model, check that it runs, and return its file and configuration.

    With `copy_to`, the result is a copy in that directory, which stays valid if the original is
    replaced.
    """
    model = resolve_model(registry, option, text, config, onnx=onnx)
    if model.generation is not None or model.is_builtin:
        reporter.note(f"{option}: using {model.label}.")
    path = model.path
    if copy_to is not None:
        with as_user_error(OSError, option=option):
            suffix = ONNX_SUFFIX if model.is_onnx else ".safetensors"
            path = shutil.copyfile(model.path, copy_to / f"{model.sha256}{suffix}")
    validate_model(model, option, reporter)
    return Weights(model.sha256, str(path)), model.config


def load_resolved_model(resolved: ResolvedModel) -> Model:
    """Import PyTorch, which takes seconds, and load a model. Raises `ModelError`."""
    from ringrift.player.model import load_resolved

    return load_resolved(resolved)
