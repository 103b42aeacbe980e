"""Options, connections and reports shared by the `ringrift fleet` commands that use SSH."""

import sys
import textwrap
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Annotated, Final

from cyclopts import Parameter

from ringrift.cli.shared.options import flag, parse_duration
from ringrift.cli.shared.output import print_json, print_note
from ringrift.deploy.fleet import Fleet, FleetError, HostReport, Runtime
from ringrift.deploy.inventory import Inventory
from ringrift.deploy.ssh import SshTransport
from ringrift.present.table import format_table
from ringrift.wire.text import printable_lines

DEFAULT_INVENTORY: Final = Path("hosts.toml")
DEFAULT_TIMEOUT: Final = "5m"

InventoryFile = Annotated[
    Path, Parameter(help="Inventory: a TOML file, or the previous system's distributed_hosts.yaml.")
]
DryRun = Annotated[bool, flag("Connect and show the planned changes, but make none.")]
ReadyTimeout = Annotated[str, Parameter(help="Time that each node has to become ready.")]


RUNTIME: Final = Runtime(time.monotonic, time.sleep, print_note)


def parse_timeout(text: str) -> int:
    """Parse `--timeout` into seconds."""
    return parse_duration(text, "--timeout", minimum="10s", maximum="2h")


def open_fleet(inventory: Inventory) -> closing[Fleet]:
    """Return a context manager for the inventory's hosts, which are contacted on first use."""
    return closing(Fleet({host.name: SshTransport(host) for host in inventory.hosts}, RUNTIME))


def run_and_report(
    inventory: Inventory, command: Callable[[Fleet], object], *, as_json: bool
) -> bool:
    """Run a command and print the result for each host. Return whether no host failed.

    Raises:
        FleetError: The command stopped. The results so far are printed first.
    """
    with open_fleet(inventory) as fleet:
        reports = list(fleet.reports.values())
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
    return not any(report.error for report in reports)


def print_errors(reports: list[HostReport]) -> None:
    """Print the full error of each host that has one."""
    for report in reports:
        if report.error is not None:
            print(f"\n{report.host}:\n{textwrap.indent(printable_lines(report.error), '  ')}")


def _print_reports(reports: list[HostReport], error: str | None, as_json: bool) -> None:
    if as_json:
        changed = any(report.changes for report in reports)
        ok = error is None and not any(report.error for report in reports)
        print_json({"ok": ok, "changed": changed, "error": error, "hosts": reports})
    else:
        rows = [(report.host, report.outcome, _summarize(report)) for report in reports]
        print("\n".join(format_table(("HOST", "RESULT", "DETAILS"), rows)))
        print_errors(reports)
    sys.stdout.flush()


def _summarize(report: HostReport) -> str:
    """Return the pending changes or else the last change. Progress has shown the other changes."""
    if report.pending:
        return f"to do: {', '.join(report.pending)}"
    return report.changes[-1].partition("\n")[0] if report.changes else ""
