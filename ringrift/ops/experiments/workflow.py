"""Run or resume an experiment: prepare its runs, train them, and compare their models."""

import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

import msgspec

from ringrift.base.bounded import MIB
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import format_duration
from ringrift.base.text import read_text
from ringrift.base.writing import atomic_write, create_directory, lock_file
from ringrift.ops import Reporter
from ringrift.ops.experiments.design import (
    Design,
    ExperimentRequest,
    Run,
    build_design,
    describe_design,
)
from ringrift.ops.experiments.matches import compare_arms
from ringrift.ops.experiments.report import VariantResult
from ringrift.ops.experiments.training import compute_remaining_s, train_runs
from ringrift.ops.learn.prepare import load_new_settings, prepare_run
from ringrift.ops.learn.settings import list_ignored_settings
from ringrift.ops.learn.start_model import StartModel, describe_start, fetch_start_model
from ringrift.ops.models import compile_missing_kernels
from ringrift.registry.registry import ModelRegistry
from ringrift.wire.decoding import json_decoder

ORIGIN_FILE = "experiment.json"
START_DIRECTORY = "start"
LOCK_FILE = ".experiment.lock"


class _Origin(msgspec.Struct, frozen=True):
    """The value of `--from`, and the model that it named when the experiment began."""

    reference: str | None
    model: StartModel | None


def plan_experiment(
    request: ExperimentRequest, registry: ModelRegistry, reporter: Reporter
) -> Design:
    """Check and describe an experiment, and list its runs, without writing to its directory."""
    with tempfile.TemporaryDirectory() as scratch:
        design = _describe(request, registry, Path(scratch), reporter)
    for run in design.runs:
        reporter.info(f"  run {run.number}: {run.name}")
    return design


def train_one_run(
    request: ExperimentRequest, number: int, registry: ModelRegistry, reporter: Reporter
) -> Run:
    """Train one run. Other processes may train the others at the same time."""
    total = (len(request.variants) + 1) * request.seeds
    if not 1 <= number <= total:
        raise UserError(f"Invalid --run {number}: expected 1 to {total}")
    design = _prepare(request, registry, slice(number - 1, number), reporter)
    run = design.runs[number - 1]
    if train_runs(design, [run], reporter):
        raise UserError(f"Run {number} failed", exit_code=1)
    return run


def run_experiment(
    request: ExperimentRequest, registry: ModelRegistry, reporter: Reporter
) -> list[VariantResult]:
    """Train the runs that are unfinished, play the remaining games, and return the results."""
    design = _prepare(request, registry, slice(None), reporter)
    return compare_arms(design, train_runs(design, design.runs, reporter), reporter)


def _prepare(
    request: ExperimentRequest, registry: ModelRegistry, selected: slice, reporter: Reporter
) -> Design:
    """Create the selected runs. Nothing is written unless the options are valid."""
    out = request.out
    with tempfile.TemporaryDirectory() as scratch:
        design = _describe(request, registry, Path(scratch), reporter)
        with as_user_error(OSError, option="--out"):
            create_directory(out)
            # Tasks of a job array begin together, and `champion` may change between them.
            with lock_file(out / LOCK_FILE):
                origin = _read_origin(request)
                if origin is None:
                    origin = _Origin(request.start, design.start)
                    _save_origin(out, origin, Path(scratch))
    design = build_design(request, origin.model, out / START_DIRECTORY)
    for run in design.runs[selected]:
        prepare_run(run.directory, run.request)
    compile_missing_kernels(reporter)
    return design


def _describe(
    request: ExperimentRequest, registry: ModelRegistry, scratch: Path, reporter: Reporter
) -> Design:
    origin = _read_origin(request)
    start = None if origin is None else origin.model
    if origin is None and request.start is not None:
        start = fetch_start_model(registry, request.start, request.config, scratch, reporter)
    if start is not None and request.config not in (None, start.config):
        raise UserError(f"The experiment in {request.out} trains {start.config}. Remove --config")
    design = build_design(request, start, scratch)
    _require_unspent_budget(design.runs, request.cpu_s)
    for warning in list_ignored_settings(load_new_settings(design.arms[0].request), request.env):
        reporter.warn(warning)
    if start is not None:
        reporter.note(describe_start(start))
    remaining = (compute_remaining_s(design, run) for run in design.runs)
    for line in describe_design(design, [it for it in remaining if it is not None]):
        reporter.info(line)
    return design


def _require_unspent_budget(runs: Sequence[Run], cpu_s: float) -> None:
    for run in runs:
        record = run.directory.read()
        if record is None:
            continue
        spent_s = (record.completed and record.completed.cpu_s) or 0.0
        if spent_s > cpu_s:
            raise UserError(
                f"{run.name} has already trained for {format_duration(spent_s)}. Raise "
                f"--cpu-minutes to {spent_s / 60:g}, or choose another --out"
            )


def _read_origin(request: ExperimentRequest) -> _Origin | None:
    path = request.out / ORIGIN_FILE
    try:
        origin = json_decoder(_Origin).decode(read_text(path, MIB))
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError, UnicodeError) as error:
        raise UserError(f"Cannot read {path} ({error}). Choose another --out") from error
    if origin.reference != request.start:
        option = "without --from" if origin.reference is None else f"with --from {origin.reference}"
        raise UserError(
            f"The experiment in {request.out} began {option}. Use the same options, or choose "
            "another --out"
        )
    return origin


def _save_origin(out: Path, origin: _Origin, start_files: Path) -> None:
    if origin.model is not None:
        shutil.copytree(start_files, out / START_DIRECTORY, dirs_exist_ok=True)
    with atomic_write(out / ORIGIN_FILE) as file:
        file.write(msgspec.json.encode(origin))
