"""Shared command support: common options, node selection, connections and error reporting."""

import os
import shlex
import socket
import sys
from collections.abc import Generator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NoReturn

from cyclopts import Parameter, Token, validators

from ringrift.base import format as formatting
from ringrift.wire.text import printable_lines

if TYPE_CHECKING:
    from ringrift.client import Address, Client
    from ringrift.connection.failover import NodeConnection
    from ringrift.node.runtime.settings import Settings
    from ringrift.wire.proxy import Proxy

DEFAULT_PROFILE = "laptop"


def flag(description: str, name: str | None = None) -> Parameter:
    """Declare a boolean option without a `--no-...` form."""
    return Parameter(name=name, negative="", help=description)


def number(description: str, minimum: int, maximum: int | None = None) -> Parameter:
    """Declare an integer option whose bounds are checked before the command runs."""
    return Parameter(help=description, validator=validators.Number(gte=minimum, lte=maximum))


Profile = Annotated[str, Parameter(help="Built-in profile name or path to a .toml file.")]

AutoProfile = Annotated[
    str | None,
    Parameter(
        help="Built-in profile name or path to a .toml file. Default: the profile last used with "
        "the data directory or, for a new node, one that matches the hardware."
    ),
]


def parse_directory(_kind: object, tokens: Sequence[Token]) -> Path:
    # An empty shell variable would otherwise select the working directory.
    if not tokens[0].value:
        raise ValueError("the path is empty; specify a directory or omit the option")
    try:
        tokens[0].value.encode()
    except UnicodeEncodeError as error:  # The path is passed to job processes as JSON.
        raise ValueError("the path is not valid UTF-8; rename the directory") from error
    return Path(tokens[0].value)


DataDirectory = Annotated[
    Path | None,
    Parameter(
        help="Data directory. Default: ~/.local/share/ringrift/PROFILE or, if that holds no node, "
        "the directory of this machine's cluster membership.",
        converter=parse_directory,
    ),
]
PortOffset = Annotated[
    int, number("Offset added to every port, to run several nodes on one machine.", 0, 50_000)
]

AsJson = Annotated[bool, flag("Print the result as one line of JSON.", "--json")]


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Target:
    """The node to connect to: local by data directory or loopback URL, or remote over HTTPS."""

    profile: Profile = DEFAULT_PROFILE
    data: DataDirectory = None
    url: Annotated[
        str | None,
        Parameter(
            help="Node URL. https://HOST:8775 uses the credentials in --data; "
            "http://127.0.0.1:PORT is read-only. Default: the local node or, for an operator or "
            "viewer, the address shown by `ringrift remote`."
        ),
    ] = None


LOCAL_NODE = Target()


def parse_duration(text: str, option: str, *, minimum: str, maximum: str) -> int:
    """Parse a duration such as `30m` into seconds. Exit with code 2 if invalid or out of range."""
    try:
        return formatting.parse_duration(text, minimum=minimum, maximum=maximum)
    except ValueError as error:
        fail(f"Invalid {option} {text!r}: {error}", 2)


def print_json(value: object) -> None:
    """Print a value, which may contain structs, as one line of JSON."""
    import json

    import msgspec

    try:
        print(msgspec.json.encode(value).decode())
    except UnicodeEncodeError:  # A file name or command line is not valid UTF-8.
        print(json.dumps(msgspec.to_builtins(value)))


def format_target_options(profile: str, data: Path | None) -> str:
    """Format this command's `--profile` and `--data` for use in a suggested command."""
    named = "" if profile == DEFAULT_PROFILE else f" --profile {shlex.quote(profile)}"
    return named if data is None else f"{named} --data {shlex.quote(str(data))}"


def warn(message: str) -> None:
    """Print a warning on standard error."""
    print(f"Warning: {printable_lines(message)}", file=sys.stderr)


def fail(message: str, code: int) -> NoReturn:
    """Print an error and exit. Use code 2 for an invalid request and 1 for other failures."""
    message = printable_lines(message)
    print(message if message.endswith((".", "`", "?")) else f"{message}.", file=sys.stderr)
    raise SystemExit(code)


