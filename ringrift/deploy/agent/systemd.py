"""Run the node as a systemd service."""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from typing import Any

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError, read_text, run

RUNTIME_DIRECTORY = Path("/run/systemd/system")
LINGER_DIRECTORY = Path("/var/lib/systemd/linger")
UNIT = "ringrift.service"
PROPERTIES = "LoadState,ActiveState,SubState,UnitFileState,MainPID,InvocationID,FragmentPath"


def is_available() -> bool:
    """Return whether systemd is the host's init system."""
    return RUNTIME_DIRECTORY.exists()


class SystemdUnit:
    """The unit as it was when this object was created or last installed it."""

    name = "systemd"

    def __init__(self, layout: Layout, scope: str) -> None:
        self._layout = layout
        self._scope = scope
        self._unit = self._read_properties()
        self.pid = int(self._unit["MainPID"])
        self.invocation = self._unit["InvocationID"]

    @property
    def state(self) -> str:
        """`missing`, `stopped`, `failed` or `running`, which includes starting and stopping."""
        if self._unit["LoadState"] == "not-found":
            return "missing"
        if self._unit["ActiveState"] == "failed" or self._unit["SubState"] == "auto-restart":
            return "failed"
        return "stopped" if self._unit["ActiveState"] == "inactive" else "running"

    @property
    def needs_linger(self) -> bool:
        """Whether the unit would stop when its user logs out."""
        return self._scope == "user" and not (LINGER_DIRECTORY / _get_account()).exists()

    def read_definition(self) -> str | None:
        """Return the unit file, or None unless the unit is enabled."""
        is_enabled = self._unit["UnitFileState"] == "enabled"
        return read_text(Path(self._unit["FragmentPath"])) if is_enabled else None

    def install(self, options: dict[str, Any]) -> None:
        """Write the current release's unit file, without starting or restarting the node."""
        layout = self._layout
        self._scope = options["scope"]
        options = {**options, "executable": layout.executable, "env-file": layout.env_file}
        if self._scope == "system":
            options["account"] = _get_account()
        arguments = [f"--{name}={value}" for name, value in options.items() if value is not None]
        # As root, Python would leave bytecode that this user cannot delete with the release.
        python = [layout.current / "bin" / "python", "-B", layout.executable]
        command = [*python, "service", "install", "--no-start", *arguments]
        self._run_privileged("Installing the service", command)
        self._unit = self._read_properties()

    def restart(self) -> None:
        """Start or restart the unit, and wait until the node responds."""
        if self.state == "failed":
            self._control("reset-failed")
        self._control("restart")

    def stop(self) -> None:
        """Stop the unit, which then counts as stopped even if it had failed."""
        self._control("stop")
        self._unit = self._read_properties()
        if self.state == "failed":
            self._control("reset-failed")
            self._unit = self._read_properties()

    def uninstall(self) -> None:
        """Stop and remove the unit. This works even if the current release is broken."""
        self.stop()
        self._control("disable")
        self._run_privileged("Removing the service", ["rm", "-f", self._unit["FragmentPath"]])
        self._run_privileged("systemctl", ["systemctl", f"--{self._scope}", "daemon-reload"])

    def read_log(self, lines: int) -> str:
        """Return the end of the unit's journal."""
        unit = f"--user-unit={UNIT}" if self._scope == "user" else f"--unit={UNIT}"
        command = ["journalctl", unit, f"--lines={lines}", "--output=cat", "--quiet"]
        return self._run_privileged("Reading the journal", command)

    def check_privileges(self) -> None:
        """Raise `AgentError` if this user may not manage the unit."""
        try:
            self._run_privileged("sudo", ["true"])
        except AgentError as error:
            raise AgentError(
                "a system service needs root or sudo without a password; grant it, or set service "
                f'= "user" and run `{_format_linger_command()}`. {error}'
            ) from None

    def _read_properties(self) -> dict[str, str]:
        command = ["systemctl", f"--{self._scope}", "show", f"--property={PROPERTIES}", UNIT]
        return dict(line.split("=", 1) for line in run("systemctl", command).splitlines())

    def _control(self, action: str) -> None:
        command = ["systemctl", f"--{self._scope}", action, UNIT]
        self._run_privileged(f"systemctl {action}", command)

    def _run_privileged(self, description: str, command: list[Any]) -> str:
        needs_sudo = self._scope == "system" and os.getuid() != 0
        return run(description, ["sudo", "-n", "--", *command] if needs_sudo else command)


def enable_linger() -> None:
    """Keep this user's services running after logout, or raise `AgentError` with the fix."""
    try:
        run("loginctl", ["loginctl", "--no-ask-password", "enable-linger", _get_account()])
    except AgentError as error:
        raise AgentError(
            f"a user service stops at logout; run `{_format_linger_command()}` on the host. {error}"
        ) from None


def _format_linger_command() -> str:
    return f"sudo loginctl enable-linger {_get_account()}"


def _get_account() -> str:
    return pwd.getpwuid(os.getuid()).pw_name
