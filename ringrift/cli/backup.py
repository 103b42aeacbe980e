"""`ringrift backup now | status | list | verify`."""

import datetime as dt
import os
import sys
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    LOCAL_NODE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    fail,
    flag,
    open_client,
    print_json,
    resolve_directory,
    resolve_proxy,
)
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.node.data.backup.catalog import SnapshotSummary
    from ringrift.node.data.backup.repository import Repository

POLL_INTERVAL_S = 0.25
MAX_LISTED_ERRORS = 10

app = App(name="backup")

Location = Annotated[
    str | None,
    Parameter(help="Backup directory or s3://BUCKET/PREFIX. Default: this node's destination."),
]
Cluster = Annotated[str | None, Parameter(help="Cluster ID, or a prefix of it.")]
SnapshotName = Annotated[
    str | None, Parameter(help="Snapshot ID from `ringrift backup list`, log index or file name.")
]
MachineRole = Annotated[bool, flag("Authenticate to S3 with the machine's role instead of keys.")]


@app.command
def now(
    *,
    verify: Annotated[bool, flag("Also verify and repair every stored file in use.")] = False,
    accept_destination: Annotated[
        bool, flag("Start a new backup in a destination that lost its contents.")
    ] = False,
    as_json: AsJson = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Back up a running node and wait for the result. Exits 1 unless the backup is complete."""
    with _open_backup_client(target) as client:
        view = client.backup()
        if view.state == "disabled":
            fail(view.message, 2)
        request = BackupRequest(verify=verify, accept_destination=accept_destination)
        view = started = client.start_backup(request)
        while view.served < started.requested:
            time.sleep(POLL_INTERVAL_S)
            view = client.backup()
            if view.boot != started.boot:
                fail("The node restarted during the backup. Run the command again.", 1)
            show_progress(view.files_stored or 0, view.files_needed or 0)
    show_progress(0, 0)
    _print_status(view, as_json)


@app.command
def status(*, as_json: AsJson = False, target: Target = LOCAL_NODE) -> None:
    """Show a running node's backup status. Exits 1 unless its last backup was complete."""
    with _open_backup_client(target) as client:
        _print_status(client.backup(), as_json)


@app.command(name="list")
def list_snapshots(
    location: Location = None,
    /,
    *,
    cluster: Cluster = None,
    machine_role: MachineRole = False,
    as_json: AsJson = False,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """List the snapshots in a backup. Does not need a running node."""
    from ringrift.node.data.backup.catalog import Catalog

    with exit_on_backup_error():
        repository, named = _open_repository(location, machine_role, profile, data)
        catalog = Catalog(repository)
        rows = catalog.summaries(catalog.matching(cluster, named))
    if as_json:
        print_json({"location": repository.location, "snapshots": rows})
    else:
        print(format_snapshots(rows))


@app.command
def verify(
    location: Location = None,
    /,
    *,
    cluster: Cluster = None,
    snapshot: SnapshotName = None,
    machine_role: MachineRole = False,
    as_json: AsJson = False,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """Check the hashes of all snapshots and their files. Exits 1 if any are missing or corrupt.

    Does not need a running node and does not modify the backup.
    """
    from ringrift.node.data.backup.catalog import Catalog

    with exit_on_backup_error():
        repository, named = _open_repository(location, machine_role, profile, data)
        catalog = Catalog(repository, verify=True, on_progress=show_progress)
        rows = catalog.summaries(catalog.matching(cluster, named if snapshot is None else snapshot))
    damage, files = list(catalog.damage.values()), len(catalog.checked_files)
    if not rows:
        fail("The snapshots were deleted during verification. Run the command again.", 1)
    if as_json:
        result = {"ok": not damage, "files": files, "snapshots": rows, "damage": damage}
        print_json({"location": repository.location, **result})
    else:
        print(format_snapshots(rows))
        print(f"Checked {len(rows)} snapshot(s) and {files} file(s): {len(damage)} damaged.")
        print_errors([each.message for each in damage])
    if damage:
        fail("To repair the backup, run `ringrift backup now --verify` on a node that writes it", 1)


def format_time(unix_time: float) -> str:
    """Format a time in UTC."""
    return f"{dt.datetime.fromtimestamp(unix_time, dt.UTC):%Y-%m-%d %H:%M:%S} UTC"


def format_snapshots(snapshots: Sequence["SnapshotSummary"]) -> str:
    """Format snapshots as a table."""
    rows = [("SNAPSHOT", "TIME", "CLUSTER", "GAMES", "STATUS")]
    for each in snapshots:
        games = "unknown" if each.games is None else f"{each.games:,}"
        missing = f": {each.missing_files} file(s) unavailable" if each.missing_files else ""
        rows.append((each.id, format_time(each.at), each.cluster[:8], games, each.status + missing))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def print_errors(messages: Sequence[str]) -> None:
    """Print up to `MAX_LISTED_ERRORS` errors, followed by the number omitted."""
    sys.stdout.flush()
    for message in messages[:MAX_LISTED_ERRORS]:
        print(printable(message), file=sys.stderr)
    if len(messages) > MAX_LISTED_ERRORS:
        print(f"... and {len(messages) - MAX_LISTED_ERRORS} more", file=sys.stderr)


def show_progress(done: int, total: int) -> None:
    """Show a file counter on a terminal, and clear it at the end."""
    if sys.stderr.isatty():
        line = f"{done} of {total} files" if done < total else ""
        print(f"{line:<30}\r", end="", file=sys.stderr, flush=True)


@contextmanager
def exit_on_backup_error() -> Generator[None]:
    """Exit with code 2 for invalid input, or 1 if the backup cannot be read."""
    from ringrift.node.data.backup.store import BackupError, BackupUsageError

    try:
        yield
    except BackupError as error:
        fail(str(error), 2 if isinstance(error, BackupUsageError) else 1)


@contextmanager
def _open_backup_client(target: Target) -> Generator["Client"]:
    from ringrift.client import RefusedError

    with open_client(target) as client:
        try:
            yield client
        except RefusedError as error:
            if error.status == 404:
                fail("This node's version does not support `ringrift backup`. Upgrade it.", 1)
            raise


def _open_repository(
    location: str | None, machine_role: bool, profile: str, data: Path | None
) -> tuple["Repository", str | None]:
    from ringrift.node.data.backup.location import find_backup
    from ringrift.node.data.backup.receipt import read_last_location
    from ringrift.node.runtime.directory import NodePaths, read_profile_name
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    if location is None:
        directory = resolve_directory(profile, data)
        if profile == DEFAULT_PROFILE:
            profile = read_profile_name(NodePaths(directory)) or profile
        try:
            settings = load_settings(profile, os.environ).backup
        except SettingsError as error:
            fail(str(error), 2)
        location = settings.to or read_last_location(directory)
        machine_role = machine_role or settings.machine_role
        if location is None:
            fail("No backup is configured. Pass a backup directory or s3://BUCKET/PREFIX.", 2)
    return find_backup(
        location, os.environ, machine_role=machine_role, proxy=resolve_proxy(profile)
    )


def _print_status(view: BackupView, as_json: bool) -> None:
    if as_json:
        print_json(view)
    elif view.state == "disabled":
        print(printable(view.message))
    else:
        at, needed = view.last_success_at, view.files_needed
        rows = [
            ("Destination", view.location or "unknown"),
            ("Status", view.state.replace("_", " ") + (" (running)" if view.running else "")),
            ("Details", view.message),
            ("Last success", "none" if at is None else f"{format_time(at)} ({view.snapshot})"),
            ("Files", "unknown" if needed is None else f"{view.files_stored} of {needed} stored"),
            (
                "Since start",
                (
                    f"{view.uploaded} uploaded, {view.verified} verified, "
                    f"{view.damaged} found damaged, {view.recovered} recovered from the backup"
                ),
            ),
            *(("Warning", warning) for warning in view.warnings),
        ]
        for label, text in rows:
            print(f"{label:<13} {printable(text)}")
    if view.state != "ok":
        raise SystemExit(1)
