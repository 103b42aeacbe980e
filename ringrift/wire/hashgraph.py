"""Signed hashgraph events, their canonical encoding, and proofs of forks.

    event = graph ID (16 bytes), creator (1), sequence (4), timestamp (8), self-parent (32),
            other-parent (32), payload length (2), payload, signature (64)

Integers are big-endian, and a missing parent is all zeros. Every event has exactly one encoding.
"""

import hashlib
import struct
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, Literal, Self

from ringrift.wire.signing import SIGNATURE_BYTES, verify_signature

GRAPH_ID_BYTES: Final = 16
MAX_PAYLOAD_BYTES: Final = 1024
NO_PARENT: Final = bytes(32)

_HEADER: Final = struct.Struct(">16sBIq32s32sH")
_DOMAIN: Final = b"ringrift hashgraph event 1\0"
MAX_EVENT_BYTES: Final = _HEADER.size + MAX_PAYLOAD_BYTES + SIGNATURE_BYTES

RejectionCode = Literal["malformed", "oversized", "replayed", "signature", "ancestry"]
Signer = Callable[[bytes], bytes]
Verifier = Callable[[str, bytes, bytes], bool]
"""A function of (public key, message, signature), such as `verify_signature`."""


class InvalidEventError(ValueError):
    """An event that no honest member would have created or forwarded."""

    def __init__(self, code: RejectionCode, message: str) -> None:
        super().__init__(message)
        self.code: RejectionCode = code


@dataclass(frozen=True)
class Event:
    """A vertex of a hashgraph.

    Attributes:
        graph: The ID of the graph, which prevents replay in another graph.
        creator: The creator's position in the member list.
        sequence: The number of earlier events by the creator.
        timestamp_ms: The creator's wall clock. It affects only the order within a round.
        self_parent: The hash of the creator's previous event, or `NO_PARENT`.
        other_parent: The hash of another member's event, or `NO_PARENT`.
        payload: The application's data, if any.
        signature: The creator's signature of `message`.
    """

    graph: bytes
    creator: int
    sequence: int
    timestamp_ms: int
    self_parent: bytes = NO_PARENT
    other_parent: bytes = NO_PARENT
    payload: bytes = b""
    signature: bytes = b""

    @property
    def message(self) -> bytes:
        """The bytes that the creator signs."""
        return _DOMAIN + self._encode_body()

    @cached_property
    def hash(self) -> bytes:
        """The SHA-256 of the encoding.

        It covers the signature, because coin rounds and the consensus order read the signature. Two
        signatures of one message are therefore two events, and a fork.
        """
        return hashlib.sha256(self.encode()).digest()

    def sign(self, signer: Signer) -> Self:
        """Return a signed copy."""
        return replace(self, signature=signer(self.message))

    def encode(self) -> bytes:
        """Return the canonical encoding of a signed event."""
        return self._encode_body() + self.signature

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Parse an event without verifying its signature. Raises `InvalidEventError`."""
        if len(data) > MAX_EVENT_BYTES:
            message = f"The event has {len(data)} bytes; the limit is {MAX_EVENT_BYTES}."
            raise InvalidEventError("oversized", message)
        if len(data) < _HEADER.size + SIGNATURE_BYTES:
            raise InvalidEventError("malformed", "The event is truncated.")
        graph, creator, sequence, timestamp_ms, own, other, length = _HEADER.unpack_from(data)
        payload, signature = data[_HEADER.size : -SIGNATURE_BYTES], data[-SIGNATURE_BYTES:]
        if len(payload) != length:
            message = f"The event's payload has {len(payload)} bytes; expected {length}."
            raise InvalidEventError("malformed", message)
        return cls(graph, creator, sequence, timestamp_ms, own, other, payload, signature)

    def _encode_body(self) -> bytes:
        position = (self.graph, self.creator, self.sequence, self.timestamp_ms)
        header = _HEADER.pack(*position, self.self_parent, self.other_parent, len(self.payload))
        return header + self.payload


ForkProof = tuple[bytes, bytes]
"""Two encoded events that one member signed for the same position in its chain."""


def verify_fork_proof(proof: ForkProof, public_key: str) -> bool:
    """Return whether the owner of a key equivocated. The proof can be checked without the graph."""
    try:
        first, second = map(Event.decode, proof)
    except InvalidEventError:
        return False
    return (
        first != second
        and (first.graph, first.sequence) == (second.graph, second.sequence)
        and all(verify_signature(public_key, it.message, it.signature) for it in (first, second))
    )
