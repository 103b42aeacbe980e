"""Prepare the data directory for a restore, a join or a leave. Nothing here deletes data."""

import os
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.disk import RealDisk, write_atomically
from ringrift.base.writing import create_directory, fsync_path
from ringrift.builtin.history import count_builtin_games
from ringrift.node.data.backup.receipt import RECEIPT_FILE
from ringrift.node.data.backup.snapshots import SnapshotId
from ringrift.node.lifecycle.recovery import RecoveryError
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.contents import holds_standalone_node
from ringrift.settings.location.paths import REPLACED_PREFIX
from ringrift.wire.decoding import json_decoder

JOURNAL_FILE = "restore.json"
_SHARDS = "[0-9a-f][0-9a-f]"
_ARCHIVE = re.compile(rf"{REPLACED_PREFIX}[0-9]+")
_STAGED_LOG = re.compile(r"log\.(draft|[0-9a-f]{32})")
_HARMLESS = re.compile(
    rf"\..*|lost\+found|{REPLACED_PREFIX}\d+|(node|sentinel|up|stranded)\..*"
    r"|incomplete-log-\d+|.*\.(tmp|pem|toml|snap|log|out)"
)


class TargetInUseError(RecoveryError):
    """The data directory holds a node that the restore would have to replace."""


class Journal(msgspec.Struct, frozen=True):
    """A record that makes a restore idempotent. It is written just before the restore commits.

    The restore of `source` committed if the directory's identity has the ID `cluster`.
    """

    source: SnapshotId
    cluster: str
    boot: int
    rejoin: str | None


def read_journal(paths: NodePaths) -> Journal | None:
    """Return the journal of the last restore, if there is a readable one."""
    try:
        return json_decoder(Journal).decode(read_bounded(paths.data / JOURNAL_FILE, MIB))
    except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
        return None


def write_journal(paths: NodePaths, journal: Journal) -> None:
    """Replace the journal atomically."""
    write_atomically(RealDisk(paths.data), JOURNAL_FILE, [msgspec.json.encode(journal)])


def check_restore_target(paths: NodePaths, inputs: Sequence[Path]) -> None:
    """Raise `RecoveryError` unless a directory without an identity is safe to restore into.

    It may hold the remains of a failed start, join or restore, and the restore's own `inputs`.
    """
    if os.path.lexists(paths.log) and (not paths.log.is_dir() or any(paths.log.iterdir())):
        raise TargetInUseError(f"{paths.data} contains a Raft log, but no identity.json.")
    known = {*vars(paths).values(), *_list_node_files(paths), paths.data / JOURNAL_FILE}
    for entry in sorted(set(paths.data.iterdir()) - known):
        is_input = any(path.resolve().is_relative_to(entry.resolve()) for path in inputs)
        if not (is_input or _HARMLESS.fullmatch(entry.name)):
            raise RecoveryError(
                f"{paths.data} contains unrelated files, such as {entry.name!r}. "
                "Choose an empty directory with --data."
            )


def archive_node_files(
    paths: NodePaths, keep_blobs: set[str] | None, *, keep_key: bool = False
) -> Path | None:
    """Move a previous node's files to an archive subdirectory.

    Args:
        paths: The data directory.
        keep_blobs: Blobs that the restored node needs, or None to keep all blobs. Other blobs are
            archived under `blobs/`, which may be on another disk. Retention ignores the archive.
        keep_key: Leave `tls/`, which holds only the key for a join.

    Returns:
        The archive directory, or None if there were no files to move.
    """
    files = [path for path in _list_node_files(paths) if os.path.lexists(path)]
    files = [path for path in files if not (keep_key and path == paths.tls)]
    if not files:
        return None
    folder = _choose_archive_directory(paths, files)
    *first, last = files
    for path in first:
        path.rename(folder / path.name)
        fsync_path(paths.data)
    if keep_blobs is not None:
        _move_blobs(paths, folder, keep_blobs)
    last.rename(folder / last.name)  # moved last, so that an interrupted run is repeated
    fsync_path(folder)
    fsync_path(paths.data)
    return folder


