"""Read and validate a pool file."""

import difflib
import os
import re
from pathlib import Path
from typing import Any, Final

import msgspec

from ringrift.base.bounded import KIB
from ringrift.base.errors import UserError
from ringrift.base.format import parse_duration
from ringrift.base.paths import resolve_fields, resolve_path
from ringrift.base.text import read_text
from ringrift.base.toml import TomlError, parse_toml
from ringrift.deploy.capacity.pool import Budget, DstackSettings, Pool, SlurmSettings
from ringrift.settings.profile import check_setting_variables, is_path, load_settings
from ringrift.settings.schema import SettingsError
from ringrift.wire.decoding import convert

MAX_FILE_BYTES: Final = 64 * KIB
DURATION_LIMITS: Final = {
    "max_duration": ("10m", "30d"),
    "join_timeout": ("1m", "1d"),
    "idle_timeout": ("10s", "1d"),
    "silent_timeout": ("10s", "1d"),
    "interval": ("1s", "2m"),
}
RESERVED_VARIABLES: Final = (
    "RINGRIFT_JOIN_TOKEN",
    "RINGRIFT_NODE_NAME",
    "RINGRIFT_NODE_INSTANCE_ID",
)
RESERVED_SBATCH_OPTIONS: Final = (
    *("array", "chdir", "clusters", "export", "export-file", "job-name", "nodes", "output"),
    *("requeue", "signal", "test-only", "time", "wait", "wrap"),
)
RESERVED_TASK_FIELDS: Final = (
    *("commands", "entrypoint", "env", "groups", "idle_duration", "max_duration", "max_price"),
    *("name", "nodes", "retry", "schedule", "stop_duration", "type"),
)
"""Options and fields that the autoscaler sets, or that would defeat its limits."""

_TABLES: Final = {"": Pool, "budget": Budget, "slurm": SlurmSettings, "dstack": DstackSettings}


class PoolError(UserError, ValueError):
    """A pool file is unreadable or invalid."""


def load_pool(path: Path) -> Pool:
    """Read and validate a pool file. Its relative paths start at its directory.

    Raises:
        PoolError: The file is unreadable or invalid. The message names the field.
    """
    try:
        table = parse_toml(read_text(path, MAX_FILE_BYTES))
    except OSError as error:
        raise PoolError(f"Cannot read {path}: {error.strerror or error}") from error
    except TomlError as error:
        raise PoolError(f"{path}: {error}") from error
    try:
        pool = _resolve_paths(parse_pool(table), path)
        _validate_settings(pool)
    except (PoolError, SettingsError, OSError) as error:
        raise PoolError(f"{path}: {error}") from error
    return pool


def parse_pool(table: dict[str, Any]) -> Pool:
    """Validate the contents of a pool file. Raises `PoolError`."""
    try:
        msgspec.json.encode(table)
    except UnicodeEncodeError as error:
        raise PoolError("a value is not valid text; save the file as UTF-8") from error
    durations = {key: _parse_duration(key, table[key]) for key in DURATION_LIMITS if key in table}
    try:
        pool = convert(table | durations, Pool, strict=False)  # Numbers may be quoted.
    except msgspec.ValidationError as error:
        raise PoolError(_describe_error(str(error))) from error
    if not re.fullmatch(r"[a-z][a-z0-9-]{0,23}", pool.name):
        raise PoolError(
            "name: expected up to 24 lowercase letters, digits and hyphens, starting with a letter"
        )
    if (pool.slurm is None) == (pool.dstack is None):
        raise PoolError("expected either a [slurm] or a [dstack] table")
    _validate_env(pool.env)
    if pool.budget is not None and pool.budget.hourly < pool.budget.max_price:
        raise PoolError("budget.hourly: must be at least budget.max_price, to allow one worker")
    if pool.slurm is not None:
        _validate_slurm(pool.slurm)
    if pool.dstack is not None:
        _validate_dstack(pool.dstack)
        if pool.budget is None:
            raise PoolError("a dstack pool needs a [budget] table with max_price, hourly and total")
    return pool


