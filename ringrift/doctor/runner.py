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
from ringrift.doctor.check import Check, Finding, Site, State
from ringrift.node.runtime.directory import EARLIER_PROFILE, NodePaths, PathError, kept_profile
from ringrift.node.runtime.profile import load_settings
from ringrift.node.runtime.settings import HttpSettings, SettingsError
from ringrift.wire.text import printable_lines

SIGNS: Final[dict[State, str]] = {
    "ok": "✓",
    "warning": "!",
    "failed": "✗",
    "crashed": "☠",
    "not applicable": "–",
}


class Examined(msgspec.Struct, frozen=True):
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


def site_of(data: Path, profile: str | None, port_offset: int) -> Site:
    """Default to the profile and ports that the node in `data` uses."""
    # The checks report an unusable directory and a node that does not respond.
    with suppress(OSError, PathError):
        profile = profile or kept_profile(NodePaths(data))
    with suppress(ClientError):
        port_offset = port_offset or node.fetch_status(data).port_offset or 0
    return Site(profile or EARLIER_PROFILE, data, port_offset)


def checks_of(site: Site) -> tuple[Check, ...]:
    """Every check there is, in the order in which they are told: what wastes most comes first."""
    data, ports = site.data, _ports(site.profile)
    status_port, sentinel_port = (
        port + site.port_offset for port in (ports.port, ports.sentinel_port)
    )
    return (
        Check("torch", "computes", machine.torch_computes),
        Check("python", "version", machine.python_version),
        Check("python", "packages", machine.packages),
        Check("machine", "processor", machine.processor),
        Check("machine", "free memory", machine.free_memory),
        Check("machine", "free disk", partial(machine.free_disk, data)),
        Check("machine", "caches", partial(machine.caches, data)),
        Check("engine", "golden games", partial(machine.golden_games, data)),
        Check("data", "directory", partial(node.directory, data)),
        Check("data", "socket path", partial(node.socket_path, data)),
        Check("data", "log", partial(node.log_readable, data)),
        Check("network", "proxy", partial(network.check_proxy, site.profile)),
        Check("network", "tailscale", partial(network.check_tailscale, site.profile)),
        Check("node", "profile", partial(node.profile, site.profile)),
        Check("node", "port of the status page", partial(node.port, status_port, data)),
        Check("node", "port of the sentinel", partial(node.port, sentinel_port, data)),
        Check("node", "health", partial(node.health, data)),
        Check("node", "network for its cards", partial(node.network, data)),
        Check("node", "problems of the cluster", partial(node.problems, data)),
        Check("node", "sentinel", partial(node.sentinel, sentinel_port, data)),
    )


def examine(checks: Sequence[Check]) -> list[Examined]:
    """Run all checks at once; the answers keep their order."""
    with ThreadPoolExecutor(max_workers=max(1, len(checks))) as pool:
        return list(pool.map(_examined, checks))


def _examined(check: Check) -> Examined:
    started = time.monotonic()
    try:
        found = check.look()
    except Exception as error:  # noqa: BLE001 (a check that crashes is a finding, the rest go on)
        found = Finding(
            "crashed",
            type(error).__name__,
            cause=str(error) or "it did not say why",
            fix="this is a defect of the doctor: report it",
        )
    seconds = round(time.monotonic() - started, 3)
    return Examined(family=check.family, name=check.name, seconds=seconds, **asdict(found))


def sound(found: Sequence[Examined]) -> bool:
    """Whether nothing failed or crashed; warnings are no failure."""
    return not any(one.state in ("failed", "crashed") for one in found)


def report(found: Sequence[Examined]) -> str:
    """The findings for people: a line each, cause and fix below what is not well."""
    lines: list[str] = []
    width = max((len(f"{one.family} {one.name}") for one in found), default=0)
    for one in found:
        lines.append(f"{SIGNS[one.state]} {f'{one.family} {one.name}':<{width}}  {one.value}")
        if one.cause:
            lines.append(f"  {'':<{width}}  cause: {one.cause}")
        if one.fix:
            lines.append(f"  {'':<{width}}  fix:   {one.fix}")
    counts = {state: sum(one.state == state for one in found) for state in SIGNS}
    told = ", ".join(f"{number} {state}" for state, number in counts.items() if number)
    lines.append(f"\n{len(found)} checks: {told}.")
    return printable_lines("\n".join(lines)) + "\n"
