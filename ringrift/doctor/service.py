"""Check that a cluster member would start again after a reboot."""

import os
import re
import shlex
from contextlib import suppress
from pathlib import Path

import psutil

from ringrift.deploy import service
from ringrift.deploy.service_spec import ManagerError, ManagerName, Scope, ServiceStatus
from ringrift.doctor.check import Finding, not_applicable, ok, unknown, warning
from ringrift.doctor.context import NO_CLUSTER, Context

SCOPES: tuple[Scope, ...] = ("system", "user")
CONTAINER_FILES = ("/.dockerenv", "/run/.containerenv")
CONTAINER_VARIABLES = ("container", "KUBERNETES_SERVICE_HOST")


def check_reboot(context: Context) -> Finding:
    """Check that an enabled service runs the node of a permanent cluster member."""
    context.require_cluster()
    if context.holds_user_credentials:
        return not_applicable(NO_CLUSTER)
    status = context.status
    if (status is not None and status.ephemeral) or context.require_settings().node.ephemeral:
        return not_applicable("the node is ephemeral")
    # A container that boots systemd, as with LXC, is treated like any other machine.
    manager = service.detect_manager()
    if manager is None:
        if _is_container():
            return not_applicable("the node runs in a container")
        return unknown("this machine runs neither systemd nor launchd")
    try:
        services = _find_installed(manager, context.data)
        if not services and status is not None:
            services = _find_custom_unit(status.pid)
    except ManagerError as error:
        return unknown(str(error))
    for each in services:
        if each.obstacle is None:
            return ok(f"the {each.scope} service {each.name} starts at boot")
    value = "the node would not start after a reboot"
    if services and (obstacle := services[0].obstacle):
        return warning(value, cause=obstacle.cause, fix=obstacle.fix)
    return warning(value, cause="no service runs this node", fix=_format_install_command(context))


def _is_container() -> bool:
    has_marker = any(os.access(path, os.F_OK) for path in CONTAINER_FILES)
    return has_marker or any(name in os.environ for name in CONTAINER_VARIABLES)


def _find_installed(name: ManagerName, data: Path) -> list[ServiceStatus]:
    managers = [service.build_manager(name, scope) for scope in SCOPES]
    return [
        service.query_status(manager, found)
        for manager in managers
        for found in service.find_services(manager, data)
    ]


def _find_custom_unit(node_pid: int) -> list[ServiceStatus]:
    """Find a systemd unit that ringrift did not write, but whose main process is the sentinel."""
    with suppress(OSError, psutil.Error):
        groups = Path(f"/proc/{node_pid}/cgroup").read_text()
        if match := re.search(r"/([^/\n]+)\.service$", groups, re.MULTILINE):
            manager = service.build_manager("systemd", "user" if "/user@" in groups else "system")
            unit = service.query_status(manager, match[1])
            # A node that was started from a shell may be in the unit of sshd or a terminal.
            if unit.pid == psutil.Process(node_pid).ppid():
                return [unit]
    return []


def _format_install_command(context: Context) -> str:
    command = ["sudo", *service.find_own_command(), "service", "install"]
    command += ["--data", str(context.data)]
    if context.port_offset:
        command += ["--port-offset", str(context.port_offset)]
    return shlex.join(command)
