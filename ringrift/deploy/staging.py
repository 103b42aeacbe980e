"""Copy releases to and from hosts."""

import base64
from collections.abc import Mapping

from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState
from ringrift.deploy.release import Release, read_release


def install_release(fleet: Fleet, host: str, release: Release) -> None:
    """Install a release next to the current release. Raises `HostError`."""
    fleet.runtime.log(f"{host}: installing {release.name}")
    fleet.call(
        host,
        "install",
        release=release.name,
        filename=release.filename,
        content=base64.b64encode(release.content).decode(),
        python=release.python,
    )
    fleet.record(host, f"installed {release.name}")


def fetch_release(fleet: Fleet, states: Mapping[str, HostState], name: str) -> Release:
    """Download a release from any host that has it. Raises `FleetError`."""
    reason = "no reachable host has it"
    for host in (host for host, state in states.items() if name in state.installed):
        try:
            wheel = fleet.call(host, "read_wheel", release=name)
            return read_release(base64.b64decode(wheel["content"]), f"The wheel on {host}")
        except HostError as error:
            reason = f"{host}: {error}"
    raise FleetError(f"Cannot copy release {name}: {reason}")
