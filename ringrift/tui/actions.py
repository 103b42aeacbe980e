"""Everything an operator can do in the dashboard, as one table.

Keys, footer, help, palette, confirmations and read-only mode all come from `ACTIONS`; a test walks
it. An action with `request` changes desired state through the node's log; the others only move the
view, by a method `do_<verb>` of the app.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from ringrift.wire.actions import (
    ActionRequest,
    AddTraining,
    CancelWork,
    ChangeRole,
    ResetCircuits,
    RestartNode,
    RetryWork,
    RevokeMember,
    SetChampion,
    SetConfigMode,
    SetNodeMode,
    ShareSettings,
    TransferLeadership,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import FEEDBACK_SETTING

Target = Literal[
    "none",
    "node",
    "voter",
    "member",
    "config",
    "work",
    "network",
    "measured",
    "champion",
    "setting",
    "changed",
    "problem",
    "circuit",
    "circuits",
    "loop",
]


@dataclass(frozen=True, slots=True)
class Subject:
    """What an action is about, by key and by name.

    `value` is what it gets: a configuration its champion, a setting its JSON. `note` says what else
    is touched. `also` has the keys of other nodes to which the same is done.
    """

    key: str
    name: str
    value: str = ""
    note: str = ""
    also: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Action:
    """One verb. `{target}` in `confirm` stands for the name of what is selected.

    A target "voter" may also be whoever can, with the key "". "Measured" is a network that meets
    another, a "champion" a configuration whose champion gives way, "changed" a setting that had
    another value, a "circuit" one of a node, or all that it has, "circuits" those of all nodes.
    With `typed` the operator confirms by typing the target's name, and is told what would be lost
    with it: what cannot be made good again is not done by a single key. With `valued` the new value
    is asked for. `footer` is its rank at the bottom of the screen (1 stays longest where it is
    narrow, 0: not).
    """

    verb: str
    key: str
    title: str
    description: str
    target: Target = "none"
    danger: bool = False
    typed: bool = False
    valued: bool = False
    confirm: str = ""
    footer: int = 0
    request: Callable[[Subject], ActionRequest] | None = None


ACTIONS: tuple[Action, ...] = (
    Action("help", "question_mark", "help", "List every action; enter runs it.", footer=1),
    Action("command", "colon", "command", "Type an action's name, e.g. `drain`.", footer=3),
    Action("overview", "1", "overview", "Stages, work, configurations, nodes, loops."),
    Action("models", "2", "models", "Every network: Elo, matches, verdict."),
    Action("events", "3", "events", "What happened, newest last."),
    Action("members", "4", "members", "Leader, quorum, who belongs, who votes."),
    Action("settings", "5", "settings", "What the whole cluster goes by, and who changed it."),
    Action("health", "6", "health", "How well the cluster is, what is wrong, what rests."),
    Action("learning", "7", "learning", "Stages by age, shares of selfplay, feedback, fits."),
    Action(
        "worst", "exclamation_mark", "worst", "Go to the worst problem, then to the next.", footer=4
    ),
    Action(
        "mend",
        "a",
        "mend",
        "Do what mends the selected problem.",
        target="problem",
        confirm="Have this done: {target}?",
        footer=5,
        request=lambda it: json_decoder(ActionRequest).decode(it.value),
    ),
    Action("filter", "slash", "filter", "Show only events that contain these words.", footer=5),
    Action("clear", "escape", "clear", "Back from a cause; drop filter, faults-only view."),
    Action("faults", "f", "faults", "Show only what is failing, or all again.", footer=9),
    Action("describe", "enter", "describe", "Every figure of a line; of a problem, its cause."),
    Action("before", "h", "before", "Select the configuration before this one."),
    Action("after", "l", "after", "Select the configuration after this one."),
    Action(
        "drain",
        "d",
        "drain",
        "Claim no more; children hand in what they have.",
        target="node",
        danger=True,
        confirm="Drain {target}? Its children hand in what they have and it claims nothing more "
        "until it is undrained.",
        footer=4,
        request=lambda it: SetNodeMode(node=it.key, mode="draining"),
    ),
    Action(
        "undrain",
        "u",
        "undrain",
        "Let the node claim work again.",
        target="node",
        confirm="Undrain {target}? It claims work again.",
        footer=7,
        request=lambda it: SetNodeMode(node=it.key, mode="active"),
    ),
    Action(
        "restart",
        "r",
        "restart",
        "End it cleanly; its sentinel starts it anew.",
        target="node",
        danger=True,
        confirm="Restart {target}? Its children hand in what they have, the process ends and its "
        "sentinel starts it anew; this view reconnects.",
        footer=6,
        request=lambda it: RestartNode(node=it.key),
    ),
    Action(
        "pause",
        "p",
        "pause",
        "No new work for the selected configuration.",
        target="config",
        danger=True,
        confirm="Pause {target}? Running items finish; no new work is made for it.",
        footer=8,
        request=lambda it: SetConfigMode(config=it.key, mode="paused"),
    ),
    Action(
        "resume",
        "c",
        "resume",
        "Make work for the selected configuration again.",
        target="config",
        confirm="Resume {target}? Work is made for it again.",
        footer=10,
        request=lambda it: SetConfigMode(config=it.key, mode="active"),
    ),
    Action(
        "cancel",
        "x",
        "cancel work",
        "Cancel the selected work item.",
        target="work",
        danger=True,
        confirm="Cancel work item #{target}? If a child works on it, the child is stopped.",
        request=lambda it: CancelWork(item=int(it.key)),
    ),
    Action(
        "retry",
        "t",
        "retry work",
        "Queue the selected failed or cancelled item anew.",
        target="work",
        confirm="Try work item #{target} again? It is queued anew, under a number of its own.",
        request=lambda it: RetryWork(item=int(it.key)),
    ),
    Action(
        "reset",
        "o",
        "reset circuits",
        "Have the node try again at once what failed.",
        target="circuit",
        confirm="Reset {target}? What is not done now because it failed is tried at once.",
        footer=20,
        request=lambda it: ResetCircuits(node=it.key, circuit=it.value or None),
    ),
    Action(
        "reset-all",
        "O",
        "reset all",
        "Have every node try again at once what failed.",
        target="circuits",
        confirm="Reset {target}? What is not done now because it failed is tried at once.",
        footer=21,
        request=lambda it: ResetCircuits(node=it.key),
    ),
    Action(
        "elect",
        "e",
        "elect",
        "Have the selected voter lead, or any that can.",
        target="voter",
        danger=True,
        confirm="Force an election? The leader hands over to {target}; nothing is decided for the "
        "moment that it takes.",
        footer=11,
        request=lambda it: TransferLeadership(to=it.key or None),
    ),
    Action(
        "voter",
        "v",
        "let vote",
        "Make the selected node voter-eligible.",
        target="member",
        confirm="Let {target} vote? It starts anew, and votes once the leader has a stream to it.",
        footer=12,
        request=lambda it: ChangeRole(member=it.key, role="voter"),
    ),
    Action(
        "node",
        "n",
        "plain node",
        "Take its vote from the selected node.",
        target="member",
        danger=True,
        confirm="Make {target} a non-voter? It restarts and keeps working, but no longer votes or "
        "leads.",
        footer=13,
        request=lambda it: ChangeRole(member=it.key, role="node"),
    ),
    Action(
        "revoke",
        "R",
        "revoke",
        "Turn the selected member away for good.",
        target="member",
        danger=True,
        typed=True,
        confirm="Turn {target} away for good? Its key is never let in again; its work goes back to "
        "the queue. One that votes must be made a plain node first.",
        footer=14,
        request=lambda it: RevokeMember(member=it.key),
    ),
    Action(
        "train",
        "T",
        "train",
        "Train the selected configuration now.",
        target="config",
        confirm="Train {target} now, though it may not be due? A fit is queued, for any node that "
        "can do it; nothing that runs is ended.",
        footer=22,
        request=lambda it: AddTraining(config=it.key),
    ),
    Action(
        "measure",
        "V",
        "measure",
        "Have the selected network play one that it has not met.",
        target="measured",
        confirm="Measure {target} now, in one more match?",
        footer=23,
        request=lambda it: json_decoder(ActionRequest).decode(it.value),
    ),
    Action(
        "promote",
        "P",
        "promote",
        "Make the selected network champion, without a test.",
        target="network",
        danger=True,
        confirm="Make {target} champion without a test?",
        footer=15,
        request=lambda it: SetChampion(config=it.key, model=it.value),
    ),
    Action(
        "rollback",
        "B",
        "roll back",
        "Undo the latest promotion and reject that model.",
        target="champion",
        danger=True,
        confirm="Roll back the latest promotion of {target}?",
        footer=16,
        request=lambda it: SetChampion(config=it.key),
    ),
    Action(
        "set",
        "s",
        "set",
        "Give the selected setting another value.",
        target="setting",
        valued=True,
        confirm="{target} for the whole cluster, from now on and whoever leads",
        footer=17,
        request=lambda it: ShareSettings(values=((it.key, it.value),)),
    ),
    Action(
        "undo",
        "z",
        "undo",
        "Give the selected setting the value that it had before.",
        target="changed",
        confirm="Set {target} back?",
        footer=18,
        request=lambda it: ShareSettings(values=((it.key, it.value),)),
    ),
    Action(
        "switch",
        "w",
        "switch",
        "Turn the selected loop of feedback on or off.",
        target="loop",
        confirm="Turn feedback by {target}, for the whole cluster?",
        footer=19,
        request=lambda it: ShareSettings(values=((FEEDBACK_SETTING.format(it.key), it.value),)),
    ),
    Action("quit", "q", "quit", "Leave the dashboard.", footer=2),
)

BY_VERB: dict[str, Action] = {action.verb: action for action in ACTIONS}
KEY_NAMES = {
    "question_mark": "?",
    "exclamation_mark": "!",
    "colon": ":",
    "slash": "/",
    "escape": "esc",
}


def key_name(action: Action) -> str:
    """The key as it is written on a keyboard."""
    return KEY_NAMES.get(action.key, action.key)


def allowed(action: Action, *, readonly: bool) -> bool:
    """Whether the action may be used at all: a read-only dashboard only looks."""
    return not readonly or action.request is None


def name_in(typed: str, action: Action) -> str:
    """The name after an action in a typed command: `delta` in `drain delta` or `let vote delta`."""
    words, title = typed.split(), action.title.split()
    spelt_out = [word.lower() for word in words[: len(title)]] == title
    return " ".join(words[len(title) if spelt_out else 1 :])


def found(typed: str, *, readonly: bool) -> list[Action]:
    """The actions that a typed command may mean: an exact verb first, then those containing it."""
    word = typed.strip().lower().split(" ")[0]
    usable = [action for action in ACTIONS if allowed(action, readonly=readonly)]
    hits = [action for action in usable if word in action.verb or word in action.title]
    titled = typed.strip().lower()  # "reset all" is not "reset" of something called "all"
    return sorted(
        hits,
        key=lambda it: (it.title != titled, it.verb != word, not it.verb.startswith(word)),
    )
