"""Parse and complete typed commands, such as `drain gpu-3` or `logs #61`."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.actions import ACTIONS, ACTIONS_BY_COMMAND, Action, explain_unavailable
from ringrift.tui.dashboard.page import Frame, Route
from ringrift.tui.dashboard.screens import SCREENS
from ringrift.tui.dashboard.session import Intent, RunAction
from ringrift.tui.dashboard.state import ClusterData

MAX_SUGGESTIONS: Final = 40
ALL: Final = "all"
_COMMANDS_FOR_ALL: Final = ("pause", "resume")
_NOUNS: Final = {
    "work": "work item",
    "config": "game configuration",
    "circuit": "node",
    "request": "join request",
    "feedback": "feedback loop",
}


class CommandError(Exception):
    """A typed command is invalid. The message explains why."""


@dataclass(frozen=True, slots=True)
class Suggestion:
    """A complete command and its help text."""

    command: str
    help: str


def _list_names(data: ClusterData, kind: str) -> dict[str, str]:
    """Map the displayed name of every object of a kind to its key."""
    match kind:
        case "node" | "voter" | "circuit":
            return {data.get_name(node): node for node in data.nodes}
        case "member":
            return {data.get_name(member.id): member.id for member in data.status.members}
        case "request":
            return {code: code for code in data.join_requests}
        case "config":
            return {name: name for name in data.configs}
        case "work":
            return {f"#{item}": item for item in data.work}
        case "model":
            return {sha256[:8]: sha256 for sha256 in reversed(data.models.by_hash)}
        case "feedback":
            return {view.name: view.name for view in data.status.feedback or ()}
        case "setting":
            view = data.get(queries.SETTINGS)
            return {s.name: s.name for s in (view.settings if view else ())}
        case _:
            return {}


def _resolve(data: ClusterData, kind: str, name: str) -> str:
    """Return the key of the object with a displayed name, ID or hash prefix."""
    names = _list_names(data, kind)
    if name in names:
        return names[name]
    keys = [
        key
        for key in names.values()
        if key == name
        or (kind == "model" and key.startswith(name))
        or (key in data.nodes and data.nodes[key].name == name)
    ]
    if len(keys) == 1:
        return keys[0]
    if keys:
        raise CommandError(f"{name!r} is ambiguous; use one of {', '.join(keys[:5])}.")
    raise CommandError(f"Unknown {_NOUNS.get(kind, kind)} {name!r}.")


def parse_command(typed: str, frame: Frame) -> Intent | Route:
    """Interpret a command. Without names, an action applies to the selection.

    Raises:
        CommandError: The command or a name is unknown, or the action is not allowed.
    """
    command, _, rest = typed.strip().partition(" ")
    command, names, data = command.lower(), rest.split(), frame.data
    if command in ACTIONS_BY_COMMAND:
        return _parse_action(ACTIONS_BY_COMMAND[command], rest, frame)
    if command == "logs" and len(names) <= 1:
        if not names:
            return Route("logs", data.status.node_id)
        item = names[0].removeprefix("#")
        if item.isascii() and item.isdigit() and len(item) < 16 and names[0] not in data.nodes:
            return Route("logs", f"#{item}")
        return Route("logs", _resolve(data, "node", names[0]))
    if not names and any(command == page.name for page in SCREENS):
        return Route(command)
    if not names and command in ("help", "quit", "q"):
        return "help" if command == "help" else "quit"
    raise CommandError(f"Unknown command {typed.strip()!r}. Press ? for help.")


def _parse_action(action: Action, rest: str, frame: Frame) -> RunAction:
    data, value = frame.data, ""
    if reason := explain_unavailable(action, data):
        raise CommandError(f"Cannot run {action.command}: {reason}.")
    if action.command == "set":
        rest, _, value = rest.partition("=")
    names = rest.split()
    if action.subject == "model" and len(names) > 1 and names[0] in data.configs:
        del names[0]  # The form that `ringrift promote` accepts.
    if names == [ALL] and action.command in _COMMANDS_FOR_ALL:
        names = [name for name in data.configs if action.applies(data, name)]
        if not names:
            raise CommandError(f"{action.command} does not apply to any game configuration.")
    if names and action.subject in ("", "problem"):
        raise CommandError(f"{action.command} takes no name.")
    subjects = [_resolve(data, action.subject, name) for name in names]
    if inapplicable := [
        n for n, s in zip(names, subjects, strict=True) if not action.applies(data, s)
    ]:
        raise CommandError(
            f"{action.command} does not apply to {inapplicable[0]} in its current state."
        )
    subjects = list(dict.fromkeys(subjects)) or frame.list_subjects(action.subject)
    if not subjects and not action.optional_subject:
        noun = _NOUNS.get(action.subject, action.subject)
        raise CommandError(f"Select or name a {noun} for {action.command}.")
    return RunAction(action, subjects, value.strip())


def suggest_commands(typed: str, frame: Frame) -> list[Suggestion]:
    """Return the commands that complete `typed`, best first."""
    command, space, rest = typed.lstrip().partition(" ")
    command, data = command.lower(), frame.data
    if not space:
        found = [each for each in _list_commands(data) if _is_completion(each.command, command)]
        found.sort(key=lambda each: (each.command != command, not each.command.startswith(command)))
        return found
    action = ACTIONS_BY_COMMAND.get(command)
    if command == "logs" and data.access.logs:
        names = [*_list_names(data, "node"), *_list_names(data, "work")]
    elif action is not None:
        known = _list_names(data, action.subject).items()
        names = [name for name, key in known if data.access.actions and action.applies(data, key)]
        names += [ALL] if names and command in _COMMANDS_FOR_ALL else []
    else:
        return []
    earlier, _, last = rest.rpartition(" ")
    matches = sorted((name for name in names if last in name), key=lambda name: name != last)
    prefix = " ".join([command, *earlier.split()])
    return [Suggestion(f"{prefix} {name}", "") for name in matches[:MAX_SUGGESTIONS]]


def _is_completion(command: str, typed: str) -> bool:
    """Match any part of a command, but only the start of a dangerous one, which Enter would run."""
    action = ACTIONS_BY_COMMAND.get(command)
    return command.startswith(typed) if action and action.dangerous else typed in command


def _list_commands(data: ClusterData) -> Iterator[Suggestion]:
    available = (action for action in ACTIONS if not explain_unavailable(action, data))
    yield from (Suggestion(action.command, action.description) for action in available)
    if data.access.logs:
        yield Suggestion("logs", "Show the log of a node or job.")
    yield from (Suggestion(page.name, f"Open the {page.title} screen.") for page in SCREENS)
    yield Suggestion("help", "List the keys.")
    yield Suggestion("quit", "Close the dashboard.")
