"""Install, inspect and control the node's systemd service."""

from __future__ import annotations

import json
import os
import pwd
import re
from pathlib import Path
from typing import Any

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import (
    AgentError,
    read_arguments,
    read_json,
    read_text,
    run,
    write_file,
)

UNIT = "ringrift.service"
PROPERTIES = "LoadState,ActiveState,SubState,UnitFileState,MainPID,InvocationID,FragmentPath"
JOURNAL_LINES = 12


class Service:
    """The service as it was when this object was created."""

    def __init__(self, layout: Layout) -> None:
        if not Path("/run/systemd/system").exists():
            raise AgentError(
                "systemd is not running. In a container, run `ringrift node --join-file` instead"
            )
        self._layout = layout
        self._applied = read_json(layout.applied)
        self._scope: str = self._applied.get("scope", layout.scope)
        self._unit = self._read_properties()
        self.pid = int(self._unit["MainPID"])

    @property
    def state(self) -> str:
        """`missing`, `stopped`, `failed` or `running`, which includes starting and stopping."""
        if self._unit["LoadState"] == "not-found":
            return "missing"
        if self._unit["ActiveState"] == "failed" or self._unit["SubState"] == "auto-restart":
            return "failed"
        return "stopped" if self._unit["ActiveState"] == "inactive" else "running"

    @property
    def running_release(self) -> str | None:
        """The release of the running process, which `current` may no longer point to."""
        for argument in read_arguments(self.pid)[:1]:
            environment = Path(argument).parent.parent
            if environment.parent.resolve() == self._layout.releases.resolve():
                return environment.name
        return None

    @property
    def is_configured(self) -> bool:
        """Whether the service is enabled, matches the inventory and has not been edited."""
        return (
            self._unit["UnitFileState"] == "enabled"
            and self._applied == {**self._wanted_options(), "unit": self._read_unit_file()}
            and read_text(self._layout.env_file) == format_env_file(self._layout.env)
        )

    @property
    def is_stale(self) -> bool:
        """Whether the node has been running since before its configuration changed."""
        return self.pid != 0 and read_text(self._layout.stale) == self._unit["InvocationID"]

    def find_obstacle(self) -> str | None:
        """Return why this service cannot be managed as the inventory describes, or None."""
        if self.state == "missing":
            return None
        fix = "run `ringrift service uninstall` on the host, then `ringrift fleet deploy`"
        if not self._applied:
            return f"{UNIT} was not installed by `ringrift fleet` in {self._layout.root}; {fix}"
        if (self._applied["data"], self._scope) != (str(self._layout.data), self._layout.scope):
            return f"`data` or `service` has changed; restore the field, or {fix}"
        return None

    def mark_stale(self) -> None:
        """Record that the running node, if any, needs a restart."""
        write_file(self._layout.stale, self._unit["InvocationID"])

    def configure(self) -> None:
        """Install the service with the inventory's options, without starting or restarting it."""
        self.mark_stale()
        write_file(self._layout.env_file, format_env_file(self._layout.env))
        self._applied, self._scope = self._wanted_options(), self._layout.scope
        write_file(self._layout.applied, json.dumps(self._applied))
        self.reinstall()

    def reinstall(self) -> None:
        """Write the current release's unit file, keeping the service's options."""
        layout = self._layout
        options = {name: value for name, value in self._applied.items() if name != "unit"}
        options.update({"executable": layout.executable, "env-file": layout.env_file})
        if self._scope == "system":
            options["account"] = pwd.getpwuid(os.getuid()).pw_name
        arguments = [f"--{name}={value}" for name, value in options.items() if value is not None]
        # As root, Python would leave bytecode that this user cannot delete with the release.
        python = [layout.current / "bin" / "python", "-B", layout.executable]
        command = [*python, "service", "install", "--no-start", *arguments]
        self._run_privileged("Installing the service", command)
        self._unit = self._read_properties()
        write_file(layout.applied, json.dumps({**self._applied, "unit": self._read_unit_file()}))

    def restart(self) -> None:
        """Start or restart the service, and wait until the node responds."""
        if self.state == "failed":
            self._control("reset-failed")
        try:
            self._control("restart")
        except AgentError as error:
            raise AgentError(self.explain(str(error))) from None

    def uninstall(self) -> None:
        """Stop and remove the service. This works even if the current release is broken."""
        if self.state != "missing":
            self._control("disable", "--now")
            self._run_privileged("Removing the service", ["rm", "-f", self._unit["FragmentPath"]])
            self._run_privileged("systemctl", ["systemctl", f"--{self._scope}", "daemon-reload"])
        self._layout.applied.unlink(missing_ok=True)

    def explain(self, problem: str) -> str:
        """Append the last lines of the service's journal to a message."""
        unit = f"--user-unit={UNIT}" if self._scope == "user" else f"--unit={UNIT}"
        command = ["journalctl", unit, f"--lines={JOURNAL_LINES}", "--output=cat", "--quiet"]
        try:
            return f"{problem}\n{self._run_privileged('Reading the journal', command)}".strip()
        except AgentError as error:
            return f"{problem}\n{error}"

    def check_privileges(self) -> None:
        """Raise `AgentError` if this user may not manage the service."""
        try:
            self._run_privileged("sudo", ["true"])
        except AgentError as error:
            raise AgentError(
                "a system service needs root or sudo without a password; grant it, or set service "
                f'= "user". {error}'
            ) from None

    def _wanted_options(self) -> dict[str, Any]:
        layout = self._layout
        return {
            "scope": layout.scope,
            "data": str(layout.data),
            "profile": layout.profile,
            "port-offset": layout.port_offset,
        }

    def _read_unit_file(self) -> str | None:
        path = self._unit["FragmentPath"]
        return read_text(Path(path)) if path else None

    def _read_properties(self) -> dict[str, str]:
        command = ["systemctl", f"--{self._scope}", "show", f"--property={PROPERTIES}", UNIT]
        return dict(line.split("=", 1) for line in run("systemctl", command).splitlines())

    def _control(self, *arguments: str) -> None:
        command = ["systemctl", f"--{self._scope}", *arguments, UNIT]
        self._run_privileged(f"systemctl {arguments[0]}", command)

    def _run_privileged(self, description: str, command: list[Any]) -> str:
        needs_sudo = self._scope == "system" and os.getuid() != 0
        return run(description, ["sudo", "-n", "--", *command] if needs_sudo else command)


def format_env_file(env: dict[str, str]) -> str:
    """Format variables for systemd's `EnvironmentFile`, so that every value stays literal."""
    escaped = {name: re.sub(r'[\\"$`]', r"\\\g<0>", value) for name, value in env.items()}
    return "".join(f'{name}="{value}"\n' for name, value in sorted(escaped.items()))
