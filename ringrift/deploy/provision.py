"""Take the inventory's hosts to a running cluster. Each step can be repeated safely."""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB
from ringrift.base.paths import find_config_directory
from ringrift.base.text import read_text
from ringrift.base.writing import create_directory, write_private_file
from ringrift.deploy.change import RECONFIGURE
from ringrift.deploy.enrollment import create_tokens, join_host, renew_hosts
from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet, FleetError, RefusedRequestError
from ringrift.deploy.fleet_release import find_fleet_release, list_stragglers
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.deploy.host_rollout import HostRollout, RolloutOptions, resume_interrupted
from ringrift.deploy.inventory import Inventory
from ringrift.deploy.preflight import check_hosts
from ringrift.deploy.provision_plan import (
    Plan,
    Step,
    find_obstacle,
    plan_deployment,
)
from ringrift.deploy.reconcile import check_members, list_replaced, retire_replaced
from ringrift.deploy.release import Release
from ringrift.deploy.root_key import exclude_from_git
from ringrift.deploy.staging import fetch_release, install_release, repair_releases
from ringrift.deploy.startup import await_ready
from ringrift.deploy.upgrade import catch_up

MIN_UPTIME_S: Final = 5.0
"""A node that exits soon after it becomes ready must not pass with its new configuration."""


