"""The options that several commands take, and parsers that raise `UserError`."""

import re
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter, validators

from ringrift.base import format as formatting
from ringrift.base.errors import UserError, as_user_error
from ringrift.cli.shared.paths import NameOrPath, require_utf8
from ringrift.wire.join import TOKEN_VARIABLE


def flag(description: str, name: str | None = None) -> Parameter:
    """Declare a boolean option without a `--no-...` form."""
    return Parameter(name=name, negative="", help=description)


def number(description: str, minimum: int, maximum: int | None = None) -> Parameter:
    """Declare an integer option whose bounds are checked before the command runs."""
    return Parameter(help=description, validator=validators.Number(gte=minimum, lte=maximum))


def positive(description: str, maximum: float = 1e6) -> Parameter:
    """Declare an option that takes a number above 0. Unlike `number`, this also rejects NaN."""

    def check(_kind: object, value: float | None) -> None:
        if value is not None and not 0 < value <= maximum:
            raise ValueError(f"Must be above 0 and at most {maximum:,.0f}, got {value:g}.")

    return Parameter(help=description, validator=check)


Cores = Annotated[int | None, number("Number of CPU cores to use. Default: all available.", 1)]
Profile = Annotated[NameOrPath, Parameter(help="Built-in profile name or path to a .toml file.")]
NodeProfile = Annotated[
    NameOrPath | None,
    Parameter(
        help="Built-in profile name or path to a .toml file. Default: the local node's profile."
    ),
]
AutoProfile = Annotated[
    NameOrPath | None,
    Parameter(
        help="Built-in profile name or path to a .toml file. Default: the profile last used with "
        "the data directory or, for a new node, one that matches the hardware."
    ),
]


DataDirectory = Annotated[
    Path | None,
    Parameter(
        help="Data directory. Default: this machine's existing node or, for a new node, "
        "ringrift/PROFILE in $XDG_DATA_HOME or ~/.local/share.",
        validator=require_utf8,
    ),
]
PortOffset = Annotated[
    int, number("Offset added to every port, to run several nodes on one machine.", 0, 50_000)
]
AsJson = Annotated[bool, flag("Print the result as one line of JSON.", "--json")]
# Host names such as "ünit" used to produce node IDs with a leading hyphen, which may still exist.
NodeName = Annotated[
    str | None,
    Parameter(
        help="Node name or ID. Default: the local node, or the node at --url.",
        allow_leading_hyphen=True,
    ),
]
Yes = Annotated[bool, flag("Do not ask for confirmation if this would lose the quorum.")]
ConfigName = Annotated[str, Parameter(help="Game configuration, such as hex8_2p.")]
Force = Annotated[bool, flag("Replace the output file if it exists.")]
JoinFile = Annotated[
    NameOrPath | None,
    Parameter(
        help=f"File that holds a join token, or - for standard input. Default: ${TOKEN_VARIABLE}.",
        allow_leading_hyphen=True,
    ),
]
MODEL_HELP = "champion, cpu-champion, latest, builtin, a generation, a hash prefix or a file"
ModelKeyword = Literal["champion", "cpu-champion", "latest", "builtin"]
ModelName = Annotated[ModelKeyword | NameOrPath, Parameter(show_choices=False)]
"""A model reference as an argument. The keywords are listed for shell completion."""


def parse_duration(text: str, option: str, *, minimum: str, maximum: str) -> int:
    """Parse a duration such as `30m` into seconds, and check its range."""
    try:
        return formatting.parse_duration(text, minimum=minimum, maximum=maximum)
    except ValueError as error:
        raise UserError(f"Invalid {option} {text!r}: {error}") from error


def parse_config_name(name: str, option: str = "") -> str:
    """Return the canonical name of a game configuration."""
    from ringrift.engine.config import Config, EngineError

    with as_user_error(EngineError, option=option):
        return Config.parse(name.lower()).name


def parse_hash_prefix(value: str, noun: str = "model hash") -> str:
    """Normalize a hexadecimal prefix."""
    digits = value.strip().lower()
    if not (4 <= len(digits) <= 64 and set(digits) <= set("0123456789abcdef")):
        raise UserError(f"Invalid {noun} {value!r}: expected 4 to 64 hex digits")
    return digits


def parse_work_id(value: str) -> int:
    """Parse a work item ID such as `9` or `#9`."""
    if not re.fullmatch(r"#?0*[1-9][0-9]{0,15}", value.strip()):
        raise UserError(f"Invalid work item ID {value!r}: expected a positive number, such as 9")
    return int(value.strip().removeprefix("#"))


def parse_work_ids(values: tuple[str, ...]) -> list[int]:
    """Parse one or more work item IDs."""
    if not values:
        raise UserError("Expected a work item ID, such as 9. An unquoted #9 starts a shell comment")
    return list(map(parse_work_id, values))
