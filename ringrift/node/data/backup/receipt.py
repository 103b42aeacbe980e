"""A node's durable record of its last backup, used to detect losses across restarts."""

import shlex
from collections.abc import Callable, Collection
from pathlib import Path

import msgspec

from ringrift.base.disk import RealDisk, write_atomically
from ringrift.node.data.backup.snapshots import SnapshotId
from ringrift.node.data.backup.store import BackupError
from ringrift.wire.decoding import json_decoder

RECEIPT_FILE = "backup.json"
MAX_SAMPLE = 256


class DestinationLostError(BackupError):
    """The destination no longer holds the backup that this node wrote."""


class Receipt(msgspec.Struct, frozen=True, kw_only=True):
    """The result of the last backup to `location`.

    Attributes:
        snapshot: The last snapshot, or None before the first backup.
        complete: The last snapshot whose files were all stored.
        complete_at: The Unix time of that backup.
        sample: Hashes of up to `MAX_SAMPLE` stored files.
        corrupt: Hashes of stored files that failed verification and are not yet repaired.
        cursor: The object name after which verification continues.
    """

    location: str
    snapshot: SnapshotId | None = None
    complete: SnapshotId | None = None
    complete_at: float | None = None
    sample: frozenset[str] = frozenset()
    corrupt: frozenset[str] = frozenset()
    cursor: str = ""


def read_receipt(data: Path, location: str, cluster: str) -> Receipt:
    """Read the receipt for `location` from a data directory; it is empty for a new location."""
    try:
        receipt = json_decoder(Receipt).decode((data / RECEIPT_FILE).read_bytes())
    except FileNotFoundError:
        return Receipt(location=location)
    except msgspec.DecodeError, UnicodeDecodeError:
        # A corrupt receipt still shows that a backup was made.
        return Receipt(location=location, snapshot=SnapshotId(cluster, 0))
    return receipt if receipt.location == location else Receipt(location=location)


def read_last_location(data: Path) -> str | None:
    """Return the location of a data directory's last backup, if known."""
    try:
        return json_decoder(Receipt).decode((data / RECEIPT_FILE).read_bytes()).location
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return None


def write_receipt(data: Path, receipt: Receipt) -> None:
    """Replace the receipt atomically."""
    write_atomically(RealDisk(data), RECEIPT_FILE, [msgspec.json.encode(receipt)])


def check_destination(
    data: Path,
    receipt: Receipt,
    snapshots: Collection[SnapshotId],
    find_files: Callable[[Collection[str]], Collection[str]],
) -> None:
    """Raise `DestinationLostError` if the destination was unmounted, emptied or swapped.

    A partial loss does not raise: the remaining objects show that the correct disk is mounted, so
    the backup can be repaired safely.
    """
    last = receipt.snapshot
    if last is None or any(key.cluster == last.cluster for key in snapshots):
        return
    if not snapshots and find_files(receipt.sample):
        return
    raise DestinationLostError(
        f"{receipt.location} no longer contains this cluster's backup. Mount the original disk, "
        "or start a new backup there with "
        f"`ringrift backup now --accept-destination --data {shlex.quote(str(data))}`"
    )
