"""Keep a fleet running: restart hosts, follow a branch, scale pools and check providers."""

import os
import queue
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.errors import UserError
from ringrift.deploy.capacity.autoscaler import Round
from ringrift.deploy.capacity.pool import Pool
from ringrift.deploy.capacity.pool_file import load_pool
from ringrift.deploy.capacity.providers import find_accounts
from ringrift.deploy.fleet import Fleet, FleetError, Runtime
from ringrift.deploy.follow import BranchFollower
from ringrift.deploy.host import HostError
from ringrift.deploy.host_rollout import BadChangeError, RolloutOptions
from ringrift.deploy.inventory import HostSpec, Inventory, InventoryError
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.release import GitSource, Release
from ringrift.deploy.repair import HostRepairer
from ringrift.deploy.ssh import open_fleet
from ringrift.deploy.upgrade import choose_followed_release, upgrade_fleet
from ringrift.deploy.watch_report import REPORT_INTERVAL_S, WatchReporter, withdraw_report
from ringrift.ops.providers import check_providers
from ringrift.ops.scaling import scale_pool
from ringrift.registry.connection.failover import NodeConnection
from ringrift.settings.variables import list_variable_warnings
from ringrift.wire.fleet import WatchProblem
from ringrift.wire.problems import kinds

ROUND_INTERVAL_S: Final = 20.0
PROVIDER_INTERVAL_S: Final = 60
FIRST_RETRY_S: Final = 30.0
MAX_RETRY_S: Final = 600.0
UPGRADE_OPTIONS: Final = RolloutOptions(timeout_s=310.0, min_uptime_s=10.0, max_workers=None)

OpenFleet = Callable[[Sequence[HostSpec], Runtime], AbstractContextManager[Fleet]]


@dataclass(frozen=True, slots=True)
class WatchSettings:
    """What a watcher does in addition to restarting hosts.

    Attributes:
        inventory: The inventory file, which is read again for each round.
        branch: The branch to follow.
        interval_s: The time between polls of the branch.
        pools: The pool files to scale.
        ignore: The provider instances that are unrelated to the cluster.
    """

    inventory: Path
    branch: GitSource | None = None
    interval_s: float = 300.0
    pools: Sequence[Path] = ()
    ignore: Sequence[str] = ()


