"""`ringrift restore` and `ringrift operator snapshot restore`."""

from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.backup import (
    Cluster,
    MachineRole,
    SnapshotName,
    list_snapshots,
)
from ringrift.cli.json_result import json_result
from ringrift.cli.shared.recovery import (
    File,
    RestoreFlags,
)
from ringrift.cli.shared.target import (
    flag,
)

DEFAULT_FLAGS = RestoreFlags()


def restore_backup(
    location: Annotated[str, Parameter(help="Backup directory or s3://BUCKET/PREFIX.")],
    /,
    *,
    cluster: Cluster = None,
    snapshot: SnapshotName = None,
    list_only: Annotated[bool, flag("List the snapshots and exit.", "--list")] = False,
    machine_role: MachineRole = False,
    flags: RestoreFlags = DEFAULT_FLAGS,
) -> None:
    """Restore cluster state, games and models from a backup."""
    if list_only:
        list_snapshots(
            location,
            cluster=cluster,
            machine_role=machine_role,
            as_json=flags.as_json,
            profile=flags.profile,
        )
        return
    from ringrift.ops.restore import run_backup_restore

    with json_result(flags.as_json) as result:
        result.update(
            run_backup_restore(location, cluster, snapshot, flags, machine_role=machine_role)
        )


def restore_snapshot(file: File, /, *, flags: RestoreFlags = DEFAULT_FLAGS) -> None:
    """Create a new cluster from a saved snapshot, with this node as its only voter."""
    from ringrift.ops.restore import run_snapshot_restore

    with json_result(flags.as_json) as result:
        result.update(run_snapshot_restore(file, flags))
