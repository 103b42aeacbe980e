"""Find and restore a node that was started manually, so that an upgrade can take it over."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any

from ringrift.deploy.agent import processes, systemd
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import read_arguments, run


def find_sentinel(layout: Layout, service_pid: int) -> int | None:
    """Return the PID of the data directory's sentinel, unless it belongs to the service."""
    found = processes.find(processes.SENTINEL, layout.data)
    return next((pid for pid in found if pid != service_pid), None)


def describe(pid: int) -> dict[str, Any]:
    """Return what `restore` needs to start a process again."""
    process = Path("/proc", str(pid))
    variables = os.fsdecode((process / "environ").read_bytes()).split("\0")
    output = (process / "fd" / "2").resolve()
    return {
        "arguments": read_arguments(pid),
        "cwd": str((process / "cwd").resolve()),
        "env": dict(variable.split("=", 1) for variable in variables if "=" in variable),
        "output": str(output) if output.is_file() else os.devnull,
    }


def find_obstacle(layout: Layout, pid: int) -> str | None:
    """Return why the service cannot replace this sentinel, or None if it can."""
    if Path("/proc", str(pid)).stat().st_uid != os.getuid():
        return "the node runs as another user; set `user` to that user"
    if systemd.is_available() and (unit := _find_unit(pid)):
        return f"the node belongs to {unit}; stop and disable it, then run `ringrift fleet deploy`"
    process = describe(pid)
    lost = {name for name in process["env"] if name.startswith("RINGRIFT_")} - layout.env.keys()
    if lost:
        names = ", ".join(sorted(lost))
        return f"the node was started with {names}, which the service would lack; add to `env`"
    port_offset = int(processes.find_option(process["arguments"], "--port-offset") or 0)
    if port_offset != layout.port_offset:
        return f"the node was started with another port offset; set `port_offset = {port_offset}`"
    return None


def restore(process: dict[str, Any]) -> None:
    """Start a process from `describe` again, detached from this SSH session."""
    with Path(process["output"]).open("ab") as output:
        subprocess.Popen(
            process["arguments"],
            cwd=process["cwd"] if Path(process["cwd"]).is_dir() else "/",
            env=process["env"],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )


def _find_unit(pid: int) -> str | None:
    """Return the systemd service whose main process is `pid`, if any."""
    group = Path(f"/proc/{pid}/cgroup").read_text().splitlines()[-1]
    unit = group.rpartition("/")[2]
    if not unit.endswith(".service"):
        return None
    scope = "--user" if "/user@" in group else "--system"
    main = run("systemctl", ["systemctl", scope, "show", "--property=MainPID", "--value", unit])
    return unit if main.strip() == str(pid) else None
