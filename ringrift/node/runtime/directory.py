"""Keeps the data directory: its layout, who the node in it is, and one process at a time.

The lock is the operating system's (flock) and goes with the process, however it ends. The boot
counter is durable before anything is said in its name, so that two boots are never taken for one.
"""

import os
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated

import msgspec

from ringrift.bounded import MIB, read_bounded
from ringrift.node.runtime.disk import RealDisk, write_atomically
from ringrift.node.runtime.lock import DirectoryLock, LockError
from ringrift.node.runtime.profile import absolute_profile, is_path
from ringrift.processes import absolute_path
from ringrift.train.base.artifacts import create_directory
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Timing

MAX_FILE_BYTES = MIB
MAX_SOCKET_PATH = 107
"""Bytes of an AF_UNIX path on Linux, without the closing NUL (unix(7))."""


class PathError(ValueError):
    """A data directory that cannot be used: one sentence with the fix."""


class NodePaths:
    """Files of one node below its data directory."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.lock = data / "lock"  # held by flock while a node lives here
        self.identity = data / "identity.json"  # who this node is: id and boot counter
        self.profile = data / "profile"  # the name or path of the profile it was started with last
        self.intent = data / "intent"  # names a join or restore that has not finished
        self.origin = data / "origin"  # the same marker, after the operation succeeded
        self.log = data / "log"  # what was decided, durably
        self.tls = data / "tls"  # key and certificates; absent on a cluster of one
        self.pending_tls = data / "tls.pending"  # credentials of a node that `init` is converting
        self.token_hash = data / "token.sha256"  # identifies the token that this member joined with
        self.seeds = data / "seeds.json"  # where voters were at the join, until the state tells
        self.blobs = data / "blobs"  # shards, datasets and weights by content hash
        self.history = data / "history.sqlite"  # events and games; rebuilt from the log
        self.work = data / "work"  # one directory for each claim that a child works on
        self.cache = data / "cache"  # compiled kernels of a user whose home cannot be written
        self.socket = data / "node.sock"  # for operators on this machine
        self.logs = data / "node.jsonl"  # the node's own words, rotated


def data_directory(profile: str, given: Path | None) -> Path:
    """Return the data directory: the given one, or the profile's under ~/.local/share/ringrift.

    Raises `PathError` when a Unix socket could not be bound in it, and as `resolve_directory`.
    """
    data = resolve_directory(profile, given)
    length = len(bytes(NodePaths(data).socket))
    if length > MAX_SOCKET_PATH:
        raise PathError(
            f"the data directory {data} is too long for a Unix socket in it "
            f"({length} bytes, at most {MAX_SOCKET_PATH}); choose a shorter one with --data"
        )
    return data


def resolve_directory(profile: str, given: Path | None) -> Path:
    """Return the data directory that is meant, whether it can be used or not.

    Raises `PathError` when that is in a home directory which is not known.
    """
    stem = Path(profile).stem if is_path(profile) else profile
    try:
        data = given or Path.home() / ".local" / "share" / "ringrift" / stem
        return absolute_path(data)
    except FileNotFoundError as error:
        raise PathError(
            "The working directory was deleted. Change to another one, or give an absolute --data."
        ) from error
    except RuntimeError as error:
        whose = f"that {given} names" if given else "of this user"
        raise PathError(
            f"the home directory {whose} is not known; name a data directory with --data"
        ) from error


class Identity(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`incarnation` names the cluster (32 hex digits), `boot` counts its starts.

    `votes` and `timing` are what the cluster had agreed on when this node last heard: a
    boot starts with them, before it can ask.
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
        raise _unusable(paths, error) from error
    with closing(lock):
        yield lock


def make_directory(paths: NodePaths) -> None:
    """Make the data directory if there is none, for this user only. Raises `PathError`."""
    try:
        create_directory(paths.data, 0o700)
    except OSError as error:
        raise _unusable(paths, error) from error


def start_next_boot(paths: NodePaths, name: str, hex_digits: Callable[[int], str]) -> Identity:
    """Return this node's identity in its next boot, durably; create it in an empty directory.

    `hex_digits(n)` gives n random hex digits. Raises `PathError` when identity.json is damaged.
    """
    before = read_identity(paths)
    if before is None:
        before = Identity(f"{name}-{hex_digits(6)}", hex_digits(32), 0)
    now = msgspec.structs.replace(before, boot=before.boot + 1)
    write_identity(paths, now)
    return now


def write_identity(paths: NodePaths, identity: Identity) -> None:
    """Keep who this node is, durably."""
    write_atomically(RealDisk(paths.data), paths.identity.name, [msgspec.json.encode(identity)])


LEGACY_DEFAULT_PROFILE = "laptop"
"""What a node had that was given no profile, before its directory said which it had."""


def save_profile_name(paths: NodePaths, profile: str) -> None:
    """Remember, durably, with which profile a node was started here."""
    named = absolute_profile(profile)
    write_atomically(RealDisk(paths.data), paths.profile.name, [os.fsencode(named)])


def read_profile_name(paths: NodePaths) -> str | None:
    """The profile of the node that ran here last; None where none has run yet."""
    with suppress(OSError):
        return os.fsdecode(read_bounded(paths.profile, MAX_FILE_BYTES)).strip()
    try:
        identity = read_identity(paths)
    except PathError:  # somebody lived here; the node itself says what is wrong
        return LEGACY_DEFAULT_PROFILE
    except OSError:
        return None
    return LEGACY_DEFAULT_PROFILE if identity is not None and identity.boot > 0 else None


def _unusable(paths: NodePaths, error: OSError) -> PathError:
    return PathError(
        f"the data directory {paths.data} cannot be used ({error.strerror}); "
        "choose another one with --data"
    )


def read_identity(paths: NodePaths) -> Identity | None:
    """Return who lives here, None where nobody does. Raises `PathError` when it is damaged."""
    path = paths.identity
    try:
        return json_decoder(Identity).decode(read_bounded(path, MAX_FILE_BYTES))
    except FileNotFoundError:
        return None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            f"{path} is damaged ({error}); put it back from a backup, or move the whole directory "
            "away to start as a new node"
        ) from error
