"""Serve operations on standard input and output, as one line of JSON for each request and reply.

An operation runs to its end even if the connection is lost meanwhile.
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

from ringrift.deploy.agent import erase, jobs, manual, node, releases, software, switch, systemd
from ringrift.deploy.agent.layout import Layout, is_member
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError, read_json, read_text

GREETING = "ringrift-agent"
"""The first line of output. Shell startup files may print other lines before it."""


def inspect(layout: Layout) -> dict[str, Any]:
    """Describe the host without changing it. The fields are those of `HostState`."""
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    identity = read_json(layout.data / "identity.json") if is_member(layout.data) else {}
    obstacle = None if sentinel is None else manual.find_obstacle(layout, sentinel)
    return {
        "service": service.state if sentinel is None else "manual",
        "supervisor": service.supervisor.name,
        "needs_linger": service.supervisor.needs_linger,
        "data": str(layout.data),
        "installed": releases.list_installed(layout),
        "release": layout.linked_release(layout.current),
        "previous": layout.linked_release(layout.previous),
        "previous_format": releases.read_newest_format(layout.previous),
        "running": service.running_release,
        "trial": read_json(layout.trial).get("release"),
        "rejected": read_text(layout.rejected),
        "node_id": identity.get("node_id"),
        "cluster": identity.get("incarnation"),
        "votes": bool(identity) and identity.get("votes", True),
        "signs": (layout.data / "tls" / "signer.pem").exists(),
        "root_certificate": read_text(layout.data / "tls" / "root.pem") if identity else None,
        "certificate": read_text(layout.data / "tls" / "node.pem") if identity else None,
        "time": time.time(),
        "has_root_key": layout.root_key.exists(),
        "configured": service.is_configured,
        "differences": service.list_differences(),
        "stale": service.is_stale,
        "rebuilt": layout.replaced.exists(),
        "held": layout.format_hold.exists(),
        "obstacle": obstacle or service.find_obstacle(),
        "status": node.read_status(layout),
    }


def install(layout: Layout, release: str, **wheel: Any) -> object:
    """Install a release. If that replaces the running release, the node needs a restart."""

    def mark_stale() -> None:
        if release == layout.linked_release(layout.current):
            Service(layout).mark_stale()

    return releases.install(layout, release, **wheel, before_replace=mark_stale)


def authorize_signer(layout: Layout, root_key: str) -> None:
    """Authorize a signer, which takes effect when the node starts."""
    Service(layout).mark_stale()
    node.authorize_signer(layout, root_key)


def explain(layout: Layout, problem: str) -> str:
    """Append the end of the service's output to a message."""
    return Service(layout).explain(problem)


READS: dict[str, Callable[..., object]] = {
    "inspect": inspect,
    "explain": explain,
    "read_wheel": releases.read_wheel,
    "check_host": software.check_host,
    "check_gpus": releases.check_gpus,
    "count_sole_files": node.count_sole_files,
    "report_fleet": node.report_fleet,
    "submit_action": node.submit_action,
}
"""The operations that need no lock, because they change nothing on the host itself."""
CHANGES: dict[str, Callable[..., object]] = {
    "install": install,
    "select": releases.select,
    "self_test": releases.run_self_test,
    "create_cluster": node.create_cluster,
    "join_cluster": node.join_cluster,
    "authorize_signer": authorize_signer,
    "check_jobs": jobs.check_jobs,
    "erase": erase.erase,
    "finalize": switch.finalize,
    "save_snapshot": node.save_snapshot,
    "hold_format": switch.hold_format,
    "begin_switch": switch.begin,
    "confirm_switch": switch.confirm,
    "undo_switch": switch.undo,
}
SHORT_CHANGES: dict[str, Callable[[Layout], object]] = {
    "read_root_key": lambda layout: layout.root_key.read_text(),
    "delete_root_key": lambda layout: layout.root_key.unlink(missing_ok=True),
    "configure": lambda layout: Service(layout).configure(),
    "restart": lambda layout: Service(layout).restart(),
    "stop": lambda layout: Service(layout).stop(),
    "enable_linger": lambda _: systemd.enable_linger(),
    "release_hold": lambda layout: layout.format_hold.unlink(missing_ok=True),
}


class Session:
    """One connection. It holds the host's lock from its first change until the process exits."""

    def __init__(self, config: dict[str, Any]) -> None:
        self._config = config
        self._is_locked = False

    def call(self, operation: str, arguments: dict[str, Any]) -> object:
        """Run an operation and return its result."""
        layout = Layout(self._config)
        if operation == "lock":
            return self._try_lock(layout)
        if operation in READS:
            return READS[operation](layout, **arguments)
        if not self._try_lock(layout):
            raise AgentError("another `ringrift fleet` command is changing this host")
        return {**CHANGES, **SHORT_CHANGES}[operation](layout, **arguments)

    def _try_lock(self, layout: Layout) -> bool:
        if not self._is_locked:
            Service(layout).supervisor.check_privileges()
            layout.releases.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(layout.lock, os.O_RDWR | os.O_CREAT, 0o600)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._is_locked = True
            except BlockingIOError:
                os.close(descriptor)
        return self._is_locked


def main() -> None:
    """Read the host's configuration, then serve requests until the input ends."""
    session = Session(json.loads(sys.stdin.buffer.readline()))
    print(f"\n{GREETING}", flush=True)
    for line in sys.stdin.buffer:
        request = json.loads(line)
        try:
            reply = {"result": session.call(request["operation"], request["arguments"])}
        except AgentError as error:
            reply = {"error": str(error), "exit_code": error.exit_code}
        except OSError as error:
            reply = {"error": f"{request['operation']} failed: {error}"}
        print(json.dumps(reply), flush=True)
