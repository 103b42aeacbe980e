"""Report an unknown option before the parser can mistake it for something else.

The parser would read it as a subcommand, or as a value that may start with a hyphen, or it would
first report a missing argument.
"""

import difflib
import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from cyclopts import App, ArgumentCollection

from ringrift.base.errors import UserError

# Node names and IDs of earlier versions can start with hyphens too. An ID ends in six hex digits.
_OPTION: Final = re.compile(r"-[A-Za-z]|--[A-Za-z][A-Za-z0-9_-]*(?<!-[0-9a-f]{6})")
_EXEMPT: Final = ("join",)
"""`join` reports unknown options itself, once it has blocked the creation of another cluster."""


def reject_unknown_options(parser: App, arguments: Sequence[str]) -> None:
    """Raise `UserError` for the first option that the selected command does not have."""
    words, apps, rest = parser.parse_commands(list(arguments))
    names = [word.partition("=")[0] for word in takewhile(lambda word: word != "--", rest)]
    options = [name for name in names if _OPTION.fullmatch(name)]
    # The parser reads a help flag that directly follows the command as one of its words.
    wants_help = not {*words, *options}.isdisjoint(parser.help_flags)
    if words == _EXEMPT or not options or wants_help:
        return
    command = apps[-1]
    is_group = command.default_command is None
    known = ArgumentCollection() if is_group else command.assemble_argument_collection()
    for option in options:
        try:
            known.match(option)
        except ValueError:
            flags = [name for each in known for name in each.names if name.startswith("--")]
            usage = " ".join(["ringrift", *words, "--help"])
            hint = f"Run `{usage}` to list the {'commands' if is_group else 'options'}."
            if similar := difflib.get_close_matches(option, flags, n=1):
                hint = f"Did you mean {similar[0]}?"
            raise UserError(f"Unknown option: {option}. {hint}") from None
