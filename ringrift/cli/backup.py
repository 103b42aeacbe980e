"""`ringrift backup now | status | list | verify | prune`.

ringrift backup now --verify
ringrift backup status --json
ringrift backup list s3://my-bucket/ringrift
ringrift backup verify /mnt/backup
ringrift backup prune --dry-run
"""

from functools import partial
from typing import Annotated

from cyclopts import App, Parameter
from msgspec.structs import asdict

from ringrift.base.errors import UserError
from ringrift.base.format import format_size, plural
from ringrift.cli.shared.options import AsJson, DataDirectory, Profile, flag
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.settings.location.paths import DEFAULT_PROFILE
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.text import printable

app = App(name="backup", help="Run, monitor, list, verify and prune backups.")

Location = Annotated[
    NameOrPath | None,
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
    from ringrift.ops.backups import run_backup

    request = BackupRequest(verify=verify, accept_destination=accept_destination)
    with open_client(target) as client, Console() as console:
        view = run_backup(client, request, console)
    _print_status(view, as_json)


@app.command
def status(*, as_json: AsJson = False, target: Target = LOCAL_NODE) -> None:
    """Show a running node's backup status. Exits 1 unless its last backup was complete."""
    with open_client(target) as client:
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
    from ringrift.ops.backups import format_snapshots, open_backup

    repository, named = open_backup(location, profile, data, warn, machine_role=machine_role)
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
    from ringrift.ops.backups import (
        choose_snapshot,
        format_snapshots,
        open_backup,
        report_errors,
        report_files,
    )

    repository, named = open_backup(location, profile, data, warn, machine_role=machine_role)
    with Console() as console:
        catalog = Catalog(repository, verify=True, on_progress=partial(report_files, console))
        rows = catalog.summaries(catalog.matching(cluster, choose_snapshot(named, snapshot)))
    damage = sorted(catalog.damage.values(), key=lambda each: each.name)
    files = len(catalog.checked_files)
    if not rows:
        raise UserError(
            "The snapshots were deleted during verification. Run the command again.", exit_code=1
        )
    if as_json:
        result = {"ok": not damage, "files": files, "snapshots": rows, "damage": damage}
        print_json({"location": repository.location, **result})
    else:
        print(format_snapshots(rows))
        checked = f"{plural(len(rows), 'snapshot')} and {plural(files, 'file')}"
        console.info(f"Checked {checked}: {len(damage)} damaged.")
        report_errors(console, [each.message for each in damage])
    if damage:
        raise UserError(
            "To repair the backup, run `ringrift backup now --verify` on a node that writes it",
            exit_code=1,
        )


@app.command
def prune(
    location: Location = None,
    /,
    *,
    dry_run: Annotated[bool, flag("Only count the files that would be deleted.")] = False,
    machine_role: MachineRole = False,
    as_json: AsJson = False,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """Permanently delete the games and models that no snapshot in a backup needs.

    Does not need a running node, and is safe while nodes write to the backup.
    """
    from ringrift.node.data.backup.prune import prune_files
    from ringrift.ops.backups import open_backup

    repository, named = open_backup(location, profile, data, warn, machine_role=machine_role)
    if named is not None:
        raise UserError(f"Cannot prune a single snapshot. Pass the backup, {repository.location}")
    with Console() as console:
        result = prune_files(
            repository,
            dry_run=dry_run,
            on_progress=lambda so_far: console.progress(plural(so_far.files, "unneeded file")),
        )
    if as_json:
        print_json({"location": repository.location, "dry_run": dry_run, **asdict(result)})
        return
    print(
        f"{'Would delete' if dry_run else 'Deleted'} {plural(result.files, 'file')} "
        f"({format_size(result.bytes)}), keeping {result.needed_files:,} that snapshots need and "
        f"{plural(result.recent_files, 'recent upload')}."
    )


def _print_status(view: BackupView, as_json: bool) -> None:
    from ringrift.ops.backups import format_time

    if as_json:
        print_json(view)
    elif view.state == "disabled":
        print(printable(view.message))
    else:
        at = view.last_success_at
        needed = view.files_needed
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
