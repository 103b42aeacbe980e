"""Check the profile, the environment variables and the cluster settings against each other."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

import msgspec

from ringrift.doctor.check import Finding, failed, format_list, ok, unknown, warning
from ringrift.doctor.context import Context
from ringrift.engine.config import CONFIGS
from ringrift.settings.conflicts import Conflict, find_conflicts
from ringrift.settings.profile import list_builtin_profiles, read_setting_origins
from ringrift.settings.schema import Settings, SettingsError
from ringrift.settings.variables import find_setting_variables, list_variable_warnings
from ringrift.wire.decoding import convert
from ringrift.wire.views import SettingView


def check_profile(context: Context) -> Finding:
    """Check that the profile and all RINGRIFT_ environment variables are valid."""
    try:
        settings = context.load_settings()
    except SettingsError as error:
        fix = "correct the setting; see docs/reference/settings.md"
        return failed(context.profile, cause=str(error), fix=fix)
    value = f"{context.profile}: {_describe_work(settings)}"
    if ignored := list_variable_warnings(os.environ):
        return warning(value, cause=" ".join(ignored), fix="unset or rename the variable")
    return ok(value)


def _describe_work(settings: Settings) -> str:
    if not settings.worker.kinds:
        return "runs no jobs"
    # An existing cluster keeps its configurations, whatever this machine's profile says.
    if settings.pipeline.initial_configs == "all":
        return f"a new cluster trains all {len(CONFIGS)} configurations"
    return f"a new cluster trains {', '.join(settings.pipeline.configs)}"


def check_conflicts(context: Context) -> Finding:
    """Check the effective settings for harmful combinations and for values that have no effect."""
    status = context.require_status() if context.url else context.status
    shared = context.fetch_report().settings if status else ()
    if shared is None:
        return unknown("the node did not return the cluster settings")
    if context.url:
        local = Settings(profile="")
        origins = {}
    else:
        local = context.require_settings()
        origins = _find_origins(context.profile)
        shared = [entry for entry in shared if entry.by is not None]
    effective = _apply_cluster_settings(local, shared)

    if conflicts := find_conflicts(effective):
        shared_names = {entry.name for entry in shared}
        fixes = [_suggest_fix(context, each, origins, shared_names) for each in conflicts]
        return failed(
            f"conflicting values of {format_list([c.setting for c in conflicts])}",
            cause="; ".join(conflict.message for conflict in conflicts),
            fix="; ".join(fixes),
        )
    overridden = [
        name for name in origins if _get_value(local, name) != _get_value(effective, name)
    ]
    if overridden:
        causes = [
            f"{origins[name]} sets {_encode_value(local, name)}, but the cluster uses "
            f"{_encode_value(effective, name)}"
            for name in overridden
        ]
        first = overridden[0]
        assignment = f"{first}={_encode_value(local, first)}"
        return warning(
            f"the cluster overrides {format_list(overridden)}",
            cause=format_list(causes, "; "),
            fix="remove the local value, or apply it to the cluster: "
            f"{context.format_command('config', 'set', assignment)}",
        )
    if context.url:
        return ok("no conflicts in the cluster settings")
    if status is None:
        return ok("no conflicts in the profile and variables")
    return ok("no conflicts in the profile, variables and cluster settings")


def _find_origins(profile: str) -> dict[str, str]:
    """Return the variable or `file:line` of each setting that the user chose, by stored name."""
    builtin = set(list_builtin_profiles().values())
    origins = {
        name: where
        for name, where in read_setting_origins(profile).items()
        if Path(where.rpartition(":")[0]) not in builtin
    }
    for variable, (section, field) in find_setting_variables(os.environ).items():
        origins[f"{section}.{field}"] = variable
    return origins


def _apply_cluster_settings(settings: Settings, shared: Sequence[SettingView]) -> Settings:
    for entry in shared:
        section, _, field = entry.name.partition(".")
        # Like a node, ignore names and values that only a newer version supports.
        with suppress(msgspec.DecodeError, AttributeError):
            current: msgspec.Struct = getattr(settings, section)
            fields: dict[str, Any] = msgspec.to_builtins(current)
            changed = convert(fields | {field: msgspec.json.decode(entry.value)}, type(current))
            settings = msgspec.structs.replace(settings, **{section: changed})
    return settings


def _get_value(settings: Settings, name: str) -> object:
    section, _, field = name.partition(".")
    return getattr(getattr(settings, section), field)


def _encode_value(settings: Settings, name: str) -> str:
    """Format a value as `ringrift config set` accepts it."""
    value = _get_value(settings, name)
    if isinstance(value, tuple):
        return ",".join(map(str, cast("tuple[object, ...]", value)))
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _suggest_fix(
    context: Context, conflict: Conflict, origins: Mapping[str, str], shared: set[str]
) -> str:
    assignment = f"{conflict.setting}={conflict.value}"
    if conflict.setting in shared:
        return context.format_command("config", "set", assignment)
    return f"set {assignment} in {origins.get(conflict.setting, 'the profile')}"
