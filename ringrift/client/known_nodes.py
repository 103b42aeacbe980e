"""Remember the node addresses that an operator or viewer can connect to."""

from collections.abc import Iterable
from itertools import zip_longest
from pathlib import Path
from typing import Final

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.writing import write_private_file
from ringrift.client.errors import AddressError
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import JoinReply, Place, Token
from ringrift.wire.views import StatusView

FILE_NAME: Final = "remote.json"
SEEDS_FILE: Final = "seeds.json"
MAX_URLS: Final = 12
"""The most addresses to try, which bounds the time that a command takes to fail."""


class _KnownNodes(msgspec.Struct, frozen=True):
    """The contents of remote.json. The first URL is the last one that worked."""

    urls: tuple[str, ...]


def load_urls(data: Path) -> list[str]:
    """Return the URLs to try in order: the remembered URLs or, without any, the seed voters.

    Raises:
        AddressError: A file is unreadable or damaged.
    """
    path = data / FILE_NAME
    try:
        urls = json_decoder(_KnownNodes).decode(read_bounded(path, MIB)).urls
    except FileNotFoundError:
        return _load_seed_urls(data)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise AddressError(
            f"{path} cannot be used ({error}). Replace it with `ringrift remote set URL`"
        ) from error
    return list(urls[:MAX_URLS])


def list_fallback_urls(data: Path) -> list[str]:
    """Like `load_urls`, for a caller that has an address of its own and can do without them."""
    try:
        return load_urls(data)
    except AddressError:
        return []


def save_urls(data: Path, preferred: str | None, status: StatusView | None = None) -> None:
    """Remember a working URL and the failover candidates.

    Args:
        data: The directory with the operator's or viewer's credentials.
        preferred: The URL to try first from now on, or None to keep the current one.
        status: A current status, whose nodes take precedence over the earlier candidates.

    Raises:
        OSError: The file cannot be written.
    """
    _merge_urls(data, preferred, [] if status is None else list_candidate_urls(status))


def save_voters(data: Path, voters: dict[str, tuple[Place, ...]]) -> None:
    """Remember the voter addresses from any member's renewal. Raises `OSError`."""
    write_private_file(data / SEEDS_FILE, msgspec.json.encode(voters))
    if (data / FILE_NAME).exists():
        _merge_urls(data, None, _load_seed_urls(data))


def _merge_urls(data: Path, preferred: str | None, current: list[str]) -> None:
    previous = list_fallback_urls(data)  # A damaged file is replaced.
    first = previous[:1] if preferred is None else [preferred]
    # Earlier URLs stay at the end, because a tunnel or a DNS name is not an advertised address.
    urls = list(dict.fromkeys([*first, *current, *previous]))[:MAX_URLS]
    if urls != previous:
        _write_urls(data, urls)


def save_join_urls(data: Path, token: Token, reply: JoinReply) -> None:
    """Remember the voter addresses from a join. Raises `OSError`."""
    voters = [*reply.voters.values(), token.places]
    if all(token.places[0] not in places for places in reply.voters.values()):
        voters.insert(0, token.places[:1])  # It is tried first, because it comes from `--at`.
    _write_urls(data, dict.fromkeys(_interleave(map(str, places) for places in voters)))


def list_candidate_urls(status: StatusView) -> list[str]:
    """List the URLs of the nodes that accept connections, with voters and live nodes first."""
    relayed = {node.id for node in status.nodes if node.inbound is False}
    members = [
        member
        for member in status.members
        if member.machine and not (member.revoked or member.left or member.id in relayed)
    ]
    members.sort(key=lambda member: (not member.votes, not member.alive, member.id))
    return _interleave(member.addresses for member in members[: MAX_URLS // 2])


def _write_urls(data: Path, urls: Iterable[str]) -> None:
    write_private_file(data / FILE_NAME, msgspec.json.encode(_KnownNodes(tuple(urls))))


def _load_seed_urls(data: Path) -> list[str]:
    path = data / SEEDS_FILE
    try:
        voters = json_decoder(dict[str, tuple[Place, ...]]).decode(read_bounded(path, MIB))
    except FileNotFoundError:
        return []
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise AddressError(
            f"{path} cannot be used ({error}). Set an address with `ringrift remote set URL`"
        ) from error
    return _interleave(map(str, places) for places in voters.values())


def _interleave(nodes: Iterable[Iterable[str]]) -> list[str]:
    """Return every node's first address as a URL, then every second address, and so on."""
    rounds = zip_longest(*nodes)
    return [f"https://{address}" for each in rounds for address in each if address][:MAX_URLS]
