"""Find the node addresses that belong to a data directory on this machine."""

import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from ringrift.base.errors import UserError, as_user_error
from ringrift.client.addresses import Address, Remote, node_socket_path
from ringrift.client.errors import AddressError
from ringrift.client.known_nodes import load_urls
from ringrift.settings.location.contents import holds_user_credentials
from ringrift.settings.location.locate import Need, locate
from ringrift.settings.location.paths import NodePaths, PathError
from ringrift.wire.proxy import Proxy, parse_proxy

PROXY_VARIABLE: Final = "RINGRIFT_PEERS_PROXY"

_log = logging.getLogger("ringrift.client")


def find_default_address() -> Address:
    """Return the address that commands use without options. Raises `AddressError`."""
    try:
        directory = locate(None, None, _log.warning, Need.CONNECTION)
        return list_addresses(directory, read_proxy_variable)[0]
    except UserError as error:
        raise AddressError(f"Cannot select a node, so pass its address. {error}") from error


def list_addresses(directory: Path, load_proxy: Callable[[], Proxy | None]) -> list[Address]:
    """Return a node's socket, or the nodes that an operator or viewer knows, preferred first."""
    if not holds_user_credentials(NodePaths(directory)):
        return [node_socket_path(directory)]
    proxy = load_proxy()
    return [Remote(url, directory, proxy) for url in load_known_urls(directory)]


def load_known_urls(directory: Path) -> list[str]:
    """Return an operator's or viewer's node URLs, preferred first."""
    urls = load_urls(directory)
    if not urls:
        raise PathError(
            f"{directory} holds credentials but no node address. "
            "Set one with `ringrift remote set https://HOST:8775`"
        )
    return urls


def read_proxy_variable() -> Proxy | None:
    """Return the proxy that the environment selects. Raises `UserError` if it is invalid."""
    with as_user_error(ValueError, option=PROXY_VARIABLE):
        return parse_proxy(os.environ.get(PROXY_VARIABLE, ""))