def unarchive_node_files(paths: NodePaths, folder: Path) -> None:
    """Undo `archive_node_files`. The empty directory stays, because archives are numbered."""
    stored = paths.blobs / folder.name
    for shard in sorted(stored.glob(_SHARDS)):
        create_directory(paths.blobs / shard.name)
        for blob in list(shard.iterdir()):
            blob.replace(paths.blobs / shard.name / blob.name)
        fsync_path(paths.blobs / shard.name)
        shard.rmdir()
    with suppress(OSError):  # It may hold a user's files.
        stored.rmdir()
    identity = NodePaths(folder).identity
    for path in set(folder.iterdir()) - {identity}:
        path.rename(paths.data / path.name)
    fsync_path(paths.data)
    identity.rename(paths.identity)  # moved last, so that an interrupted run is repeated
    fsync_path(paths.data)


def create_archive(paths: NodePaths) -> Path:
    """Return an empty archive directory, which an interrupted run may have created."""
    used = list_archives(paths)
    if used and not any(used[-1].iterdir()):
        return used[-1]
    # The games and models of an archive may outlast its directory.
    numbers = map(_get_archive_number, [*used, *_list_archives_in(paths.blobs)])
    folder = paths.data / f"{REPLACED_PREFIX}{max(numbers, default=0) + 1}"
    create_directory(folder, 0o700)
    return folder


def is_archive_interrupted(paths: NodePaths) -> bool:
    """Return whether `archive_node_files` has moved the identity, but not yet the Raft log."""
    archives = map(NodePaths, paths.data.glob(f"{REPLACED_PREFIX}*"))
    is_partial = any(each.identity.exists() and not each.log.exists() for each in archives)
    return is_partial and paths.log.exists() and not paths.identity.exists()


def list_archives(paths: NodePaths) -> list[Path]:
    """Return the archive directories, oldest first. The user may have deleted some."""
    return _list_archives_in(paths.data)


def _list_archives_in(directory: Path) -> list[Path]:
    found = [it for it in directory.glob(f"{REPLACED_PREFIX}*") if _ARCHIVE.fullmatch(it.name)]
    return sorted(filter(Path.is_dir, found), key=_get_archive_number)


def _get_archive_number(folder: Path) -> int:
    return int(folder.name.removeprefix(REPLACED_PREFIX))


def find_standalone_archive(paths: NodePaths) -> Path | None:
    """Return the newest archive of a standalone node, if any."""
    newest_first = reversed(list_archives(paths))
    return next((each for each in newest_first if holds_standalone_node(NodePaths(each))), None)


def format_import_command(paths: NodePaths, archive: Path | None) -> str | None:
    """Return the command that imports an archive's games and models, or None if it has none.

    Built-in models do not count, because every node has them.
    """
    if archive is None:
        return None
    files = paths.blobs / archive.name
    if all(count_builtin_games(blob.name) for blob in files.glob(f"{_SHARDS}/*")):
        return None
    return shlex.join(["ringrift", "import", str(files), "--data", str(paths.data)])


def _choose_archive_directory(paths: NodePaths, files: Sequence[Path]) -> Path:
    """Return the directory of an interrupted move, or else a new one."""
    used = list_archives(paths)
    if used and paths.identity not in files:
        taken = {entry.name for entry in used[-1].iterdir()}
        if paths.log.name not in taken and taken.isdisjoint(path.name for path in files):
            return used[-1]
    return create_archive(paths)


def _move_blobs(paths: NodePaths, folder: Path, keep: set[str]) -> None:
    for blob in list(paths.blobs.glob(f"{_SHARDS}/*")):
        if blob.name not in keep:
            target = paths.blobs / folder.name / blob.parent.name
            create_directory(target)
            blob.rename(target / blob.name)


def _list_node_files(paths: NodePaths) -> list[Path]:
    # The identity moves first, so that no node can start from the remaining files.
    return [
        paths.identity,
        paths.tls,
        paths.seeds,
        paths.join_addresses,
        paths.remote,
        paths.model_list,
        paths.pending_tls,
        paths.token_hash,
        *([paths.work] if any(paths.work.glob("*")) else []),  # keep an empty mount point
        paths.data / RECEIPT_FILE,
        *paths.data.glob(f"{paths.history.name}*"),
        *(path for path in paths.data.iterdir() if _STAGED_LOG.fullmatch(path.name)),
        paths.log,
    ]
