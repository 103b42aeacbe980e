"""Manage the data directory: the node's identity and the lock.

The operating system releases the lock (flock) however the process exits. The boot counter is synced
before the node sends any message, so two boots never share a number.
"""

import os
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Annotated

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.disk import RealDisk, write_atomically
from ringrift.base.lock import DirectoryLock, LockError
from ringrift.base.privacy import make_private
from ringrift.base.versions import explain_unreadable
from ringrift.base.writing import create_directory
from ringrift.settings.location.accounts import require_owner
from ringrift.settings.location.paths import NodePaths, PathError
from ringrift.settings.location.roots import remember_root
from ringrift.settings.profile import absolute_profile
from ringrift.settings.schema import Settings
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import Timing

MAX_FILE_BYTES = MIB


class MountError(PathError):
    """The data directory's disk is unavailable, as it may be for a while after a boot."""

    exit_code = 1


_OTHER_PRIVATE_FILES = (
    *("node.jsonl.*", "sentinel.jsonl*", "up.log*", "history.*", "imports.sqlite*"),
    *("alerts.json", "backup.json", "location.json", "restore.json", "stranded.json"),
    *("replaced-[0-9]*", "incomplete-log-*", "log.draft", "log." + 32 * "[0-9a-f]"),
)
"""The entries of a data directory that `NodePaths` does not list."""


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
    """Create the data directory if it is missing, and make its files private.

    An existing directory keeps its mode, because it may hold the user's own files.

    Raises:
        PathError: The directory cannot be used.
    """
    try:
        require_owner(paths.data)
        create_directory(paths.data, 0o700)
    except OSError as error:
        raise _build_unusable_directory_error(paths, error) from error
    others = (path for pattern in _OTHER_PRIVATE_FILES for path in paths.data.glob(pattern))
    for path in {*vars(paths).values(), *others} - {paths.data}:
        make_private(path)
    remember_root(paths.data)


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
    """Durably record the profile that the node was started with, and any that it replaces."""
    reference = absolute_profile(profile)
    # Without the file, `read_profile_name` only guesses.
    former = read_profile_name(paths) if paths.profile.exists() else None
    # A deployment may move a profile's file, which does not make it another profile.
    if former is not None and Path(former).stem != Path(reference).stem:
        write_atomically(RealDisk(paths.data), paths.former_profile.name, [os.fsencode(former)])
    write_atomically(RealDisk(paths.data), paths.profile.name, [os.fsencode(reference)])


def note_profile_change(paths: NodePaths, settings: Settings) -> Settings:
    """Return the settings, marked if the node has had another profile."""
    return msgspec.structs.replace(settings, replaces_profile=paths.former_profile.exists())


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
