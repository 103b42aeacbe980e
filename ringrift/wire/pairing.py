"""The messages with which a machine joins without a token, and the code that both ends compare.

    1. The machine reads the untrusted root certificate from `GET /cluster`.
    2. It sends its signing request, and the hash of a random nonce.
    3. The voter responds with its own nonce.
    4. The machine reveals its nonce. Both ends can now compute the code.

As in Bluetooth's numeric comparison, each end is bound to its key before it learns the other's
nonce. A machine in between therefore cannot search for keys that give equal codes. Without the
nonces, it could choose both a key and a root, and match twelve digits in about a million tries.
"""

import hashlib
import re
from typing import Annotated, Literal

import msgspec

from ringrift.base.errors import UserError
from ringrift.wire.job import Sha256
from ringrift.wire.join import Hex, JoinReply, MemberName, Pem

CLUSTER_PATH = "/cluster"
PAIR_PATH = "/pair"
POLL_PATH = "/pair/poll"
REQUEST_LIFETIME_S = 600
MAX_PENDING_REQUESTS = 32
CODE_DIGITS = 12

Code = Annotated[str, msgspec.Meta(pattern=r"^[0-9]{4}-[0-9]{4}-[0-9]{4}$", max_length=14)]
Nonce = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]


class ClusterInfo(msgspec.Struct, frozen=True):
    """The response of `GET /cluster`. Nothing in it is authenticated.

    Attributes:
        cluster: The cluster ID.
        node: The responding node's ID.
        root: The cluster's PEM root certificate.
        refusal: Why this node accepts no join requests, or None if it does.
    """

    cluster: Hex
    node: Annotated[str, msgspec.Meta(max_length=64)]
    root: Pem
    refusal: Annotated[str, msgspec.Meta(max_length=500)] | None = None


class PairRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /pair`.

    Attributes:
        name: The new member's name.
        request: A PEM certificate signing request for its key.
        commitment: The SHA-256 of its nonce.
    """

    name: MemberName
    request: Pem
    commitment: Sha256


class PairReply(msgspec.Struct, frozen=True):
    """The response of `POST /pair`.

    Attributes:
        nonce: The voter's nonce, in hex.
    """

    nonce: Nonce


class PairPoll(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /pair/poll`.

    Attributes:
        nonce: The new member's nonce, in hex. It identifies the request.
        step: `reveal` shows the request to operators, `confirm` states that the codes match, and
            `withdraw` deletes the request.
    """

    nonce: Nonce
    step: Literal["reveal", "confirm", "withdraw"]


class PairResult(msgspec.Struct, frozen=True):
    """The response of `POST /pair/poll`.

    Attributes:
        joined: The membership, once both ends have confirmed.
    """

    joined: JoinReply | None = None


def compute_code(
    *, cluster: str, root: str, name: str, key: str, member_nonce: str, voter_nonce: str
) -> str:
    """Return the code for a cluster's ID and PEM root, and a member's name and key fingerprint."""
    fields = ["ringrift pairing 1", cluster, root, name, key, member_nonce, voter_nonce]
    number = int.from_bytes(hashlib.sha256(msgspec.msgpack.encode(fields)).digest())
    return parse_code(f"{number % 10**CODE_DIGITS:0{CODE_DIGITS}}")


def parse_code(text: str) -> str:
    """Normalize a code that was typed with any separators. Raises `UserError`."""
    digits = re.sub(r"\W", "", text)
    if not re.fullmatch(f"[0-9]{{{CODE_DIGITS}}}", digits):
        raise UserError(
            f"Invalid code {text[:40]!r}: expected the {CODE_DIGITS} digits that `ringrift join` "
            "shows on the new machine"
        )
    return f"{digits[:4]}-{digits[4:8]}-{digits[8:]}"