def _parse_duration(field: str, value: object) -> int:
    minimum, maximum = DURATION_LIMITS[field]
    try:
        text = value if isinstance(value, str) else ""
        return parse_duration(text, minimum=minimum, maximum=maximum)
    except ValueError as error:
        raise PoolError(f"{field}: invalid duration {value!r}: {error}") from error


def _describe_error(message: str) -> str:
    """Rewrite a validation error so that it starts with the field, and suggest valid names."""
    reason, _, location = message.partition(" - at `$.")
    location = location.removesuffix("`")
    if match := re.fullmatch(r"Object (contains unknown|missing required) field `(.*)`", reason):
        field = f"{location}.{match[2]}".removeprefix(".")
        if match[1] == "missing required":
            return f"{field}: this field is required"
        valid = _TABLES[location].__struct_encode_fields__
        if match[2] in Pool.__struct_encode_fields__:
            return f"{field}: unknown field; move it above the first [table]"
        if similar := difflib.get_close_matches(match[2].lower(), valid, n=1):
            return f"{field}: unknown field; did you mean {similar[0]}?"
        return f"{field}: unknown field; expected one of {', '.join(valid)}"
    return f"{location}: {reason[0].lower()}{reason[1:]}"


def _validate_env(env: dict[str, str]) -> None:
    for name, value in env.items():
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise PoolError(f"env: {name!r} is not a valid variable name")
        if name in RESERVED_VARIABLES:
            raise PoolError(f"env.{name}: the autoscaler sets this variable; remove it")
        if "\0" in value:
            raise PoolError(f"env.{name}: the value contains a null character")


def _validate_settings(pool: Pool) -> None:
    """Reject the settings with which each worker would exit after its launch was paid for."""
    check_setting_variables(pool.env)
    if pool.profile is None:
        return
    is_shared = pool.slurm is not None and os.access(pool.profile, os.R_OK)
    if is_shared or not is_path(pool.profile):
        load_settings(pool.profile, pool.env)


def _validate_slurm(slurm: SlurmSettings) -> None:
    for option in slurm.options:
        match = re.fullmatch(r"--([a-z][a-z-]*)(=.*)?", option)
        if match is None:
            raise PoolError(
                f"slurm.options: invalid option {option!r}: expected one long option in each "
                'string, such as "--partition=gpu"'
            )
        # sbatch accepts abbreviations. `--cluster-constraint` also submits to other clusters.
        is_reserved = any(name.startswith(match[1]) for name in RESERVED_SBATCH_OPTIONS)
        if is_reserved or match[1].startswith("cluster"):
            raise PoolError(
                f"slurm.options: the autoscaler controls --{match[1]}; remove it. "
                "Set the time limit with max_duration and the number of jobs with target"
            )


def _validate_dstack(dstack: DstackSettings) -> None:
    if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", dstack.url, re.ASCII):
        raise PoolError(
            "dstack.url: expected a URL without credentials, such as http://127.0.0.1:3000"
        )
    if not re.fullmatch(r"[\w-]+", dstack.project, re.ASCII):
        raise PoolError("dstack.project: expected letters, digits, hyphens and underscores")
    for field in RESERVED_TASK_FIELDS:
        if field in dstack.task:
            raise PoolError(
                f"dstack.task.{field}: the autoscaler controls this field; remove it. "
                "Use the pool's setup, env, max_duration and budget instead"
            )


def _resolve_paths(pool: Pool, file: Path) -> Pool:
    # Slurm workers share this machine's files. A dstack worker's profile is in its container.
    if pool.slurm is not None and pool.profile is not None and is_path(pool.profile):
        pool = msgspec.structs.replace(pool, profile=resolve_path(pool.profile, file))
    return resolve_fields(pool, file)
