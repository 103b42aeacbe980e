"""`ringrift completion`: print a shell completion script.

ringrift completion bash
"""

from typing import Annotated, Literal

from cyclopts import Parameter

from ringrift.cli.main import build_parser

ZSH_REGISTRATION = """\
compdef _cyclopts_ringrift ringrift
if [[ $funcstack[1] == _ringrift ]]; then
  _cyclopts_ringrift "$@"
fi"""
"""The generated zsh script only defines a function. This lets zsh autoload or source it."""


def completion(
    shell: Annotated[Literal["bash", "zsh", "fish"], Parameter(help="The shell to complete in.")],
    /,
) -> None:
    """Print a completion script for bash, zsh or fish.

    Save the script where your shell loads completions, and again after an upgrade.
    """
    print(build_parser().generate_completion(shell=shell))
    if shell == "zsh":
        print(ZSH_REGISTRATION)
