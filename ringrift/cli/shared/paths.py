"""Check and expand every command-line parameter whose type includes `Path`.

Shell completion offers files for the same parameters.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, get_args

from cyclopts import App, ArgumentCollection, Token

from ringrift.base.errors import UserError
from ringrift.base.paths import expand_home

if TYPE_CHECKING:
    NameOrPath = str
else:
    # The parser tries the members of a union in order, so the command always receives a `str`.
    NameOrPath = str | Path


def includes_type(hint: object, kind: type) -> bool:
    """Return whether a type hint is `kind`, or a union or collection that contains it."""
    return hint is kind or any(includes_type(inner, kind) for inner in get_args(hint))


def expand_paths(_app: App, _commands: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Expand `~` in path parameters. The parser calls this before it converts any value."""
    for argument in arguments:
        if not argument.tokens or not includes_type(argument.hint, Path):
            continue
        is_always_path = not includes_type(argument.hint, str)
        for number, token in enumerate(argument.tokens):
            # An empty shell variable would otherwise select the working directory.
            if is_always_path and not token.value:
                raise UserError(f"Invalid {argument.name}: the path is empty")
            try:
                argument.tokens[number] = token.evolve(  # pyright: ignore[reportUnknownMemberType]
                    value=expand_home(token.value)
                )
            except OSError as error:
                if is_always_path:
                    raise UserError(f"Invalid {argument.name} {error}") from error


def parse_destination(_kind: object, tokens: Sequence[Token]) -> Path:
    """Convert the path of an output file or directory. `Path` would drop a final slash."""
    text = tokens[0].value
    if text.endswith("/") and not os.path.isdir(text):  # noqa: PTH112 - never raises
        raise UserError(f"The directory {text} does not exist. Create it first")
    return Path(text)


def require_utf8(_kind: object, path: Path | None) -> None:
    """Validate a path that is passed on as text, to job processes or in a service definition."""
    try:
        str(path).encode()
    except UnicodeEncodeError as error:
        raise ValueError("the path is not valid UTF-8; rename the directory") from error