class Watcher:
    """The tasks of `ringrift fleet watch`. Invalid settings raise `UserError` on construction.

    Args:
        settings: The tasks.
        connect: Connects to the cluster's API, which pools and provider checks need.
        runtime: The clock and the output.
        open_hosts: Connects to hosts.
    """

    def __init__(
        self,
        settings: WatchSettings,
        connect: Callable[[], NodeConnection],
        runtime: Runtime,
        open_hosts: OpenFleet = open_fleet,
    ) -> None:
        self._settings = settings
        self._connect = connect
        self._runtime = runtime
        self._quiet = replace(runtime, log=_discard)  # The reporter logs each problem once.
        self._open_hosts = open_hosts
        self._inventory = load_inventory(settings.inventory, runtime.log)
        self._pools = _load_pool_names(settings.pools, runtime.log)
        self._has_providers = bool(find_accounts(os.environ))
        self._reporter = WatchReporter(runtime.log)
        self._repairer = HostRepairer(self._record)
        self._next_poll_at = runtime.now()
        self._follower = None
        if (git := settings.branch) is not None:
            self._follower = BranchFollower(
                git.find_branch_head, git.build_commit, self._upgrade, runtime.log
            )

    def run(self) -> NoReturn:
        """Run until interrupted. An unexpected error in any task ends the whole watcher."""
        self._record("started")
        tasks = [
            partial(self._repeat, self.run_round, ROUND_INTERVAL_S),
            partial(self._repeat, self.publish, REPORT_INTERVAL_S),
        ]
        for file, name in self._pools.items():
            tasks.append(partial(self._retry, f"pool {name}", partial(self._scale, file)))
        if self._has_providers:
            tasks.append(partial(self._retry, "provider checks", self._check_providers))
        errors = queue.SimpleQueue[BaseException]()

        def run(task: Callable[[], None]) -> None:
            try:
                task()
            except BaseException as error:  # noqa: BLE001 - raised again in the main thread
                errors.put(error)

        for task in tasks:
            threading.Thread(target=run, args=(task,), daemon=True).start()
        raise errors.get()

    def run_round(self) -> None:
        """Restart the hosts that need it, then follow the branch. Both need the hosts' locks."""
        try:
            self._inventory = load_inventory(self._settings.inventory, _discard)
            self._set_error("inventory", None)
        except InventoryError as error:
            self._set_error("inventory", f"the previous inventory stays in use. {error}")
        with self._open_hosts(self._inventory.hosts, self._quiet) as fleet:
            self._reporter.set_problems("hosts", self._repairer.run_round(fleet))
        if self._follower is not None and self._runtime.now() >= self._next_poll_at:
            self._follower.poll()
            self._next_poll_at = self._runtime.now() + self._settings.interval_s
            error = self._follower.error
            problem = WatchProblem(kinds.WATCH_UPGRADE_FAILS.code, "branch", error or "")
            self._reporter.set_problems("branch", [problem] if error else [])

    def publish(self) -> None:
        """Report to the cluster. This has its own thread, because a rollout can take an hour."""
        with self._open_hosts(_list_voters(self._inventory), self._quiet) as fleet:
            self._reporter.publish(fleet)

    def _repeat(self, task: Callable[[], None], interval_s: float) -> None:
        while True:
            task()
            self._runtime.sleep(interval_s)

    def _retry(self, name: str, task: Callable[[Callable[[str | None], None]], None]) -> None:
        """Run an endless task again after each error. It reports the error of each round."""
        failures = 0

        def report_round(error: str | None) -> None:
            nonlocal failures
            failures = 0
            self._set_error(name, error)

        while True:
            try:
                task(report_round)
            except UserError as error:
                self._set_error(name, str(error))
            failures += 1
            self._runtime.sleep(compute_backoff_s(failures, FIRST_RETRY_S, MAX_RETRY_S))

    def _upgrade(self, release: Release) -> bool:
        with self._open_hosts(self._inventory.hosts, self._runtime) as fleet:
            try:
                upgrade_fleet(fleet, choose_followed_release(fleet, release), UPGRADE_OPTIONS)
            except BadChangeError as error:
                # Health and the audit log have no table of hosts that would show the cause.
                reason = " ".join([str(error), *_list_failures(fleet)])
                self._reporter.record(f"rejected {release.build}. {reason}")
                raise BadChangeError(reason) from None
            finally:
                for report in fleet.reports.values():
                    if report.changes:
                        self._reporter.record(f"{report.host}: {report.changes[-1]}")
            return len(fleet.usable(fleet.reports)) == len(fleet.reports)

    def _scale(self, file: Path, report_round: Callable[[str | None], None]) -> None:
        def on_round(pool: Pool, result: Round, warnings: list[str]) -> None:
            for action in result.actions:
                if action.error is None and action.reason != "ended":
                    reason = f" ({action.reason})" if action.reason else ""
                    self._record(f"pool {pool.name}: {action.kind} {action.name}{reason}")
            failed = (action.error for action in result.actions)
            report_round(next(filter(None, (result.cluster_error, *warnings, *failed)), None))

        scale_pool(file, None, self._connect, on_round, once=False)

    def _check_providers(self, report_round: Callable[[str | None], None]) -> None:
        ignore, log = self._settings.ignore, self._runtime.log
        for check in check_providers(self._connect, ignore, PROVIDER_INTERVAL_S, log):
            report_round(check.cluster_error)

    def _record(self, action: str) -> None:
        self._runtime.log(action)
        self._reporter.record(action)

    def _set_error(self, task: str, error: str | None) -> None:
        problems = [WatchProblem(kinds.WATCH_TASK_FAILS.code, task, error)] if error else []
        self._reporter.set_problems(task, problems)


def retire_watcher(inventory: Inventory, runtime: Runtime) -> None:
    """Stop the cluster from reporting the watcher's absence. Raises `FleetError`."""
    with open_fleet(_list_voters(inventory), runtime) as fleet:
        try:
            withdraw_report(fleet)
        except HostError as error:
            raise FleetError(f"The cluster may still expect `fleet watch`: {error}") from None


def _load_pool_names(files: Sequence[Path], log: Callable[[str], None]) -> dict[Path, str]:
    names: dict[Path, str] = {}
    for file in files:
        pool = load_pool(file)
        names[file] = pool.name
        for warning in list_variable_warnings(pool.env):
            log(f"{file}: {warning}")
    return names


def _list_failures(fleet: Fleet) -> list[str]:
    return [
        f"{report.host}: {report.error.splitlines()[0]}"
        for report in fleet.reports.values()
        if report.outcome == "failed" and report.error
    ]


def _list_voters(inventory: Inventory) -> list[HostSpec]:
    return [host for host in inventory.hosts if host.role == "voter"]


def _discard(message: str) -> None:
    """Ignore a message that would be repeated in every round."""
