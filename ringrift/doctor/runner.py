"""Run all checks concurrently and format the results."""

import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict

from ringrift.client import ClientError
from ringrift.doctor import machine, network, node
from ringrift.doctor.check import Check, Finding, Installation, State
from ringrift.node.runtime.directory import (
    LEGACY_DEFAULT_PROFILE,
    NodePaths,
    PathError,
    read_profile_name,
)
from ringrift.node.runtime.profile import load_settings
from ringrift.node.runtime.settings import HttpSettings, SettingsError
from ringrift.wire.text import printable_lines

SYMBOLS: Final[dict[State, str]] = {
    "ok": "✓",
    "warning": "!",
    "failed": "✗",
    "crashed": "☠",
    "not applicable": "–",
}
LABELS: Final = {
    "computes": "computation",
    "processor": "CPU",
    "log": "Raft log",
    "port of the status page": "status port",
    "port of the sentinel": "sentinel port",
    "network for its cards": "model size",
    "problems of the cluster": "cluster problems",
}
"""Display names for checks. The keys appear in `--json` output and must not change."""


class CheckResult(msgspec.Struct, frozen=True):
    """A finding, with the name and duration of its check."""

    family: str
    name: str
    state: State
    value: str
    cause: str
    fix: str
    seconds: float


def _load_http_settings(profile: str) -> HttpSettings:
    try:
        return load_settings(profile, os.environ).http
    except SettingsError:
        return HttpSettings()  # The profile check reports the error.


def resolve_installation(data: Path, profile: str | None, port_offset: int) -> Installation:
    """Return the installation to check, defaulting to the node's own profile and port offset."""
    # Ignore errors here: the checks report an unusable directory or an unresponsive node.
    with suppress(OSError, PathError):
        profile = profile or read_profile_name(NodePaths(data))
    with suppress(ClientError):
        port_offset = port_offset or node.fetch_status(data).port_offset or 0
    return Installation(profile or LEGACY_DEFAULT_PROFILE, data, port_offset)


def build_checks(installation: Installation) -> tuple[Check, ...]:
    """Return all checks in report order, starting with the most costly failures."""
    data, ports = installation.data, _load_http_settings(installation.profile)
    status_port, sentinel_port = (
        port + installation.port_offset for port in (ports.port, ports.sentinel_port)
    )
    return (
        Check("torch", "computes", machine.check_torch),
        Check("python", "version", machine.check_python),
        Check("python", "packages", machine.check_packages),
        Check("machine", "processor", machine.check_cpu),
        Check("machine", "free memory", machine.check_memory),
        Check("machine", "free disk", partial(machine.check_disk, data)),
        Check("machine", "caches", partial(machine.check_cache, data)),
        Check("engine", "golden games", partial(machine.check_golden_games, data)),
        Check("data", "directory", partial(node.check_directory, data)),
        Check("data", "socket path", partial(node.check_socket_path, data)),
        Check("data", "log", partial(node.check_raft_log, data)),
        Check("network", "proxy", partial(network.check_proxy, installation.profile)),
        Check("network", "tailscale", partial(network.check_tailscale, installation.profile)),
        Check("node", "profile", partial(node.check_profile, installation.profile)),
        Check("node", "port of the status page", partial(node.check_port, status_port, data)),
        Check("node", "port of the sentinel", partial(node.check_port, sentinel_port, data)),
        Check("node", "health", partial(node.check_health, data)),
        Check("node", "network for its cards", partial(node.check_architecture, data)),
        Check("node", "problems of the cluster", partial(node.check_problems, data)),
        Check("node", "sentinel", partial(node.check_sentinel, sentinel_port, data)),
    )


def run_checks(checks: Sequence[Check]) -> list[CheckResult]:
    """Run checks concurrently and return their results in the same order."""
    with ThreadPoolExecutor(max_workers=max(1, len(checks))) as pool:
        return list(pool.map(_run_check, checks))


def _run_check(check: Check) -> CheckResult:
    started = time.monotonic()
    try:
        finding = check.run()
    except Exception as error:  # noqa: BLE001 (one crash must not stop the other checks)
        finding = Finding(
            "crashed",
            type(error).__name__,
            cause=str(error) or "no error message",
            fix="report this as a bug in `ringrift doctor`",
        )
    seconds = round(time.monotonic() - started, 3)
    return CheckResult(family=check.family, name=check.name, seconds=seconds, **asdict(finding))


def all_passed(results: Sequence[CheckResult]) -> bool:
    """Return whether no check failed or crashed. Warnings count as passing."""
    return not any(result.state in ("failed", "crashed") for result in results)


def format_report(results: Sequence[CheckResult]) -> str:
    """Format one line for each check, followed by the cause and fix of any problem."""
    lines: list[str] = []
    labels = [f"{result.family} {LABELS.get(result.name, result.name)}" for result in results]
    width = max(map(len, labels), default=0)
    for result, label in zip(results, labels, strict=True):
        lines.append(f"{SYMBOLS[result.state]} {label:<{width}}  {result.value}")
        if result.cause:
            lines.append(f"  {'':<{width}}  cause: {result.cause}")
        if result.fix:
            lines.append(f"  {'':<{width}}  fix:   {result.fix}")
    counts = {state: sum(result.state == state for result in results) for state in SYMBOLS}
    totals = ", ".join(f"{number} {state}" for state, number in counts.items() if number)
    lines.append(f"\n{len(results)} checks: {totals}.")
    return printable_lines("\n".join(lines)) + "\n"
