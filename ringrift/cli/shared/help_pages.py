"""Give each command's help page its arguments' names and an example."""

import inspect
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from cyclopts import App, Argument

from ringrift.cli.shared.paths import includes_type

if TYPE_CHECKING:
    from cyclopts.help import HelpPanel
    from rich.console import Console, ConsoleOptions

_NUMBER = "N"


def prepare_help(parser: App, arguments: Sequence[str]) -> None:
    """If `arguments` request a help page, complete it. Otherwise no module needs to be read."""
    options = list(takewhile(lambda word: word != "--", arguments))
    if set(options).isdisjoint(parser.help_flags):
        return
    words, apps, _ = parser.parse_commands([it for it in options if it not in parser.help_flags])
    app = apps[-1]
    name = " ".join(words)
    app.usage = _format_usage(app, name)
    app.help = _unwrap(app.help)
    app.help_formatter = _PanelFormatter(app)
    if example := next(_find_any_example(app, name, parser), None):
        app.help_epilogue = f"Example: {example}"


def find_examples(app: App, name: str, parser: App) -> list[str]:
    """Return a command's examples, which are lines of its module's docstring."""
    module = inspect.getmodule(app.default_command)
    lines: list[str] = re.findall(r"^ringrift .*", (module and module.__doc__) or "", re.MULTILINE)
    return [
        line
        for line in lines
        if " ".join(parser.parse_commands(shlex.split(line, comments=True)[1:])[0]) == name
    ]


def list_arguments(app: App) -> list[Argument]:
    """Return the arguments and options that a command shows."""
    if app.default_command is None:
        return []
    return [each for each in app.assemble_argument_collection(parse_docstring=True) if each.show]


def list_subcommands(app: App) -> list[str]:
    return [name for name in app if not name.startswith("-") and app[name].show]


def _find_any_example(app: App, name: str, parser: App) -> Iterator[str]:
    if app.default_command is not None:
        yield from find_examples(app, name, parser)
    for child in list_subcommands(app):
        yield from _find_any_example(app[child], f"{name} {child}", parser)


def _unwrap(docstring: str) -> str:
    """Join the lines of each paragraph, so that only the terminal's width breaks them."""
    return re.sub(r"(?<=\S)\n(?=\S)", " ", inspect.cleandoc(docstring))


def _format_usage(app: App, name: str) -> str:
    words = ["Usage: ringrift", name]
    if list_subcommands(app):
        words.append("COMMAND" if app.default_command is None else "[COMMAND]")
    arguments = list_arguments(app)
    for argument in arguments:
        if argument.index is not None:
            label = _format_label(argument) + ("..." if argument.is_var_positional() else "")
            words.append(label if argument.required else f"[{label}]")
        elif argument.required:
            words.append(f"{argument.name} {_choose_metavar(argument)}")
    if any(each.index is None and not each.required for each in arguments):
        words.append("[OPTIONS]")
    return " ".join(filter(None, words))


def _format_label(argument: Argument) -> str:
    return argument.name.lstrip("-").upper().replace("-", "_")


def _choose_metavar(argument: Argument) -> str:
    """Name a value after its option, unless it is a number or always a path."""
    if argument.parameter.metavar:
        return argument.parameter.metavar
    if includes_type(argument.hint, str):
        return _format_label(argument)
    if includes_type(argument.hint, Path):
        return "PATH"
    is_number = includes_type(argument.hint, int) or includes_type(argument.hint, float)
    return _NUMBER if is_number else _format_label(argument)


class _PanelFormatter:
    """The parser's own layout, without Python's types and without the default of a switch."""

    def __init__(self, app: App) -> None:
        self._arguments = {each.name: each for each in list_arguments(app)}

    def __call__(self, console: Console, options: ConsoleOptions, panel: HelpPanel) -> None:
        from cyclopts.help import DefaultFormatter

        for index, entry in enumerate(panel.entries):
            changes: dict[str, object] = {}
            if entry.metavar and (argument := self._arguments.get(next(iter(entry.names), ""))):
                changes["metavar"] = _choose_metavar(argument)
            if entry.default in ("False", "()", "[]", '""', "''"):
                changes["default"] = None
            panel.entries[index] = cast(Any, entry).copy(**changes)
        DefaultFormatter()(console, options, panel)
