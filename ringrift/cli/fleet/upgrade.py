"""`ringrift fleet restart`, `upgrade` and `finalize`."""

import os
from functools import partial
from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.fleet.hosts import (
    DEFAULT_INVENTORY,
    DEFAULT_TIMEOUT,
    RUNTIME,
    DryRun,
    InventoryFile,
    ReadyTimeout,
    exit_on_fleet_error,
    log,
    parse_timeout,
    require_inventory,
    run_and_report,
)
from ringrift.cli.shared.target import AsJson, fail, flag, number, parse_duration
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.follow import follow_branch
from ringrift.deploy.release import RELEASE_NAME, GitSource, Release, load_release
from ringrift.deploy.rollout import restart_fleet
from ringrift.deploy.staging import fetch_release
from ringrift.deploy.upgrade import Upgrade, UpgradeOptions, finalize_format


def restart(
    *hosts: Annotated[str, Parameter(help="Names of hosts in the inventory.")],
    every: Annotated[bool, flag("Restart all hosts, the leader last.", "--all")] = False,
    force: Annotated[bool, flag("Restart concurrently, even if that loses the quorum.")] = False,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    timeout: ReadyTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Restart or start services over SSH, one at a time."""
    if every == bool(hosts):
        fail("Name the hosts to restart, or pass --all, but not both", 2)
    timeout_s, loaded = parse_timeout(timeout), require_inventory(inventory)
    names = list(dict.fromkeys(hosts)) or [host.name for host in loaded.hosts]
    failed = list[str]()

    def run(fleet: Fleet) -> None:
        restart_fleet(fleet, names, timeout_s, force=force)
        failed.extend(set(names) - set(fleet.usable(names)))

    with exit_on_fleet_error():
        run_and_report(loaded, run, as_json=as_json)
    if failed:
        raise SystemExit(1)


def upgrade(
    source: Annotated[
        str,
        Parameter(
            help="Wheel, checkout, git URL with an optional @BRANCH, @TAG or @COMMIT, or a release "
            "from `ringrift fleet status`."
        ),
    ],
    /,
    *,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    dry_run: DryRun = False,
    parallel: Annotated[int, number("Workers to restart concurrently after the canary.", 1)] = 1,
    timeout: ReadyTimeout = DEFAULT_TIMEOUT,
    min_uptime: Annotated[
        str, Parameter(help="Time that a ready node must have run before the upgrade continues.")
    ] = "10s",
    follow: Annotated[bool, flag("Keep running, and upgrade when the git branch moves.")] = False,
    interval: Annotated[str, Parameter(help="Time between polls with --follow.")] = "5m",
    as_json: AsJson = False,
) -> None:
    """Install a release on all hosts, then restart them on it one at a time."""
    uptime_s = parse_duration(min_uptime, "--min-uptime", minimum="0s", maximum="1h")
    interval_s = parse_duration(interval, "--interval", minimum="1s", maximum="7d")
    options = UpgradeOptions(parse_timeout(timeout) + uptime_s, uptime_s, parallel, dry_run)
    loaded = require_inventory(inventory)

    def roll_out(release: Release | str) -> bool:
        return run_and_report(loaded, partial(_upgrade, release, options), as_json=as_json)

    with exit_on_fleet_error():
        if follow:
            git = GitSource.parse(source)
            if git is None or dry_run:
                fail("--follow needs a git URL, and cannot be combined with --dry-run", 2)
            follow_branch(git.find_branch_head, git.build_commit, roll_out, interval_s, RUNTIME)
        is_name = RELEASE_NAME.fullmatch(source) and not os.path.lexists(source)
        if not roll_out(source if is_name else load_release(source)):
            raise SystemExit(1)


def finalize(inventory: InventoryFile = DEFAULT_INVENTORY, *, as_json: AsJson = False) -> None:
    """Let the cluster adopt the state format of its release."""

    def run(fleet: Fleet) -> None:
        log(f"The cluster uses state format {finalize_format(fleet)}.")

    with exit_on_fleet_error():
        if not run_and_report(require_inventory(inventory), run, as_json=as_json):
            raise SystemExit(1)


def _upgrade(release: Release | str, options: UpgradeOptions, fleet: Fleet) -> None:
    """Upgrade to a release, or to the installed release with a given name."""
    states = fleet.begin(lock=not options.dry_run)
    if isinstance(release, str):
        release = fetch_release(fleet, states, release)
    Upgrade(fleet, release, options).run(states)
    if not options.dry_run and any(state.held for state in fleet.observe().values()):
        log("The state format is held, so a downgrade is possible until `ringrift fleet finalize`.")
