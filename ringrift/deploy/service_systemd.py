"""Control a node's service with systemctl."""

import os
import shlex
from pathlib import Path

from ringrift.deploy import service_unit
from ringrift.deploy.service_spec import (
    ManagerError,
    RebootObstacle,
    Runner,
    Scope,
    ServiceSpec,
    ServiceStatus,
    get_own_account,
    require_success,
    run_manager_command,
)

RUNTIME_DIRECTORY = Path("/run/systemd/system")
"""Exists only if systemd is the init system (sd_booted(3))."""
SYSTEM_DIRECTORY = Path("/etc/systemd/system")
LINGER_DIRECTORY = Path("/var/lib/systemd/linger")
JOURNAL_LINES = 10
_PROPERTIES = "ActiveState,UnitFileState,MainPID,StatusText,ExecMainStatus,Result"


class Systemd:
    """The system's or the current user's instance of systemd. See `ServiceManager`."""

    suffix = ".service"

    def __init__(self, scope: Scope, run: Runner = run_manager_command) -> None:
        self.scope: Scope = scope
        self.directory = SYSTEM_DIRECTORY
        if scope == "user":
            config = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
            self.directory = Path(config, "systemd", "user")
        self._options = ["--user"] if scope == "user" else []
        self._run = run

    def render(self, spec: ServiceSpec) -> str:
        return service_unit.render_unit(spec)

    def read_data_directory(self, definition: str) -> Path | None:
        return service_unit.read_data_directory(definition)

    def query(self, name: str, path: Path, data: Path | None) -> ServiceStatus:
        properties = self._show(name)
        state, enabled = properties["ActiveState"], properties["UnitFileState"] == "enabled"
        pid, detail = int(properties["MainPID"]) or None, properties["StatusText"]
        if pid is None:
            failure = f"{properties['Result']}, status {properties['ExecMainStatus']}"
            detail = "" if properties["Result"] == "success" else f"last run failed: {failure}"
        obstacle = None
        if not enabled:
            obstacle = RebootObstacle("the unit is not enabled", self._format("enable", name))
        elif self._needs_linger():
            obstacle = RebootObstacle(
                "without lingering, a user unit stops at logout and does not start at boot",
                shlex.join(["sudo", "loginctl", "enable-linger", get_own_account()]),
            )
        return ServiceStatus(
            name=name,
            manager="systemd",
            scope=self.scope,
            path=str(path),
            data=None if data is None else str(data),
            enabled=enabled,
            running=pid is not None,
            state=state,
            pid=pid,
            detail=detail,
            survives_reboot=obstacle is None,
            obstacle=obstacle,
        )

    def reload(self) -> None:
        self._call("daemon-reload")

    def enable(self, name: str) -> list[str]:
        changes: list[str] = []
        if self._show(name)["UnitFileState"] != "enabled":
            self._call("enable", name + self.suffix)
            changes.append("enabled the service")
        # Many systems deny lingering to ordinary users. `query` then reports the fix.
        linger = ["loginctl", "--no-ask-password", "enable-linger", get_own_account()]
        if self._needs_linger() and self._run(linger).returncode == 0:
            changes.append("enabled lingering")
        return changes

    def start(self, name: str, path: Path) -> None:
        unit = name + self.suffix
        try:
            self._call("start", unit)
        except ManagerError as error:
            options = [f"--unit={unit}", f"--lines={JOURNAL_LINES}", "--output=cat", "--quiet"]
            journal = self._run(["journalctl", *self._options, *options]).stdout.strip()
            raise ManagerError(f"{unit} did not start:\n{journal or error}") from error

    def remove(self, name: str) -> None:
        self._call("disable", "--now", name + self.suffix)
        if self._show(name)["ActiveState"] == "failed":
            self._call("reset-failed", name + self.suffix)

    def format_restart_command(self, name: str) -> str:
        return self._format("restart", name)

    def _needs_linger(self) -> bool:
        return self.scope == "user" and not (LINGER_DIRECTORY / get_own_account()).exists()

    def _show(self, name: str) -> dict[str, str]:
        output = self._call("show", f"--property={_PROPERTIES}", name + self.suffix)
        pairs = (line.partition("=") for line in output.splitlines())
        return {key: value for key, _, value in pairs}

    def _call(self, *arguments: str) -> str:
        command = ["systemctl", *self._options, "--no-ask-password", *arguments]
        return require_success(self._run(command))

    def _format(self, action: str, name: str) -> str:
        prefix = ["sudo"] if self.scope == "system" else []
        return shlex.join([*prefix, "systemctl", *self._options, action, name + self.suffix])
