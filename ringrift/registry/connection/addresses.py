"""Find the addresses that the options `--profile`, `--data` and `--url` select."""

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from ringrift.registry.connection import Warn
from ringrift.settings.location.contents import holds_user_credentials
from ringrift.settings.location.locate import Need, locate_usable
from ringrift.settings.location.paths import NodePaths
from ringrift.wire.proxy import Proxy, parse_proxy

if TYPE_CHECKING:  # Commands that contact no node must not pay for importing httpx.
    from ringrift.client import Address
    from ringrift.wire.views import StatusView


def locate_addresses(
    profile: str | None, data: Path | None, url: str | None, warn: Warn, need: Need = Need.ACCESS
) -> list[Address]:
    """Return the preferred address, followed by the failover candidates.

    Only an operator or viewer without `url` has candidates.
    """
    from ringrift.client import Remote
    from ringrift.client.local import list_addresses

    if url is not None and url.startswith("https:"):
        credentials = locate_usable(profile, data, warn, Need.CREDENTIALS)
        return [Remote(url.rstrip("/"), credentials, load_proxy(profile))]
    if url is not None:
        return [url]
    directory = locate_usable(profile, data, warn, need)
    return list_addresses(directory, lambda: load_proxy(profile))


def is_user_directory(directory: Path) -> bool:
    """Return whether a data directory holds an operator's or viewer's credentials."""
    return holds_user_credentials(NodePaths(directory))


def remember_address(address: Address, status: StatusView | None = None) -> None:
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


def load_proxy(profile: str | None) -> Proxy | None:
    """Return `peers.proxy` from the environment or the profile."""
    from ringrift.client.local import PROXY_VARIABLE, read_proxy_variable
    from ringrift.settings.profile import is_path, load_settings

    # Built-in profiles never set a proxy, so only profile files need to be loaded.
    if PROXY_VARIABLE in os.environ or profile is None or not is_path(profile):
        return read_proxy_variable()
    return parse_proxy(load_settings(profile, {}).peers.proxy)
