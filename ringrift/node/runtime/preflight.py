"""Check the types and permissions of the entries in a data directory. Every function blocks."""

import os
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Literal, NamedTuple

from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.node.runtime.startup_errors import is_temporary
from ringrift.settings.directory import MountError, NodePaths, PathError
from ringrift.wire.problems.kinds import DIRECTORY_UNUSABLE, FILE_UNUSABLE

SENTINEL_LOG = "sentinel.jsonl"
READ_WRITE = os.R_OK | os.W_OK

Kind = Literal["directory", "regular file", "log file", "socket"]


class _Diagnosis(NamedTuple):
    cause: str
    fix: str
    is_temporary: bool = False


def require_usable(paths: NodePaths) -> None:
    """Raise `PathError`, with the cause and the fix, if a node cannot run in the directory."""
    if (fault := find_unusable(paths, nested=True)) is not None:
        raise (MountError if fault.is_temporary else PathError)(str(fault))


def find_unusable(paths: NodePaths, *, nested: bool) -> EnvironmentFault | None:
    """Return a fault for the first unusable path in the data directory, ignoring missing paths.

    Args:
        paths: The data directory.
        nested: Also check the contents of subdirectories, which takes a few hundred system calls.
    """
    for path, kind, access in _iter_expected_entries(paths, nested=nested):
        if (found := _diagnose(paths.data, path, kind, access)) is not None:
            stores_work = kind == "directory" and path != paths.tls
            return EnvironmentFault(
                DIRECTORY_UNUSABLE if stores_work else FILE_UNUSABLE,
                found.cause,
                found.fix,
                is_temporary=found.is_temporary,
            )
    return None


def describe_os_error(error: OSError) -> str:
    """Describe an error that prevented a start and that `require_usable` did not predict."""
    if error.filename is None:
        return f"cannot start: {error}. Run `ringrift doctor` to check this machine."
    return (
        f"{error.filename} cannot be used: {error.strerror}. Check its type, owner and "
        "permissions, or choose another directory with --data."
    )


def _iter_expected_entries(paths: NodePaths, *, nested: bool) -> Iterator[tuple[Path, Kind, int]]:
    for directory in (paths.data, paths.log, paths.blobs, paths.work):
        yield directory, "directory", READ_WRITE | os.X_OK
    yield paths.tls, "directory", os.R_OK | os.X_OK
    if nested:
        shards = _list_children(paths.blobs, "[0-9a-f][0-9a-f]")
        for directory in (paths.blobs / "incoming", paths.work / "kept", *shards):
            yield directory, "directory", READ_WRITE | os.X_OK
        for file in (paths.log / "vote", *_list_children(paths.log, "[0-9]*")):
            yield file, "regular file", READ_WRITE
    credentials = (*_list_children(paths.tls, "*.pem"), *_list_children(paths.tls, "*.key"))
    for file in (paths.identity, paths.seeds, *credentials):
        yield file, "regular file", os.R_OK
    for file in (paths.profile, paths.history):
        yield file, "regular file", os.F_OK
    yield paths.lock, "regular file", READ_WRITE
    for file in (paths.logs, paths.data / SENTINEL_LOG):
        yield file, "log file", os.W_OK
    yield paths.socket, "socket", os.F_OK


def _list_children(directory: Path, pattern: str) -> list[Path]:
    with suppress(OSError):  # The check of the directory itself reports the error.
        return sorted(directory.glob(pattern))
    return []


def _diagnose(data: Path, path: Path, kind: Kind, access: int) -> _Diagnosis | None:
    """Return the cause and the fix if an existing entry is unusable."""
    quoted = shlex.quote(str(path))
    try:
        status = path.stat()
        if not _has_kind(status.st_mode, kind):
            aside = shlex.quote(f"{path}.moved")
            return _Diagnosis(
                f"{path} is not a {kind}", f"Move it out of the way with `mv {quoted} {aside}`."
            )
        if os.access(path, access):
            return None
        if access & os.W_OK and os.statvfs(path).f_flag & os.ST_RDONLY:
            return _Diagnosis(
                f"{path} is on a read-only file system",
                "Remount the file system read-write.",
                is_temporary=True,
            )
        path.stat()  # The node may have deleted the file since the first call.
    except FileNotFoundError:
        if kind in ("directory", "regular file") and path.is_symlink():
            return _Diagnosis(
                f"{path} is a broken symbolic link",
                "Mount or restore its target.",
                is_temporary=True,
            )
        return None
    except OSError as error:
        return _Diagnosis(
            f"{path}: {error.strerror}",
            "Check the disk and the parent directories.",
            is_temporary(error),
        )
    cause = f"{path} is not {'writable' if os.access(path, access & ~os.W_OK) else 'readable'}"
    if status.st_uid != os.getuid():
        # The other account has probably written more files. A link's target needs its own chown.
        is_inside = path.resolve().is_relative_to(data.resolve())
        tree = shlex.quote(str(data)) if is_inside else quoted
        return _Diagnosis(cause, f"Change the owner with `sudo chown -RH {os.getuid()} {tree}`.")
    return _Diagnosis(cause, f"Restore its permissions with `chmod -R u+rwX {quoted}`.")


def _has_kind(mode: int, kind: Kind) -> bool:
    match kind:
        case "directory":
            return stat.S_ISDIR(mode)
        case "regular file":
            return stat.S_ISREG(mode)
        case "log file" | "socket":  # A log may link to a device, and a stale socket is replaced.
            return not stat.S_ISDIR(mode)
