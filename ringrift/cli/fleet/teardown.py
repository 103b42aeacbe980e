"""`ringrift fleet stop`, `remove` and `destroy`.

ringrift fleet stop gpu-1
ringrift fleet stop
ringrift fleet remove gpu-1
ringrift fleet destroy --keep-data
"""

import sys
from functools import partial
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.fleet.hosts import (
    DEFAULT_INVENTORY,
    DEFAULT_TIMEOUT,
    InventoryFile,
    parse_timeout,
    run_and_report,
)
from ringrift.cli.shared.options import AsJson, flag
from ringrift.cli.shared.output import print_note
from ringrift.cli.shared.submit import ask_to_continue
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.teardown import TeardownOptions, destroy_cluster, remove_host, stop_hosts
from ringrift.ops.watch_service import uninstall_watch

DrainTimeout = Annotated[str, Parameter(help="Time that nodes have to drain.")]
KeepData = Annotated[bool, flag("Keep games, models and snapshots. Credentials are still deleted.")]
Confirmed = Annotated[bool, flag("Do not ask before deleting.")]


def stop(
    *hosts: Annotated[str, Parameter(help="Names of hosts in the inventory. Default: all hosts.")],
    force: Annotated[bool, flag("Skip the drain, and stop even if that loses the quorum.")] = False,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    timeout: DrainTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Drain and stop hosts, or the whole cluster.

    Nothing is deleted. `ringrift fleet restart` and `deploy` start the nodes again, as does a
    reboot of a host with systemd. `ringrift fleet watch` does not.
    """
    options = TeardownOptions(parse_timeout(timeout), force)
    names = list(dict.fromkeys(hosts))
    command = partial(stop_hosts, hosts=names, options=options)
    loaded = load_inventory(inventory, print_note)
    if not run_and_report(loaded, command, as_json=as_json, required=names):
        raise SystemExit(1)


def remove(
    host: Annotated[str, Parameter(help="Name of a host in the inventory.")],
    /,
    *,
    keep_data: KeepData = False,
    force: Annotated[
        bool, flag("Skip the drain, and revoke an unreachable host. Its files may be lost.")
    ] = False,
    yes: Confirmed = False,
    inventory: InventoryFile = DEFAULT_INVENTORY,
    timeout: DrainTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Drain and revoke a host's node, and delete ringrift from the host.

    Refuses if the cluster would lose its quorum, its only signer or the only copy of a file.
    Afterwards, delete the host from the inventory.
    """
    options = TeardownOptions(parse_timeout(timeout), force, keep_data)
    command = partial(remove_host, host=host, options=options, confirm=partial(_confirm, yes))
    loaded = load_inventory(inventory, print_note)
    if not run_and_report(loaded, command, as_json=as_json, required=[host]):
        raise SystemExit(1)


def destroy(
    inventory: InventoryFile = DEFAULT_INVENTORY,
    *,
    keep_data: KeepData = False,
    force: Annotated[
        bool, flag("Continue without a backup, a drain or unreachable hosts. Files may be lost.")
    ] = False,
    yes: Confirmed = False,
    timeout: DrainTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Delete the cluster from every host.

    Deletes the services, releases, credentials and data, this machine's `fleet watch` service and,
    unless --keep-data is given, this cluster's root key. Backups and your own files are kept.

    Refuses to delete games or models that are not in a backup on S3 or a network file system.
    """
    options = TeardownOptions(parse_timeout(timeout), force, keep_data)
    loaded = load_inventory(inventory, print_note)

    def run(fleet: Fleet) -> None:
        destroy_cluster(fleet, loaded.root_key, options, partial(_confirm, yes))
        if name := uninstall_watch(inventory):
            print_note(f"Removed the service {name}.")

    if not run_and_report(loaded, run, as_json=as_json):
        raise SystemExit(1)


def _confirm(yes: bool, summary: str) -> None:
    print_note(summary)
    if yes:
        return
    if not sys.stdin.isatty():
        raise UserError("Nothing was changed. To confirm without a terminal, pass --yes")
    ask_to_continue()
