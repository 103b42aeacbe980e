"""`ringrift restore` and `ringrift operator snapshot restore`.

ringrift operator snapshot restore cluster.snap --root ringrift-root.pem --data ~/restored
ringrift restore /mnt/backup --list
ringrift restore /mnt/backup
ringrift restore /mnt/backup --root ringrift-root.pem --data /srv/ringrift
"""

from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.recovery import At, Confirm, File, Root
from ringrift.cli.shared.options import AsJson, DataDirectory, Profile
from ringrift.cli.shared.output import Console
from ringrift.settings.location.paths import DEFAULT_PROFILE

if TYPE_CHECKING:
    from ringrift.ops.restore import RestoreRequest

from ringrift.cli.backup import Cluster, MachineRole, SnapshotName, list_snapshots
from ringrift.cli.shared.options import flag
from ringrift.cli.shared.output import json_result
from ringrift.cli.shared.paths import NameOrPath


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreFlags:
    """Options shared by `ringrift restore` and `ringrift operator snapshot restore`."""

    root: Root | None = None
    name: Annotated[str | None, Parameter(help="Name of the restored node, if it is new.")] = None
    at: At = ()
    replace: Annotated[
        bool, flag("Move an existing node in the data directory to a subdirectory.")
    ] = False
    allow_missing: Annotated[bool, flag("Restore even if games or models are missing.")] = False
    confirm: Confirm = None
    profile: Profile = DEFAULT_PROFILE
    data: DataDirectory = None

    def to_request(self) -> RestoreRequest:
        from ringrift.ops.restore import RestoreRequest

        return RestoreRequest(**asdict(self))


DEFAULT_FLAGS = RestoreFlags()


def restore_backup(
    location: Annotated[NameOrPath, Parameter(help="Backup directory or s3://BUCKET/PREFIX.")],
    /,
    *,
    cluster: Cluster = None,
    snapshot: SnapshotName = None,
    list_only: Annotated[bool, flag("List the snapshots and exit.", "--list")] = False,
    machine_role: MachineRole = False,
    flags: RestoreFlags = DEFAULT_FLAGS,
    as_json: AsJson = False,
) -> None:
    """Restore cluster state, games and models from a backup.

    Creates a new cluster with this node as its only voter. With the root key, from --root or
    ~/.config/ringrift, the other members can rejoin. Without it, the cluster gets a new root key,
    and they must join again. If interrupted, run it again to resume.
    """
    if list_only:
        if snapshot is not None:
            raise UserError(
                "--list shows every snapshot. To check one, run `ringrift backup verify --snapshot`"
            )
        list_snapshots(
            location,
            cluster=cluster,
            machine_role=machine_role,
            as_json=as_json,
            profile=flags.profile,
        )
        return
    from ringrift.ops.restore import run_backup_restore

    with json_result(as_json) as result, Console() as console:
        result.update(
            run_backup_restore(
                location, cluster, snapshot, flags.to_request(), console, machine_role=machine_role
            )
        )


def restore_snapshot(
    file: File, /, *, flags: RestoreFlags = DEFAULT_FLAGS, as_json: AsJson = False
) -> None:
    """Create a new cluster from a saved snapshot, with this node as its only voter.

    The data directory must be empty or belong to a stopped member. The root key is used as in
    `ringrift restore`. Games and models come from the data directory, from other members, or from
    the backup that contains FILE.
    """
    from ringrift.ops.restore import run_snapshot_restore

    with json_result(as_json) as result, Console() as console:
        result.update(run_snapshot_restore(file, flags.to_request(), console))
