"""A stand-in for systemd, so that tests never reach this machine's service manager."""

import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from ringrift.deploy import service, service_systemd


class FakeSystemd:
    """Keeps unit files under `directory`, and responds to systemctl, loginctl and journalctl."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self.units = directory / "units"
        self.enabled: set[str] = set()
        self.running: set[str] = set()
        self.starts = 0
        self.start_error = ""
        patch.setattr(service, "detect_manager", lambda: "systemd")
        patch.setattr(service, "Systemd", partial(service_systemd.Systemd, run=self.run))
        patch.setattr(service_systemd, "SYSTEM_DIRECTORY", self.units)
        patch.setattr(service_systemd, "LINGER_DIRECTORY", directory / "linger")
        patch.setenv("XDG_CONFIG_HOME", str(directory / "config"))

    def run(self, command: Sequence[str]) -> subprocess.CompletedProcess[str]:
        code, output = 0, ""
        match [word for word in command if not word.startswith("--")]:
            case ["systemctl", "show", unit]:
                output = self._show(unit)
            case ["systemctl", "enable", unit]:
                self.enabled.add(unit)
            case ["systemctl", "start", _] if self.start_error:
                code = 1
            case ["systemctl", "start", unit]:
                self.running.add(unit)
                self.starts += 1
            case ["systemctl", "disable", unit]:
                self.enabled.discard(unit)
                self.running.discard(unit)
            case ["journalctl"]:
                output = self.start_error
            case ["loginctl", "enable-linger", _]:
                code = 1
            case other:
                assert other == ["systemctl", "daemon-reload"]
        return subprocess.CompletedProcess(command, code, output, "")

    def _show(self, unit: str) -> str:
        is_running = unit in self.running
        return (
            f"ActiveState={'active' if is_running else 'inactive'}\n"
            f"UnitFileState={'enabled' if unit in self.enabled else 'disabled'}\n"
            f"MainPID={4321 if is_running else 0}\n"
            "StatusText=\nExecMainStatus=0\nResult=success\n"
        )
