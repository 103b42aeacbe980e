"""The storage interface of a backup destination, and its errors."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, Protocol

from ringrift.base.errors import UserError

MAX_CONCURRENT_REQUESTS = 16
"""A new file takes two requests, so this stores 80 files per second at 100 ms per request."""


class BackupError(UserError):
    """A backup operation failed."""

    exit_code = 1


class BackupUsageError(BackupError):
    """The location, credentials or snapshot selection are invalid."""

    exit_code = 2


class DestinationFullError(BackupError):
    """The destination has no room for another object."""


class ObjectLostError(BackupError):
    """The destination is reachable but has no intact copy of an object."""


class ObjectMissingError(ObjectLostError):
    """The object does not exist."""


class ObjectCorruptError(ObjectLostError):
    """The object does not match its checksum."""


class ObjectInfo(NamedTuple):
    """A stored object; `modified` is Unix time."""

    name: str
    size: int
    modified: float


class Store(Protocol):
    """An object storage backend. Every method blocks and raises `BackupError` on failure."""

    location: str
    max_lookups: int
    """How many calls of `stat` should run concurrently."""

    def list(self, prefix: str) -> Iterator[ObjectInfo]:
        """Yield the objects below a prefix, recursively."""
        ...

    def stat(self, name: str) -> ObjectInfo | None:
        """Return an object's size and time, or None if it does not exist."""
        ...

    def read(self, name: str) -> Iterator[bytes]:
        """Yield an object's content in blocks."""
        ...

    def write(self, name: str, blocks: Iterable[bytes], size: int) -> None:
        """Replace an object atomically. If `blocks` raises, the previous content is kept."""
        ...

    def delete(self, name: str) -> None:
        """Delete an object if it exists."""
        ...
