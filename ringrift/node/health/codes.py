"""Identifiers that nodes exchange as text: reasons for declining work, and circuit breaker names.

Earlier releases send and match the same strings, so the encoded values must not change.
"""

from dataclasses import dataclass
from enum import StrEnum

_LINK_CIRCUIT_PREFIX = "link to "
_FETCH_CIRCUIT_PREFIX = "fetch from "
_UPLOAD_CIRCUIT_PREFIX = "upload to "
BACKUP_CIRCUIT = "backup"
RESTART_LOOP = "restart"
"""The background loop that is unhealthy while a fault postpones a restart."""


class BlockCode(StrEnum):
    """A condition that stops a node from claiming work."""

    QUARANTINE = "quarantine"
    DRAINING = "draining"
    DISK = "disk"
    MEMORY = "memory"
    SELF_TEST = "self-test"


@dataclass(frozen=True, slots=True)
class BlockReason:
    """The reason that a node is not claiming a kind of work.

    Attributes:
        code: The condition, or None if it has no code in this release.
        detail: Text for display only.
    """

    code: BlockCode | None
    detail: str = ""

    def encode(self) -> str:
        """Return the value to send in `SoftState.hindered`."""
        return ": ".join(str(part) for part in (self.code, self.detail) if part)

    @classmethod
    def decode(cls, text: str) -> BlockReason:
        """Parse a value from `SoftState.hindered`. An unknown code is kept in `detail`."""
        code, _, detail = text.partition(": ")
        try:
            return cls(BlockCode(code), detail)
        except ValueError:
            return cls(None, text)


def link_circuit_name(peer: str) -> str:
    """Return the name of the circuit breaker for connections to a peer."""
    return _LINK_CIRCUIT_PREFIX + peer


def is_link_circuit(name: str) -> bool:
    """Return whether a circuit breaker guards connections to a peer."""
    return name.startswith(_LINK_CIRCUIT_PREFIX)


def fetch_circuit_name(peer: str) -> str:
    """Return the name of the circuit breaker for downloads from a peer."""
    return _FETCH_CIRCUIT_PREFIX + peer


def upload_circuit_name(peer: str) -> str:
    """Return the name of the circuit breaker for uploads to a peer."""
    return _UPLOAD_CIRCUIT_PREFIX + peer


def is_peer_circuit(name: str) -> bool:
    """Return whether a circuit breaker guards connections to, or file transfers with, a peer."""
    return name.startswith((_LINK_CIRCUIT_PREFIX, _FETCH_CIRCUIT_PREFIX, _UPLOAD_CIRCUIT_PREFIX))
