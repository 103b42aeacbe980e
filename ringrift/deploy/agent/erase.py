"""Remove the node, its credentials and its releases from the host."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from ringrift.deploy.agent import manual, processes
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError

MARKERS = ("identity.json", "intent")
"""The files that identify a data directory, even if its join was interrupted."""
CREDENTIALS = ("tls", "tls.pending", "token.sha256")
"""The entries of the data directory that identify the member to its cluster."""


def erase(layout: Layout, keep_data: bool) -> None:
    """Stop the node and delete what a deployment created. This can be repeated."""
    data = layout.data
    has_node = any((data / name).exists() for name in MARKERS)
    if has_node and not keep_data and Path.home().resolve().is_relative_to(data.resolve()):
        raise AgentError(f"{data} also holds the home directory; pass --keep-data")
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    service.uninstall()
    if sentinel is not None:
        processes.stop([sentinel])
    if has_node and not keep_data:
        # The markers go last, so that a repeated call still recognizes the directory.
        for path in sorted(data.iterdir(), key=lambda path: path.name in MARKERS):
            if path.name != "lost+found":
                _delete(path)
        _delete_if_empty(data)
    for name in CREDENTIALS if has_node else ():
        _delete(data / name)
    if layout.shortcut.is_symlink() and layout.shortcut.readlink() == layout.executable:
        layout.shortcut.unlink()
    # `install_dir` may be shared with other files.
    for path in layout.list_installed_paths():
        if not (keep_data and path == layout.snapshots):
            _delete(path)
            _delete(path.with_name(f"{path.name}.partial"))
    _delete_if_empty(layout.root)


def _delete(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _delete_if_empty(directory: Path) -> None:
    with suppress(OSError):  # It has other files, or is a mount point.
        directory.rmdir()
