"""Ed25519 keys for hashgraph events and promotion votes.

Ed25519 is used instead of the P-256 keys of TLS because an event's hash covers its signature.
Anyone can turn an ECDSA signature into a second valid one, which would look like a fork.
"""

import hashlib
import secrets
from functools import lru_cache
from typing import Final, Self

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

SIGNATURE_BYTES: Final = 64


class SigningKey:
    """A private key. `public_key` is its public half, as 64 hex digits.

    Args:
        secret: High-entropy bytes from which the key is derived.
    """

    def __init__(self, secret: bytes) -> None:
        self.__setstate__(hashlib.sha256(b"ringrift signing key\0" + secret).digest())

    def __getstate__(self) -> bytes:
        return self._key.private_bytes_raw()

    def __setstate__(self, seed: bytes) -> None:
        self._key = Ed25519PrivateKey.from_private_bytes(seed)
        self.public_key: str = self._key.public_key().public_bytes_raw().hex()

    @classmethod
    def generate(cls) -> Self:
        """Create a random key."""
        return cls(secrets.token_bytes(32))

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of a message."""
        return self._key.sign(message)


def verify_signature(public_key: str, message: bytes, signature: bytes) -> bool:
    """Return whether a signature is valid. A malformed key or signature is invalid."""
    try:
        _load_public_key(public_key).verify(signature, message)
    except InvalidSignature, ValueError:
        return False
    return True


@lru_cache(maxsize=256)
def _load_public_key(public_key: str) -> Ed25519PublicKey:
    return Ed25519PublicKey.from_public_bytes(bytes.fromhex(public_key))
