"""`ringrift service`: run a node under systemd or launchd."""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.cli.shared.submit import Yes
from ringrift.cli.shared.target import AsJson, fail, print_json, warn
from ringrift.cli.stop import confirm_stop
from ringrift.deploy import service
from ringrift.deploy.service_spec import (
    DEFAULT_NAME,
    ManagerError,
    ManagerName,
    Scope,
    ServiceError,
    ServiceManager,
    ServiceStatus,
    validate_name,
)
from ringrift.ops.node_processes import find_node_processes
from ringrift.ops.service import (
    DEFAULT_OPTIONS,
    Name,
    ServiceOptions,
    build_spec,
    check_membership,
    check_startable,
)
from ringrift.wire.text import printable

app = App(name="service")

InstalledScope = Annotated[
    Scope | None, Parameter(help="Scope of the service. Default: wherever it is installed.")
]


@app.command
def install(
    *,
    options: ServiceOptions = DEFAULT_OPTIONS,
    start: Annotated[bool, Parameter(help="Start the service if it is stopped.")] = True,
    as_json: AsJson = False,
) -> None:
    """Install, enable and start the service. Never restarts a running node."""
    with _exit_on_error():
        spec = build_spec(options)
        manager = service.build_manager(_require_manager(), spec.scope)
        _require_permission(manager)
        check_startable(spec)
        if start:
            check_membership(spec)
        was_running = any(find_node_processes(spec.data))
        result = service.install(manager, spec, start=start and not was_running)
    if as_json:
        print_json(result)
    else:
        summary = ", ".join(result.changes) or "nothing changed"
        print(printable(f"{summary[0].upper()}{summary[1:]}."))
        print(_format_status(result.service))
    if result.restart_needed:
        restart = manager.format_restart_command(spec.name)
        warn(f"the node still runs with the previous definition. To apply it, run {restart}")
    if start and was_running and not result.service.running:
        warn(
            "the service was not started, because the node is already running outside it. Stop "
            "the node with `ringrift stop`, then run this command again."
        )


@app.command(name="print")
def print_definition(
    *,
    options: ServiceOptions = DEFAULT_OPTIONS,
    manager: Annotated[
        ManagerName | None,
        Parameter(help="Format to print. Default: launchd on macOS, otherwise systemd."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Print the unit file or property list that `install` would write."""
    with _exit_on_error():
        spec = build_spec(options)
        driver = service.build_manager(manager or service.detect_manager() or "systemd", spec.scope)
        definition = driver.render(spec)
    if as_json:
        path = service.get_definition_path(driver, spec.name)
        print_json({"path": str(path), "definition": definition})
    else:
        sys.stdout.write(definition)


@app.command
def status(
    *, name: Name = DEFAULT_NAME, scope: InstalledScope = None, as_json: AsJson = False
) -> None:
    """Show whether the service is running and starts at boot. Exits 1 if it is not running."""
    with _exit_on_error():
        manager = _find_installed(name, scope)
        if manager is None:
            fail(f"The service {name} is not installed. Run `ringrift service install`", 1)
        current = service.query_status(manager, name)
    if as_json:
        print_json(current)
    else:
        print(_format_status(current))
    if not current.running:
        raise SystemExit(1)


@app.command
def uninstall(
    *,
    name: Name = DEFAULT_NAME,
    scope: InstalledScope = None,
    yes: Yes = False,
    as_json: AsJson = False,
) -> None:
    """Stop and remove the service. The node keeps its data and its cluster membership."""
    data = None
    with _exit_on_error():
        manager = _find_installed(name, scope)
        if manager is not None:
            _require_permission(manager)
            current = service.query_status(manager, name)
            data = current.data
            if current.running and data is not None:
                confirm_stop(Path(data), yes=yes)
            service.uninstall(manager, name)
    if as_json:
        print_json({"changed": manager is not None, "data": data})
    elif manager is None:
        print(f"The service {name} is not installed; nothing changed.")
    else:
        print(printable(f"Removed the service {name}. The node's data remains in {data}."))


def _format_status(current: ServiceStatus) -> str:
    state = current.state + ("" if current.pid is None else f", process {current.pid}")
    rows = {
        "Service": f"{current.name} ({current.manager}, {current.scope})",
        "File": current.path,
        "Data": current.data or "unknown",
        "State": f"{state}: {current.detail}" if current.detail else state,
        "At boot": "starts",
    }
    if current.obstacle is not None:
        rows |= {
            "At boot": f"does not start: {current.obstacle.cause}",
            "Fix": current.obstacle.fix,
        }
    return "\n".join(f"{label:<8} {printable(value)}" for label, value in rows.items())


def _require_manager() -> ManagerName:
    manager = service.detect_manager()
    if manager is None:
        fail(
            "This machine runs neither systemd nor launchd. Start `ringrift node --no-create` from "
            "its init system or, in a container, set a restart policy",
            2,
        )
    return manager


def _require_permission(manager: ServiceManager) -> None:
    if manager.scope == "system" and os.geteuid() != 0:
        fail("Only root can change a system service. Run the command with sudo", 2)


def _find_installed(name: str, scope: Scope | None) -> ServiceManager | None:
    validate_name(name)
    scopes: tuple[Scope, ...] = ("system", "user") if os.geteuid() == 0 else ("user", "system")
    for candidate in scopes if scope is None else (scope,):
        manager = service.build_manager(_require_manager(), candidate)
        if os.path.lexists(service.get_definition_path(manager, name)):
            return manager
    return None


@contextmanager
def _exit_on_error() -> Generator[None]:
    try:
        yield
    except ServiceError as error:
        fail(str(error), 2)
    except ManagerError as error:
        fail(str(error), 1)
    except UnicodeEncodeError:
        fail("A path or name is not valid UTF-8. Rename it", 2)
    except OSError as error:
        fail(f"Cannot use {error.filename or 'the service definition'}: {error.strerror}", 2)
