"""`ringrift feedback`: show, enable and disable the training feedback loops.

ringrift feedback
ringrift feedback on velocity
ringrift feedback off velocity
"""

from collections.abc import Mapping
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import print_json
from ringrift.cli.shared.submit import submit_action
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.present import text
from ringrift.present.feedback import describe_effect
from ringrift.present.nodes import build_display_names
from ringrift.wire.actions import ShareSettings
from ringrift.wire.text import printable
from ringrift.wire.views import FEEDBACK_SETTING, FeedbackName, FeedbackView
from ringrift.wire.views.models import STANDARD_ERRORS_95

app = App(name="feedback", help="Show, enable or disable training feedback loops.")
LoopName = Annotated[FeedbackName, Parameter(help="Name of the feedback loop.")]


@app.default
def show_feedback(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show each feedback loop's signal and effect for each game configuration."""
    with open_client(target) as client:
        status = client.status()
    found = status.feedback
    member_names = build_display_names(status)
    if found is None:
        raise UserError(
            "This node's version does not support feedback loops. Upgrade it", exit_code=1
        )
    if as_json:
        print_json(found)
        return
    for row in found:
        switch = "on " if row.on else "off"
        line = (
            f"{row.config:<13} {row.name:<11} {switch}  "
            f"{_format_feedback(row)}{_format_author(row, member_names)}"
        )
        print(printable(line))
    if not found:
        print("no configuration is active")


def _format_feedback(row: FeedbackView) -> str:
    if row.signal is None:
        return row.cause or f"not measured yet ({row.unit})"
    if row.error is None:
        signal = f"{round(row.signal, 1):g}"
    else:
        signal = f"{row.signal:.1f} ± {STANDARD_ERRORS_95 * row.error:.1f} (95%)"
    cause = "" if row.cause is None else f" ({row.cause})"
    duration = "" if row.since_s is None else f", for {text.age(row.since_s)}"
    return f"{signal} {row.unit}{cause}, {text.age(row.age_s)} ago: {_format_effect(row)}{duration}"


def _format_effect(row: FeedbackView) -> str:
    if row.adjustments is None:  # An earlier release reports only one factor.
        effect = f"× {row.factor:g} on {row.effect} ({row.low:g} to {row.high:g})"
        return effect if row.on else f"would be {effect}"
    return describe_effect(row)


def _format_author(row: FeedbackView, member_names: Mapping[str, str]) -> str:
    """Describe who last enabled or disabled a feedback loop, or return an empty string."""
    if row.by is None:
        return ""
    return f"; {member_names.get(row.by, row.by)} turned it {'on' if row.on else 'off'}"


@app.command
def on(name: LoopName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Enable a feedback loop for the whole cluster."""
    _switch_loop(target, name, "true", as_json)


@app.command
def off(name: LoopName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Disable a feedback loop for the whole cluster. It still reports what it would do."""
    _switch_loop(target, name, "false", as_json)


def _switch_loop(target: Target, name: str, value: str, as_json: bool) -> None:
    action = ShareSettings(values=((FEEDBACK_SETTING.format(name), value),))
    submit_action(target, action, as_json=as_json)
