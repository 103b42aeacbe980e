"""`ringrift config`: cluster-wide settings.

ringrift config show
ringrift config set pipeline.batch_size=128 pipeline.learning_rate=0.002
ringrift config import experiment.toml
ringrift config undo pipeline.batch_size
ringrift config unset pipeline.batch_size
ringrift config history pipeline.batch_size
"""

from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.base.format import join_names
from ringrift.cli.shared.options import AsJson, Profile
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.submit import submit_action
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.present import text
from ringrift.present.nodes import build_display_names
from ringrift.present.table import format_table
from ringrift.wire.actions import ShareSettings
from ringrift.wire.setting_names import get_current_name
from ringrift.wire.views import ADOPTED, FROM_PROFILE, SettingChangeView, SettingsView, SettingView

app = App(name="config", help="Show and change cluster settings.")


@app.command
def show(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show cluster settings and who changed them."""
    with open_client(target) as client:
        view = client.settings()
    if as_json:
        print_json(view)
        return
    width = max(len(each.name) for each in view.settings)
    for each in view.settings:
        changed = each.by is not None and each.before not in (None, each.value)
        by = "" if not changed else f"  ({each.by} changed it from {each.before})"
        print(f"{each.name:<{width}}  {each.value}{by}")


@app.command(name="set")
def set_values(
    *settings: Annotated[str, Parameter(help="Assignments, such as pipeline.learning_rate=0.002.")],
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Change cluster settings. The values persist across restarts and leader changes."""
    if not settings:
        raise UserError("Expected at least one setting, such as pipeline.learning_rate=0.002")
    _submit_settings(target, _parse_values(settings), as_json)


@app.command(name="import")
def import_profile(
    profile: Profile, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Apply a profile's [pipeline] and [promotion] settings to the cluster."""
    from ringrift.cluster.pipeline.shared import list_shared_values
    from ringrift.settings.profile import load_settings, read_setting_origins

    origins = read_setting_origins(profile)
    values = {
        n: value for n, value in list_shared_values(load_settings(profile, {})) if n in origins
    }
    if not values:
        raise UserError(f"{profile} has no cluster settings in [pipeline] or [promotion]")
    if others := [name for name in origins if name not in values]:
        warn(f"Skipping {join_names(others)}, which each node reads from its own profile.")
    _submit_settings(target, values, as_json)


SettingName = Annotated[str, Parameter(help="Setting name, such as pipeline.learning_rate.")]


@app.command
def undo(name: SettingName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Restore a setting's previous value."""
    with open_client(target) as client:
        setting = _find_setting(client.settings(), name)
    if setting.undo_value is None:
        raise UserError(f"{setting.name} has no previous value to restore", exit_code=1)
    _submit_settings(target, {setting.name: setting.undo_value}, as_json)


@app.command
def unset(*settings: SettingName, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Return settings to their profile values.

    A single node follows its profile again, including later edits. A cluster of several machines
    adopts the current value from the profile of the voter that receives the command.
    """
    if not settings:
        raise UserError("Expected at least one setting, such as pipeline.learning_rate")
    with open_client(target) as client:
        view = client.settings()
    for name in settings:
        _find_setting(view, name)  # exits if the setting is unknown
    _submit_settings(target, {name.lower(): FROM_PROFILE for name in settings}, as_json)


@app.command
def history(
    name: SettingName | None = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Show the change history of one setting or of all settings, newest first."""
    with open_client(target) as client:
        view = client.settings()
        member_names = build_display_names(client.status())
    settings = view.settings if name is None else (_find_setting(view, name),)
    if as_json:
        print_json({setting.name: setting.history for setting in settings})
        return
    changes = [(setting.name, change) for setting in settings for change in setting.history or ()]
    changes.sort(key=lambda pair: -pair[1].index)
    rows = [_format_change(setting, change, member_names) for setting, change in changes]
    table = format_table(("CHANGED", "LOG", "SETTING", "VALUE", "BY"), rows, right=("LOG",))
    print("\n".join(table) if rows else "No changes.")


def _format_change(
    setting: str, change: SettingChangeView, member_names: Mapping[str, str]
) -> tuple[str, ...]:
    return (
        text.UNKNOWN if change.at is None else text.moment(change.at),
        f"#{change.index}",
        setting,
        "(profile)" if change.value == FROM_PROFILE else change.value or text.UNKNOWN,
        "profile" if change.by == ADOPTED else member_names.get(change.by, change.by),
    )


def _find_setting(view: SettingsView, name: str) -> SettingView:
    """Look up a setting by name, or exit with code 2."""
    # A node of 0.6.0 reports former names.
    settings = {get_current_name(setting.name): setting for setting in view.settings}
    key = get_current_name(name.lower())
    if key not in settings:
        from ringrift.settings.assignments import suggest_setting

        hint = suggest_setting(name, settings)
        raise UserError(f"Unknown cluster setting {name!r}{hint}")
    return settings[key]


def _submit_settings(target: Target, values: dict[str, str], as_json: bool) -> None:
    submit_action(target, ShareSettings(values=tuple(values.items())), as_json=as_json)


def _parse_values(assignments: Sequence[str]) -> dict[str, str]:
    """Parse `section.field=value` arguments into JSON by name."""
    from ringrift.cluster.pipeline.shared import list_shared_values
    from ringrift.settings.assignments import parse_assignments
    from ringrift.settings.profile import parse_setting_value
    from ringrift.settings.schema import InvalidValueError, Settings

    known = [name for name, _ in list_shared_values(Settings(profile=""))]
    values: dict[str, str] = {}
    for name, value in parse_assignments(assignments, known, "cluster setting").items():
        section, _, field = name.partition(".")
        try:
            values[name] = msgspec.json.encode(parse_setting_value(section, field, value)).decode()
        except InvalidValueError as error:
            raise UserError(f"{name}: {error.reason}") from error
    return values
