"""Check that hosts can take a release, before any of them is changed."""

from collections.abc import Mapping

import msgspec

from ringrift.base.format import join_names
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError
from ringrift.deploy.release import Release
from ringrift.wire.decoding import convert


class SoftwareCheck(msgspec.Struct, frozen=True, kw_only=True):
    """What the agent found out about a release on its host.

    Attributes:
        build: The PyTorch build that the host needs.
        installed: The build of the installed release, or None if the release is not installed.
        obstacle: Why no PyTorch build suits the host, or that its disk is too full.
        refusal: Why the wheel's tags do not suit the host.
    """

    build: str
    installed: str | None
    obstacle: str | None = None
    refusal: str | None = None


def check_hosts(fleet: Fleet, targets: Mapping[str, Release | str]) -> list[str]:
    """Check each host's GPUs, platform and disk. This changes nothing, so dry runs call it too.

    A host with a full disk or unsupported GPUs fails alone, because no release would help it.

    Args:
        fleet: The hosts.
        targets: Each host's next release, or the name of the release that it keeps.

    Returns:
        The usable hosts on which the release is missing or has the wrong PyTorch build.

    Raises:
        FleetError: The wheel does not suit a host.
    """
    checks = dict[str, SoftwareCheck]()

    def check(host: str) -> None:
        target = targets[host]
        if isinstance(target, str):
            arguments = {"release": target, "filename": None, "torch": None}
        else:
            arguments = {"release": target.name, "filename": target.filename, "torch": target.torch}
        found = checks[host] = convert(fleet.call(host, "check_host", **arguments), SoftwareCheck)
        if error := found.obstacle or found.refusal:
            raise HostError(error)

    fleet.run_on(targets, check)
    if refused := [host for host in targets if host in checks and checks[host].refusal]:
        raise FleetError(
            f"The release cannot be installed on {join_names(refused)}. Nothing was changed"
        )
    return [host for host in fleet.usable(targets) if checks[host].installed != checks[host].build]
