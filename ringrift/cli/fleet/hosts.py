"""Options, connections and reports shared by the `ringrift fleet` commands that use SSH."""

import sys
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Annotated, Final

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import flag, number, parse_duration
from ringrift.cli.shared.output import print_json, print_note
from ringrift.deploy.fleet import Fleet, FleetError, HostReport, Runtime
from ringrift.deploy.inventory import Inventory
from ringrift.deploy.ssh import open_fleet
from ringrift.present.fleet_hosts import format_reports

DEFAULT_INVENTORY: Final = Path("hosts.toml")
DEFAULT_TIMEOUT: Final = "5m"
DEFAULT_INTERVAL: Final = "5m"

InventoryFile = Annotated[
    Path, Parameter(help="Inventory: a TOML file, or the previous system's distributed_hosts.yaml.")
]
DryRun = Annotated[bool, flag("Connect and show the planned changes, but make none.")]
ReadyTimeout = Annotated[str, Parameter(help="Time that each node has to become ready.")]
FollowInterval = Annotated[
    str | None, Parameter(help=f"Time between polls with --follow. Default: {DEFAULT_INTERVAL}.")
]
Only = Annotated[
    tuple[str, ...],
    Parameter(
        negative="",
        help="Change only this host, or those that match a pattern such as 'gpu-*'. Repeatable.",
    ),
]
Exclude = Annotated[
    tuple[str, ...],
    Parameter(negative="", help="Host or pattern to leave unchanged. May be repeated."),
]
Parallel = Annotated[
    int | None,
    number(
        "Workers to restart concurrently after the canaries. Default: a quarter, at least 2.", 1
    ),
]
MaxFailures = Annotated[
    int | None,
    number(
        "Workers that may prove unhealthy or vanish before the rollout stops. Default: a quarter, "
        "at least 2.",
        0,
    ),
]


RUNTIME: Final = Runtime(time.monotonic, time.sleep, print_note)


def parse_timeout(text: str) -> int:
    """Parse `--timeout` into seconds."""
    return parse_duration(text, "--timeout", minimum="10s", maximum="2h")


def parse_interval(text: str | None, *, follows: bool) -> int:
    """Parse `--interval` into seconds."""
    if text is None:
        text = DEFAULT_INTERVAL
    elif not follows:
        raise UserError("--interval needs --follow, because it sets how often a branch is polled")
    return parse_duration(text, "--interval", minimum="1s", maximum="7d")


def run_and_report(
    inventory: Inventory,
    command: Callable[[Fleet], object],
    *,
    as_json: bool,
    required: Collection[str] = (),
    only: Sequence[str] = (),
    exclude: Sequence[str] = (),
) -> bool:
    """Run a command and print the result for each host.

    Returns:
        Whether the `required` hosts succeeded or, if there are none, all selected hosts.

    Raises:
        FleetError: The command stopped. The results so far are printed first.
    """
    with open_fleet(inventory.hosts, RUNTIME) as fleet:
        fleet.select(only, exclude, [host.name for host in inventory.hosts if host.role == "voter"])
        reports = [report for report in fleet.reports.values() if report.host in fleet.selected]
        try:
            command(fleet)
        except FleetError as error:
            if any(report.outcome != "unchanged" for report in reports) or as_json:
                _print_reports(reports, str(error), as_json)
            raise
        except KeyboardInterrupt:
            print_note("Interrupted. Run the same command again to resume.")
            raise
    _print_reports(reports, None, as_json)
    return not any(fleet.reports[host].error for host in required or fleet.selected)


def _print_reports(reports: list[HostReport], error: str | None, as_json: bool) -> None:
    if as_json:
        changed = any(report.changes for report in reports)
        ok = error is None and not any(report.error for report in reports)
        print_json({"ok": ok, "changed": changed, "error": error, "hosts": reports})
    else:
        print(*format_reports(reports), sep="\n")
    sys.stdout.flush()
