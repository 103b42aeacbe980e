"""Install, find and uninstall a node's service, with any service manager.

Functions raise `ServiceError` for an invalid request, `ManagerError` if the service manager fails,
and `OSError` if a file cannot be written.
"""

import os
import pwd
import sys
from contextlib import suppress
from pathlib import Path

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.disk import RealDisk, write_atomically
from ringrift.base.processes import PYTHON
from ringrift.deploy import service_systemd
from ringrift.deploy.service_launchd import Launchd
from ringrift.deploy.service_spec import (
    ManagerName,
    Scope,
    ServiceError,
    ServiceManager,
    ServiceSpec,
    ServiceStatus,
)
from ringrift.deploy.service_systemd import Systemd


class InstallResult(msgspec.Struct, frozen=True):
    """The outcome of `install`.

    Attributes:
        changes: A description of each change.
        restart_needed: Whether this call changed the definition of a running service.
    """

    changed: bool
    changes: list[str]
    restart_needed: bool
    service: ServiceStatus


def detect_manager() -> ManagerName | None:
    """Return the service manager that runs this machine, or None if it is not supported."""
    if sys.platform == "darwin":
        return "launchd"
    return "systemd" if service_systemd.RUNTIME_DIRECTORY.is_dir() else None


def build_manager(name: ManagerName, scope: Scope) -> ServiceManager:
    """Return the driver for one scope of a service manager."""
    return Systemd(scope) if name == "systemd" else Launchd(scope)


def find_own_command() -> tuple[str, ...]:
    """Return a command that runs this installation of ringrift, whatever the search path."""
    script = Path(sys.executable).with_name("ringrift")
    if os.access(script, os.X_OK):
        return (str(script),)
    return (*PYTHON, "-c", "from ringrift.cli.main import main; main()")


def get_definition_path(manager: ServiceManager, name: str) -> Path:
    """Return the path of a service's unit file or property list, which need not exist."""
    return manager.directory / (name + manager.suffix)


def install(manager: ServiceManager, spec: ServiceSpec, *, start: bool) -> InstallResult:
    """Write and enable a service and, with `start`, start it if it is stopped.

    A running service is never restarted, because that could cost the cluster its quorum.
    """
    path, definition = get_definition_path(manager, spec.name), manager.render(spec)
    is_new = not os.path.lexists(path)
    if not is_new and not _is_same_path(data := _require_own(manager, path), spec.data):
        raise ServiceError(
            f"The service {spec.name} already runs the node in {data}. Uninstall it, or choose "
            "another --name"
        )
    for name in find_services(manager, spec.data):
        if name != spec.name:
            raise ServiceError(
                f"The service {name} already runs the node in {spec.data}. Pass --name {name}"
            )
    manager.reload()  # Fails before any change if the service manager is unreachable.
    changes = _create_data_directory(spec)
    is_outdated = is_new or _read_definition(path) != definition
    if is_outdated:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(RealDisk(path.parent), path.name, [definition.encode()])
        path.chmod(0o644)
        manager.reload()
        changes.append(f"wrote {path}")
    changes += manager.enable(spec.name)
    status = manager.query(spec.name, path, spec.data)
    restart_needed = is_outdated and status.running
    if start and not status.running:
        manager.start(spec.name, path)
        changes.append("started the service")
        status = manager.query(spec.name, path, spec.data)
    return InstallResult(bool(changes), changes, restart_needed, status)


def uninstall(manager: ServiceManager, name: str) -> None:
    """Stop an installed service and delete its definition. The data directory is kept."""
    path = get_definition_path(manager, name)
    _require_own(manager, path)
    manager.remove(name)
    path.unlink()
    manager.reload()


def query_status(manager: ServiceManager, name: str) -> ServiceStatus:
    """Return the state of an installed service."""
    path = get_definition_path(manager, name)
    return manager.query(name, path, _read_data_directory(manager, path))


def find_services(manager: ServiceManager, data: Path) -> list[str]:
    """Return the names of the services that `install` set up for a data directory."""
    return [
        path.stem
        for path in sorted(manager.directory.glob(f"*{manager.suffix}"))
        if (found := _read_data_directory(manager, path)) and _is_same_path(found, data)
    ]


def _require_own(manager: ServiceManager, path: Path) -> Path:
    """Return the data directory of a definition, which `install` must have written."""
    data = _read_data_directory(manager, path)
    if data is None:
        raise ServiceError(
            f"{path} was not written by `ringrift service install`, so it was left unchanged. "
            "Remove it, or choose another --name"
        )
    return data


def _read_definition(path: Path) -> str:
    return read_bounded(path, MIB).decode(errors="replace")


def _read_data_directory(manager: ServiceManager, path: Path) -> Path | None:
    with suppress(OSError):  # Other services' files may be unreadable, or links to /dev/null.
        return manager.read_data_directory(_read_definition(path))
    return None


def _is_same_path(first: Path, second: Path) -> bool:
    return os.path.realpath(first) == os.path.realpath(second)


def _create_data_directory(spec: ServiceSpec) -> list[str]:
    """Create the missing part of the data directory's path for the service's account."""
    missing = [path for path in (spec.data, *spec.data.parents) if not os.path.lexists(path)]
    for path in reversed(missing):
        path.mkdir(mode=0o700 if path == spec.data else 0o755)
        if spec.scope == "system":
            account = pwd.getpwnam(spec.account)
            os.chown(path, account.pw_uid, account.pw_gid, follow_symlinks=False)
    return [f"created {spec.data}"] if missing else []
