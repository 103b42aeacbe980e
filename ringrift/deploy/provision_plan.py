"""Decide what each host needs in order to match the inventory."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from ringrift.base.format import join_names
from ringrift.base.quorum import count_quorum
from ringrift.deploy.fleet import FleetError, RefusedRequestError
from ringrift.deploy.host import HostState, find_cluster_status
from ringrift.deploy.inventory import Inventory
from ringrift.deploy.membership import compare_members
from ringrift.settings.variables import variable_name

MIN_SIGNERS: Final = 2
SHARED_PREFIXES: Final = (variable_name("pipeline", ""), variable_name("promotion", ""))


class Step(StrEnum):
    """A change to one host, in the order of execution."""

    INSTALL = "install ringrift"
    CREATE = "create the cluster"
    SAVE_ROOT_KEY = "move the root key to this machine"
    JOIN = "join the cluster"
    AUTHORIZE = "authorize as a signer"
    CONFIGURE = "configure the service"
    START = "start"
    RENEW = "renew the expired certificate"
    RESTART = "restart"
    """Goes through the rollout, which also applies the configuration of an existing service."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps of each usable host, and warnings about what a deployment does not change."""

    steps: dict[str, list[Step]]
    warnings: list[str]


def find_obstacle(state: HostState) -> str | None:
    """Return why a deployment must leave a host alone, or None."""
    if state.service == "manual" and state.node_id is None:
        return f"a standalone node is running in {state.data}; stop it, or change `data`"
    if state.service == "manual":
        return "the node was started manually; `ringrift fleet upgrade` turns it into a service"
    return None


def plan_deployment(
    inventory: Inventory,
    states: Mapping[str, HostState],
    usable: Collection[str],
    *,
    has_root_key: bool,
) -> Plan:
    """Plan the remaining steps. A fleet that matches the inventory needs none.

    Args:
        inventory: The desired hosts.
        states: The observed hosts.
        usable: The hosts that may be changed.
        has_root_key: Whether the root key file exists on the operator's machine.

    Raises:
        FleetError: Creating a cluster is not safe, or a second signer needs the missing root key.
    """
    creator = _choose_creator(inventory, states, usable, has_root_key)
    voters = [
        host.name
        for host in inventory.hosts
        if host.name in states
        and (states[host.name].votes if states[host.name].node_id else host.role == "voter")
    ]
    wanted = sum(host.role == "voter" for host in inventory.hosts)
    signers = _count_signers(inventory, states) + (creator is not None)
    # Every quorum then includes a signer, provided that the number of voters is odd.
    missing = max(min(MIN_SIGNERS, wanted), (wanted + 1) // 2) - signers
    candidates = [host for host in voters if host in usable and host != creator]
    candidates = [host for host in candidates if not states[host].signs]
    candidates.sort(key=lambda host: states[host].has_process)  # A running node must restart.
    new_signers = candidates[: max(0, missing)]
    warnings = _describe_role_changes(inventory, states) + _describe_shared_settings(states)
    key_is_coming = creator is not None or any(state.has_root_key for state in states.values())
    if new_signers and not (has_root_key or key_is_coming):
        if signers < MIN_SIGNERS:
            raise RefusedRequestError(
                f"The cluster needs a second signer, but the root key {inventory.root_key} is "
                "missing. Put it there, or set cluster.root_key"
            )
        warnings.append(f"To add a signer, put the root key in {inventory.root_key}.")
        new_signers = []
    if wanted < MIN_SIGNERS:
        warnings.append("The only voter is also the only signer. Use three voters if you can.")
    steps = {
        host: _plan_host(state, creates=host == creator, authorizes=host in new_signers)
        for host, state in states.items()
        if host in usable
    }
    return Plan(steps, warnings)


def _plan_host(state: HostState, *, creates: bool, authorizes: bool) -> list[Step]:
    is_deployed = state.node_id is not None and state.service != "missing"
    is_outdated = is_deployed and (state.rebuilt or not state.configured)
    needed = {
        Step.INSTALL: state.release is None,
        Step.CREATE: creates,
        Step.SAVE_ROOT_KEY: creates or (state.has_root_key and state.node_id is not None),
        Step.JOIN: state.node_id is None and not creates,
        Step.AUTHORIZE: authorizes,
        Step.CONFIGURE: not state.configured and not is_deployed,
        Step.START: not state.has_process and not is_outdated,
        Step.RENEW: state.needs_token,
        Step.RESTART: is_outdated or (state.has_process and (state.stale or authorizes)),
    }
    return [step for step in Step if needed[step]]


def _choose_creator(
    inventory: Inventory,
    states: Mapping[str, HostState],
    usable: Collection[str],
    has_root_key: bool,
) -> str | None:
    """Return the host that creates the cluster, or None if the cluster exists."""
    if any(state.node_id is not None for state in states.values()):
        return None
    voters = [host.name for host in inventory.hosts if host.role == "voter"]
    candidates = [host for host in voters if host in usable]
    if not candidates or sum(host not in states for host in voters) >= count_quorum(len(voters)):
        raise FleetError(
            "No reachable host is a cluster member, and the other voters may already form a "
            "cluster. A new cluster is created only if at least half of the voters can be deployed"
        )
    if has_root_key:
        raise RefusedRequestError(
            f"No reachable host is a cluster member, but the root key {inventory.root_key} exists. "
            "To create a new cluster, move that file away or set cluster.root_key"
        )
    return candidates[0]


def _count_signers(inventory: Inventory, states: Mapping[str, HostState]) -> int:
    signers = {state.node_id for state in states.values() if state.signs and state.votes}
    if view := find_cluster_status(states):
        signers |= {node.id for node in view[1].nodes if node.signer and node.votes}
    if membership := compare_members([host.name for host in inventory.hosts], states):
        signers -= {member.id for member in membership.replaced}
    return len(signers)


def _describe_shared_settings(states: Mapping[str, HostState]) -> list[str]:
    changes = (change.split() for state in states.values() for change in state.differences)
    names = sorted({name for _, name in changes if name.startswith(SHARED_PREFIXES)})
    if not names:
        return []
    warning = (
        f"Changing {join_names(names)} on a host may have no effect on the cluster. Use "
        "`ringrift config set` for the pipeline and promotion settings."
    )
    return [warning]


def _describe_role_changes(inventory: Inventory, states: Mapping[str, HostState]) -> list[str]:
    return [
        f"{host.name} is a {'voter' if state.votes else 'non-voter'}, unlike in the inventory. To "
        f"change that, run `ringrift operator role {state.node_id} {host.role}` on a voter."
        for host in inventory.hosts
        if (state := states.get(host.name)) is not None
        and state.node_id is not None
        and state.votes != (host.role == "voter")
    ]
