"""Load a run's settings, and name those that it cannot apply."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import tomli_w
from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.base.format import join_names
from ringrift.settings.differences import list_differences
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings
from ringrift.settings.variables import list_variable_warnings

DEFAULT_PROFILE: Final = Path(__file__).with_name("learn.toml")
_UNUSED_SECTIONS: Final = ("http", "peers", "discovery", "backup", "alerts")
_UNUSED_REASON: Final = "A run opens no port, and makes no backups or alerts"


def load_run_settings(
    profile: str | Path,
    env: Mapping[str, str],
    assignments: Mapping[str, str],
    config: str | None,
    *,
    has_start_model: bool,
) -> Settings:
    """Apply the variables and then the assignments to a profile, for one game configuration.

    Raises:
        UserError: A setting is invalid, or an assignment could not have any effect.
    """
    for name in assignments:
        if _is_unused(name):
            raise UserError(f"{name} would have no effect. {_UNUSED_REASON}")
        if name in ("pipeline.configs", "pipeline.initial_configs"):
            raise UserError(f"A run trains one game configuration. Use --config instead of {name}")
    settings = load_settings(profile, env, assignments)
    pipeline = settings.pipeline
    if config is None and (len(pipeline.configs) > 1 or pipeline.initial_configs == "all"):
        raise UserError("The profile trains several game configurations. Choose one with --config")
    configs = pipeline.configs if config is None else (config,)
    pipeline = replace(pipeline, configs=configs, initial_configs="default")
    if has_start_model:
        if pipeline.warm_start or "pipeline.initial_models" in assignments:
            name = "warm_start" if pipeline.warm_start else "initial_models"
            raise UserError(f"--from chooses the first model, so remove pipeline.{name}")
        pipeline = replace(pipeline, initial_models="random")
    if not {"selfplay", "training"} <= set(settings.worker.kinds):
        raise UserError("A run needs selfplay and training in worker.kinds. Add them")
    return replace(settings, pipeline=pipeline)


def list_ignored_settings(settings: Settings, env: Mapping[str, str]) -> list[str]:
    """Return warnings for the variables and profile entries that have no effect on a run."""
    warnings = list_variable_warnings(env)
    if unused := list(filter(_is_unused, list_differences(settings))):
        warnings.append(f"Ignoring {join_names(unused)}. {_UNUSED_REASON}.")
    return warnings


def format_profile(settings: Settings) -> str:
    """Return a profile with the settings that a run uses and that are not the defaults."""
    sections: dict[str, dict[str, object]] = {}
    for name, value in list_differences(settings).items():
        # Another machine may resume the run, with its own number of cores.
        if not _is_unused(name) and name != "worker.slots":
            section, _, field = name.partition(".")
            sections.setdefault(section, {})[field] = value
    return f"# The settings of this run of `ringrift learn`.\n\n{tomli_w.dumps(sections)}"


def _is_unused(name: str) -> bool:
    return name.partition(".")[0] in _UNUSED_SECTIONS
