"""Serve operations on standard input and output, as one line of JSON for each request and reply.

Empty lines are heartbeats. Without any input for `LEASE_S`, the agent exits. It first finishes the
operation that it is running, except for a test or an installation.
"""

from __future__ import annotations

import json
import os
import platform
import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable
from io import BufferedReader
from typing import Any, cast

from ringrift.deploy.agent import (
    checks,
    erase,
    lease,
    manual,
    node,
    probes,
    releases,
    software,
    switch,
    systemd,
)
from ringrift.deploy.agent.layout import Layout, is_member
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError, kill_commands, read_json, read_text

GREETING = "ringrift-agent"
"""The first line of output. Shell startup files may print other lines before it."""


def inspect(layout: Layout) -> dict[str, Any]:
    """Describe the host without changing it. The fields are those of `HostState`."""
    service = Service(layout)
    sentinel = manual.find_sentinel(layout, service.pid)
    identity = read_json(layout.data / "identity.json") if is_member(layout.data) else {}
    trial = read_json(layout.trial)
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
        "trial": trial.get("release"),
        "trial_change": trial.get("change"),
        "release_age_s": releases.measure_release_age_s(layout),
        "architecture": platform.machine(),
        "torch_build": software.read_build(layout.current),
        "lock_holder": lease.find_holder(layout),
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
    "read_routes": probes.read_routes,
    "probe_transfers": probes.probe_transfers,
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
    "check_answers": checks.check_answers,
    "simulate": checks.simulate,
    "erase": erase.erase,
    "finalize": switch.finalize,
    "save_snapshot": node.save_snapshot,
    "hold_format": switch.hold_format,
    "begin_switch": switch.begin,
    "confirm_switch": switch.confirm,
    "reopen_switch": switch.reopen,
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
INTERRUPTIBLE = ("install", "self_test", "check_answers", "simulate", "check_gpus")
"""The operations that can take many minutes, and that leave the node untouched if they fail."""
WATCHDOG_INTERVAL_S = 0.5


class Session:
    """One connection. It holds the host's lock from its first change until it unlocks or exits."""

    def __init__(self, config: dict[str, Any]) -> None:
        self._config = config
        self._lease = lease.Lease(config["holder"], was_held=config["was_locked"])
        self._is_checked = False

    def call(self, operation: str, arguments: dict[str, Any]) -> object:
        """Run an operation and return its result."""
        layout = Layout(self._config)
        if operation == "lock":
            return self._lock(layout)
        if operation == "unlock":
            return self._lease.release()
        if operation in READS:
            return READS[operation](layout, **arguments)
        if (holder := self._lock(layout)) is not None:
            raise AgentError(f"the host is locked by {holder}")
        return {**CHANGES, **SHORT_CHANGES}[operation](layout, **arguments)

    def _lock(self, layout: Layout) -> str | None:
        if not self._is_checked:
            Service(layout).supervisor.check_privileges()
            self._is_checked = True
        return self._lease.acquire(layout)


class Server:
    """Runs requests in order, while other threads read the input and watch for its silence."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._received_at = time.monotonic()
        self._busy = threading.Lock()
        self._operation = ""

    def serve(self) -> None:
        """Serve requests until the input ends."""
        for task in (self._read_input, self._exit_when_silent):
            threading.Thread(target=task, daemon=True).start()
        while (line := self._requests.get()) is not None:
            request = json.loads(line)
            self._operation = request["operation"]
            with self._busy:
                reply = self._run(request["operation"], request["arguments"])
            # This blocks if the client has vanished, so the watchdog must not wait for it.
            print(json.dumps(reply), flush=True)

    def _run(self, operation: str, arguments: dict[str, Any]) -> dict[str, Any]:
        try:
            return {"result": self._session.call(operation, arguments)}
        except AgentError as error:
            return {"error": str(error), "exit_code": error.exit_code}
        except OSError as error:
            return {"error": f"{operation} failed: {error}"}

    def _read_input(self) -> None:
        partial = bytearray()
        # Any data renews the lease, because a wheel can take minutes to arrive.
        while data := cast(BufferedReader, sys.stdin.buffer).read1():
            self._received_at = time.monotonic()
            partial += data
            if b"\n" in data:
                *lines, partial = partial.split(b"\n")
                for line in filter(None, lines):
                    self._requests.put(bytes(line))
        self._requests.put(None)

    def _exit_when_silent(self) -> None:
        while time.monotonic() - self._received_at < lease.LEASE_S:
            time.sleep(WATCHDOG_INTERVAL_S)
        while not self._busy.acquire(timeout=WATCHDOG_INTERVAL_S):
            if self._operation in INTERRUPTIBLE:
                kill_commands()
        os._exit(1)


def main() -> None:
    """Read the host's configuration, then serve requests."""
    session = Session(json.loads(sys.stdin.buffer.readline()))
    print(f"\n{GREETING}", flush=True)
    # A normal exit would wait for the lock that the reading thread has on standard input.
    try:
        Server(session).serve()
    except Exception:  # noqa: BLE001  # The client shows the end of standard error.
        traceback.print_exc()
        os._exit(1)
    os._exit(0)
