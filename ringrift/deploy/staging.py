"""Copy releases to and from hosts."""

import base64
from collections.abc import Collection, Mapping

from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState
from ringrift.deploy.release import Release, read_release


def install_release(fleet: Fleet, host: str, release: Release) -> None:
    """Install a release with the host's PyTorch build. Raises `HostError`.

    If the release is installed with another build, it is replaced. A node that runs it is then
    `stale`, and needs a restart.
    """
    fleet.runtime.log(f"{host}: installing {release.name}")
    result = fleet.call(
        host,
        "install",
        release=release.name,
        filename=release.filename,
        content=base64.b64encode(release.content).decode(),
        python=release.python,
    )
    if result["warning"]:
        fleet.runtime.log(f"{host}: warning: {result['warning']}")
    fleet.record(host, f"installed {release.name} with PyTorch's {result['build']} build")


def repair_releases(fleet: Fleet, kept: Mapping[str, str], outdated: Collection[str]) -> None:
    """Make the releases that hosts keep use their GPUs. A host on which that fails is failed.

    Args:
        fleet: The hosts.
        kept: The name of each host's release.
        outdated: The result of `check_hosts`. These hosts get another PyTorch build.
    """

    def repair(host: str) -> None:
        if host in outdated:
            install_release(fleet, host, _download(fleet, host, kept[host]))
        else:
            fleet.call(host, "check_gpus", release=kept[host])

    fleet.run_on(kept, repair)


def fetch_release(fleet: Fleet, states: Mapping[str, HostState], name: str) -> Release:
    """Download a release from any host that has it. Raises `FleetError`."""
    reason = "no reachable host has it"
    for host in (host for host, state in states.items() if name in state.installed):
        try:
            return _download(fleet, host, name)
        except HostError as error:
            reason = f"{host}: {error}"
    raise FleetError(f"Cannot copy release {name}: {reason}")


def _download(fleet: Fleet, host: str, name: str) -> Release:
    wheel = fleet.call(host, "read_wheel", release=name)
    return read_release(base64.b64decode(wheel["content"]), f"The wheel on {host}")