class Deployment:
    """One run of `ringrift fleet deploy`.

    Args:
        fleet: The hosts.
        inventory: Their desired configuration.
        release: The release for hosts that have none. Default: the release of the other hosts.
        build_default: Returns the release if no host has one.
        timeout_s: The time that each node has to join, and then to become ready.
        max_workers: See `RolloutOptions`.
        max_failures: See `RolloutOptions`.
    """

    def __init__(
        self,
        fleet: Fleet,
        inventory: Inventory,
        release: Release | None,
        build_default: Callable[[], Release],
        timeout_s: float,
        max_workers: int | None = None,
        max_failures: int | None = None,
    ) -> None:
        self._fleet, self._inventory, self._timeout_s = fleet, inventory, timeout_s
        self._release, self._build_default = release, build_default
        self._specs = {host.name: host for host in inventory.hosts}
        self._options = RolloutOptions(
            timeout_s + MIN_UPTIME_S, MIN_UPTIME_S, max_workers, max_failures=max_failures
        )

    def preview(self) -> None:
        """Record the steps as pending, without changing anything. Raises `FleetError`."""
        states = self._fleet.begin(lock=False)
        plan = self._start(states)
        new, kept = self._assign_releases(states, plan)
        outdated = [host for host in check_hosts(self._fleet, new | kept) if host in kept]
        self._fleet.defer(outdated, "install another PyTorch build and restart")
        self._fleet.defer(list_stragglers(states), f"switch to {find_fleet_release(states)}")
        for member in list_replaced(self._fleet, states):
            self._fleet.defer([member.name], f"retire its former identity {member.id}")
        for host, steps in plan.steps.items():
            if states[host].trial is not None:
                self._fleet.defer([host], "confirm or undo the interrupted switch")
            for change in (*states[host].differences, *(step.value for step in steps)):
                self._fleet.defer([host], change)

    def run(self) -> None:
        """Deploy all hosts that can be deployed. Raises `FleetError`."""
        fleet = self._fleet
        states = resume_interrupted(fleet, fleet.begin(lock=True), self._options)
        plan = self._start(states)
        if self._catch_up(states):  # An old release may be unable to start.
            states = fleet.observe()
            plan = self._plan(states)
        new, kept = self._assign_releases(states, plan)
        outdated = check_hosts(fleet, new | kept)
        fleet.run_on([host for host in states if states[host].needs_linger], self._enable_linger)
        repair_releases(fleet, kept, outdated)
        fleet.run_on(new, lambda host: self._install(host, new[host]))

        # Each phase is planned again, so that another voter signs if the chosen voter fails.
        plan = self._plan(fleet.observe())
        self._apply(plan, [host for host in plan.steps if host not in _select(plan, Step.JOIN)])
        self._reconfigure(only_stopped=True)  # The next phases need a leader.
        renew_hosts(fleet, _select(plan, Step.RENEW), self._timeout_s)
        self._retire_replaced()
        for role in ("voter", "node"):  # A token holds only the addresses of the current voters.
            plan = self._plan(fleet.observe())
            if _select(plan, Step.CREATE):
                raise FleetError("The cluster could not be created")
            hosts = [host for host in _select(plan, Step.JOIN) if self._specs[host].role == role]
            self._apply(plan, hosts)
        plan = self._plan(fleet.observe())
        self._apply(plan, _select(plan, Step.AUTHORIZE))

        self._reconfigure(only_stopped=False)
        fleet.run_on(plan.steps, self._await_member)
        self._catch_up(fleet.observe())  # The cluster may have had no leader at first.

    def _catch_up(self, states: Mapping[str, HostState]) -> bool:
        """Switch the hosts that missed a rollout. Return whether there were any."""
        hosts = [
            it for it in self._fleet.usable(list_stragglers(states)) if not states[it].needs_token
        ]
        catch_up(self._fleet, states, hosts, self._options)
        return bool(hosts)

    def _reconfigure(self, *, only_stopped: bool) -> None:
        """Roll out the inventory's configuration to the services that already exist."""
        states = self._fleet.observe()
        hosts = _select(self._plan(states), Step.RESTART)
        if only_stopped:
            hosts = [
                host for host in hosts if not (states[host].has_process or states[host].needs_token)
            ]
        for host in hosts:
            if differences := states[host].differences:
                self._fleet.runtime.log(f"{host}: to do: {', '.join(differences)}")
        HostRollout(self._fleet, RECONFIGURE, self._options).run(hosts)

    def _retire_replaced(self) -> None:
        fleet = self._fleet
        states = fleet.observe()
        is_joining = any(states[host].node_id is None for host in fleet.usable(states))
        is_running = any(state.has_process for state in states.values())
        # Voters that have just started need a moment to elect the leader that lists the members.
        for _ in fleet.poll(self._timeout_s if is_joining and is_running else 0):
            if find_cluster_status(states):
                break
            states = fleet.observe()
        retire_replaced(fleet, states, self._timeout_s)

    def _enable_linger(self, host: str) -> None:
        self._fleet.call(host, "enable_linger")
        self._fleet.record(host, "enabled lingering")

    def _start(self, states: Mapping[str, HostState]) -> Plan:
        for host, state in states.items():
            if obstacle := find_obstacle(state):
                self._fleet.fail(host, HostError(obstacle))
        check_members(self._fleet, states)
        plan = self._plan(states)
        directory = self._inventory.root_key.parent
        if _select(plan, Step.SAVE_ROOT_KEY) and not _can_write_in(directory):
            raise RefusedRequestError(
                f"Cannot write the root key to {directory}. Set cluster.root_key to a file in a "
                "writable directory"
            )
        for warning in plan.warnings:
            self._fleet.runtime.log(f"Warning: {warning}")
        current = find_fleet_release(states)
        if self._release is not None and current not in (None, self._release.name):
            self._fleet.runtime.log(
                f"Warning: deployed hosts keep their release, {current}. To change it, run "
                "`ringrift fleet upgrade`."
            )
        return plan

    def _plan(self, states: Mapping[str, HostState]) -> Plan:
        has_root_key = os.path.lexists(self._inventory.root_key)
        usable = self._fleet.usable(states)
        return plan_deployment(self._inventory, states, usable, has_root_key=has_root_key)

    def _assign_releases(
        self, states: Mapping[str, HostState], plan: Plan
    ) -> tuple[dict[str, Release], dict[str, str]]:
        """Return the release of each new host, and the name of each other host's release."""
        hosts = _select(plan, Step.INSTALL)
        new = dict.fromkeys(hosts, self._choose_release(states)) if hosts else {}
        return new, {host: name for host in plan.steps if (name := states[host].release)}

    def _choose_release(self, states: Mapping[str, HostState]) -> Release:
        if self._release is not None:
            return self._release
        name = find_fleet_release(states)
        return self._build_default() if name is None else fetch_release(self._fleet, states, name)

    def _install(self, host: str, release: Release) -> None:
        install_release(self._fleet, host, release)
        self._fleet.runtime.log(f"{host}: running the self-test")
        self._fleet.call(host, "self_test", release=release.name, state_format=1)
        if self._fleet.inspect(host).node_id is not None:  # The member ran other code until now.
            self._fleet.call(host, "hold_format", build=release.build)
            self._fleet.record(host, "holds the state format until `ringrift fleet finalize`")
        self._fleet.call(host, "select", release=release.name)

    def _apply(self, plan: Plan, hosts: list[str]) -> None:
        """Run the steps of some hosts, except restarts, which need the quorum guard."""
        fleet = self._fleet
        # The other hosts' steps may need the root key.
        fleet.run_on(_select(plan, Step.CREATE, hosts), self._create_cluster)
        fleet.run_on(_select(plan, Step.SAVE_ROOT_KEY, hosts), self._save_root_key)
        joining = _select(plan, Step.JOIN, hosts)
        tokens = create_tokens(
            fleet, {host: self._specs[host].role for host in joining}, self._timeout_s
        )

        def apply(host: str) -> None:
            steps = plan.steps[host]
            if Step.JOIN in steps:
                join_host(fleet, host, tokens[host], self._timeout_s)
                fleet.record(host, f"joined as a {self._specs[host].role}")
            if Step.CONFIGURE in steps:
                fleet.call(host, "configure")
                self._report_service(host)
            try:
                if Step.AUTHORIZE in steps:
                    self._authorize(host)
            finally:  # The cluster needs this voter even if it cannot sign.
                if Step.START in steps:
                    fleet.call(host, "restart")
                    fleet.record(host, "started")

        fleet.run_on(hosts, apply)
        fleet.run_on(joining, self._await_member)

    def _report_service(self, host: str) -> None:
        if self._fleet.inspect(host).supervisor == "systemd":
            self._fleet.record(host, "configured the service")
            return
        self._fleet.record(host, "configured the service without systemd")
        script = f"{self._specs[host].install_dir}/start"
        self._fleet.runtime.log(
            f"{host}: warning: the node does not start at boot. Run `ringrift fleet watch`, or "
            f"add {script} to the host's start command."
        )

    def _create_cluster(self, host: str) -> None:
        self._fleet.call(host, "create_cluster", timing=self._inventory.timing)
        self._fleet.record(host, "created the cluster")

    def _save_root_key(self, host: str) -> None:
        key, path = self._fleet.call(host, "read_root_key"), self._inventory.root_key
        if not os.path.lexists(path):
            try:
                create_directory(path.parent, 0o700)
                if exclude := exclude_from_git(path):
                    self._fleet.runtime.log(f"Added {path.name} to {exclude}.")
                write_private_file(path, key.encode())
            except OSError as error:
                raise HostError(
                    f"cannot write {error.filename or path}: {error.strerror}"
                ) from None
        elif self._read_root_key() != key:
            raise HostError(f"{path} holds another root key; move it away or set cluster.root_key")
        self._fleet.call(host, "delete_root_key")
        self._fleet.record(host, f"moved the root key to {path}")

    def _read_root_key(self) -> str:
        path = self._inventory.root_key
        try:
            return read_text(path, MIB)
        except OSError as error:
            raise HostError(f"cannot read the root key {path}: {error.strerror}") from None

    def _authorize(self, host: str) -> None:
        self._fleet.call(host, "authorize_signer", root_key=self._read_root_key())
        self._fleet.record(host, "authorized as a signer")

    def _await_member(self, host: str) -> None:
        """Wait until a node is ready and, if it is meant to vote, is one of the Raft voters."""
        fleet = self._fleet
        deadline = fleet.runtime.now() + self._timeout_s
        while True:
            await_ready(fleet, host, self._timeout_s)
            state = fleet.inspect(host)
            if not state.votes or (state.status and state.node_id in state.status.voters):
                return
            if fleet.runtime.now() >= deadline:
                raise HostError("it has not become a voter; check that its peer port is open")
            fleet.runtime.sleep(POLL_INTERVAL_S)


def _can_write_in(directory: Path) -> bool:
    """Return whether a directory is writable or, for the default one, can be created."""
    with suppress(RuntimeError):
        if directory == find_config_directory():
            directory = next(filter(os.path.lexists, (directory, *directory.parents)))
    return os.access(directory, os.W_OK | os.X_OK)


def _select(plan: Plan, step: Step, among: list[str] | None = None) -> list[str]:
    hosts = plan.steps if among is None else among
    return [host for host in hosts if step in plan.steps[host]]
