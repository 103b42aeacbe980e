"""`ringrift fleet status`: show each host's service and node, as seen over SSH.

ringrift fleet status
"""

from typing import Literal

import msgspec

from ringrift.cli.fleet.hosts import DEFAULT_INVENTORY, InventoryFile, open_fleet, print_errors
from ringrift.cli.shared.options import AsJson
from ringrift.cli.shared.output import print_json, print_note
from ringrift.deploy.fleet import Fleet, HostReport
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.deploy.inventory_file import load_inventory
from ringrift.present.table import format_table
from ringrift.wire.text import printable


class HostSummary(msgspec.Struct, kw_only=True):
    """One host in the output. Fields are None if they are unknown; see `HostState`."""

    host: str
    reachable: bool
    error: str | None
    service: str | None = None
    readiness: str | None = None
    role: Literal["leader", "voter", "node"] | None = None
    signer: bool | None = None
    node_id: str | None = None
    cluster: str | None = None
    build: str | None = None
    release: str | None = None
    previous_release: str | None = None
    unconfirmed_release: str | None = None
    format_held: bool | None = None
    restart_needed: bool | None = None
    data: str | None = None


def status(inventory: InventoryFile = DEFAULT_INVENTORY, *, as_json: AsJson = False) -> None:
    """Show the service, readiness and release of each host.

    Uses SSH, so it works when nodes do not respond. Exits 1 unless every node is ready.
    """
    with open_fleet(load_inventory(inventory, print_note)) as fleet:
        states = fleet.observe()
        silent = [host for host, state in states.items() if state.status is None]
        fleet.run_on(silent, lambda host: _explain_silence(fleet, host, states[host]))
    view = find_cluster_status(states)
    leader, state_format = (view[1].leader_id, view[1].active_format) if view else (None, None)
    reports = list(fleet.reports.values())
    hosts = [_summarize(report, states.get(report.host), leader) for report in reports]
    is_ready = all(host.readiness == "ready" for host in hosts)
    if as_json:
        print_json({"ok": is_ready, "leader": leader, "format": state_format, "hosts": hosts})
    else:
        header = ("HOST", "ROLE", "SERVICE", "NODE", "RELEASE", "NOTES")
        print("\n".join(format_table(header, map(_format_row, hosts))))
        print()
        print(printable(f"Leader {leader or 'unknown'}, state format {state_format or 'unknown'}"))
        if len({host.cluster for host in hosts} - {None}) > 1:
            print("The hosts belong to different clusters.")
        if any(host.format_held for host in hosts):
            print("The state format is held. To end the upgrade, run `ringrift fleet finalize`.")
        print_errors(reports)
    if not is_ready:
        raise SystemExit(1)


def _explain_silence(fleet: Fleet, host: str, state: HostState) -> None:
    if state.service in ("running", "failed"):
        problem = "the node does not respond" if state.has_process else "the node has failed"
        raise HostError(fleet.call(host, "explain", problem=problem))


def _summarize(report: HostReport, state: HostState | None, leader: str | None) -> HostSummary:
    if state is None:
        reachable = report.outcome != "unreachable"
        return HostSummary(host=report.host, reachable=reachable, error=report.error)
    role = "leader" if state.node_id == leader else "voter" if state.votes else "node"
    return HostSummary(
        host=report.host,
        reachable=True,
        error=report.error,
        service=state.service,
        readiness=state.readiness,
        role=None if state.node_id is None else role,
        signer=state.signs,
        node_id=state.node_id,
        cluster=state.cluster,
        build=None if state.status is None else state.status.build or state.status.version,
        release=state.running or state.release,
        previous_release=state.previous,
        unconfirmed_release=state.trial,
        format_held=state.held,
        restart_needed=state.stale,
        data=state.data,
    )


def _format_row(host: HostSummary) -> tuple[str, ...]:
    if host.service is None:
        return host.host, "unknown", "unknown" if host.reachable else "unreachable", "", "", ""
    notes = {
        "signer": host.signer,
        "upgrade unconfirmed": host.unconfirmed_release,
        "restart needed": host.restart_needed,
        f"previous {host.previous_release}": host.previous_release,
    }
    return (
        host.host,
        host.role or "not joined",
        host.service,
        (host.readiness or "unknown").replace("_", " "),
        host.release or host.build or "none",
        ", ".join(note for note, applies in notes.items() if applies),
    )
