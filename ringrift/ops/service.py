"""The options of `ringrift service install` and `print`, and their defaults and checks."""

import os
import pwd
import shlex
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.processes import absolute_path
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AutoProfile,
    DataDirectory,
    PortOffset,
    exit_on_setup_error,
    fail,
    parse_directory,
    require_settings,
    resolve_directory,
    warn,
)
from ringrift.deploy.service import find_own_command
from ringrift.deploy.service_spec import (
    DEFAULT_NAME,
    Scope,
    ServiceSpec,
    get_own_account,
    validate_name,
)
from ringrift.ops.join_token import TokenSource
from ringrift.wire.join import PREFIX

Name = Annotated[str, Parameter(help="Name of the service. Each node on a machine needs its own.")]


def _path_option(description: str) -> Parameter:
    return Parameter(help=description, converter=parse_directory)


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ServiceOptions:
    """The options that define a service."""

    name: Name = DEFAULT_NAME
    scope: Annotated[
        Scope | None,
        Parameter(help="Run as a system or user service. Default: system for root, else user."),
    ] = None
    account: Annotated[
        str | None,
        Parameter(help="Account of a system service. Default: the user who ran sudo, or you."),
    ] = None
    executable: Annotated[
        Path | None,
        _path_option("The ringrift program to run. Links are kept. Default: this installation."),
    ] = None
    profile: AutoProfile = None
    data: DataDirectory = None
    port_offset: PortOffset = 0
    join_file: Annotated[
        Path | None, _path_option("File with a join token, which the service reads to join.")
    ] = None
    env_file: Annotated[
        Path | None, _path_option("File with NAME=VALUE lines for the node (systemd only).")
    ] = None


DEFAULT_OPTIONS = ServiceOptions()


def build_spec(options: ServiceOptions) -> ServiceSpec:
    """Apply the defaults and make all paths absolute. Raises `ServiceError` or exits with 2."""
    from ringrift.node.runtime.profile import absolute_profile

    scope = options.scope or ("system" if os.geteuid() == 0 else "user")
    if scope == "user" and options.account is not None:
        fail("A user service always runs as its owner. Omit --account, or pass --scope system", 2)
    join_file = options.join_file
    if join_file is not None and (str(join_file) == "-" or join_file.name.startswith(PREFIX)):
        fail("--join-file expects the path of a file that the service can read when it starts", 2)
    account = options.account
    if account is None:
        is_sudo = scope == "system" and os.geteuid() == 0
        account = (is_sudo and os.environ.get("SUDO_USER")) or get_own_account()
    if not account:
        fail("--account is empty: expected the name of an account", 2)
    try:
        with _home_of(account if scope == "system" and options.data is None else None):
            data = resolve_directory(options.profile or DEFAULT_PROFILE, options.data)
        executable = options.executable
        return ServiceSpec(
            name=validate_name(options.name),
            scope=scope,
            command=(str(absolute_path(executable)),) if executable else find_own_command(),
            account=account,
            data=data,
            profile=None if options.profile is None else absolute_profile(options.profile),
            port_offset=options.port_offset,
            join_file=join_file and absolute_path(join_file),
            env_file=options.env_file and absolute_path(options.env_file),
        )
    except (OSError, RuntimeError) as error:
        fail(f"Cannot resolve a relative path ({error}). Pass absolute paths", 2)


def check_startable(spec: ServiceSpec) -> None:
    """Exit with code 2 if the service could not start, and warn about variables it would miss."""
    from ringrift.node.runtime.variables import PUBLIC

    if not os.access(spec.command[0], os.X_OK) or Path(spec.command[0]).is_dir():
        fail(f"{spec.command[0]} is not an executable file. Check --executable", 2)
    if spec.profile is not None:
        require_settings(spec.profile)
    if spec.env_file is not None and not os.access(spec.env_file, os.R_OK):
        fail(f"Cannot read {spec.env_file}. Check --env-file", 2)
    if spec.env_file is None and (names := sorted(os.environ.keys() & set(PUBLIC))):
        warn(f"the service does not inherit {', '.join(names)}. Use a profile or --env-file.")
    if spec.scope == "system":
        account = _require_account(spec.account)
        if account.pw_uid and spec.data.exists() and spec.data.stat().st_uid != account.pw_uid:
            fix = shlex.join(["sudo", "chown", "-R", spec.account, str(spec.data)])
            fail(f"{spec.account} does not own {spec.data}. Change --account, or run `{fix}`", 2)


def check_membership(spec: ServiceSpec) -> None:
    """Exit with code 2 unless the data directory holds a node or the service can join a cluster."""
    from ringrift.node.runtime.directory import NodePaths

    if os.path.lexists(NodePaths(spec.data).identity):
        return
    if spec.join_file is not None:
        with exit_on_setup_error():
            TokenSource(file=str(spec.join_file)).read()
    elif spec.env_file is None:  # Otherwise that file may hold a token.
        fail(
            f"{spec.data} holds no node, and a service never creates a cluster. Pass --join-file, "
            "or first run `ringrift init`, `ringrift join` or `ringrift up`",
            2,
        )


def _require_account(name: str) -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(name)
    except KeyError:
        fail(f"Unknown account {name!r}. Create it, or choose another with --account", 2)


@contextmanager
def _home_of(account: str | None) -> Generator[None]:
    """Look for default directories in another account's home, as under sudo."""
    if account in (None, get_own_account()):
        yield
        return
    previous = os.environ.get("HOME")
    os.environ["HOME"] = _require_account(account).pw_dir
    try:
        yield
    finally:
        if previous is None:
            del os.environ["HOME"]
        else:
            os.environ["HOME"] = previous
