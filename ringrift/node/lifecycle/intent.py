"""Record that a setup command was started, so that its failure cannot lead to a new cluster.

Call `record` before validating any input and `complete` after writing the identity. The marker
prevents cluster creation, and lets the repeated command find its directory. An existing node starts
regardless.
"""

import os
import shlex
from pathlib import Path
from typing import Literal, get_args

from ringrift.base.writing import fsync_path
from ringrift.settings.directory import NodePaths, PathError, make_directory

Operation = Literal["init", "join", "leave", "restore"]


def record(paths: NodePaths, operation: Operation) -> None:
    """Durably record that an operation has started, creating the directory if needed.

    Raises `PathError` if the marker file cannot be written.
    """
    make_directory(paths)
    try:
        # Written in place: on a full disk, an empty marker still prevents cluster creation.
        if not paths.intent.exists() or pending(paths) != operation:
            paths.intent.write_text(f"{operation}\n")
        fsync_path(paths.intent)
        fsync_path(paths.data)
    except OSError as error:
        raise PathError(
            f"Cannot write to the data directory {paths.data}: {error.strerror}. "
            "Fix that, or choose another directory with --data."
        ) from error


def complete(paths: NodePaths) -> None:
    """Mark the join or restore as successful, so that every profile finds this directory."""
    if paths.intent.exists():
        paths.intent.replace(paths.origin)
        fsync_path(paths.data)


def clear(paths: NodePaths) -> None:
    """Delete the marker file of an unfinished operation."""
    paths.intent.unlink(missing_ok=True)


def pending(paths: NodePaths) -> str | None:
    """Return the name of the unfinished operation, or None if there is none."""
    if not _find_marker_files(paths):
        return None
    try:
        with paths.intent.open("rb") as file:
            operation = file.read(16).decode(errors="replace").strip()
    except FileNotFoundError:
        return "join"
    except OSError:
        operation = ""
    return operation if operation in get_args(Operation) else "join or restore"


def require_none_pending(paths: NodePaths) -> None:
    """Raise `PathError`, with the fix, if an operation is unfinished in this directory."""
    if operation := pending(paths):
        remove = shlex.join(["rm", *map(str, _find_marker_files(paths))])
        raise PathError(
            f"Not creating a new cluster: the {operation} in {paths.data} did not finish. Run the "
            f"{operation} again, or abandon it with `{remove}`"
        )


def _find_marker_files(paths: NodePaths) -> list[Path]:
    candidates = [paths.intent]
    if not any(map(os.path.exists, (paths.identity, paths.tls / "node.pem"))):
        # An uncertified key is the only trace of a failed join by an earlier release.
        candidates.append(paths.tls / "node.key")
    return list(filter(os.path.exists, candidates))
