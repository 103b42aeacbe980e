"""A table that maintains its encoded size and hash incrementally.

Hashing 80,000 rows takes 280 ms, too long for an event loop that reports the digest every second.
Each row is therefore hashed once, on insertion, and the table keeps the sum of the SHA-256 hashes
modulo 2**256. The sum is independent of insertion order. It detects diverged replicas but does not
protect against deliberate forgery.
"""

import hashlib
from typing import NamedTuple

from ringrift.cluster.state import formats

MAX_STORED_INT = 2**64 - 1
"""The largest integer that a row can encode. Before format 15, nothing else limits a sum."""


class RowFingerprint(NamedTuple):
    """A row's contribution to its table's hash and size."""

    hashed: int
    bytes: int


def encode_row(key: int | str, row: object) -> bytes:
    """Return the canonical encoding of a key and its row."""
    return formats.encode((key, row))


def fingerprint_row(table: str, row: bytes | memoryview) -> RowFingerprint:
    """Return an encoded row's length and its SHA-256 as an integer."""
    hashed = hashlib.sha256(table.encode() + b"\0" + bytes(row)).digest()
    return RowFingerprint(int.from_bytes(hashed, "big"), len(row))


class Table[K: (int, str), V](dict[K, V]):
    """Rows by key. Modify it only with `table[key] = row` and `del table[key]`."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.bytes = 0
        # Two dicts of integers cost the garbage collector nothing, unlike 100,000 tuples.
        self._hashes: dict[K, int] = {}
        self._lengths: dict[K, int] = {}
        self._sum = 0

    def __setitem__(self, key: K, row: V) -> None:
        fingerprint = fingerprint_row(self.name, encode_row(key, row))
        self._subtract_row(key)
        super().__setitem__(key, row)
        self._hashes[key], self._lengths[key] = fingerprint
        self._sum += fingerprint.hashed
        self.bytes += fingerprint.bytes

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        self._subtract_row(key)

    def row_size(self, key: K) -> int:
        """Return a row's encoded size in bytes."""
        return self._lengths[key]

    def total(self) -> int:
        """Return the sum of all row hashes, modulo 2**256."""
        return self._sum % (1 << 256)

    def _subtract_row(self, key: K) -> None:
        self._sum -= self._hashes.pop(key, 0)
        self.bytes -= self._lengths.pop(key, 0)
