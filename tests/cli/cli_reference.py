"""docs/reference/cli.md, its second half: every verb and flag, written from the program's own parser.

Write it anew by ``python tests/cli/cli_reference.py``; a test compares the page with the program.
"""

import inspect
import typing
from pathlib import Path

import cyclopts

from ringrift.cli.main import build_parser

PAGE = Path(__file__).parents[2] / "docs/reference/cli.md"
BEGIN = "<!-- From here on written by `python tests/cli/cli_reference.py`. -->\n"

# Flags of many verbs, explained once above the verbs; only what they add is listed with each.
SHARED = ("--profile", "--data", "--url")


def reference() -> str:
    """Everything below the line that says it is generated."""
    return "".join(_verbs(build_parser(), "ringrift"))


def _verbs(app: cyclopts.App, path: str) -> typing.Iterator[str]:
    for name in app:
        if name.startswith("-"):
            continue
        verb = app[name]
        if verb.default_command is not None:
            yield _section(verb, f"{path} {name}")
        yield from _verbs(verb, f"{path} {name}")


def _section(verb: cyclopts.App, path: str) -> str:
    arguments = [a for a in verb.assemble_argument_collection() if a.names != ("*",)]
    shared = [f"`{name}`" for a in arguments for name in a.names if name in SHARED]
    own = [_line(a) for a in arguments if not set(a.names) & set(SHARED)]
    also = [f"- also {', '.join(shared)}\n"] if shared else []
    return f"\n### `{path}`\n\n{verb.help.strip()}\n\n{''.join(own + also)}"


def _line(argument: cyclopts.Argument) -> str:
    names = ", ".join(f"`{name}`" for name in argument.names if not name.startswith("--no-"))
    words = [f"`{word}`" for word in _words(argument.hint) if isinstance(word, str)]
    default = argument.field_info.default
    notes = [argument.parameter.help or ""]
    if words:
        notes.append(f"One of {', '.join(words)}.")
    if argument.required:
        notes.append("Required.")
    elif default is not False and default not in (None, "", (), inspect.Parameter.empty):
        notes.append(f"Default `{default}`.")
    return f"- {names}: {' '.join(filter(None, notes))}\n"


def _words(hint: object) -> typing.Iterator[object]:
    """The values of the Literals in a type."""
    for part in typing.get_args(hint):
        yield part
        yield from _words(part)


if __name__ == "__main__":
    written, _, _ = PAGE.read_text().partition(BEGIN)
    PAGE.write_text(written + BEGIN + reference())
