"""What verbs share: which node is meant and how it is asked, flags, and how failures are told."""

import os
import shlex
import socket
import sys
import unicodedata
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NoReturn

from cyclopts import Parameter, Token, validators

from ringrift.wire.text import printable_lines

if TYPE_CHECKING:
    from ringrift.client import Address, Client, Remote
    from ringrift.node.runtime.settings import Settings

DEFAULT_PROFILE = "laptop"


def flag(description: str, name: str | None = None) -> Parameter:
    """A flag that is given or not: it has no `--no-…`."""
    return Parameter(name=name, negative="", help=description)


def number(description: str, minimum: int, maximum: int | None = None) -> Parameter:
    """A whole number within bounds, which are checked before the verb runs."""
    return Parameter(help=description, validator=validators.Number(gte=minimum, lte=maximum))


Profile = Annotated[str, Parameter(help="Name of a shipped profile, or the path of a .toml file.")]

AutoProfile = Annotated[
    str | None,
    Parameter(
        help="Name of a shipped profile, or the path of a .toml file. When not given, the one that "
        "the data directory had before; in a new one, what suits this machine."
    ),
]


def parse_directory(_kind: object, tokens: Sequence[Token]) -> Path:
    # Path("") is the working directory, which nobody means by an empty shell variable.
    if not tokens[0].value:
        raise ValueError("it is empty; give a directory, or leave it out")
    try:
        tokens[0].value.encode()
    except UnicodeEncodeError as error:  # the jobs of children name it, in JSON
        raise ValueError("its name is no text in UTF-8; rename it") from error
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
    int, number("Added to every port, so that several nodes fit on one machine.", 0, 50_000)
]

AsJson = Annotated[bool, flag("As JSON, on one line.", "--json")]


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Target:
    """A node: on this machine by its data directory or a loopback URL, on another by https."""

    profile: Profile = DEFAULT_PROFILE
    data: DataDirectory = None
    url: Annotated[
        str | None,
        Parameter(
            help="A node elsewhere, https://HOST:8775, as whoever the credentials in --data are "
            "of; or http://127.0.0.1:PORT, to look only."
        ),
    ] = None


LOCAL_NODE = Target()

UNIT_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


def parse_duration(text: str, option: str, *, minimum: str, maximum: str) -> int:
    """The seconds that `30m`, `2h` or `1d` mean; ends the program when it means none within."""
    bounds = [int(bound[:-1]) * UNIT_SECONDS[bound[-1]] for bound in (minimum, maximum)]
    asked = unicodedata.normalize("NFKC", text).lower().replace(" ", "")
    number, unit = asked[:-1], asked[-1:]
    plain = number.isascii() and number.isdigit() and len(number) <= 8 and unit in UNIT_SECONDS
    seconds = int(number) * UNIT_SECONDS[unit] if plain else -1
    if not bounds[0] <= seconds <= bounds[1]:
        fail(f"{option} {text!r}: give a number and s, m, h or d, from {minimum} to {maximum}", 2)
    return seconds


def print_json(value: object) -> None:
    """Print a struct, or what is made of them, on one line."""
    import json

    import msgspec

    try:
        print(msgspec.json.encode(value).decode())
    except UnicodeEncodeError:  # somebody's file name or command line is no text
        print(json.dumps(msgspec.to_builtins(value)))


def format_target_options(profile: str, data: Path | None) -> str:
    """Format this command's `--profile` and `--data` for use in a suggested command."""
    named = "" if profile == DEFAULT_PROFILE else f" --profile {shlex.quote(profile)}"
    return named if data is None else f"{named} --data {shlex.quote(str(data))}"


def warn(message: str) -> None:
    """Print a warning on standard error."""
    print(f"Warning: {printable_lines(message)}", file=sys.stderr)


def fail(message: str, code: int) -> NoReturn:
    """End with one sentence: code 2 for a wrong request, 1 for one that could not be met."""
    message = printable_lines(message)
    print(message if message.endswith((".", "`", "?")) else f"{message}.", file=sys.stderr)
    raise SystemExit(code)


def require_confirmation(
    given: str | None, wanted: Sequence[str], question: str, refusal: str
) -> None:
    """Return only if one of the wanted words was given, or is typed when asked for."""
    if given is None:
        try:
            given = input(question)
        except EOFError:
            given = ""
    if given.strip() not in wanted:
        fail(f"Nothing was changed: {refusal}", 2)


def resolve_directory(profile: str, data: Path | None, *, remote: bool = False) -> Path:
    """Find this machine's node (see `locate`), or exit with code 2."""
    from ringrift.node.lifecycle.locate import locate
    from ringrift.node.runtime.directory import PathError

    try:
        location = locate(profile, data, remote=remote)
    except PathError as error:
        fail(str(error), 2)
    for member in location.hidden:
        warn(
            f"using the standalone node in {location.data}, which hides this machine's cluster "
            f"membership. To use the member, add `--data {shlex.quote(str(member))}`"
        )
    return resolve_profile_directory(profile, location.data)


