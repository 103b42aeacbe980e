"""All checks at once, and their findings as text."""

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


class CheckResult(msgspec.Struct, frozen=True):
    """A finding with its fields, whose it is, and how long it took."""

    family: str
    name: str
    state: State
    value: str
    cause: str
    fix: str
    seconds: float


def _ports(profile: str) -> HttpSettings:
    try:
        return load_settings(profile, os.environ).http
    except SettingsError:
        return HttpSettings()  # the check of the profile says what is wrong with it


def resolve_installation(data: Path, profile: str | None, port_offset: int) -> Installation:
    """Default to the profile and ports that the node in `data` uses."""
    # The checks report an unusable directory and a node that does not respond.
    with suppress(OSError, PathError):
        profile = profile or read_profile_name(NodePaths(data))
    with suppress(ClientError):
        port_offset = port_offset or node.fetch_status(data).port_offset or 0
    return Installation(profile or LEGACY_DEFAULT_PROFILE, data, port_offset)


def build_checks(site: Installation) -> tuple[Check, ...]:
    """Every check there is, in the order in which they are told: what wastes most comes first."""
    data, ports = site.data, _ports(site.profile)
    status_port, sentinel_port = (
        port + site.port_offset for port in (ports.port, ports.sentinel_port)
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
        Check("network", "proxy", partial(network.check_proxy, site.profile)),
        Check("network", "tailscale", partial(network.check_tailscale, site.profile)),
        Check("node", "profile", partial(node.check_profile, site.profile)),
        Check("node", "port of the status page", partial(node.check_port, status_port, data)),
        Check("node", "port of the sentinel", partial(node.check_port, sentinel_port, data)),
        Check("node", "health", partial(node.check_health, data)),
        Check("node", "network for its cards", partial(node.check_architecture, data)),
        Check("node", "problems of the cluster", partial(node.check_problems, data)),
        Check("node", "sentinel", partial(node.check_sentinel, sentinel_port, data)),
    )


def run_checks(checks: Sequence[Check]) -> list[CheckResult]:
    """Run all checks at once; the answers keep their order."""
    with ThreadPoolExecutor(max_workers=max(1, len(checks))) as pool:
        return list(pool.map(_examined, checks))


def _examined(check: Check) -> CheckResult:
    started = time.monotonic()
    try:
        found = check.run()
    except Exception as error:  # noqa: BLE001 (a check that crashes is a finding, the rest go on)
        found = Finding(
            "crashed",
            type(error).__name__,
            cause=str(error) or "it did not say why",
            fix="this is a defect of the doctor: report it",
        )
    seconds = round(time.monotonic() - started, 3)
    return CheckResult(family=check.family, name=check.name, seconds=seconds, **asdict(found))


def all_passed(found: Sequence[CheckResult]) -> bool:
    """Whether nothing failed or crashed; warnings are no failure."""
    return not any(one.state in ("failed", "crashed") for one in found)


def format_report(found: Sequence[CheckResult]) -> str:
    """The findings for people: a line each, cause and fix below what is not well."""
    lines: list[str] = []
    width = max((len(f"{one.family} {one.name}") for one in found), default=0)
    for one in found:
        lines.append(f"{SYMBOLS[one.state]} {f'{one.family} {one.name}':<{width}}  {one.value}")
        if one.cause:
            lines.append(f"  {'':<{width}}  cause: {one.cause}")
        if one.fix:
            lines.append(f"  {'':<{width}}  fix:   {one.fix}")
    counts = {state: sum(one.state == state for one in found) for state in SYMBOLS}
    told = ", ".join(f"{number} {state}" for state, number in counts.items() if number)
    lines.append(f"\n{len(found)} checks: {told}.")
    return printable_lines("\n".join(lines)) + "\n"
