"""The agent's control of the node's service, with or without systemd."""

from __future__ import annotations

import json
import re
from typing import Any

from ringrift.deploy.agent import systemd
from ringrift.deploy.agent.detached import DetachedSentinel
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError, read_json, read_text, write_file

LOG_LINES = 12
_INVENTORY_FIELDS = {"profile": "profile", "port-offset": "port_offset"}


class Service:
    """The service as it was when this object was created."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._applied = read_json(layout.applied)
        self._scope: str = self._applied.get("scope", layout.scope)
        self.supervisor = (
            systemd.SystemdUnit(layout, self._scope)
            if systemd.is_available()
            else DetachedSentinel(layout)
        )
        self.pid = self.supervisor.pid

    @property
    def state(self) -> str:
        """`missing`, `stopped`, `failed` or `running`, which includes starting and stopping."""
        return self.supervisor.state

    @property
    def running_release(self) -> str | None:
        """The release of the running process, which `current` may no longer point to."""
        return self._layout.find_release_of(self.pid)

    @property
    def is_configured(self) -> bool:
        """Whether the service is enabled, matches the inventory and has not been edited."""
        definition = self.supervisor.read_definition()
        return (
            definition is not None
            and self._applied == {**self._wanted_options(), "unit": definition}
            and read_text(self._layout.env_file) == format_env_file(self._layout.env)
        )

    @property
    def is_stale(self) -> bool:
        """Whether the node has been running since before its configuration changed."""
        return self.pid != 0 and read_text(self._layout.stale) == self.supervisor.invocation

    def list_differences(self) -> list[str]:
        """Name what `configure` would change in a deployed service. Values may be secret."""
        if not self._applied:
            return []
        options = self._wanted_options()
        differences = [
            f"change {field}"
            for option, field in _INVENTORY_FIELDS.items()
            if self._applied[option] != options[option]
        ]
        old = _split_assignments(read_text(self._layout.env_file) or "")
        new = _split_assignments(format_env_file(self._layout.env))
        for name in sorted(old.keys() | new.keys()):
            if old.get(name) != new.get(name):
                change = "add" if name not in old else "remove" if name not in new else "change"
                differences.append(f"{change} {name}")
        return differences

    def find_obstacle(self) -> str | None:
        """Return why this service cannot be managed as the inventory describes, or None."""
        if self.state == "missing":
            return None
        fix = "run `ringrift service uninstall` on the host, then `ringrift fleet deploy`"
        if isinstance(self.supervisor, DetachedSentinel):
            fix = f"stop the node, delete {self._layout.start_script} and deploy again"
        if not self._applied:
            return (
                f"the service was not installed by `ringrift fleet` in {self._layout.root}; {fix}"
            )
        if (self._applied["data"], self._scope) != (str(self._layout.data), self._layout.scope):
            return f"`data` or `service` has changed; restore the field, or {fix}"
        return None

    def mark_stale(self) -> None:
        """Record that the running node, if any, needs a restart."""
        write_file(self._layout.stale, self.supervisor.invocation)

    def configure(self) -> None:
        """Install the service with the inventory's options, without starting or restarting it."""
        self.mark_stale()
        self.restore({"env": format_env_file(self._layout.env), "options": self._wanted_options()})

    def save(self) -> dict[str, Any]:
        """Return the installed configuration for `restore`. It includes secrets."""
        return {"env": read_text(self._layout.env_file) or "", "options": self._applied}

    def restore(self, configuration: dict[str, Any]) -> None:
        """Install a configuration with the current release, without restarting the node."""
        layout = self._layout
        options = {key: value for key, value in configuration["options"].items() if key != "unit"}
        write_file(layout.env_file, configuration["env"])
        write_file(layout.applied, json.dumps(options))
        self.supervisor.install(options)
        self._applied = {**options, "unit": self.supervisor.read_definition()}
        write_file(layout.applied, json.dumps(self._applied))

    def restart(self) -> None:
        """Start or restart the service."""
        try:
            self.supervisor.restart()
        except AgentError as error:
            raise AgentError(self.explain(str(error))) from None

    def stop(self) -> None:
        """Stop the node gracefully. `fleet watch` leaves a stopped node alone."""
        if self.state != "missing":
            self.supervisor.stop()

    def uninstall(self) -> None:
        """Stop and remove the service. This works even if the current release is broken."""
        if self.state != "missing":
            self.supervisor.uninstall()

    def explain(self, problem: str) -> str:
        """Append the last lines of the service's output to a message."""
        try:
            return f"{problem}\n{self.supervisor.read_log(LOG_LINES)}".strip()
        except AgentError as error:
            return f"{problem}\n{error}"

    def _wanted_options(self) -> dict[str, Any]:
        layout = self._layout
        return {
            "scope": layout.scope,
            "data": str(layout.data),
            "profile": layout.profile,
            "port-offset": layout.port_offset,
        }


def format_env_file(env: dict[str, str]) -> str:
    """Format variables so that every value stays literal, for both systemd and the shell."""
    escaped = {name: re.sub(r'[\\"$`]', r"\\\g<0>", value) for name, value in env.items()}
    return "".join(f'{name}="{value}"\n' for name, value in sorted(escaped.items()))


def parse_env_file(text: str) -> dict[str, str]:
    """Return the variables in the output of `format_env_file`."""
    assignments = _split_assignments(text)
    return {name: re.sub(r"\\(.)", r"\1", value[1:-1]) for name, value in assignments.items()}


def _split_assignments(text: str) -> dict[str, str]:
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
