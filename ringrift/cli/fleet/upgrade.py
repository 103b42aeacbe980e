"""`ringrift fleet restart`, `upgrade` and `finalize`.

ringrift fleet restart gpu-1
ringrift fleet restart --all
ringrift fleet upgrade dist/ringrift-0.7.0-py3-none-any.whl
ringrift fleet upgrade . --exclude 'spot-*'
ringrift fleet upgrade git+https://git.example.org/ringrift.git@main --follow
ringrift fleet finalize
"""

import os
from functools import partial
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.fleet.hosts import (
    DEFAULT_INVENTORY,
    DEFAULT_TIMEOUT,
    RUNTIME,
    DryRun,
    Exclude,
    FollowInterval,
    InventoryFile,
    MaxFailures,
    Only,
    Parallel,
    ReadyTimeout,
    parse_interval,
    parse_timeout,
    run_and_report,
)
from ringrift.cli.shared.options import AsJson, flag, parse_duration
from ringrift.cli.shared.output import print_note
from ringrift.cli.shared.paths import NameOrPath
from ringrift.deploy.finalize import finalize_format
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.follow import BranchFollower, follow_branch
from ringrift.deploy.host_rollout import RolloutOptions
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.release import RELEASE_NAME, GitSource, Release, load_release
from ringrift.deploy.restart import restart_fleet
from ringrift.deploy.upgrade import choose_followed_release, upgrade_fleet


def restart(
    *hosts: Annotated[str, Parameter(help="Names of hosts in the inventory.")],
    every: Annotated[bool, flag("Restart all hosts, the leader last.", "--all")] = False,
    force: Annotated[bool, flag("Restart concurrently, even if that loses the quorum.")] = False,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    timeout: ReadyTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Restart or start services over SSH.

    Restarts one host at a time, and stops before a restart that would lose the quorum.
    """
    if every == bool(hosts):
        raise UserError("Name the hosts to restart, or pass --all, but not both")
    timeout_s = parse_timeout(timeout)
    loaded = load_inventory(inventory, print_note)
    names = list(dict.fromkeys(hosts)) or [host.name for host in loaded.hosts]
    command = partial(restart_fleet, hosts=names, options=RolloutOptions(timeout_s, force=force))
    if not run_and_report(loaded, command, as_json=as_json, required=names):
        raise SystemExit(1)


def upgrade(
    source: Annotated[
        NameOrPath,
        Parameter(
            help="Wheel, checkout, git URL with an optional @BRANCH, @TAG or @COMMIT, or a release "
            "from `ringrift fleet status`."
        ),
    ],
    /,
    *,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    dry_run: DryRun = False,
    only: Only = (),
    exclude: Exclude = (),
    parallel: Parallel = None,
    max_failures: MaxFailures = None,
    timeout: ReadyTimeout = DEFAULT_TIMEOUT,
    min_uptime: Annotated[
        str, Parameter(help="Time that a ready node must have run before the upgrade continues.")
    ] = "10s",
    follow: Annotated[bool, flag("Keep running, and upgrade when the git branch moves.")] = False,
    interval: FollowInterval = None,
    as_json: AsJson = False,
) -> None:
    """Upgrade all hosts without losing the quorum.

    Installs and tests the release beside the running one. Then restarts a canary for each kind of
    host, the other workers, the followers and the leader. If a node fails on the release, all hosts
    are switched back. Unhealthy workers are skipped. Run the command again to resume. The state
    format is held until `ringrift fleet finalize`.
    """
    uptime_s = parse_duration(min_uptime, "--min-uptime", minimum="0s", maximum="1h")
    interval_s = parse_interval(interval, follows=follow)
    options = RolloutOptions(
        parse_timeout(timeout) + uptime_s, uptime_s, parallel, max_failures=max_failures
    )
    loaded = load_inventory(inventory, print_note)

    def roll_out(release: Release | str) -> bool:
        def run(fleet: Fleet) -> None:
            chosen = release
            if follow and isinstance(release, Release):
                chosen = choose_followed_release(fleet, release)
            upgrade_fleet(fleet, chosen, options, dry_run=dry_run)

        return run_and_report(loaded, run, as_json=as_json, only=only, exclude=exclude)

    if follow:
        git = GitSource.parse(source)
        if git is None or dry_run:
            raise UserError("--follow needs a git URL, and cannot be combined with --dry-run")
        follower = BranchFollower(git.find_branch_head, git.build_commit, roll_out, print_note)
        follow_branch(follower, interval_s, RUNTIME)
    is_name = RELEASE_NAME.fullmatch(source) and not os.path.lexists(source)
    if not roll_out(source if is_name else load_release(source)):
        raise SystemExit(1)


def finalize(inventory: InventoryFile = DEFAULT_INVENTORY, *, as_json: AsJson = False) -> None:
    """End an upgrade by adopting the newest state format.

    Releases that do not support that format can no longer run in the cluster. If a live member
    prevents the new format, nothing is changed.
    """

    def run(fleet: Fleet) -> None:
        print_note(f"The cluster uses state format {finalize_format(fleet)}.")

    if not run_and_report(load_inventory(inventory, print_note), run, as_json=as_json):
        raise SystemExit(1)
