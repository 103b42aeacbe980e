"""Generate the command reference from the argument parser and the commands' examples."""

import inspect
import re
from collections.abc import Iterator, Sequence

from cyclopts import App, Argument

from ringrift.cli.commands import COMMAND_GROUPS
from ringrift.cli.main import build_parser
from ringrift.cli.shared.help_pages import find_examples, list_arguments, list_subcommands
from tools.docgen.markdown import (
    fill_template,
    format_names,
    format_table,
    join_blocks,
    link_to_heading,
)

COMMON_OPTIONS = ("`--profile`", "`--data`", "`--url`")
HEADER = ("Argument", "Description")
Row = tuple[str, str]


def render_page() -> str:
    """Return the contents of cli.md."""
    parser = build_parser()
    status_options = map(_describe_argument, list_arguments(parser["status"]))
    common = [row for row in status_options if row[0] in COMMON_OPTIONS]
    index: list[Row] = []
    sections: list[str] = []
    for task, commands in COMMAND_GROUPS.items():
        index.append((task, ", ".join(link_to_heading(command.name) for command in commands)))
        sections.append(f"## {task}")
        for command in commands:
            sections += _render_command(parser[command.name], command.name, parser, common)
    return fill_template(
        "cli.md",
        index=format_table(("Task", "Commands"), index),
        common=format_table(HEADER, common),
        commands=join_blocks(*sections),
    )


def _render_command(app: App, name: str, parser: App, common: Sequence[Row]) -> Iterator[str]:
    """Yield the Markdown blocks for a command and its subcommands."""
    yield f"{'####' if ' ' in name else '###'} `{name}`"
    yield _format_help(app.help)
    if app.default_command is not None:
        if not (examples := find_examples(app, name, parser)):
            raise ValueError(f"Add an example of `ringrift {name}` to its module's docstring")
        yield "\n".join(["```sh", *examples, "```"])
        rows = list(map(_describe_argument, list_arguments(app)))
        yield format_table(HEADER, (row for row in rows if row not in common))
        if shared := [row[0] for row in rows if row in common]:
            yield f"[Common options](#common-options): {', '.join(shared)}."
    for child in list_subcommands(app):
        yield from _render_command(app[child], f"{name} {child}", parser, common)


def _describe_argument(argument: Argument) -> Row:
    # The parser disables these forms, but a subcommand alone does not know that.
    names = [name for name in argument.names if not name.startswith("--empty-")]
    default = argument.field_info.default
    if argument.is_var_positional():
        names[0] += "..."
    elif argument.index is not None and names[0].startswith("--"):
        names.insert(0, names[0].removeprefix("--").upper())
    notes = [_format_help(argument.parameter.help or "")]
    if choices := argument.get_choices():
        notes.append(f"Choices: {format_names(choices)}.")
    if argument.required:
        notes.append("Required.")
    elif default is not False and default not in (None, "", (), inspect.Parameter.empty):
        notes.append(f"Default: `{default}`.")
    return format_names(names), " ".join(notes)


def _format_help(text: str) -> str:
    """Convert plain help text to Markdown, with flags, variables, paths and URLs as code."""
    text = re.sub(r"(?<=\S)\n(?=\S)", " ", inspect.cleandoc(text))
    code = r"`[^`]*`|(?:--|\$?RINGRIFT_|~/|\w+://)[\w./:-]*\w"
    return re.sub(code, lambda match: f"`{match[0].strip('`')}`", text)
