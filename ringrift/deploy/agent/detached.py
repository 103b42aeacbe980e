"""Run the node's sentinel as a detached process, on a host without systemd.

A start script takes the place of the unit file, so a container's start command can run it too.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from typing import Any

from ringrift.deploy.agent import processes
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError, read_text, write_file, write_if_space

START_TIMEOUT_S = 300
MAX_LOG_BYTES = 1 << 16
INHERITED_VARIABLES = ("PATH", "HOME", "USER", "LOGNAME", "LANG", "LD_LIBRARY_PATH")
"""As under systemd, other variables must be in the inventory. GPU images need the library path."""


class DetachedSentinel:
    """The sentinel as it was when this object was created. See `SystemdUnit` for the interface."""

    name = "sentinel"
    needs_linger = False

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.pid = self._find_sentinel()
        self.invocation = processes.identify(self.pid)

    @property
    def state(self) -> str:
        """A sentinel that is gone without `stop`, as after a reboot, has `failed`."""
        if not self._layout.start_script.exists():
            return "missing"
        if self.pid:
            return "running"
        return "stopped" if self._layout.stopped.exists() else "failed"

    def read_definition(self) -> str | None:
        return read_text(self._layout.start_script)

    def install(self, options: dict[str, Any]) -> None:
        layout = self._layout
        if self.state == "missing":
            write_file(layout.stopped, "")
        command = [str(layout.executable), "node", "--no-create"]
        for name in ("data", "profile", "port-offset"):
            if options[name] is not None:
                command += [f"--{name}", str(options[name])]
        lines = [
            "#!/bin/sh",
            "# Written by `ringrift fleet`. Runs the node in the foreground.",
            "set -ae",
            f". {shlex.quote(str(layout.env_file))}",
            f"rm -f {shlex.quote(str(layout.stopped))}",
            f"exec {shlex.join(command)} >> {shlex.quote(str(layout.output))} 2>&1",
        ]
        write_file(layout.start_script, "\n".join(lines) + "\n", mode=0o700)

    def restart(self) -> None:
        """Start or restart the sentinel, and wait until it runs."""
        self._stop_processes()
        if self._layout.stopped.exists():  # Keep its inode for the next `stop`.
            self._layout.stopped.replace(self._layout.stale)
        process = subprocess.Popen(
            ["/bin/sh", self._layout.start_script],
            cwd="/",
            env={name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        deadline = time.monotonic() + START_TIMEOUT_S
        while not self._find_sentinel():
            if process.poll() is not None:
                raise AgentError(f"the node exited with code {process.returncode}")
            if time.monotonic() >= deadline:
                processes.stop([process.pid])
                raise AgentError(f"the sentinel did not start within {START_TIMEOUT_S} s")
            time.sleep(processes.POLL_INTERVAL_S)

    def stop(self) -> None:
        layout = self._layout
        is_marked = layout.stopped.exists() or write_if_space(layout.stopped, "")
        self._stop_processes()
        if is_marked:
            return
        # A rename needs no inode, and a stopped node has no outdated settings to record.
        if layout.stale.exists():
            layout.stale.replace(layout.stopped)
        elif not write_if_space(layout.stopped, ""):
            raise AgentError(
                "the node has stopped, but counts as failed because the disk is full; delete any "
                "file on it, and stop the node again"
            )

    def uninstall(self) -> None:
        self._stop_processes()
        self._layout.start_script.unlink()
        self._layout.stopped.unlink(missing_ok=True)

    def read_log(self, lines: int) -> str:
        try:
            with self._layout.output.open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_LOG_BYTES))
                return "\n".join(file.read().decode(errors="replace").splitlines()[-lines:])
        except OSError as error:
            raise AgentError(f"Cannot read {self._layout.output}: {error.strerror}") from None

    def check_privileges(self) -> None:
        """Do nothing, because any user may start a process."""

    def _find_sentinel(self) -> int:
        """Return the PID of the sentinel that runs an installed release, or 0."""
        found = processes.find(processes.SENTINEL, self._layout.data)
        return next((pid for pid in found if self._layout.find_release_of(pid)), 0)

    def _stop_processes(self) -> None:
        if sentinel := self._find_sentinel():
            processes.stop([sentinel])
        # A node outlives a killed sentinel for a while, and keeps the data directory locked.
        nodes = processes.find(processes.NODE, self._layout.data)
        processes.stop([pid for pid in nodes if self._layout.find_release_of(pid)])
