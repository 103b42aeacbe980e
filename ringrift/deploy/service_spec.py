"""The definition and status of a node's service, and the interface of a service manager."""

import os
import pwd
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from ringrift.base.errors import UserError
from ringrift.base.subprocesses import RunError, RunResult, run_command

Scope = Literal["system", "user"]
ManagerName = Literal["systemd", "launchd"]

DEFAULT_NAME = "ringrift"
DEFAULT_SERVE_NAME = "ringrift-serve"
START_TIMEOUT_S = 300
STOP_TIMEOUT_S = 90
"""Longer than the 60 s after which the sentinel kills a node with default settings."""
COMMAND_TIMEOUT_S = START_TIMEOUT_S + STOP_TIMEOUT_S


class ServiceError(UserError):
    """The request is invalid or unsupported on this machine. The message includes the fix."""


class ManagerError(UserError):
    """The service manager failed to carry out a valid request."""

    exit_code = 1


@dataclass(frozen=True, slots=True)
class ServiceSpec:
    """How a service manager runs a node. All paths are absolute.

    Attributes:
        command: The command that runs ringrift, without arguments for a subcommand.
        account: The account of a system service. A user service runs as its owner.
        profile: The name or path of a profile, or None to let the node choose.
        env_file: A file of variables in the syntax of systemd's `EnvironmentFile=`.
        task: The arguments of a command to run instead of a node. `data` then only holds its log.
    """

    name: str
    scope: Scope
    command: tuple[str, ...]
    account: str
    data: Path
    profile: str | None = None
    port_offset: int = 0
    join_file: Path | None = None
    env_file: Path | None = None
    task: tuple[str, ...] = ()

    @property
    def arguments(self) -> list[str]:
        """The full command line. A service never creates a cluster, even on an empty disk."""
        if self.task:
            return [*self.command, *self.task]
        arguments = [*self.command, "node", "--no-create", "--data", str(self.data)]
        if self.profile is not None:
            arguments += ["--profile", self.profile]
        if self.port_offset:
            arguments += ["--port-offset", str(self.port_offset)]
        if self.join_file is not None:
            arguments += ["--join-file", str(self.join_file)]
        return arguments


class RebootObstacle(msgspec.Struct, frozen=True):
    """A reason why an installed service would not start at boot, and the fix."""

    cause: str
    fix: str


class ServiceStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of an installed service.

    Attributes:
        path: The unit file or property list.
        data: The node's data directory, or None if ringrift did not write the definition.
        state: The service manager's own term, such as `active` or `failed`.
        pid: The process ID of the sentinel.
        detail: The sentinel's latest status line or, for a failed service, its exit code.
    """

    name: str
    manager: ManagerName
    scope: Scope
    path: str
    data: str | None
    enabled: bool
    running: bool
    state: str
    pid: int | None
    detail: str
    survives_reboot: bool
    obstacle: RebootObstacle | None


Runner = Callable[[Sequence[str]], RunResult]


class ServiceManager(Protocol):
    """One scope of systemd or launchd. Methods raise `ManagerError` if a command fails."""

    scope: Scope
    directory: Path
    suffix: str

    def render(self, spec: ServiceSpec) -> str:
        """Return a service's definition. Raises `ServiceError` if it cannot be expressed."""
        ...

    def read_data_directory(self, definition: str) -> Path | None:
        """Return a definition's data directory, or None if `render` did not produce it."""
        ...

    def query(self, name: str, path: Path, data: Path | None) -> ServiceStatus:
        """Return the state of the service that is defined in `path`."""
        ...

    def reload(self) -> None:
        """Read the definitions again, without affecting running services."""
        ...

    def enable(self, name: str) -> list[str]:
        """Make a service start at boot as far as permitted, and describe each change."""
        ...

    def start(self, name: str, path: Path) -> None:
        """Start a stopped service."""
        ...

    def remove(self, name: str) -> None:
        """Stop a service gracefully and undo `enable`."""
        ...

    def format_restart_command(self, name: str) -> str:
        """Return the shell command that restarts a service with its current definition."""
        ...


def validate_name(name: str) -> str:
    """Return `name` if it is valid as a unit name and launchd label. Raises `ServiceError`."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", name):
        raise ServiceError(
            f"Invalid service name {name!r}: expected up to 64 letters, digits, '.', '_' and '-', "
            "starting with a letter or digit"
        )
    return name


def get_own_account() -> str:
    """Return the name of this process's account or, if it has none, its user ID."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def run_manager_command(command: Sequence[str]) -> RunResult:
    """Run a service manager's command and capture its output. Raises `ManagerError`."""
    try:
        return run_command(command, timeout_s=COMMAND_TIMEOUT_S)
    except RunError as error:
        raise ManagerError(str(error)) from error


def require_success(result: RunResult) -> str:
    """Return a command's output. Raises `ManagerError` if it failed."""
    if result.returncode != 0:
        reason = result.stderr.strip() or f"exit code {result.returncode}"
        raise ManagerError(f"`{' '.join(result.args)}` failed: {reason}")
    return result.stdout
