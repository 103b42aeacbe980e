"""`ringrift service`: run a node or the move server under systemd or launchd.

ringrift service install
ringrift service install --account ringrift --data /srv/ringrift --join-file /etc/ringrift/token
ringrift service install -- serve builtin --port 8001
ringrift service print --manager launchd
ringrift service status
ringrift service uninstall
"""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.base.paths import absolute_path
from ringrift.cli.shared.options import (
    AsJson,
    AutoProfile,
    DataDirectory,
    PortOffset,
    Yes,
)
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.paths import require_utf8
from ringrift.cli.shared.submit import confirm_stop
from ringrift.deploy import service
from ringrift.deploy.service_spec import (
    DEFAULT_NAME,
    DEFAULT_SERVE_NAME,
    ManagerName,
    Scope,
    ServiceSpec,
    ServiceStatus,
    get_own_account,
    validate_name,
)
from ringrift.ops.node_processes import find_node_processes
from ringrift.ops.service import (
    check_membership,
    check_startable,
    check_variables,
    find_installed,
    get_task_directory,
    is_task_directory,
    require_manager,
    require_permission,
    use_home_of,
)
from ringrift.settings.location.locate import locate
from ringrift.settings.location.paths import DEFAULT_PROFILE, resolve_data_directory
from ringrift.wire.join import PREFIX
from ringrift.wire.text import printable

Name = Annotated[str, Parameter(help="Name of the service. Each node on a machine needs its own.")]


def _path_option(description: str) -> Parameter:
    return Parameter(help=description, validator=require_utf8)


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ServiceOptions:
    """The options that define a service."""

    name: Annotated[
        str | None,
        Parameter(
            help="Name of the service. Each node on a machine needs its own. Default: "
            f"{DEFAULT_NAME}, or {DEFAULT_SERVE_NAME} for the move server."
        ),
    ] = None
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
        Path | None, _path_option("File with NAME=VALUE lines for the service.")
    ] = None


DEFAULT_OPTIONS = ServiceOptions()

app = App(name="service", help="Run the node or the move server under systemd or launchd.")

ServeCommand = Annotated[
    str,
    Parameter(help="After --, a serve command with its options, to run instead of a node."),
]

InstalledScope = Annotated[
    Scope | None, Parameter(help="Scope of the service. Default: wherever it is installed.")
]


@app.command
def install(
    *command: ServeCommand,
    options: ServiceOptions = DEFAULT_OPTIONS,
    start: Annotated[bool, Parameter(help="Start the service if it is stopped.")] = True,
    as_json: AsJson = False,
) -> None:
    """Install, enable and start the service. Never restarts a running service."""
    with _explain_file_errors():
        spec = build_spec(options, command)
        manager = service.build_manager(require_manager(), spec.scope)
        require_permission(manager)
        check_startable(spec, warn)
        if start and not command:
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
        program = "move server" if command else "node"
        warn(f"the {program} still runs with the previous definition. To apply it, run {restart}")
    if start and was_running and not result.service.running:
        warn(
            "the service was not started, because the node is already running outside it. Stop "
            "the node with `ringrift stop`, then run this command again."
        )


@app.command(name="print")
def print_definition(
    *command: ServeCommand,
    options: ServiceOptions = DEFAULT_OPTIONS,
    manager: Annotated[
        ManagerName | None,
        Parameter(help="Format to print. Default: launchd on macOS, otherwise systemd."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Print the unit file or property list that `install` would write."""
    with _explain_file_errors():
        spec = build_spec(options, command)
        driver = service.build_manager(manager or service.detect_manager() or "systemd", spec.scope)
        definition = driver.render(spec)
    # The definition may be meant for another machine, so the file need not be readable here.
    if spec.env_file is not None and os.access(spec.env_file, os.R_OK):
        check_variables(spec.env_file, warn)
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
    with _explain_file_errors():
        manager = find_installed(name, scope)
        if manager is None:
            raise UserError(
                f"The service {name} is not installed. Run `ringrift service install`", exit_code=1
            )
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
    with _explain_file_errors():
        manager = find_installed(name, scope)
        if manager is not None:
            require_permission(manager)
            current = service.query_status(manager, name)
            data = current.data
            if current.running and data is not None and not is_task_directory(Path(data)):
                confirm_stop(Path(data), yes=yes)
            service.uninstall(manager, name)
    if as_json:
        print_json({"changed": manager is not None, "data": data})
    elif manager is None:
        print(f"The service {name} is not installed; nothing changed.")
    elif data is not None and is_task_directory(Path(data)):
        print(f"Removed the service {name}.")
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


@contextmanager
def _explain_file_errors() -> Generator[None]:
    try:
        yield
    except UnicodeEncodeError:
        raise UserError("A path or name is not valid UTF-8. Rename it") from None
    except OSError as error:
        raise UserError(
            f"Cannot use {error.filename or 'the service definition'}: {error.strerror}"
        ) from error


def _check_task(options: ServiceOptions, command: tuple[str, ...]) -> None:
    from ringrift.cli.service_serve import check_serve_command

    check_serve_command(command, has_env_file=options.env_file is not None)
    if options.profile or options.data or options.port_offset or options.join_file:
        raise UserError(
            "--profile, --data, --port-offset and --join-file define a node's service. To select "
            "the move server's node, pass --data or --url after `serve`"
        )


def build_spec(options: ServiceOptions, command: tuple[str, ...] = ()) -> ServiceSpec:
    """Apply the defaults and make all paths absolute."""
    from ringrift.settings.profile import absolute_profile

    if command:
        _check_task(options, command)
    default_name = DEFAULT_SERVE_NAME if command else DEFAULT_NAME
    name = validate_name(default_name if options.name is None else options.name)
    scope = options.scope or ("system" if os.geteuid() == 0 else "user")
    if scope == "user" and options.account is not None:
        raise UserError(
            "A user service always runs as its owner. Omit --account, or pass --scope system"
        )
    join_file = options.join_file
    if join_file is not None and (str(join_file) == "-" or join_file.name.startswith(PREFIX)):
        raise UserError(
            "--join-file expects the path of a file that the service can read when it starts"
        )
    account = options.account
    if account is None:
        is_sudo = scope == "system" and os.geteuid() == 0
        account = (is_sudo and os.environ.get("SUDO_USER")) or get_own_account()
    if not account:
        raise UserError("--account is empty: expected the name of an account")
    try:
        with use_home_of(account if scope == "system" and options.data is None else None):
            if command:
                data = get_task_directory(name)
            else:
                # The service runs as `account`, so this process need not own the directory.
                found = locate(options.profile, options.data, warn)
                data = resolve_data_directory(DEFAULT_PROFILE, found)
        executable = options.executable
        return ServiceSpec(
            name=name,
            scope=scope,
            command=(str(absolute_path(executable)),) if executable else service.find_own_command(),
            account=account,
            data=data,
            profile=None if options.profile is None else absolute_profile(options.profile),
            port_offset=options.port_offset,
            join_file=join_file and absolute_path(join_file),
            env_file=options.env_file and absolute_path(options.env_file),
            task=command,
        )
    except (OSError, RuntimeError) as error:
        raise UserError(f"Cannot resolve a relative path ({error}). Pass absolute paths") from error
