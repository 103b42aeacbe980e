"""Remove the node, its credentials and its releases from the host."""

from __future__ import annotations

import shutil
from pathlib import Path

from ringrift.deploy.agent import manual, ownership, processes
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError


def erase(layout: Layout, keep_data: bool) -> list[str]:
    """Stop the node and delete what ringrift created. This can be repeated.

    Returns:
        The paths that remain in the data directory and `install_dir`.
    """
    data = layout.data
    has_node = bool(ownership.list_owned(data, ownership.MARKERS))
    if has_node and not keep_data and Path.home().resolve().is_relative_to(data.resolve()):
        raise AgentError(f"{data} also holds the home directory; pass --keep-data")
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    service.uninstall()
    if sentinel is not None:
        processes.stop([sentinel])
    if has_node and not keep_data:
        ownership.delete_owned(data, ownership.DATA)
        # The markers go last, so that a repeated call still recognizes the directory.
        ownership.delete_owned(data, ownership.MARKERS)
    elif has_node:
        ownership.delete_owned(data, ownership.CREDENTIALS)
    if not keep_data:
        ownership.delete_owned(layout.snapshots, ownership.SNAPSHOTS)
    _delete_installation(layout)
    remaining = {*ownership.list_entries(data), *ownership.list_entries(layout.root)} - {data}
    return sorted(str(path) for path in remaining if path.name != "lost+found")


def _delete_installation(layout: Layout) -> None:
    if layout.shortcut.is_symlink() and layout.shortcut.readlink() == layout.executable:
        layout.shortcut.unlink()
    for file in layout.list_files() if ownership.is_deployed(layout) else ():
        for path in (file, file.with_name(f"{file.name}.partial")):
            if path.is_symlink() or path.is_file():
                path.unlink()
    if ownership.is_tools_environment(layout.tools):
        shutil.rmtree(layout.tools)
    shutil.rmtree(layout.canary, ignore_errors=True)
    for directory in (layout.rebuilt, layout.replaced, layout.releases):
        ownership.delete_owned(directory, ownership.RELEASES)
    if layout.lock.is_file() and layout.lock.stat().st_size == 0:
        layout.lock.unlink()
    layout.lock_holder.unlink(missing_ok=True)
    ownership.delete_if_empty(layout.root)
