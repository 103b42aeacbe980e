"""Install `ringrift fleet watch` as a service of this machine, one for each inventory."""

import hashlib
import os
from collections.abc import Sequence
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.deploy import service
from ringrift.deploy.env_file import check_env_file
from ringrift.deploy.service_spec import ServiceSpec, get_own_account
from ringrift.ops.service import (
    find_installed,
    get_task_directory,
    require_manager,
    require_permission,
)


def install_watch(
    inventory: Path, arguments: Sequence[str], env_file: Path | None
) -> tuple[service.InstallResult, str]:
    """Install and start the service as this user, whose SSH configuration it needs.

    Args:
        inventory: The inventory, which identifies the service.
        arguments: The arguments of `ringrift fleet watch`, with absolute paths.
        env_file: A file with the service's variables, such as provider keys.

    Returns:
        The result, and the command that restarts the service.
    """
    scope = "system" if os.geteuid() == 0 else "user"
    manager = service.build_manager(require_manager(), scope)
    if env_file is not None:
        check_env_file(env_file)
    name = _get_name(inventory)
    spec = ServiceSpec(
        name=name,
        scope=scope,
        command=service.find_own_command(),
        account=get_own_account(),
        data=get_task_directory(name),
        env_file=env_file,
        task=("fleet", "watch", *arguments),
    )
    try:
        return service.install(manager, spec, start=True), manager.format_restart_command(name)
    except OSError as error:
        raise UserError(f"Cannot write {error.filename}: {error.strerror}") from None


def uninstall_watch(inventory: Path) -> str | None:
    """Stop and remove an inventory's service. Return its name, or None if there was none."""
    name = _get_name(inventory)
    if service.detect_manager() is None or (manager := find_installed(name, None)) is None:
        return None
    require_permission(manager)
    try:
        service.uninstall(manager, name)
    except OSError as error:
        raise UserError(f"Cannot delete {error.filename}: {error.strerror}") from None
    return name


def _get_name(inventory: Path) -> str:
    return f"ringrift-watch-{hashlib.sha256(bytes(inventory.resolve())).hexdigest()[:6]}"
