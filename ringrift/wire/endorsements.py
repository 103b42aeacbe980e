"""A voter's signature that ties a promotion certificate to the cluster root."""

from typing import Annotated

import msgspec
from msgspec import Meta

from ringrift.wire.job import Sha256
from ringrift.wire.panels import Name

_MAX_UNIX_S = 253_402_300_799  # The end of the year 9999, the last that X.509 can express.


class Endorsement(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, gc=False):
    """A voter's statement that its cluster promoted a model on a certificate's evidence.

    The evidence includes the panel's terms and member keys. An endorsement is kept beside its
    `Certificate`, because earlier releases reject a certificate with unknown fields.

    Attributes:
        voter: The ID of the voter.
        root: The SHA-256 of the cluster's root certificate.
        signed_at: When it was signed, in Unix seconds.
        signer: The voter's intermediate certificate, as DER.
        signature: Its ECDSA signature of the evidence, `root` and `signed_at`.
    """

    voter: Name
    root: Sha256
    signed_at: Annotated[int, Meta(ge=0, le=_MAX_UNIX_S)]
    signer: Annotated[bytes, Meta(max_length=2_048)]
    signature: Annotated[bytes, Meta(max_length=128)]
