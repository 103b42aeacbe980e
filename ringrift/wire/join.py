"""How a node gets into a cluster, or follows it: words that people copy, requests and replies.

A join token lets one newcomer in. After a disaster recovery, a rejoin word tells the nodes of the
cluster that ended where the one that goes on is found. It holds no secret: who may come along is in
the new cluster's member table, by keys.
"""

import base64
import binascii
import re
import unicodedata
from typing import Annotated, Literal, TypeVar

import msgspec

from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import Sha256
from ringrift.wire.raft import NodeId, Number

PREFIX = "rr1."
REJOIN_PREFIX = "rrf1."
TOKEN_VARIABLE = "RINGRIFT_JOIN_TOKEN"
MAX_CHARS = 8_192
MAX_JOIN_BYTES = 16 * 1024
MAX_TOKEN_ADDRESSES = 16
"""Most addresses of voters that a token names."""

T = TypeVar("T")


class TokenFormatError(ValueError):
    """A word that is not what it should be; one sentence."""


def encode_token(prefix: str, struct: msgspec.Struct) -> str:
    """The struct behind a prefix that says what it is."""
    return prefix + base64.urlsafe_b64encode(msgspec.msgpack.encode(struct)).decode().rstrip("=")


# Mail programs and word processors put other dashes in the place of hyphens.
_DASHES = str.maketrans({**dict.fromkeys("‐‑‒–−", "-"), "—": "--"})
_AROUND = re.compile(r"[^A-Za-z0-9_-]+")
_BLANK_LINE = re.compile(r"\n\s*\n")


def decode_token(word: str, prefix: str, kind: type[T], name: str) -> T:
    """What is in a word as it was pasted: wrapped, quoted, within a mail, with other dashes.

    Raises WordError, which calls it by `name`.
    """
    pasted = unicodedata.normalize("NFKC", word[: 2 * MAX_CHARS].translate(_DASHES))
    found = re.search(re.escape(prefix), pasted, re.IGNORECASE)
    body = "" if found is None else _BLANK_LINE.split(pasted[found.end() :])[0]
    body = _AROUND.sub("", body)
    if found is None or len(body) > MAX_CHARS:
        raise TokenFormatError(f"this is no {name}: one begins with {prefix}, copy all of it")
    try:
        data = base64.b64decode(body + "=" * (-len(body) % 4), altchars=b"-_", validate=True)
        return msgpack_decoder(kind).decode(data)
    except (binascii.Error, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TokenFormatError(f"the {name} is damaged or cut short: copy all of it") from error


Role = Literal["node", "voter", "operator", "viewer"]
Timing = Literal["local", "lan", "wan"]
Hex = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
Pem = Annotated[str, msgspec.Meta(max_length=8_192)]
Host = Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
Port = Annotated[int, msgspec.Meta(ge=1, le=65_535)]


class Place(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where a node may accept streams: a hint, proven by its certificate only."""

    host: Host
    port: Port

    def __str__(self) -> str:
        """As people write it: an IPv6 address stands in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Token(msgspec.Struct, frozen=True, array_like=True):
    """All that a newcomer needs: the cluster, where it is, its root certificate (which pins every
    other certificate), and a secret that lets one key in, once."""

    incarnation: Hex
    places: Annotated[tuple[Place, ...], msgspec.Meta(min_length=1, max_length=MAX_TOKEN_ADDRESSES)]
    root: Pem
    secret: Annotated[bytes, msgspec.Meta(min_length=16, max_length=64)]


class JoinRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Let me in: `secret` (hex) is the token's, `request` a signing request (PEM) of my key."""

    secret: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2}){16,64}$")]
    request: Pem
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=48, pattern="^[A-Za-z0-9_-]+$")]


class JoinReply(msgspec.Struct, frozen=True):
    """You are `node`, in this role: your certificate with its chain (PEM), and where voters are."""

    node: str
    role: Role
    incarnation: Hex
    timing: Timing
    chain: str
    voters: dict[str, tuple[Place, ...]]


class RenewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Renew my certificate: `request` is a signing request (PEM) of the key that it is bound to."""

    request: Pem


class RenewReply(msgspec.Struct, frozen=True):
    """The next certificate with its chain (PEM)."""

    chain: str


def write_token(token: Token) -> str:
    """The token as one word that survives copying."""
    return encode_token(PREFIX, token)


def read_token(word: str) -> Token:
    """The token in a word; raises WordError."""
    return decode_token(word, PREFIX, Token, "join token")


class RejoinToken(msgspec.Struct, frozen=True, array_like=True):
    """`new` goes on from entry `index` of `term` in the cluster `old`.

    `root` is the sha256 of the root certificate of both, `voters` where the new one is found.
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
    """It as one word that survives copying."""
    return encode_token(REJOIN_PREFIX, rejoin)


def read_rejoin(word: str) -> RejoinToken:
    """What a word says; raises WordError."""
    return decode_token(word, REJOIN_PREFIX, RejoinToken, "rejoin word")
