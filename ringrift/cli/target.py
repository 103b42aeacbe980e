"""Shared command support: common options, node selection, connections and error reporting."""

import os
import shlex
import socket
import sys
from collections.abc import Generator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NoReturn

from cyclopts import Parameter, Token, validators

from ringrift.base import format as formatting
from ringrift.base.writing import write_private_file
from ringrift.wire.text import printable_lines

if TYPE_CHECKING:
    from ringrift.client import Address, Client, Remote
    from ringrift.node.runtime.settings import Settings
    from ringrift.wire.views import StatusView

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
    """Return the target's preferred address, followed by its failover candidates.

    Only an operator or viewer without `--url` has candidates. Exits with code 2 on failure.
    """
    from ringrift.cli.proxy import resolve_proxy
    from ringrift.client import Remote, node_socket_path

    if target.url is not None and target.url.startswith("https:"):
        credentials = resolve_directory(target.profile, target.data, remote=True)
        return [Remote(target.url.rstrip("/"), credentials, resolve_proxy(target.profile))]
    if target.url is not None:
        return [target.url]
    directory = resolve_target_directory(target.profile, target.data)
    if not is_user_directory(directory):
        return [node_socket_path(directory)]
    proxy = resolve_proxy(target.profile)
    return [Remote(url, directory, proxy) for url in load_known_urls(directory)]


def resolve_target_directory(profile: str, data: Path | None) -> Path:
    """Return the local node's directory or, if there is no node, an operator's or viewer's."""
    directory = resolve_directory(profile, data)
    if data is None and not os.access(directory / "identity.json", os.F_OK):
        return resolve_directory(profile, None, remote=True)
    return directory


def is_user_directory(directory: Path) -> bool:
    """Return whether a data directory holds an operator's or viewer's credentials."""
    from ringrift.node.lifecycle.locate import holds_user_credentials
    from ringrift.node.runtime.directory import NodePaths

    return holds_user_credentials(NodePaths(directory))


def load_known_urls(directory: Path) -> list[str]:
    """Return an operator's or viewer's node URLs, preferred first, or exit with code 2."""
    from ringrift.node.lifecycle.known_nodes import load_urls
    from ringrift.node.runtime.directory import PathError

    try:
        urls = load_urls(directory)
    except PathError as error:
        fail(str(error), 2)
    if not urls:
        fail(
            f"{directory} holds credentials but no node address. "
            "Set one with `ringrift remote set https://HOST:8775`",
            2,
        )
    return urls


def remember_address(address: "Address", status: "StatusView | None" = None) -> None:
    """Make a working address an operator's or viewer's default. Other addresses are ignored.

    Args:
        address: The address of a node that has just responded.
        status: That node's status, from which the failover candidates are updated.
    """
    from ringrift.client import Remote

    if isinstance(address, Remote) and is_user_directory(address.data):
        from ringrift.node.lifecycle.known_nodes import save_urls

        # Credentials may be mounted read-only. The next command then repeats the failover.
        with suppress(OSError):
            save_urls(address.data, address.url, status)


@contextmanager
def open_client(target: Target) -> Generator["Client"]:
    """Connect to the target. On a client error, print its message and exit."""
    from ringrift.client import AddressError, ClientError

    try:
        with connect(target) as client:
            yield client
        if target.url is not None:
            remember_address(client.address)
    except AddressError as error:
        fail(str(error), 2)
    except ClientError as error:
        fail(str(error), 1)


def connect(target: Target) -> "Client":
    """Return a client for the target, which the caller must close.

    Failover happens only here, with a read-only request, so an action is never sent twice.

    Raises:
        ClientError: The address or credentials are unusable, or no remembered node is available.
    """
    from ringrift.client import Client, Remote

    addresses = resolve_addresses(target)
    if isinstance(addresses[0], Remote):
        renew_if_due(addresses[0])
        if target.url is None:
            return _connect_to_any(addresses)
    return Client(addresses[0])


def _connect_to_any(addresses: "Sequence[Address]") -> "Client":
    """Return a client for the first node that reports its status, and remember its address."""
    from ringrift.client import Client, ClientError, NotRunningError, RefusedError

    errors: list[ClientError] = []
    for address in addresses:
        with ExitStack() as on_failure:
            client = on_failure.enter_context(Client(address))
            try:
                status = client.status()
            except ClientError as error:
                if isinstance(error, RefusedError) and error.status in (401, 403):
                    raise  # Every node would reject these credentials.
                errors.append(error)
                continue
            if errors:
                warn(f"{addresses[0]} is unavailable; using {status.name} at {address}.")
            remember_address(address, status)
            on_failure.pop_all()
            return client
    # A certificate error says more than a refused connection.
    reasons = [f" {error}" for error in errors if not isinstance(error, NotRunningError)]
    raise NotRunningError(
        f"No node is available at {', '.join(map(str, addresses))}.{''.join(reasons[:1])} "
        "To use another address, run `ringrift remote set https://HOST:8775`."
    )


EXPIRY_WARNING_DAYS = 5
MAX_RENEWAL_ADDRESSES = 8


def renew_if_due(remote: "Remote") -> None:
    """Renew the client certificate once two thirds of its lifetime have passed.

    Exit if it has already expired. If renewal fails, continue with the current certificate and
    warn during its last `EXPIRY_WARNING_DAYS` days.
    """
    import datetime as dt

    from ringrift.node.net import certificates

    now = dt.datetime.now(dt.UTC)
    try:
        certificate = certificates.read_certificates((remote.tls / "node.pem").read_bytes())[0]
    except (OSError, certificates.CertificateError):
        return  # The client reports unusable credentials when it connects.
    if now >= certificate.not_valid_after_utc:
        fail(
            f"The certificate in {remote.tls} expired on "
            f"{certificate.not_valid_after_utc:%Y-%m-%d}. "
            "Join again with a new token and a new --data directory",
            1,
        )
    if certificates.is_renewal_due(certificate, now):
        failure = _renew_certificate(remote)
        days = (certificate.not_valid_after_utc - now).days
        if failure and days < EXPIRY_WARNING_DAYS:
            warn(f"the certificate expires in {days} days and could not be renewed: {failure}")


def _renew_certificate(remote: "Remote") -> str:
    """Renew the client certificate. Return an error message, or an empty string on success."""
    from ringrift.client import ClientError, request_renewal
    from ringrift.node.lifecycle.create import load_seeds
    from ringrift.node.net import certificates
    from ringrift.node.net import credentials as own
    from ringrift.node.runtime.directory import NodePaths, PathError
    from ringrift.wire.join import RenewRequest

    try:
        current = own.read(remote.tls)
        assert current is not None
        voters = load_seeds(NodePaths(remote.data)).values()
        endpoints = [endpoint for known in voters for endpoint in known][:MAX_RENEWAL_ADDRESSES]
        request = certificates.create_csr(current.key, current.subject.node).decode()
        reply = request_renewal(remote, endpoints, RenewRequest(request))
        new = current.with_chain(reply.chain.encode())
        write_private_file(remote.tls / own.CHAIN, certificates.encode_certificates(*new.chain))
    except (ClientError, certificates.CertificateError, PathError, OSError) as error:
        return str(error)
    return ""
