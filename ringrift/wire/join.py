"""Tokens and messages for joining a cluster and renewing certificates.

A join token admits new members. After disaster recovery, a rejoin token directs the old cluster's
nodes to its successor. It contains no secret, because the new member table already has their keys.
"""

import base64
import binascii
import hashlib
import re
import unicodedata
from typing import Annotated, Literal

import msgspec

from ringrift.base.errors import UserError
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import Sha256
from ringrift.wire.raft import NodeId, Number

PREFIX = "rr1."
REJOIN_PREFIX = "rrf1."
TOKEN_VARIABLE = "RINGRIFT_JOIN_TOKEN"
LEAVE_PATH = "/leave"
FILES_AT_RISK = "files_at_risk"
"""The error code for a leave that would lose files. The next replication scan may lift it."""
MEMBER_REVOKED = "member_revoked"
"""The error code of any request by a revoked member."""
MAX_CHARS = 8_192
MAX_JOIN_BYTES = 16 * 1024
MAX_TOKEN_ADDRESSES = 16
"""The maximum number of voter addresses in a join token."""


class TokenFormatError(UserError, ValueError):
    """A token is malformed or truncated."""


def encode_token(prefix: str, struct: msgspec.Struct) -> str:
    """Encode a struct as `prefix` followed by URL-safe base64 MessagePack."""
    return prefix + base64.urlsafe_b64encode(msgspec.msgpack.encode(struct)).decode().rstrip("=")


# Email clients and word processors replace hyphens with typographic dashes.
_DASHES = str.maketrans({**dict.fromkeys("‐‑‒–−", "-"), "—": "--"})
_NON_BASE64 = re.compile(r"[^A-Za-z0-9_-]+")
_BLANK_LINE = re.compile(r"\n\s*\n")


def decode_token[T](word: str, prefix: str, kind: type[T], name: str) -> T:
    """Decode a pasted token, tolerating line wraps, quotes, email text and typographic dashes.

    Raises:
        TokenFormatError: The text contains no valid token. The message refers to it as `name`.
    """
    pasted = unicodedata.normalize("NFKC", word[: 2 * MAX_CHARS].translate(_DASHES))
    found = re.search(re.escape(prefix), pasted, re.IGNORECASE)
    body = "" if found is None else _BLANK_LINE.split(pasted[found.end() :])[0]
    body = _NON_BASE64.sub("", body)
    if found is None or len(body) > MAX_CHARS:
        raise TokenFormatError(f"invalid {name}: copy the whole token, which starts with {prefix}")
    try:
        data = base64.b64decode(body + "=" * (-len(body) % 4), altchars=b"-_", validate=True)
        return msgpack_decoder(kind).decode(data)
    except (binascii.Error, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TokenFormatError(
            f"the {name} is damaged or truncated: copy the whole token"
        ) from error


Role = Literal["node", "voter", "operator", "viewer"]
Timing = Literal["local", "lan", "wan"]
Hex = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
Pem = Annotated[str, msgspec.Meta(max_length=8_192)]
Secret = Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2}){16,64}$")]
# `$` alone would also match before a final newline.
MemberName = Annotated[
    str, msgspec.Meta(min_length=1, max_length=48, pattern=r"^[A-Za-z0-9_-]+$(?!\n)")
]
Host = Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
Port = Annotated[int, msgspec.Meta(ge=1, le=65_535)]


class Place(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A host and port where a node may be listening. Only TLS verifies its identity.

    Attributes:
        host: A host name or IP address.
        port: The peer port.
    """

    host: Host
    port: Port

    def __str__(self) -> str:
        """Format the address as HOST:PORT, with brackets around IPv6 hosts."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Token(msgspec.Struct, frozen=True, array_like=True):
    """The contents of a join token.

    Attributes:
        incarnation: The cluster ID.
        places: The addresses to send the join request to.
        root: The cluster's PEM root certificate, used to verify the server.
        secret: The secret that authorizes joining.
    """

    incarnation: Hex
    places: Annotated[tuple[Place, ...], msgspec.Meta(min_length=1, max_length=MAX_TOKEN_ADDRESSES)]
    root: Pem
    secret: Annotated[bytes, msgspec.Meta(min_length=16, max_length=64)]


class JoinRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /join`.

    Attributes:
        secret: The token's secret, in hex.
        request: A PEM certificate signing request for the new member's key.
        name: The new member's name.
    """

    secret: Secret
    request: Pem
    name: MemberName


class JoinReply(msgspec.Struct, frozen=True):
    """The response of `POST /join`.

    Attributes:
        node: The new member's ID.
        role: Its role.
        incarnation: The cluster ID.
        timing: The cluster's timing profile.
        chain: The member's certificate and its intermediate, as PEM.
        voters: The voters' addresses, by node ID.
    """

    node: str
    role: Role
    incarnation: Hex
    timing: Timing
    chain: str
    voters: dict[str, tuple[Place, ...]]


class RenewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /renew`.

    Attributes:
        request: A PEM certificate signing request for the member's existing key.
    """

    request: Pem


class ReissueRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /reissue`.

    Attributes:
        chain: The member's expired certificate and its intermediate, as PEM.
        request: A PEM certificate signing request for the same key.
        secret: A join token's secret, in hex. Current voters need none.
    """

    chain: Pem
    request: Pem
    secret: Secret | None = None


class RenewReply(msgspec.Struct, frozen=True):
    """The response of `POST /renew` and `POST /reissue`.

    Attributes:
        chain: The new certificate and its intermediate, as PEM.
        voters: The voters' addresses, by node ID. Empty if the node does not know the current ones.
    """

    chain: str
    voters: dict[str, tuple[Place, ...]] = {}


class SignerRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /signer`.

    Attributes:
        request: A PEM certificate signing request for the voter's new signing key.
    """

    request: Pem


class SignerReply(msgspec.Struct, frozen=True):
    """The response of `POST /signer`.

    Attributes:
        certificate: The voter's signing certificate, as PEM.
    """

    certificate: Pem


class LeaveReply(msgspec.Struct, frozen=True):
    """The response of `POST /leave`.

    Attributes:
        step: What the cluster is doing to remove the member.
    """

    step: Annotated[str, msgspec.Meta(max_length=200)]


def hash_secret(secret: str) -> str:
    """Return the SHA-256 of a hex secret, under which a token or a join request is stored."""
    return hashlib.sha256(bytes.fromhex(secret)).hexdigest()


def write_token(token: Token) -> str:
    """Encode a join token as a string that is safe to copy and paste."""
    return encode_token(PREFIX, token)


def read_token(word: str) -> Token:
    """Decode a join token. Raises `TokenFormatError`."""
    return decode_token(word, PREFIX, Token, "join token")


class RejoinToken(msgspec.Struct, frozen=True, array_like=True):
    """Announces that cluster `new` continues cluster `old` from entry `index` in `term`.

    `root` is the SHA-256 of their shared root certificate, and `voters` has the new addresses.
    """

    new: Hex
    old: Hex
    term: Number
    index: Number
    root: Sha256
    voters: Annotated[
        dict[NodeId, Annotated[tuple[Place, ...], msgspec.Meta(min_length=1, max_length=8)]],
        msgspec.Meta(min_length=1, max_length=7),
    ]


def write_rejoin(rejoin: RejoinToken) -> str:
    """Encode a rejoin token as a string that is safe to copy and paste."""
    return encode_token(REJOIN_PREFIX, rejoin)


def read_rejoin(word: str) -> RejoinToken:
    """Decode a rejoin token. Raises `TokenFormatError`."""
    return decode_token(word, REJOIN_PREFIX, RejoinToken, "rejoin token")
