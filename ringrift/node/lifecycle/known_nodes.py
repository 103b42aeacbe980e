"""Remember the node addresses that an operator or viewer can connect to."""

from collections.abc import Iterable
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from typing import Final

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.writing import write_private_file
from ringrift.node.runtime.directory import NodePaths, PathError
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import JoinReply, Token
from ringrift.wire.views import StatusView

FILE_NAME: Final = "remote.json"
MAX_URLS: Final = 12
"""The most addresses to try, which bounds the time that a command takes to fail."""


class _KnownNodes(msgspec.Struct, frozen=True):
    """The contents of remote.json. The first URL is the last one that worked."""

    urls: tuple[str, ...]


def load_urls(data: Path) -> list[str]:
    """Return the URLs to try in order: the remembered URLs or, without any, the seed voters.

    Raises:
        PathError: A file is unreadable or damaged.
    """
    path = data / FILE_NAME
    try:
        urls = json_decoder(_KnownNodes).decode(read_bounded(path, MIB)).urls
    except FileNotFoundError:
        return _load_seed_urls(data)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            f"{path} cannot be used ({error}). Replace it with `ringrift remote set URL`"
        ) from error
    return list(urls[:MAX_URLS])


def save_urls(data: Path, preferred: str, status: StatusView | None = None) -> None:
    """Remember a working URL and the failover candidates.

    Args:
        data: The directory with the operator's or viewer's credentials.
        preferred: The URL to try first from now on.
        status: A current status, whose nodes take precedence over the earlier candidates.

    Raises:
        OSError: The file cannot be written.
    """
    previous: list[str] = []
    with suppress(PathError):  # A damaged file is replaced.
        previous = load_urls(data)
    # Earlier URLs stay at the end, because a tunnel or a DNS name is not an advertised address.
    current = [] if status is None else list_candidate_urls(status)
    urls = list(dict.fromkeys([preferred, *current, *previous]))[:MAX_URLS]
    if urls != previous:
        _write_urls(data, urls)


def save_join_urls(data: Path, token: Token, reply: JoinReply) -> None:
    """Remember the voter addresses from a join. Raises `OSError`."""
    voters = [*reply.voters.values(), token.places]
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
    from ringrift.node.lifecycle.create import load_seeds

    return _interleave(map(str, places) for places in load_seeds(NodePaths(data)).values())


def _interleave(nodes: Iterable[Iterable[str]]) -> list[str]:
    """Return every node's first address as a URL, then every second address, and so on."""
    rounds = zip_longest(*nodes)
    return [f"https://{address}" for each in rounds for address in each if address][:MAX_URLS]
