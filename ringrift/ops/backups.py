"""Run a node's backup, and find and describe the snapshots in a backup."""

import datetime as dt
import os
import time
from collections.abc import Sequence
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.format import plural
from ringrift.client import Client
from ringrift.node.data.backup.catalog import SnapshotSummary
from ringrift.node.data.backup.location import find_backup
from ringrift.node.data.backup.receipt import read_last_location
from ringrift.node.data.backup.repository import Repository
from ringrift.ops import Reporter
from ringrift.present.table import format_table
from ringrift.registry.connection import Warn
from ringrift.registry.connection.addresses import load_proxy
from ringrift.settings.directory import NodePaths, read_profile_name
from ringrift.settings.location.locate import locate
from ringrift.settings.location.paths import DEFAULT_PROFILE
from ringrift.settings.profile import load_settings
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.text import printable

POLL_INTERVAL_S = 0.25
MAX_LISTED_ERRORS = 10


def run_backup(client: Client, request: BackupRequest, reporter: Reporter) -> BackupView:
    """Make a node write its backup, and return its status afterwards."""
    view = client.backup()
    if view.state == "disabled":
        raise UserError(view.message)
    view = started = client.start_backup(request)
    while view.served < started.requested:
        time.sleep(POLL_INTERVAL_S)
        view = client.backup()
        if view.boot != started.boot:
            raise UserError(
                "The node restarted during the backup. Run the command again.", exit_code=1
            )
        report_files(reporter, view.files_stored or 0, view.files_needed or 0)
    return view


def open_backup(
    location: str | None, profile: str, data: Path | None, warn: Warn, *, machine_role: bool
) -> tuple[Repository, str | None]:
    """Return a backup, by default the local node's, and any snapshot that `location` names."""
    if location is None:
        directory = locate(profile, data, warn)
        if profile == DEFAULT_PROFILE:
            profile = read_profile_name(NodePaths(directory)) or profile
        settings = load_settings(profile, os.environ).backup
        location = settings.to or read_last_location(directory)
        machine_role = machine_role or settings.machine_role
        if location is None:
            raise UserError(
                "No backup is configured. Pass a backup directory or s3://BUCKET/PREFIX."
            )
    return find_backup(location, os.environ, machine_role=machine_role, proxy=load_proxy(profile))


def choose_snapshot(named: str | None, option: str | None) -> str | None:
    """Return the snapshot that a backup's location or `--snapshot` names."""
    if named is not None and option is not None:
        raise UserError("Pass either a snapshot file or --snapshot, not both")
    return named or option


def report_files(reporter: Reporter, done: int, total: int) -> None:
    """Report how many files have been copied or checked."""
    if done < total:
        reporter.progress(f"{done} of {total} files")


def report_errors(reporter: Reporter, messages: Sequence[str]) -> None:
    """Report up to `MAX_LISTED_ERRORS` errors, followed by the number omitted."""
    for message in messages[:MAX_LISTED_ERRORS]:
        reporter.note(printable(message))
    if len(messages) > MAX_LISTED_ERRORS:
        reporter.note(f"... and {len(messages) - MAX_LISTED_ERRORS} more")


def format_time(unix_time: float) -> str:
    """Format a time in UTC."""
    return f"{dt.datetime.fromtimestamp(unix_time, dt.UTC):%Y-%m-%d %H:%M:%S} UTC"


def format_snapshots(snapshots: Sequence[SnapshotSummary]) -> str:
    """Format snapshots as a table."""

    def format_row(each: SnapshotSummary) -> tuple[str, ...]:
        games = "unknown" if each.games is None else f"{each.games:,}"
        missing = (
            f": {plural(each.missing_files, 'file')} unavailable" if each.missing_files else ""
        )
        return each.id, format_time(each.at), each.cluster[:8], games, each.status + missing

    header = ("SNAPSHOT", "TIME", "CLUSTER", "GAMES", "STATUS")
    return "\n".join(format_table(header, map(format_row, snapshots)))
