"""Find the addresses that the options `--profile`, `--data` and `--url` select."""

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ringrift.base.errors import as_user_error
from ringrift.connection import Warn
from ringrift.node.lifecycle.locate import (
    Location,
    holds_user_credentials,
    list_running_alternatives,
    locate,
)
from ringrift.node.runtime.directory import NodePaths, PathError, resolve_data_directory
from ringrift.wire.proxy import Proxy, parse_proxy

if TYPE_CHECKING:  # Commands that contact no node must not pay for importing httpx.
    from ringrift.client import Address
    from ringrift.wire.views import StatusView

PROXY_VARIABLE: Final = "RINGRIFT_PEERS_PROXY"


def locate_addresses(
    profile: str, data: Path | None, url: str | None, warn: Warn
) -> "list[Address]":
    """Return the preferred address, followed by the failover candidates.

    Only an operator or viewer without `url` has candidates.
    """
    from ringrift.client import Remote, node_socket_path

    if url is not None and url.startswith("https:"):
        credentials = locate_directory(profile, data, warn, remote=True)
        return [Remote(url.rstrip("/"), credentials, load_proxy(profile))]
    if url is not None:
        return [url]
    directory = locate_node_or_user(profile, data, warn)
    if not is_user_directory(directory):
        return [node_socket_path(directory)]
    proxy = load_proxy(profile)
    return [Remote(each, directory, proxy) for each in load_known_urls(directory)]


def locate_directory(profile: str, data: Path | None, warn: Warn, *, remote: bool = False) -> Path:
    """Return the local node's data directory or, with `remote`, one that has credentials."""
    return _accept(locate(profile, data, remote=remote), profile, warn)


def locate_node_or_user(profile: str, data: Path | None, warn: Warn) -> Path:
    """Return the local node's directory or, if there is no node, an operator's or viewer's."""
    location = choose_directory(profile, data)
    if data is None and not location.hidden and not is_user_directory(location.data):
        for other in list_running_alternatives(location.data):
            warn(
                "a node was started with another profile. To select it, add "
                f"`--data {shlex.quote(str(other))}`"
            )
    return _accept(location, profile, warn)


def choose_directory(profile: str, data: Path | None, *, remote: bool = False) -> Location:
    """Like `locate_node_or_user`, but accept an unusable directory, so that it can be diagnosed."""
    location = locate(profile, data, remote=remote)
    if data is None and not os.access(NodePaths(location.data).identity, os.F_OK):
        return locate(profile, None, remote=True)
    return location


def is_user_directory(directory: Path) -> bool:
    """Return whether a data directory holds an operator's or viewer's credentials."""
    return holds_user_credentials(NodePaths(directory))


def load_known_urls(directory: Path) -> list[str]:
    """Return an operator's or viewer's node URLs, preferred first."""
    from ringrift.client.known_nodes import load_urls

    urls = load_urls(directory)
    if not urls:
        raise PathError(
            f"{directory} holds credentials but no node address. "
            "Set one with `ringrift remote set https://HOST:8775`"
        )
    return urls


def remember_address(address: "Address", status: "StatusView | None" = None) -> None:
    """Make a working address an operator's or viewer's default. Other addresses are ignored.

    Args:
        address: The address of a node that has just responded.
        status: That node's status, from which the failover candidates are updated.
    """
    from ringrift.client import Remote

    if isinstance(address, Remote) and is_user_directory(address.data):
        from ringrift.client.known_nodes import save_urls

        # Credentials may be mounted read-only. The next command then repeats the failover.
        with suppress(OSError):
            save_urls(address.data, address.url, status)


def load_proxy(profile: str) -> Proxy | None:
    """Return `peers.proxy` from the environment or the profile."""
    from ringrift.node.runtime.profile import is_path, load_settings

    if PROXY_VARIABLE in os.environ:
        with as_user_error(ValueError, option=PROXY_VARIABLE):
            return parse_proxy(os.environ[PROXY_VARIABLE])
    # Built-in profiles never set a proxy, so only profile files need to be loaded.
    return parse_proxy(load_settings(profile, {}).peers.proxy) if is_path(profile) else None


def _accept(location: Location, profile: str, warn: Warn) -> Path:
    for member in location.hidden:
        warn(
            f"using the standalone node in {location.data}, which hides this machine's cluster "
            f"membership. To use the member, add `--data {shlex.quote(str(member))}`"
        )
    return resolve_data_directory(profile, location.data)