def resolve_profile_directory(profile: str, data: Path | None) -> Path:
    """Return `--data` or the profile's own directory, for commands that set up a new member."""
    from ringrift.node.runtime.directory import PathError, data_directory

    try:
        return data_directory(profile, data)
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


def resolve_node_name(profile: str, given: str | None) -> str:
    """Return the validated `--name`, the profile's node name or the host name."""
    from ringrift.node.runtime.profile import sanitize_name

    if given is None:
        return sanitize_name(
            require_settings(profile).node.name or socket.gethostname().split(".")[0]
        )
    plain = sanitize_name(given)
    if plain != given:
        fail(f"--name {given!r}: use up to 48 letters, digits, - and _, as in {plain!r}", 2)
    return given


@contextmanager
def setup_errors() -> Generator[None]:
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
    """Where the node that is meant can be reached, and as whom."""
    from ringrift.cli.proxy import resolve_proxy
    from ringrift.client import Remote, node_socket_path

    if target.url is not None and target.url.startswith("https:"):
        credentials = resolve_directory(target.profile, target.data, remote=True)
        return Remote(target.url.rstrip("/"), credentials, resolve_proxy(target.profile))
    if target.url is not None:
        return target.url
    directory = resolve_directory(target.profile, target.data)
    _reject_user_directory(directory)
    return node_socket_path(directory)


def _reject_user_directory(directory: Path) -> None:
    """Exit with advice if the directory holds credentials that only work with `--url`."""
    from ringrift.node.lifecycle.locate import holds_user_credentials
    from ringrift.node.runtime.directory import NodePaths, PathError

    paths = NodePaths(directory)
    if not holds_user_credentials(paths):
        return
    from ringrift.client import peer_url
    from ringrift.node.lifecycle.create import load_seeds

    try:
        urls = [peer_url(places[0]) for places in load_seeds(paths).values() if places]
    except PathError:
        urls = []
    options = " or ".join(f"`--url {shlex.quote(url)}`" for url in urls or ["https://HOST:8775"])
    fail(
        f"{directory} holds an operator's or viewer's credentials, not a node. "
        f"Add the address of a node: {options}",
        2,
    )


@contextmanager
def open_client(target: Target) -> Generator["Client"]:
    """A client of the node that is meant; its failures end the program with their sentence."""
    from ringrift.client import AddressError, Client, ClientError, Remote

    address = resolve_address(target)
    if isinstance(address, Remote):
        renew_if_due(address)
    try:
        with Client(address) as client:
            yield client
    except AddressError as error:
        fail(str(error), 2)
    except ClientError as error:
        fail(str(error), 1)


EXPIRY_WARNING_DAYS = 5
MAX_RENEWAL_ADDRESSES = 8


def renew_if_due(remote: "Remote") -> None:
    """Renew the credentials for a remote node quietly once two thirds of their life are over.

    Ends the program when they are over already. When it fails the verb goes on with what there is,
    and people are told in its last days.
    """
    import datetime as dt

    from ringrift.node.net import certificates

    now = dt.datetime.now(dt.UTC)
    try:
        first = certificates.read_certificates((remote.tls / "node.pem").read_bytes())[0]
    except (OSError, certificates.CertificateError):
        return  # whoever uses them says what is wrong
    if now >= first.not_valid_after_utc:
        fail(
            f"The certificate in {remote.tls} ended on {first.not_valid_after_utc:%Y-%m-%d}; have "
            "a new token made, and join with another --data",
            1,
        )
    if certificates.is_renewal_due(first, now):
        trouble = _renew(remote)
        days = (first.not_valid_after_utc - now).days
        if trouble and days < EXPIRY_WARNING_DAYS:
            print(f"The certificate ends in {days} days; {trouble}", file=sys.stderr)


def _renew(remote: "Remote") -> str:
    """Renew credentials; returns why that failed."""
    from ringrift.client import ClientError, request_renewal
    from ringrift.node.lifecycle.create import load_seeds
    from ringrift.node.net import certificates
    from ringrift.node.net import credentials as own
    from ringrift.node.runtime.directory import NodePaths, PathError
    from ringrift.wire.join import RenewRequest

    try:
        mine = own.read(remote.tls)
        assert mine is not None
        voters = load_seeds(NodePaths(remote.data)).values()
        places = [place for known in voters for place in known][:MAX_RENEWAL_ADDRESSES]
        request = certificates.create_csr(mine.key, mine.subject.node).decode()
        reply = request_renewal(remote, places, RenewRequest(request))
        new = mine.with_chain(reply.chain.encode())
        own.write_private_file(remote.tls / own.CHAIN, certificates.encode_certificates(*new.chain))
    except (ClientError, certificates.CertificateError, PathError, OSError) as error:
        return str(error)
    return ""