def read_answer(prompt: str) -> str:
    """Read a line of input. The prompt goes to stderr, so it is visible if stdout is redirected."""
    print(prompt, end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip()


def require_confirmation(
    answer: str | None, accepted: Sequence[str], prompt: str, hint: str
) -> None:
    """Exit with code 2 unless `answer` is in `accepted`. Prompt if `answer` is None."""
    if answer is None:
        answer = read_answer(prompt)
    if answer.strip() not in accepted:
        fail(f"Nothing was changed: {hint}", 2)


def resolve_directory(profile: str, data: Path | None, *, remote: bool = False) -> Path:
    """Return the local node's data directory (see `locate`). Exit with code 2 on failure."""
    from ringrift.connection.addresses import locate_directory

    with _exit_on_locate_error():
        return locate_directory(profile, data, warn, remote=remote)


@contextmanager
def _exit_on_locate_error() -> Generator[None]:
    from ringrift.connection.addresses import LOCATE_ERRORS

    try:
        yield
    except LOCATE_ERRORS as error:
        fail(str(error), 2)


def resolve_profile_directory(profile: str, data: Path | None) -> Path:
    """Return `--data` or the profile's own directory, for commands that set up a new member."""
    from ringrift.node.runtime.directory import PathError, resolve_data_directory

    try:
        return resolve_data_directory(profile, data)
    except PathError as error:
        fail(str(error), 2)


def require_settings(profile: str) -> "Settings":
    """Load a profile with the environment's overrides, or exit with code 2."""
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        return load_settings(profile, os.environ)
    except SettingsError as error:
        fail(str(error), 2)


def resolve_node_name(profile: str, name: str | None) -> str:
    """Return the validated `--name`, the profile's node name or the host name."""
    from ringrift.node.runtime.profile import sanitize_name

    if name is None:
        return sanitize_name(
            require_settings(profile).node.name or socket.gethostname().split(".")[0]
        )
    sanitized = sanitize_name(name)
    if sanitized != name:
        fail(f"--name {name!r}: use up to 48 letters, digits, - and _, as in {sanitized!r}", 2)
    return name


@contextmanager
def exit_on_setup_error() -> Generator[None]:
    """Report an unusable token, data directory or credentials, and exit with code 2."""
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        fail(f"{error.filename or 'The data directory'} cannot be used: {error.strerror}", 2)
    except Exception as error:
        # Imported on failure only, to keep a normal start fast.
        from ringrift.node.lifecycle.bootstrap import STARTUP_ERRORS
        from ringrift.wire.join import TokenFormatError

        if not isinstance(error, (*STARTUP_ERRORS, TokenFormatError)):
            raise
        fail(str(error), 2)


def resolve_address(target: Target) -> "Address":
    """Return the target's preferred address, including credentials for a remote node."""
    return resolve_addresses(target)[0]


def resolve_addresses(target: Target) -> "list[Address]":
    """Return the target's preferred address and its failover candidates, or exit with code 2."""
    from ringrift.connection.addresses import locate_addresses

    with _exit_on_locate_error():
        return locate_addresses(target.profile, target.data, target.url, warn)


def resolve_target_directory(profile: str, data: Path | None) -> Path:
    """Return the local node's directory or, if there is no node, an operator's or viewer's."""
    from ringrift.connection.addresses import locate_node_or_user

    with _exit_on_locate_error():
        return locate_node_or_user(profile, data, warn)


def resolve_known_urls(directory: Path) -> list[str]:
    """Return an operator's or viewer's node URLs, preferred first, or exit with code 2."""
    from ringrift.connection.addresses import load_known_urls

    with _exit_on_locate_error():
        return load_known_urls(directory)


def resolve_proxy(profile: str) -> "Proxy | None":
    """Return `peers.proxy` from the environment or the profile. Exit with code 2 if invalid."""
    from ringrift.connection.addresses import load_proxy

    with _exit_on_locate_error():
        return load_proxy(profile)


def create_connection(target: Target) -> "NodeConnection":
    """Return an unopened connection to the target, which the caller must close."""
    from ringrift.connection.failover import NodeConnection

    return NodeConnection(resolve_addresses(target), warn, probe=target.url is None)


def connect(target: Target) -> "Client":
    """Return a client for the target, which the caller must close. Raises `ClientError`."""
    return create_connection(target).connect()


@contextmanager
def open_connection(target: Target) -> Generator["NodeConnection"]:
    """Yield a connection to the target. On a client error, print its message and exit."""
    from ringrift.client import AddressError, ClientError
    from ringrift.connection.addresses import remember_address

    try:
        with closing(create_connection(target)) as connection:
            yield connection
        if target.url is not None:
            remember_address(connection.addresses[0])
    except AddressError as error:
        fail(str(error), 2)
    except ClientError as error:
        fail(str(error), 1)


@contextmanager
def open_client(target: Target) -> Generator["Client"]:
    """Yield a client that stays with one node. On a client error, print its message and exit."""
    with open_connection(target) as connection:
        yield connection.connect()
