"""Set up the host's cluster membership, and query its node through the Unix socket."""

from __future__ import annotations

import http.client
import json
import socket
import time
from contextlib import closing
from typing import Any

from ringrift.deploy.agent import ownership
from ringrift.deploy.agent.layout import Layout, is_member
from ringrift.deploy.agent.system import AgentError, run, write_file

STATUS_TIMEOUT_S = 5
REQUEST_TIMEOUT_S = 60
MAX_SNAPSHOTS = 5


def read_status(layout: Layout) -> dict[str, Any] | None:
    """Return the node's status, or None if it does not respond."""
    try:
        return json.loads(request(layout, "/status", timeout_s=STATUS_TIMEOUT_S))
    except AgentError:
        return None


def submit_action(layout: Layout, action: dict[str, Any]) -> dict[str, Any]:
    """Submit an operator action and return the reply."""
    return json.loads(request(layout, "/actions", json.dumps(action)))


def report_fleet(layout: Layout, report: dict[str, Any]) -> None:
    """Publish a fleet report through the node."""
    request(layout, "/fleet", json.dumps(report), STATUS_TIMEOUT_S)


def save_snapshot(layout: Layout) -> str:
    """Save the cluster state, delete the oldest snapshots and return the new snapshot's path."""
    layout.snapshots.mkdir(exist_ok=True)
    path = layout.snapshots / time.strftime("%Y%m%dT%H%M%SZ.snap", time.gmtime())
    write_file(path, request(layout, "/snapshot"))
    for old in ownership.list_owned(layout.snapshots, ownership.SNAPSHOTS)[:-MAX_SNAPSHOTS]:
        old.unlink()
    return str(path)


def create_cluster(layout: Layout, timing: str) -> None:
    """Create a cluster, and leave its root key in `layout.root_key`."""
    if not (layout.data / "identity.json").exists():
        layout.root_key.unlink(missing_ok=True)  # from an attempt that created no cluster
    options = [f"--name={layout.name}", f"--timing={timing}", f"--root={layout.root_key}"]
    _run_command(layout, "Creating the cluster", ["init", *options])


def join_cluster(layout: Layout, token: str) -> None:
    """Join a cluster. The error has exit code 1 if a retry may help."""
    if (layout.data / "identity.json").exists() and not is_member(layout.data):
        # `ringrift join` would archive it, and its report would not reach the operator.
        raise AgentError(f"{layout.data} holds a standalone node; move it away, or change `data`")
    _run_command(layout, "Joining", ["join", "--join-file=-", f"--name={layout.name}"], token)


def authorize_signer(layout: Layout, root_key: str) -> None:
    """Authorize this voter to sign certificates. The root key is not written to disk."""
    arguments = ["operator", "authority", "--root=/dev/stdin"]
    _run_command(layout, "Authorizing the signer", arguments, root_key)


def _run_command(layout: Layout, description: str, arguments: list[str], stdin: str = "") -> None:
    profile = [f"--profile={layout.profile}"] if layout.profile else []
    command = [layout.executable, *arguments, f"--data={layout.data}", *profile]
    run(description, command, env=layout.env, stdin=stdin)


def request(
    layout: Layout, route: str, body: str | None = None, timeout_s: int = REQUEST_TIMEOUT_S
) -> bytes:
    """Send a request to the node, and return the response's body. Raises `AgentError`."""
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        try:
            connection.sock.settimeout(timeout_s)
            connection.sock.connect(str(layout.data / "node.sock"))
            connection.request("GET" if body is None else "POST", route, body)
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise AgentError(f"the node did not respond to {route}: {error}") from None
    if response.status not in (http.client.OK, http.client.NO_CONTENT):
        reason = content.decode(errors="replace")[:500]
        raise AgentError(f"the node refused {route} with status {response.status}: {reason}")
    return content
