"""Exercise the node's read-only routes and its file transfers."""

from __future__ import annotations

import hashlib
import http.client
import json
import ssl
from contextlib import closing
from typing import Any

from ringrift.deploy.agent import node
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError

TRANSFER_TIMEOUT_S = 60
CONNECT_TIMEOUT_S = 5


def read_routes(layout: Layout, routes: list[str]) -> dict[str, dict[str, str]]:
    """Return the `body` or the `error` of each route."""
    responses: dict[str, dict[str, str]] = {}
    for route in routes:
        try:
            responses[route] = {"body": node.request(layout, route).decode(errors="replace")}
        except AgentError as error:
            responses[route] = {"error": str(error)}
    return responses


def probe_transfers(layout: Layout, address: str | None) -> dict[str, str | None]:
    """Make the node fetch a shard that it lacks, and download one from its peer port.

    Args:
        layout: The host.
        address: The node's peer address, or None if it accepts no connections.

    Returns:
        The error, or None, of each probe for which there was a shard.
    """
    shards: list[dict[str, Any]] = json.loads(node.request(layout, "/shards"))["shards"]
    hashes = [shard["sha256"] for shard in shards]
    stored = [it for it in hashes if (layout.data / "blobs" / it[:2] / it).exists()]
    missing = [it for it in hashes if it not in stored]
    errors: dict[str, str | None] = {}
    if missing:
        errors["fetching a file"] = _try_fetch(layout, missing)
    if stored and address is not None:
        errors["serving a file"] = _try_download(layout, address, stored[0])
    return errors


def _try_fetch(layout: Layout, hashes: list[str]) -> str | None:
    error = None
    # The newest shard may be only on a node that has just stopped, and the oldest may be retiring.
    for sha256 in dict.fromkeys((hashes[len(hashes) // 2], hashes[0])):
        try:
            return _verify(node.request(layout, f"/files/{sha256}"), sha256)
        except AgentError as failure:
            error = str(failure)
    return error


def _try_download(layout: Layout, address: str, sha256: str) -> str | None:
    """Download a file as a peer would, with the node's own certificate."""
    tls = layout.data / "tls"
    try:
        context = ssl.create_default_context(cafile=tls / "root.pem")
        context.check_hostname = False  # Certificates name node IDs instead of hosts.
        context.load_cert_chain(tls / "node.pem", tls / "node.key")
        connection = http.client.HTTPSConnection(
            address, context=context, timeout=CONNECT_TIMEOUT_S
        )
        with closing(connection):
            connection.connect()
            connection.sock.settimeout(TRANSFER_TIMEOUT_S)
            connection.request("GET", f"/blobs/{sha256}")
            response = connection.getresponse()
            content = response.read()
    except (OSError, http.client.HTTPException) as error:
        return f"{address} did not respond: {error}"
    if response.status != http.client.OK:
        return f"{address} responded with status {response.status}"
    return _verify(content, sha256)


def _verify(content: bytes, sha256: str) -> str | None:
    is_intact = hashlib.sha256(content).hexdigest() == sha256
    return None if is_intact else f"the content of {sha256[:12]} does not match its hash"
