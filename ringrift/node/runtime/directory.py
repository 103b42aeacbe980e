"""Manage the data directory: its layout, the node's identity and the lock.

The operating system releases the lock (flock) however the process exits. The boot counter is synced
before the node sends any message, so two boots never share a number.
"""

import os
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated

import msgspec

from ringrift.base.bounded import MIB, UnsuitableFileError, read_bounded
from ringrift.base.errors import UserError
from ringrift.base.paths import absolute_path, find_data_directory
from ringrift.base.versions import explain_unreadable
from ringrift.base.writing import create_directory
from ringrift.node.runtime.disk import RealDisk, write_atomically
from ringrift.node.runtime.lock import DirectoryLock, LockError
from ringrift.node.runtime.profile import absolute_profile, is_path
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Timing

MAX_FILE_BYTES = MIB
FORMAT_HOLD_FILE = "format-hold"
MAX_SOCKET_PATH = 107
"""The maximum length of an AF_UNIX path on Linux in bytes, excluding the final NUL (unix(7))."""


class PathError(UserError, ValueError):
    """The data directory cannot be used. The message includes the fix."""


class MountError(PathError):
    """The data directory's disk is unavailable, as it may be for a while after a boot."""

    exit_code = 1


class NodePaths:
    """The paths in a node's data directory."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.lock = data / "lock"  # locked with flock while the node runs
        self.identity = data / "identity.json"  # node ID, cluster ID and boot counter
        self.profile = data / "profile"  # the name or path of the most recently used profile
        self.intent = data / "intent"  # names a join or restore that has not finished
        self.origin = data / "origin"  # the same marker, after the operation succeeded
        self.log = data / "log"  # the Raft log and snapshots
        self.reserve = data / "reserve"  # space for the Raft log on a full disk
        self.tls = data / "tls"  # key and certificates; absent on a standalone node
        self.pending_tls = data / "tls.pending"  # credentials of a node that `init` is converting
        self.token_hash = data / "token.sha256"  # identifies the token that this member joined with
        self.seeds = data / "seeds.json"  # voter addresses to use until the state is available
        self.format_hold = data / FORMAT_HOLD_FILE  # keeps the state format while it exists
        self.blobs = data / "blobs"  # shards, datasets and weights by content hash
        self.history = data / "history.sqlite"  # events and games; rebuilt from the log
        self.model_list = data / "models.json"  # a non-voter's models, for use while it is stopped
        self.work = data / "work"  # one directory for each claimed work item
        self.cache = data / "cache"  # compiled kernels, if the home directory is not writable
        self.socket = data / "node.sock"  # the local operator API
        self.logs = data / "node.jsonl"  # the rotating log file
        self.job_logs = data / "job-logs"  # the output of recent jobs


def resolve_data_directory(profile: str, given: Path | None) -> Path:
    """Return `given`, or the profile's default directory.

    Raises `PathError` if the path cannot be resolved or is too long for a Unix socket.
    """
    data = resolve_directory(profile, given)
    length = len(bytes(NodePaths(data).socket))
    if length > MAX_SOCKET_PATH:
        raise PathError(
            f"the data directory {data} is too long for a Unix socket path "
            f"({length} bytes, at most {MAX_SOCKET_PATH}); choose a shorter one with --data"
        )
    return data


def resolve_directory(profile: str, given: Path | None) -> Path:
    """Return the absolute path of the data directory without checking that it is usable.

    Raises `PathError` if the home or working directory is needed but cannot be determined.
    """
    stem = Path(profile).stem if is_path(profile) else profile
    try:
        data = given or find_data_directory(stem)
        return absolute_path(data)
    except FileNotFoundError as error:
        raise PathError(
            "The working directory was deleted. Change directory, or pass an absolute --data."
        ) from error
    except (RuntimeError, UnsuitableFileError) as error:
        location = f"in {given}" if given else "of this user"
        raise PathError(
            f"cannot determine the home directory {location}; specify a data directory with --data"
        ) from error


class Identity(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of identity.json.

    Attributes:
        node_id: The node's permanent ID.
        incarnation: The cluster ID.
        boot: The number of times the node has started.
        votes: Whether to start as a voter, according to the last known cluster state.
        timing: The timing preset to start with, from the same state.
    """

    node_id: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    incarnation: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
    boot: Annotated[int, msgspec.Meta(ge=0)]
    votes: bool = True
    timing: Timing = "local"


@contextmanager
def lock_data_directory(paths: NodePaths) -> Generator[DirectoryLock]:
    """Lock the data directory for the duration of the context, creating it if necessary.

    Raises `PathError` if another process holds the lock or the directory cannot be used.
    """
    make_directory(paths)
    try:
        lock = DirectoryLock(paths.lock)
    except LockError as error:
        raise PathError(str(error)) from error
    except OSError as error:
        raise _build_unusable_directory_error(paths, error) from error
    with closing(lock):
        yield lock


def make_directory(paths: NodePaths) -> None:
    """Create the data directory with mode 0700 if it is missing. Raises `PathError`."""
    try:
        create_directory(paths.data, 0o700)
    except OSError as error:
        raise _build_unusable_directory_error(paths, error) from error


def start_next_boot(paths: NodePaths, name: str, hex_digits: Callable[[int], str]) -> Identity:
    """Durably increment the boot counter and return the identity, creating it if necessary.

    `hex_digits(n)` returns n random hex digits. Raises `PathError` if identity.json is damaged.
    """
    previous = read_identity(paths)
    if previous is None:
        previous = Identity(f"{name}-{hex_digits(6)}", hex_digits(32), 0)
    current = msgspec.structs.replace(previous, boot=previous.boot + 1)
    write_identity(paths, current)
    return current


def write_identity(paths: NodePaths, identity: Identity) -> None:
    """Replace identity.json atomically and durably."""
    write_atomically(RealDisk(paths.data), paths.identity.name, [msgspec.json.encode(identity)])


LEGACY_DEFAULT_PROFILE = "laptop"
"""The default profile of releases that did not record the profile in the data directory."""


def save_profile_name(paths: NodePaths, profile: str) -> None:
    """Durably record the profile that the node was started with."""
    reference = absolute_profile(profile)
    write_atomically(RealDisk(paths.data), paths.profile.name, [os.fsencode(reference)])


def read_profile_name(paths: NodePaths) -> str | None:
    """Return the last profile used with this directory, or None if no node has run in it."""
    with suppress(OSError):
        return os.fsdecode(read_bounded(paths.profile, MAX_FILE_BYTES)).strip()
    try:
        identity = read_identity(paths)
    except PathError:  # the directory was used before; startup reports the damage
        return LEGACY_DEFAULT_PROFILE
    except OSError:
        return None
    return LEGACY_DEFAULT_PROFILE if identity is not None and identity.boot > 0 else None


def _build_unusable_directory_error(paths: NodePaths, error: OSError) -> PathError:
    return PathError(
        f"the data directory {paths.data} cannot be used ({error.strerror}); "
        "choose another one with --data"
    )


def read_identity(paths: NodePaths) -> Identity | None:
    """Return the identity, or None if it is missing. Raises `PathError` if it is damaged."""
    path = paths.identity
    try:
        return json_decoder(Identity).decode(read_bounded(path, MAX_FILE_BYTES))
    except FileNotFoundError:
        return None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        message = (
            f"{path} is damaged ({error}); restore it from a backup, or move the whole directory "
            "aside to start as a new node"
        )
        raise PathError(explain_unreadable(path, error, message)) from error
