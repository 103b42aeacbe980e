"""`ringrift completion`: print a shell completion script."""

from typing import Annotated, Literal

from cyclopts import Parameter

from ringrift.cli.main import build_parser


def completion(
    shell: Annotated[Literal["bash", "zsh", "fish"], Parameter(help="The shell to complete in.")],
    /,
) -> None:
    """Print a script that completes commands, options and choices without running ringrift."""
    print(build_parser().generate_completion(shell=shell))
