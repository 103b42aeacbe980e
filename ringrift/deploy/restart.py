"""Restart or start the services of deployed hosts."""

from collections.abc import Collection

from ringrift.deploy.change import RESTART
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostError
from ringrift.deploy.host_rollout import HostRollout, RolloutOptions, resume_interrupted


def restart_fleet(fleet: Fleet, hosts: Collection[str], options: RolloutOptions) -> None:
    """Restart the services of some hosts. Raises `FleetError`."""
    fleet.require_known(hosts)
    states = fleet.begin(lock=True)
    states = resume_interrupted(fleet, states, options, fleet.usable(hosts))
    for host in fleet.usable(hosts):
        if states[host].service == "manual":
            fleet.fail(
                host, HostError("the node does not run as a service; use `ringrift restart`")
            )
        elif states[host].service == "missing":
            fleet.fail(host, HostError("it is not deployed; run `ringrift fleet deploy`"))
    HostRollout(fleet, RESTART, options).run(hosts)
