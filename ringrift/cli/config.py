"""`ringrift config` and `ringrift feedback`: what the whole cluster goes by, whoever leads it."""

import difflib
from collections.abc import Mapping
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.cli.submit import require_upgraded_node, submit_action
from ringrift.cli.target import LOCAL_NODE, AsJson, Profile, Target, fail, open_client, print_json
from ringrift.tui import text
from ringrift.tui.cluster import names
from ringrift.tui.columns import lines
from ringrift.tui.settings import NO_BEFORE, NO_HISTORY, changes
from ringrift.wire.actions import ShareSettings
from ringrift.wire.views import (
    FEEDBACK_SETTING,
    FROM_PROFILE,
    FeedbackName,
    FeedbackView,
    SettingsView,
    SettingView,
)

app = App(name="config")


@app.command
def show(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show what the cluster goes by, and who decided it; docs/settings.md says what each means."""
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
    *settings: Annotated[str, Parameter(help="Such as pipeline.learning_rate=0.002.")],
    target: Target = LOCAL_NODE,
) -> None:
    """Have the whole cluster go by other values, from now on and whoever leads."""
    if not settings:
        fail("Give at least one setting, such as pipeline.learning_rate=0.002", 2)
    _share(target, dict(map(_parsed, settings)))


@app.command(name="import")
def import_profile(profile: Profile, /, *, target: Target = LOCAL_NODE) -> None:
    """Have the whole cluster go by what a profile sets in [pipeline] and [promotion]."""
    from ringrift.node.pipeline.shared import shared_values
    from ringrift.node.runtime.profile import load_settings, read_setting_origins
    from ringrift.node.runtime.settings import SettingsError

    try:
        given = read_setting_origins(profile)
        values = {n: value for n, value in shared_values(load_settings(profile, {})) if n in given}
    except SettingsError as error:
        fail(str(error), 2)
    if not values:
        fail(f"{profile} sets nothing in [pipeline] or [promotion] that a cluster shares", 2)
    _share(target, values)


SettingName = Annotated[str, Parameter(help="Such as pipeline.learning_rate.")]


@app.command
def undo(name: SettingName, /, *, target: Target = LOCAL_NODE) -> None:
    """Give a setting the value that it had before."""
    with open_client(target) as client:
        (setting,) = _named(client.settings(), name)
    if setting.undo_value is None:
        fail(NO_BEFORE.format(setting.name), 1)
    _share(target, {setting.name: setting.undo_value})


@app.command
def unset(*settings: SettingName, target: Target = LOCAL_NODE) -> None:
    """Return settings to their profile values.

    A single node follows its profile again, including later edits. A cluster of several machines
    adopts the current value from the profile of the voter that receives the command.
    """
    if not settings:
        fail("Expected at least one setting, such as pipeline.learning_rate", 2)
    require_upgraded_node(target)
    with open_client(target) as client:
        view = client.settings()
    _share(target, {each.name: FROM_PROFILE for name in settings for each in _named(view, name)})


@app.command
def history(
    name: SettingName | None = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Show who gave a setting which value when, newest first; all settings, if none is named."""
    from ringrift.tui.run import text_width

    with open_client(target) as client:
        view, called = client.settings(), names(client.status())
    settings = view.settings if name is None else _named(view, name)
    if any(setting.history is None for setting in settings):
        fail(NO_HISTORY.capitalize(), 1)
    if as_json:
        print_json({setting.name: setting.history for setting in settings})
        return
    print("\n".join(lines(changes(settings, called), text_width())))


def _named(view: SettingsView, name: str) -> tuple[SettingView, ...]:
    """The setting of this name; ends the program when there is none."""
    found = tuple(each for each in view.settings if each.name == name.lower())
    if not found:
        fail(f"There is no setting {name!r}{_nearest(name, [s.name for s in view.settings])}", 2)
    return found


def _share(target: Target, values: dict[str, str]) -> None:
    submit_action(target, ShareSettings(values=tuple(values.items())))


def _parsed(given: str) -> tuple[str, str]:
    """The name and the JSON of `section.field=value`, which is read as a variable would be."""
    from ringrift.node.pipeline.shared import shared_values
    from ringrift.node.runtime.profile import parse_setting_value
    from ringrift.node.runtime.settings import Settings, SettingsError

    name, equals, value = given.partition("=")
    name = name.strip().lower()
    if not equals:
        fail(f"{given!r}: write it as section.field=value", 2)
    known = [each for each, _ in shared_values(Settings(profile=""))]
    if name not in known:
        fail(f"There is no setting {name!r} of a cluster{_nearest(name, known)}", 2)
    try:
        section, _, field = name.partition(".")
        return name, msgspec.json.encode(parse_setting_value(section, field, value)).decode()
    except SettingsError as error:
        fail(f"{name}: {str(error).partition('] ')[2].partition(': ')[2]}", 2)


def _nearest(name: str, known: list[str]) -> str:
    close = difflib.get_close_matches(name, known, n=1, cutoff=0.5)
    return f"; did you mean {close[0]}?" if close else "; `ringrift config show` lists them"


feedback = App(name="feedback")
LoopName = Annotated[FeedbackName, Parameter(help="A loop of feedback.")]


@feedback.default
def show_feedback(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show what each loop measures of each configuration, and what it does about it."""
    with open_client(target) as client:
        status = client.status()
    found, called = status.feedback, names(status)
    if found is None:
        fail("this node is of a version without feedback; upgrade it", 1)
    if as_json:
        print_json(found)
        return
    for row in found:
        switch = "on " if row.on else "off"
        print(f"{row.config:<13} {row.name:<10} {switch}  {_told(row)}{_by(row, called)}")
    if not found:
        print("no configuration is active")


def _told(row: FeedbackView) -> str:
    if row.signal is None:
        return f"not measured yet ({row.unit})"
    error = "" if row.error is None else f" ± {row.error:.1f}"
    does = "" if row.on else "would be "
    return (
        f"{row.signal:.1f}{error} {row.unit}, {text.age(row.age_s)} ago: "
        f"{does}× {row.factor:g} on {row.effect} ({row.low:g} to {row.high:g})"
        + ("" if row.since_s is None else f", for {text.age(row.since_s)}")
    )


def _by(row: FeedbackView, called: Mapping[str, str]) -> str:
    """Who turned a loop on or off, if anybody did."""
    if row.by is None:
        return ""
    return f"; {called.get(row.by, row.by)} turned it {'on' if row.on else 'off'}"


@feedback.command
def on(name: LoopName, /, *, target: Target = LOCAL_NODE) -> None:
    """Let a loop do what it says, in the whole cluster."""
    _share(target, {FEEDBACK_SETTING.format(name): "true"})


@feedback.command
def off(name: LoopName, /, *, target: Target = LOCAL_NODE) -> None:
    """Have a loop do nothing, in the whole cluster; it still says what it would do."""
    _share(target, {FEEDBACK_SETTING.format(name): "false"})
