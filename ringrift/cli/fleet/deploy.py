"""`ringrift fleet deploy`: take SSH-reachable hosts to a running cluster.

ringrift fleet deploy hosts.toml --dry-run
ringrift fleet deploy hosts.toml
ringrift fleet deploy distributed_hosts.yaml --check
"""

from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.build import PACKAGE
from ringrift.cli.fleet.hosts import (
    DEFAULT_INVENTORY,
    DEFAULT_TIMEOUT,
    DryRun,
    Exclude,
    InventoryFile,
    MaxFailures,
    Only,
    Parallel,
    ReadyTimeout,
    parse_timeout,
    run_and_report,
)
from ringrift.cli.shared.options import AsJson, flag
from ringrift.cli.shared.output import print_json, print_note
from ringrift.cli.shared.paths import NameOrPath
from ringrift.deploy.fleet import Fleet, RefusedRequestError
from ringrift.deploy.inventory import Inventory, describe_settings
from ringrift.deploy.inventory_file import load_inventory
from ringrift.deploy.provision import Deployment
from ringrift.deploy.release import Release, build_release, load_release
from ringrift.present.table import format_table


def deploy(
    inventory: InventoryFile = DEFAULT_INVENTORY,
    *,
    source: Annotated[
        NameOrPath | None,
        Parameter(
            help="Wheel, checkout or git URL to install on new hosts. Default: the release of the "
            "deployed hosts, or else the checkout that this command runs from."
        ),
    ] = None,
    check: Annotated[
        bool, flag("Only show each host's resulting settings. No host is contacted.")
    ] = False,
    dry_run: DryRun = False,
    only: Only = (),
    exclude: Exclude = (),
    parallel: Parallel = None,
    max_failures: MaxFailures = None,
    timeout: ReadyTimeout = DEFAULT_TIMEOUT,
    as_json: AsJson = False,
) -> None:
    """Install ringrift over SSH and run the hosts as one cluster.

    Creates the cluster if needed, joins new hosts and installs their services. Hosts that missed an
    upgrade get the fleet's release. Changed settings go to a canary first, and are undone on a host
    whose node fails. A second run changes nothing. Exits 1 if a host failed or is unreachable; the
    other hosts are still deployed.
    """
    if check and (source is not None or dry_run or only or exclude):
        raise UserError(
            "--check shows the whole inventory without contacting a host. Use --dry-run instead "
            "to preview --source, --only or --exclude"
        )
    timeout_s = parse_timeout(timeout)
    hosts = load_inventory(inventory, print_note)
    if check:
        _print_inventory(hosts, as_json)
        return
    had_root_key = hosts.root_key.exists()

    def run(fleet: Fleet) -> None:
        deployment = Deployment(
            fleet, hosts, release, _build_own_checkout, timeout_s, parallel, max_failures
        )
        if dry_run:
            deployment.preview()
        else:
            deployment.run()

    release = None if source is None else load_release(source)
    succeeded = run_and_report(hosts, run, as_json=as_json, only=only, exclude=exclude)
    if not had_root_key and hosts.root_key.exists():
        print_note(
            f"\nThe root key is in {hosts.root_key}. Keep it secret and back it up.\n"
            "Next: `ringrift fleet status`, or `~/.local/bin/ringrift tui` on any host."
        )
    if not succeeded:
        raise SystemExit(1)


def _build_own_checkout() -> Release:
    checkout = PACKAGE.parent
    if not (checkout / "pyproject.toml").is_file():
        raise RefusedRequestError(
            "This ringrift does not run from a checkout. Pass a wheel or git URL with --source"
        )
    print_note(f"Building a wheel from {checkout}")
    return build_release(checkout)


def _print_inventory(inventory: Inventory, as_json: bool) -> None:
    """Print the hosts and their settings, without other variables, which may hold secrets."""
    fields = ("name", "role", "address", "user", "port", "profile")
    hosts = [{field: getattr(host, field) for field in fields} for host in inventory.hosts]
    settings = [describe_settings(host) for host in inventory.hosts]
    if as_json:
        entries = [{**host, "settings": it} for host, it in zip(hosts, settings, strict=True)]
        print_json({"timing": inventory.timing, "hosts": entries})
        return
    rows = [
        [
            *(str(value or "default") for value in host.values()),
            " ".join(f"{name}={value}" for name, value in changed.items()) or "default",
        ]
        for host, changed in zip(hosts, settings, strict=True)
    ]
    print("\n".join(format_table([field.upper() for field in (*fields, "settings")], rows)))
