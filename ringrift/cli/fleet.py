"""`ringrift fleet`: manage the machines of a cluster.

Each subcommand is imported only when it is used.
"""

from typing import Final

from cyclopts import App

from ringrift.cli.commands import Command

SUBCOMMANDS: Final[tuple[Command, ...]] = ()

app = App(name="fleet")
for command in SUBCOMMANDS:
    app.command(f"ringrift.cli.{command.target}", name=command.name, help=command.help)
