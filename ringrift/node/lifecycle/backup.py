"""Save and load snapshot files: a sequence of state chunks, each with a 4-byte length prefix."""

from collections.abc import Iterable
from functools import partial
from pathlib import Path

import msgspec

from ringrift.base.bounded import GIB, MIB, open_bounded
from ringrift.base.writing import PRIVATE, atomic_write
from ringrift.cluster.state.formats import FormatError
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.data.backup.snapshots import Snapshot, decode_snapshot
from ringrift.node.lifecycle.recovery import RecoveryError
from ringrift.wire.raft import Voters

MAX_FILE_BYTES = 4 * GIB


class MemberSummary(msgspec.Struct, frozen=True):
    """A member's ID and role. The role of a revoked member is "revoked"."""

    id: str
    role: str


class SnapshotSummary(msgspec.Struct, frozen=True):
    """A snapshot's metadata. `incarnation` is the cluster ID; `rows` has each table's row count."""

    incarnation: str
    index: int
    term: int
    voters: Voters
    members: list[MemberSummary]
    rows: dict[str, int]
    digest: str


def summarize_snapshot(saved: Snapshot) -> SnapshotSummary:
    """Summarize a snapshot, sorting its members by ID."""
    state = saved.state
    return SnapshotSummary(
        saved.incarnation,
        state.index,
        state.term,
        state.voters,
        [
            MemberSummary(row.id, row.role if row.revoked is None else "revoked")
            for _, row in sorted(state.members.rows.items())
        ],
        {name: len(table) for name, table in state.tables().items()},
        state.digest(),
    )


def load(path: Path) -> Snapshot:
    """Read and verify a snapshot file.

    Raises `RecoveryError` if it is unreadable or invalid.
    """
    try:
        with open_bounded(path, MAX_FILE_BYTES) as file:
            return decode_snapshot(iter(partial(file.read, MIB), b""))
    except OSError as error:
        raise RecoveryError(f"{path} cannot be used ({error.strerror})") from error
    except FormatError as error:
        raise RecoveryError(f"{path} cannot be read: {error}") from error
    except SnapshotError as error:
        raise RecoveryError(f"{path} is not a valid snapshot: {error}") from error


def save(pieces: Iterable[bytes], path: Path) -> Snapshot:
    """Write a snapshot from a byte stream to a file with mode 0600.

    The file appears at `path` only after verification. Raises `RecoveryError` if the snapshot is
    invalid or empty, or if the file already exists.
    """
    try:
        with atomic_write(path, mode=PRIVATE, exclusive=True) as file:
            file.writelines(pieces)
            file.flush()
            saved = load(Path(file.name))
            if saved.state.index == 0:
                raise RecoveryError(
                    "The node has not received the cluster state yet. Try again later."
                )
    except FileExistsError:
        raise RecoveryError(f"{path} already exists. Choose another file name.") from None
    return saved
