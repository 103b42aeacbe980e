"""Check that a service could start its node, and find an installed service."""

import os
import pwd
import shlex
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.deploy import service
from ringrift.deploy.env_file import check_env_file
from ringrift.deploy.service_spec import (
    ManagerError,
    ManagerName,
    Scope,
    ServiceManager,
    ServiceSpec,
    get_own_account,
    validate_name,
)
from ringrift.ops import Reporter
from ringrift.ops.join_token import TokenSource
from ringrift.registry.connection import Warn
from ringrift.settings.directory import NodePaths
from ringrift.settings.profile import check_setting_variables, load_settings
from ringrift.settings.schema import SettingsError
from ringrift.settings.variables import PUBLIC, list_variable_warnings

_TASK_DIRECTORIES = Path(".local/state/ringrift")


def get_task_directory(name: str) -> Path:
    """Return the log directory of a service that runs another command than a node."""
    return Path.home() / _TASK_DIRECTORIES / name


def is_task_directory(path: Path) -> bool:
    """Return whether `get_task_directory` returned a path, for any account."""
    return path.parent.match(str(_TASK_DIRECTORIES))


def check_startable(spec: ServiceSpec, warn: Warn) -> None:
    """Raise `UserError` if the service could not start, and warn about what it would miss."""
    if not os.access(spec.command[0], os.X_OK) or Path(spec.command[0]).is_dir():
        raise UserError(f"{spec.command[0]} is not an executable file. Check --executable")
    variables = {} if spec.env_file is None else check_variables(spec.env_file, warn)
    if spec.profile is not None:
        load_settings(spec.profile, variables)
    if names := sorted(os.environ.keys() & set(PUBLIC) - variables.keys()):
        warn(f"the service does not inherit {', '.join(names)}. Use a profile or --env-file.")
    if spec.scope == "user" and service.detect_manager() == "launchd":
        warn(
            "macOS 15 and newer may block a user service from the local network, with the error "
            '"No route to host". To reach nodes there, install a system service with sudo.'
        )
    if spec.scope == "system":
        account = _require_account(spec.account)
        # Root can use any directory, but would leave its files in another account's node.
        owned = spec.data if account.pw_uid else NodePaths(spec.data).identity
        if owned.exists() and owned.stat().st_uid != account.pw_uid:
            fix = shlex.join(["sudo", "chown", "-R", spec.account, str(spec.data)])
            raise UserError(
                f"{spec.account} does not own {spec.data}. Change --account, or run `{fix}`"
            )


def check_variables(env_file: Path, warn: Warn) -> dict[str, str]:
    """Return a service's variables, and warn about unused ones. Raises `UserError` if invalid."""
    variables = check_env_file(env_file)
    try:
        check_setting_variables(variables)
    except SettingsError as error:
        raise UserError(f"{env_file}: {error}") from error
    for warning in list_variable_warnings(variables):
        warn(f"{env_file}: {warning}")
    return variables


def check_membership(spec: ServiceSpec) -> None:
    """Raise `UserError` unless the data directory holds a node or the service can join one."""
    if os.path.lexists(NodePaths(spec.data).identity):
        return
    if spec.join_file is not None:
        TokenSource(file=str(spec.join_file)).read()
    elif spec.env_file is None:  # Otherwise that file may hold a token.
        raise UserError(
            f"{spec.data} holds no node, and a service never creates a cluster. Pass --join-file, "
            "or first run `ringrift init`, `ringrift join` or `ringrift up`"
        )


def _require_account(name: str) -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(name)
    except KeyError:
        raise UserError(
            f"Unknown account {name!r}. Create it, or choose another with --account"
        ) from None


@contextmanager
def use_home_of(account: str | None) -> Generator[None]:
    """Look for default directories in another account's home, as under sudo."""
    if account in (None, get_own_account()):
        yield
        return
    home = _require_account(account).pw_dir
    previous = {name: os.environ.pop(name) for name in ("HOME", "SUDO_USER") if name in os.environ}
    os.environ["HOME"] = home
    try:
        yield
    finally:
        del os.environ["HOME"]
        os.environ.update(previous)


def require_manager() -> ManagerName:
    """Return this machine's service manager."""
    manager = service.detect_manager()
    if manager is None:
        raise UserError(
            "This machine runs neither systemd nor launchd. Start `ringrift node --no-create` from "
            "its init system or, in a container, set a restart policy"
        )
    return manager


def require_permission(manager: ServiceManager) -> None:
    """Raise `UserError` unless this user may change the manager's services."""
    if manager.scope == "system" and os.geteuid() != 0:
        raise UserError("Only root can change a system service. Run the command with sudo")


def find_installed(name: str, scope: Scope | None) -> ServiceManager | None:
    """Return the manager of an installed service, preferring this user's own scope."""
    validate_name(name)
    scopes: tuple[Scope, ...] = ("system", "user") if os.geteuid() == 0 else ("user", "system")
    for candidate in scopes if scope is None else (scope,):
        manager = service.build_manager(require_manager(), candidate)
        if os.path.lexists(service.get_definition_path(manager, name)):
            return manager
    return None


def uninstall_node_services(data: Path, reporter: Reporter) -> None:
    """Uninstall the services that start the node in `data`, or say how if that needs root."""
    if (name := service.detect_manager()) is None:
        return
    for manager in (service.build_manager(name, "user"), service.build_manager(name, "system")):
        for found in service.find_services(manager, data):
            try:
                require_permission(manager)
                service.uninstall(manager, found)
            except UserError, ManagerError, OSError:
                sudo = "sudo " if manager.scope == "system" else ""
                reporter.warn(
                    f"the service {found} would start a node here at the next boot. Run "
                    f"`{sudo}ringrift service uninstall --name {found}`."
                )
            else:
                reporter.info(f"Uninstalled the service {found}.")
