"""`ringrift feedback`: show, enable and disable the training feedback loops.

ringrift feedback
ringrift feedback on velocity
ringrift feedback off velocity
"""

from typing import Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import print_json
from ringrift.cli.shared.submit import submit_action
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.present.feedback import format_feedback
from ringrift.present.nodes import build_display_names
from ringrift.wire.actions import ShareSettings
from ringrift.wire.views import FEEDBACK_SETTING, FeedbackName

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
    print("\n".join(format_feedback(found, member_names)) if found else "No feedback signals yet.")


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
