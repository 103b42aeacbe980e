"""Disaster recovery: `ringrift operator snapshot | recover | rejoin | authority`.

ringrift operator snapshot save cluster.snap
ringrift operator snapshot inspect cluster.snap
ringrift operator recover --data /srv/ringrift
ringrift operator rejoin rrf1.…  # the token from `ringrift operator recover`
ringrift operator authority --root ringrift-root.pem
"""

from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.base.file_names import require_matching_name
from ringrift.cli.shared.options import AsJson, DataDirectory, Profile, flag
from ringrift.cli.shared.output import Console, json_result, print_json, warn
from ringrift.cli.shared.paths import parse_destination
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.registry.connection import format_target_options
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.locate import locate_usable
from ringrift.settings.location.paths import DEFAULT_PROFILE

File = Annotated[Path, Parameter(help="Snapshot file.")]
Confirm = Annotated[
    str | None,
    Parameter(help="First 8 characters of the previous cluster ID. Prompts if omitted."),
]
At = Annotated[
    tuple[str, ...],
    Parameter(
        help="HOST:PORT at which other members reach this node, if it changed. Repeatable.",
        negative="",
    ),
]
Root = Annotated[Path, Parameter(help="Root key file written by `ringrift init`.")]

snapshot = App(name="snapshot", help="Save, inspect or restore a snapshot of the cluster state.")
snapshot.command("ringrift.cli.restore:restore_snapshot", name="restore")


@snapshot.command
def save(
    file: Annotated[File, Parameter(converter=parse_destination)],
    /,
    *,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Save a running node's state to a new file that only you can read."""
    from ringrift.node.lifecycle import backup
    from ringrift.ops.recovery import explain_storage_errors

    require_matching_name(file, ".snap", ".state")
    with explain_storage_errors(), open_client(target) as client:
        if not isinstance(client.address, Path):
            raise UserError(
                "Snapshots require the node's Unix socket. Run this on the node's machine"
            )
        saved = backup.save(client.snapshot(), file)
    if as_json:
        print_json({"file": str(file), "cluster": saved.incarnation, "index": saved.state.index})
    else:
        print(f"{file}: cluster {saved.incarnation}, log index {saved.state.index}")


@snapshot.command
def inspect(file: File, /, *, as_json: AsJson = False) -> None:
    """Verify a snapshot file and summarize its contents."""
    from ringrift.node.lifecycle import backup
    from ringrift.ops.recovery import explain_storage_errors

    with explain_storage_errors():
        summary = backup.summarize_snapshot(backup.load(file))
    if as_json:
        print_json(summary)
        return
    lists = {
        "voters": summary.voters,
        "members": [f"{each.id} ({each.role})" for each in summary.members],
        "rows": [f"{count} {table}" for table, count in summary.rows.items()],
    }
    for field in msgspec.structs.fields(summary):
        value = getattr(summary, field.name)
        print(f"{field.name:<12} {', '.join(lists[field.name]) if field.name in lists else value}")


def recover(
    *,
    compare: Annotated[
        tuple[Path, ...],
        Parameter(
            help="Data directories of other stopped voters. Fails if any has a newer log.",
            consume_multiple=True,
            negative="",
        ),
    ] = (),
    at: At = (),
    confirm: Confirm = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Recover a cluster from this stopped voter's Raft log.

    Use this only if a majority of voters is permanently lost. The cluster gets a new ID, with this
    node as its only voter until others rejoin.
    """
    from ringrift.ops import recovery

    addresses = recovery.parse_addresses(at)
    paths = NodePaths(locate_usable(profile, data, warn))
    with json_result(as_json) as result:
        cluster, token, repairs = recovery.recover(paths, compare, addresses, confirm, Console())
        print(recovery.format_next_steps(cluster, profile, paths.data, token))
        result.update(repairs=repairs, data=str(paths.data), cluster=cluster, rejoin=token)


def rejoin(
    rejoin_token: Annotated[str, Parameter(help="Rejoin token printed by `recover` or `restore`.")],
    /,
    *,
    lose_newer: Annotated[
        bool, flag("Discard log entries that the recovered cluster does not have.")
    ] = False,
    confirm: Confirm = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Move a stopped node to a recovered or restored cluster."""
    from ringrift.ops import recovery

    paths = NodePaths(locate_usable(profile, data, warn))
    with json_result(as_json) as result:
        cluster, changed = recovery.rejoin(
            paths, rejoin_token, confirm, Console(), lose_newer=lose_newer
        )
        if changed:
            print(f"Done. Next: ringrift node{format_target_options(profile, data)}")
        else:
            print(f"The node in {paths.data} already belongs to cluster {cluster}.")
        result.update(data=str(paths.data), cluster=cluster, changed=changed)


def authority(
    *,
    root: Root,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Use the root key to authorize this voter to sign certificates.

    A signing voter can admit new members. On any node, this also renews an expired certificate.
    """
    from ringrift.ops.recovery import authorize

    paths = NodePaths(locate_usable(profile, data, warn))
    options = format_target_options(profile, data)
    with json_result(as_json) as result:
        result.update(authorize(paths, root, options, Console()), data=str(paths.data))
