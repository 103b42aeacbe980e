"""Report an unknown command, with the commands that the user may have meant."""

import difflib
from collections.abc import Sequence
from typing import Final

from cyclopts import App

from ringrift.base.errors import UserError

SYNONYMS: Final = {
    "elect": "operator raft transfer",
    "nodes": "members",
    "peers": "members",
    "voters": "operator raft list",
    "dashboard": "tui",
    "start": "up",
    "train": "up",
    "approve": "admit",
    "deny": "admit CODE --deny",
    "revoke": "operator revoke",
    "reset": "circuits reset",
    "upgrade": "fleet upgrade",
    "help": "--help",
    "version": "--version",
}
"""Words from the dashboard and from similar tools, whose spelling does not lead to the command."""
DESTRUCTIVE_WORDS: Final = frozenset(
    {
        *("cancel", "deny", "destroy", "drain", "drop", "leave", "pause", "prune", "recover"),
        *("remove", "restart", "restore", "revoke", "rollback", "stop", "uninstall", "unset"),
    }
)
"""Commands that stop or delete something. A wrong guess would do harm, so none is suggested."""


def reject_unknown_command(parser: App, arguments: Sequence[str]) -> None:
    """Raise `UserError` if a word in the place of a command is not one."""
    # The parser would read a help flag as a command.
    words, apps, rest = parser.parse_commands(
        [word for word in arguments if word not in parser.help_flags]
    )
    group = apps[-1]
    names = [name for name in group if not name.startswith("-")]
    if not names or not rest or rest[0].startswith("-") or _takes_arguments(group):
        return
    prefix = " ".join(["ringrift", *words])
    known = {name: name for name in names} | ({} if words else SYNONYMS)
    typed = rest[0].lower()
    harmless = sorted(known.keys() - DESTRUCTIVE_WORDS)
    similar = [typed] if typed in known else difflib.get_close_matches(typed, harmless, cutoff=0.7)
    hint = f"Run `{prefix} --help` to list the commands."
    if similar:
        commands = dict.fromkeys(f"`{prefix} {known[name]}`" for name in similar)
        hint = f"Did you mean {' or '.join(commands)}?"
    raise UserError(f"Unknown command {rest[0][:40]!r}. {hint}")


def _takes_arguments(group: App) -> bool:
    if group.default_command is None:
        return False
    return any(each.index is not None for each in group.assemble_argument_collection())
