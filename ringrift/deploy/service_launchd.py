"""Define and control a node's service with launchd on macOS."""

import os
import plistlib
import re
import shlex
from pathlib import Path
from xml.parsers.expat import ExpatError

from ringrift.base.processes import ENV_FILE_VARIABLE
from ringrift.deploy.service_spec import (
    STOP_TIMEOUT_S,
    RebootObstacle,
    Runner,
    Scope,
    ServiceError,
    ServiceSpec,
    ServiceStatus,
    require_success,
    run_manager_command,
)
from ringrift.settings.logs.files import OUTPUT_LOG

SYSTEM_DIRECTORY = Path("/Library/LaunchDaemons")
RESTART_INTERVAL_S = 30
"""launchd cannot exempt exit code 2 from restarts, so restarts are spaced widely."""
SEARCH_PATH = "/opt/homebrew/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
"""launchd's default path lacks the directories in which `tailscale` is installed."""
_TASK_DIRECTORY_VARIABLE = "X_RINGRIFT_DATA"
"""Marks a definition whose arguments name no data directory. launchd allows no custom keys."""


class Launchd:
    """The system's daemons or the current user's agents. See `ServiceManager`."""

    suffix = ".plist"

    def __init__(self, scope: Scope, run: Runner = run_manager_command) -> None:
        self.scope: Scope = scope
        self.directory, self._domain = SYSTEM_DIRECTORY, "system"
        if scope == "user":
            self.directory = Path.home() / "Library/LaunchAgents"
            self._domain = f"gui/{os.geteuid()}"
        self._run = run

    def render(self, spec: ServiceSpec) -> str:
        variables = {"PATH": SEARCH_PATH}
        if spec.task:
            variables[_TASK_DIRECTORY_VARIABLE] = str(spec.data)
        if spec.env_file is not None:  # Other users can read the definition, so pass only the path.
            variables[ENV_FILE_VARIABLE] = str(spec.env_file)
        for text in (*spec.arguments, spec.account, *variables.values()):
            if re.search(r"[\x00-\x08\x0b-\x1f]", text):
                raise ServiceError(
                    f"A property list cannot express {text!r}. Remove its control characters"
                )
        definition: dict[str, object] = {
            "Label": spec.name,
            "ProgramArguments": spec.arguments,
            "EnvironmentVariables": variables,
            "RunAtLoad": True,
            "KeepAlive": {"SuccessfulExit": False},
            "ThrottleInterval": RESTART_INTERVAL_S,
            "ExitTimeOut": STOP_TIMEOUT_S,
            "ProcessType": "Interactive",  # Other types have their CPU and disk use throttled.
            "StandardOutPath": str(spec.data / OUTPUT_LOG),
            "StandardErrorPath": str(spec.data / OUTPUT_LOG),
        }
        if spec.scope == "system":
            definition["UserName"] = spec.account
        return plistlib.dumps(definition).decode()

    def read_data_directory(self, definition: str) -> Path | None:
        try:
            properties = plistlib.loads(definition.encode())
            if path := properties.get("EnvironmentVariables", {}).get(_TASK_DIRECTORY_VARIABLE):
                return Path(path)
            arguments: list[str] = properties["ProgramArguments"]
            start = arguments.index("--no-create")
            is_node = arguments[start - 1 : start + 2] == ["node", "--no-create", "--data"]
            return Path(arguments[start + 2]) if is_node else None
        except ValueError, LookupError, TypeError, AttributeError, ExpatError:
            return None

    def query(self, name: str, path: Path, data: Path | None) -> ServiceStatus:
        description = self._describe(name)
        state = _find_field(description, "state") or "not loaded"
        pid = _find_field(description, "pid")
        last_exit = _find_field(description, "last exit code")
        enabled, obstacle = self._is_enabled(name), None
        if not enabled:
            obstacle = RebootObstacle("the service is disabled", self._format("enable", name))
        elif self.scope == "user":
            obstacle = RebootObstacle(
                "a launch agent runs only while its user is logged in",
                f"ringrift service uninstall --name {name}, then install it again with sudo",
            )
        return ServiceStatus(
            name=name,
            manager="launchd",
            scope=self.scope,
            path=str(path),
            data=None if data is None else str(data),
            enabled=enabled,
            running=pid.isdecimal(),
            state=state,
            pid=int(pid) if pid.isdecimal() else None,
            detail=f"last exit code: {last_exit}" if last_exit and not pid else "",
            survives_reboot=obstacle is None,
            obstacle=obstacle,
        )

    def reload(self) -> None:
        """Do nothing: launchd reads a definition only when `start` loads it."""

    def enable(self, name: str) -> list[str]:
        if self._is_enabled(name):
            return []
        self._call("enable", f"{self._domain}/{name}")
        return ["enabled the service"]

    def start(self, name: str, path: Path) -> None:
        self.remove(name)
        self._call("bootstrap", self._domain, str(path))

    def remove(self, name: str) -> None:
        if self._describe(name):
            self._call("bootout", f"{self._domain}/{name}")

    def format_restart_command(self, name: str) -> str:
        return f"{self._format('bootout', name)}, then this command again"

    def _describe(self, name: str) -> str:
        """Return launchd's description of a service, or an empty string if it is not loaded."""
        result = self._run(["launchctl", "print", f"{self._domain}/{name}"])
        return result.stdout if result.returncode == 0 else ""

    def _is_enabled(self, name: str) -> bool:
        overrides = self._call("print-disabled", self._domain)
        return not re.search(rf'"{re.escape(name)}" => (true|disabled)', overrides)

    def _call(self, *arguments: str) -> str:
        return require_success(self._run(["launchctl", *arguments]))

    def _format(self, action: str, name: str) -> str:
        prefix = ["sudo"] if self.scope == "system" else []
        return shlex.join([*prefix, "launchctl", action, f"{self._domain}/{name}"])


def _find_field(description: str, key: str) -> str:
    match = re.search(rf"^\t{key} = (.*)$", description, re.MULTILINE)
    return "" if match is None else match[1]
