"""Create a run, or check that a command continues the existing one."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.ops.learn.directory import RunDirectory, RunRecord
from ringrift.ops.learn.legacy.conversion import convert_legacy_run
from ringrift.ops.learn.settings import DEFAULT_PROFILE, load_run_settings
from ringrift.ops.learn.start_model import StartModel
from ringrift.settings.differences import format_assignments, list_recipe, subtract_values
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings

_ADVICE = "Use the same options, or choose another --out"


@dataclass(frozen=True, slots=True)
class RunRequest:
    """The options that define a run. None means the existing run's value, or else the default.

    Attributes:
        start_files: The directory that holds the files of `start`.
    """

    config: str | None
    seed: int | None
    profile: str | None
    env: Mapping[str, str]
    assignments: Mapping[str, str]
    start: StartModel | None = None
    start_files: Path | None = None


def prepare_run(directory: RunDirectory, request: RunRequest) -> tuple[RunRecord, Settings]:
    """Return the record and settings of the run in `directory`, which is created if necessary.

    Raises:
        UserError: The request is invalid, or contradicts the existing run.
    """
    record = directory.read() or convert_legacy_run(directory)
    if record is None:
        settings = load_new_settings(request)
        record = RunRecord(settings.pipeline.configs[0], request.seed or 0, request.start)
        directory.create(record, settings, request.start_files)
        return record, settings
    _require_same_origin(directory.path, record, request)
    settings = load_run_settings(
        request.profile or directory.profile,
        request.env,
        request.assignments,
        record.config,
        has_start_model=record.start is not None,
    )
    saved = list_recipe(load_settings(directory.profile, {}))
    if changes := subtract_values(list_recipe(settings), saved):
        before = {name: saved[name] for name in changes}
        raise UserError(
            f"The run in {directory.path} has {format_assignments(before)}, not "
            f"{format_assignments(changes)}. {_ADVICE}"
        )
    directory.save_settings(settings)
    return record, settings


def load_new_settings(request: RunRequest) -> Settings:
    """Return the settings that a new run would have. Raises `UserError`."""
    return load_run_settings(
        request.profile or DEFAULT_PROFILE,
        request.env,
        request.assignments,
        request.config if request.start is None else request.start.config,
        has_start_model=request.start is not None,
    )


def _require_same_origin(path: Path, record: RunRecord, request: RunRequest) -> None:
    if request.config not in (None, record.config):
        raise UserError(f"The run in {path} trains {record.config}. {_ADVICE}")
    if request.seed not in (None, record.seed):
        raise UserError(f"The run in {path} has the seed {record.seed}. {_ADVICE}")
    if request.start is not None and request.start.sha256 != (record.start and record.start.sha256):
        origin = "without --from" if record.start is None else f"from {record.start.label}"
        raise UserError(
            f"The run in {path} started {origin}. Omit --from to resume it, or choose another --out"
        )
