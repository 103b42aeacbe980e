"""Parse a backup location and open its repository."""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote

import psutil

from ringrift.base.paths import expand_home
from ringrift.node.data.backup.folder import FolderStore
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.store import BackupUsageError
from ringrift.settings.schema import BackupSettings
from ringrift.wire.proxy import Proxy

S3 = "s3://"
NETWORK_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "smbfs", "lustre", "ceph", "gpfs", "beegfs")
_BUCKET = re.compile(r"[\w.-]+(/.*)?", re.ASCII)
_INSIDE_BACKUP = re.compile(
    r"(?P<root>.*[^/])/(snapshots(/(?P<snapshot>[^/]+\.snap))?|manifests|files(/[0-9a-f]{2})?)"
)


def normalize(location: str) -> str:
    """Return an `s3://` URL or a path, with `~` expanded and without a trailing slash."""
    scheme, separator, rest = location.partition("://")
    if separator and scheme.lower() == "s3" and _BUCKET.fullmatch(rest):
        return S3 + "/".join(part for part in rest.split("/") if part)
    if separator and scheme.lower() == "file" and rest.startswith(("/", "localhost/")):
        return str(Path(unquote(rest.removeprefix("localhost"))))
    if separator or not location:
        raise BackupUsageError(
            f"Invalid backup location {location!r}: expected a directory or s3://BUCKET/PREFIX"
        )
    try:
        return str(Path(expand_home(location)))
    except OSError as error:
        raise BackupUsageError(f"Unknown home directory in {location!r}") from error


def is_offsite(location: str) -> bool:
    """Return whether a destination outlives this machine's disks. Performs blocking I/O."""
    location = normalize(location)
    if location.startswith(S3):
        return True
    path = Path(os.path.realpath(location))
    mounts = [it for it in psutil.disk_partitions(all=True) if path.is_relative_to(it.mountpoint)]
    mounts.sort(key=lambda mount: len(mount.mountpoint))
    return bool(mounts) and mounts[-1].fstype in NETWORK_FILE_SYSTEMS


def open_destination(
    settings: BackupSettings, environment: Mapping[str, str], proxy: Proxy | None = None
) -> Repository:
    """Open the repository at `backup.to`, which must be an absolute path or an S3 URL."""
    location = normalize(settings.to)
    if location.startswith(S3):
        # Imported on demand, because most nodes never use S3.
        from ringrift.node.data.backup.s3 import BucketStore

        return Repository(
            BucketStore(location, environment, proxy, machine_role=settings.machine_role)
        )
    if not Path(location).is_absolute():
        raise BackupUsageError(f"Invalid backup.to {settings.to!r}: expected an absolute path")
    return Repository(FolderStore(Path(location)))


def find_backup(
    location: str,
    environment: Mapping[str, str],
    *,
    machine_role: bool = False,
    proxy: Proxy | None = None,
) -> tuple[Repository, str | None]:
    """Open the existing backup that contains a location given on the command line.

    Returns:
        The repository, and the snapshot's file name if `location` points to a snapshot.

    Raises:
        BackupUsageError: There is no backup at the location.
        BackupError: The location cannot be read.
    """

    def open_at(root: str) -> Repository:
        return open_destination(
            BackupSettings(to=root, machine_role=machine_role), environment, proxy
        )

    location = normalize(location)
    if not location.startswith(S3):
        location = os.path.realpath(location)
    inside = _INSIDE_BACKUP.fullmatch(location)
    if inside and inside["snapshot"]:
        return open_at(inside["root"]), inside["snapshot"]
    if not location.startswith(S3) and Path(location).is_file():
        raise BackupUsageError(
            f"{location} is a file, not a backup directory. Extract an archive first, or use "
            "`ringrift operator snapshot restore` for a saved snapshot."
        )
    # The backup directory itself may be named "snapshots" or "files", so try it first.
    for root in [location, inside["root"]] if inside else [location]:
        repository = open_at(root)
        if repository.snapshots():
            return repository, None
    raise BackupUsageError(f"No snapshots found in {location}. {_suggest_fix(location)}")


def _suggest_fix(location: str) -> str:
    if location.startswith(S3):
        return "Use the same bucket and prefix as in backup.to."
    nested = {str(path.parents[1]) for path in Path(location).glob("*/snapshots/*.snap")}
    if nested:
        return f"Did you mean {' or '.join(sorted(nested))}?"
    return "Check the path and that its disk is mounted."
