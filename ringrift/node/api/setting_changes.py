"""Validate changes to cluster settings and convert them to commands."""

from contextlib import suppress

import msgspec

from ringrift.cluster.pipeline.shared import (
    CONFIGS_SETTING,
    effective_settings,
    follows_profile,
    list_shared_values,
    resolve_initial_configs,
    with_json_values,
)
from ringrift.cluster.state import commands
from ringrift.cluster.state.state import ClusterState
from ringrift.settings.conflicts import find_conflicts
from ringrift.settings.profile import expand_configs
from ringrift.settings.schema import Settings, SettingsError, validate_settings
from ringrift.wire.http.requests import RequestError
from ringrift.wire.setting_names import get_current_name, get_state_key
from ringrift.wire.views import ADOPTED, FROM_PROFILE


def build_setting_commands(
    state: ClusterState, profile: Settings, values: dict[str, str], by: str
) -> list[commands.ShareSettings]:
    """Return the commands that apply `values`. The last command is the operator's change.

    Raises:
        RequestError: A setting is unknown, a value is invalid, or the change adds a conflict.
    """
    given = len(values)
    values = {get_current_name(name): value for name, value in values.items()}
    if len(values) < given:
        raise RequestError(400, "A setting is set twice, once under its former name; remove one")
    defaults = dict(list_shared_values(resolve_initial_configs(state, profile)))
    if CONFIGS_SETTING in values:
        # 0.6.0 ignores a stored `all`. `_validate` reports text that is not JSON.
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            configs = expand_configs(msgspec.json.decode(values[CONFIGS_SETTING]))
            values[CONFIGS_SETTING] = msgspec.json.encode(configs).decode()
    for name in values:
        if name not in defaults:
            known = ", ".join(defaults)
            raise RequestError(404, f"Unknown cluster setting {name}; expected one of {known}")
    resolved = {
        name: defaults[name] if value == FROM_PROFILE else value for name, value in values.items()
    }
    _validate(effective_settings(state, profile), resolved)
    if not follows_profile(state):
        # Every leader must use the same value, so unsetting stores this node's profile value.
        return [commands.ShareSettings(values=_to_state_pairs(resolved), by=by)]
    change = commands.ShareSettings(values=_to_state_pairs(values), by=by)
    # First record that the settings were unset, so that their first change can also be undone.
    unset = tuple((key, FROM_PROFILE) for key, _ in change.values if key not in state.settings.rows)
    return [commands.ShareSettings(values=unset, by=ADOPTED), change] if unset else [change]


def _to_state_pairs(values: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((get_state_key(name), value) for name, value in values.items())


def _validate(current: Settings, values: dict[str, str]) -> None:
    wanted = current
    for name, value in values.items():
        section, _, field = name.partition(".")
        try:
            part = with_json_values(getattr(wanted, section), {field: value})
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise RequestError(400, f"{name} cannot be {value[:80]}: {error}") from error
        wanted = msgspec.structs.replace(wanted, **{section: part})
    try:
        validate_settings(wanted, lambda *_: "the cluster's settings")
    except SettingsError as error:
        raise RequestError(400, str(error)) from error
    # An existing conflict must not block unrelated changes, or fixing conflicts one at a time.
    existing = {conflict.setting for conflict in find_conflicts(current)}
    for conflict in find_conflicts(wanted):
        if conflict.setting not in existing or conflict.setting in values:
            advice = "Nothing was changed; related settings can be set in one command"
            raise RequestError(400, f"{conflict.message}. {advice}")
