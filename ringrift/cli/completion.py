"""`ringrift completion`: print a shell completion script.

ringrift completion bash
"""

from typing import Annotated, Final, Literal, get_args

from cyclopts import Parameter

from ringrift.cli.main import build_parser
from ringrift.cli.shared.options import ModelKeyword

ZSH_REGISTRATION = """\
compdef _cyclopts_ringrift ringrift
if [[ $funcstack[1] == _ringrift ]]; then
  _cyclopts_ringrift "$@"
fi"""
"""The generated zsh script only defines a function. This lets zsh autoload or source it."""

_MODELS = " ".join(get_args(ModelKeyword))
_QUOTED_MODELS = " ".join(map(repr, get_args(ModelKeyword)))
PATH_COMPLETION: Final = {
    # Unlike the generated `compgen -f`, bash's own completion handles spaces, `~` and directories.
    "bash": {'$(compgen -f -- "${cur}")': "", "complete -F": "complete -o default -F"},
    "zsh": {
        f"({_MODELS})": f"{{compadd {_MODELS}; _files}}",
        f"compadd -- {_QUOTED_MODELS}": f"compadd {_MODELS}; _files",
    },
    "fish": {
        f"-x -a '{_MODELS}'": f"-r -F -a '{_MODELS}'",
        f"-f -a '{_MODELS}'": f"-F -a '{_MODELS}'",
    },
}
"""Edits to the generated scripts, which offer either keywords or files. A model can be both."""


def completion(
    shell: Annotated[Literal["bash", "zsh", "fish"], Parameter(help="The shell to complete in.")],
    /,
) -> None:
    """Print a completion script for bash, zsh or fish.

    Save the script where your shell loads completions, and again after an upgrade.
    """
    script = build_parser().generate_completion(shell=shell)
    for generated, replacement in PATH_COMPLETION[shell].items():
        script = script.replace(generated, replacement)
    print(script)
    if shell == "zsh":
        print(ZSH_REGISTRATION)
