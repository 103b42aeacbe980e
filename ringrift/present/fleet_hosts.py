"""Describe the results of the `ringrift fleet` commands that use SSH."""

import textwrap
from collections.abc import Sequence

from ringrift.base.format import join_names, plural
from ringrift.deploy.fleet import HostReport
from ringrift.deploy.status import FleetStatus, HostSummary, MemberSummary
from ringrift.present.table import format_table
from ringrift.wire.text import printable, printable_lines


def format_reports(reports: Sequence[HostReport]) -> list[str]:
    """Return a table of what a command did on each host, followed by the errors."""
    rows = [(report.host, report.outcome, _summarize(report)) for report in reports]
    return [*format_table(("HOST", "RESULT", "DETAILS"), rows), *_format_errors(reports)]


def format_status(status: FleetStatus) -> list[str]:
    """Return the output of `ringrift fleet status`."""
    header = ("HOST", "ROLE", "SERVICE", "NODE", "RELEASE", "NOTES")
    notes = [f"Leader {status.leader or 'unknown'}, state format {status.format or 'unknown'}"]
    if status.fault_tolerance is not None:
        tolerance = f"Tolerates {plural(status.fault_tolerance, 'voter failure')}"
        if status.fault_tolerance < status.expected_fault_tolerance:
            tolerance += f", but the inventory implies {status.expected_fault_tolerance}"
        notes.append(f"{tolerance}.")
    for member in status.replaced:
        notes.append(
            f"{member.id} is a former identity of {member.name}. To retire it, run "
            "`ringrift fleet deploy`."
        )
    if status.unlisted:
        notes.append(f"Not in the inventory: {join_names(map(_describe_member, status.unlisted))}.")
    if any(member.votes for member in status.unlisted):
        notes.append("Add each voter to the inventory, or run `ringrift operator role NAME node`.")
    if status.revoked:
        notes.append(f"Revoked: {join_names(member.id for member in status.revoked)}.")
    if len({host.cluster for host in status.hosts} - {None}) > 1:
        notes.append("The hosts belong to different clusters.")
    for holder in sorted({host.lock_holder or "" for host in status.hosts} - {""}):
        locked = join_names(host.host for host in status.hosts if host.lock_holder == holder)
        notes.append(f"Locked by {holder}: {locked}.")
    notes += _describe_mixed_releases(status)
    if any(host.format_held for host in status.hosts) and not status.other_releases:
        notes.append("The state format is held. To end the upgrade, run `ringrift fleet finalize`.")
    table = format_table(header, map(_format_row, status.hosts))
    return [*table, "", *map(printable, notes), *_format_errors(status.hosts)]


def _describe_mixed_releases(status: FleetStatus) -> list[str]:
    notes: list[str] = []
    for release, hosts in status.other_releases.items():
        fix = f"To switch them, run `ringrift fleet upgrade {status.release}`."
        if not set(hosts) <= set(status.stragglers):
            fix = (
                f"To finish that rollout, run `ringrift fleet upgrade {release}`; to undo it, run "
                f"`ringrift fleet upgrade {status.release}`."
            )
        notes.append(f"Mixed releases: {release} is on {join_names(hosts)}. {fix}")
    return notes


def _format_errors(hosts: Sequence[HostReport | HostSummary]) -> list[str]:
    return [
        f"\n{host.host}:\n{textwrap.indent(printable_lines(host.error), '  ')}"
        for host in hosts
        if host.error is not None
    ]


def _summarize(report: HostReport) -> str:
    parts = [", ".join(change.partition("\n")[0] for change in report.changes)]
    if report.pending:
        parts.append(f"to do: {', '.join(report.pending)}")
    if report.error is not None:
        parts.append("see the error below")
    return "; ".join(filter(None, parts))


def _describe_member(member: MemberSummary) -> str:
    facts = {"voter": member.votes, "ephemeral": member.ephemeral, "down": member.alive is False}
    details = [fact for fact, applies in facts.items() if applies]
    return f"{member.name} ({', '.join([*details, member.build or 'not started'])})"


def _format_row(host: HostSummary) -> tuple[str, ...]:
    if host.service is None:
        return host.host, "unknown", "unknown" if host.reachable else "unreachable", "", "", ""
    notes = {
        "signer": host.signer,
        "no systemd": host.supervisor == "sentinel",
        "change unconfirmed": host.unconfirmed_release,
        "restart needed": host.restart_needed,
        f"previous {host.previous_release}": host.previous_release,
    }
    return (
        host.host,
        host.role or "not joined",
        host.service,
        "revoked" if host.revoked else (host.readiness or "unknown").replace("_", " "),
        host.release or host.build or "none",
        ", ".join(note for note, applies in notes.items() if applies),
    )
