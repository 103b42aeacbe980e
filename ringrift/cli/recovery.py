"""Disaster recovery: `ringrift operator snapshot | recover | rejoin | authority`."""

import datetime as dt
import secrets
import time
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import App, Parameter

from ringrift.cli.json_result import json_result
from ringrift.cli.shared.recovery import (
    At,
    Confirm,
    File,
    Root,
    confirm_cluster,
    exit_on_recovery_error,
    load_root,
    parse_addresses,
    print_next_steps,
)
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    LOCAL_NODE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    fail,
    flag,
    format_target_options,
    open_client,
    print_json,
    resolve_directory,
    warn,
)
from ringrift.wire.join import read_rejoin, write_rejoin

if TYPE_CHECKING:
    from ringrift.node.lifecycle.recovery import LogInspection
    from ringrift.node.runtime.directory import NodePaths

snapshot = App(name="snapshot")
snapshot.command(
    "ringrift.cli.restore:restore_snapshot",
    name="restore",
    help="Create a new cluster from a saved snapshot, with this node as its only voter.\n\n"
    "The data directory must be empty or belong to a stopped member. An empty directory requires "
    "--root, unless the snapshot is from a standalone node. Games and models come from the data "
    "directory, from other members, or from the backup that contains FILE.",
)


@snapshot.command
def save(file: File, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Save a running node's state to a new file that only you can read."""
    from ringrift.node.lifecycle import backup

    with exit_on_recovery_error(), open_client(target) as client:
        if not isinstance(client.address, Path):
            fail("Snapshots require the node's Unix socket. Run this on the node's machine", 2)
        saved = backup.save(client.snapshot(), file)
    if as_json:
        print_json({"file": str(file), "cluster": saved.incarnation, "index": saved.state.index})
    else:
        print(f"{file}: cluster {saved.incarnation}, log index {saved.state.index}")


@snapshot.command
def inspect(file: File, /, *, as_json: AsJson = False) -> None:
    """Verify a snapshot file and summarize its contents."""
    from ringrift.node.lifecycle import backup

    with exit_on_recovery_error():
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
    """Recover a cluster that permanently lost its quorum from this stopped voter's Raft log."""
    from ringrift.node.lifecycle.recovery import (
        RecoverySource,
        RecoveryTarget,
        inspect_log,
        recover_cluster,
        require_newest_log,
    )
    from ringrift.node.net import credentials as own
    from ringrift.node.runtime.directory import NodePaths, PathError, lock_data_directory

    addresses = parse_addresses(at)
    with (
        json_result(as_json) as result,
        exit_on_recovery_error(),
        _lock_stopped_node(profile, data) as paths,
    ):
        local, others = inspect_log(paths), list["LogInspection"]()
        for other in compare:
            if not NodePaths(other).identity.exists():
                raise PathError(f"--compare: {other} is not a node's data directory")
            with lock_data_directory(NodePaths(other)):
                others.append(inspect_log(NodePaths(other)))
        require_newest_log(local, others)
        _print_recovery_summary(local, others)
        target = RecoveryTarget(paths, local.identity, own.read(paths.tls))
        confirm_cluster(confirm, local.identity.incarnation)
        source = RecoverySource(
            "operator recover", local.identity.incarnation, local.state, local.term
        )
        cluster_id = secrets.token_hex(16)
        token = recover_cluster(source, target, addresses, cluster_id, int(time.time() * 1000))
        for repair in source.repairs:
            warn(repair)
        result.update(repairs=source.repairs)
        rejoin_token = None if token is None else write_rejoin(token)
        print_next_steps(cluster_id, profile, paths.data, rejoin_token)
        result.update(data=str(paths.data), cluster=cluster_id, rejoin=rejoin_token)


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
    from ringrift.node.lifecycle.recovery import check_rejoin, rejoin_cluster

    with (
        json_result(as_json) as result,
        exit_on_recovery_error(),
        _lock_stopped_node(profile, data) as paths,
    ):
        token = read_rejoin(rejoin_token)
        identity = check_rejoin(paths, token, lose_newer=lose_newer)
        result.update(data=str(paths.data), cluster=token.new, changed=identity is not None)
        if identity is None:
            print(f"The node in {paths.data} already belongs to cluster {token.new}.")
            return
        print(
            f"{identity.node_id} will move from cluster {identity.incarnation} to {token.new},\n"
            f"which continues from log index {token.index} of {token.old}. "
            "The node keeps its key and files."
        )
        confirm_cluster(confirm, identity.incarnation)
        rejoin_cluster(paths, identity, token)
        print(f"Done. Next: ringrift node{format_target_options(profile, data)}")


def authority(
    *,
    root: Root,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Authorize this voter to sign certificates, and renew the node's certificate if expired."""
    from ringrift.node.lifecycle.recovery import (
        authorize_signer,
        renew_expired_certificate,
        require_identity,
    )
    from ringrift.node.runtime.directory import NodePaths

    paths, now = NodePaths(resolve_directory(profile, data)), dt.datetime.now(dt.UTC)
    with json_result(as_json) as result, exit_on_recovery_error():
        key = load_root(root)
        renewed = renew_expired_certificate(paths, key, now)
        result.update(data=str(paths.data), renewed=renewed, authorized=False, signs_until=None)
        if renewed:
            print(f"Renewed the certificate in {paths.data}. Restart the node to use it.")
            if not require_identity(paths).votes:
                return
        changed, until = authorize_signer(paths, key, now)
        result.update(authorized=changed, signs_until=until.timestamp())
        if changed:
            options = format_target_options(profile, data)
            print(
                f"The voter in {paths.data} can sign until {until:%Y-%m-%d} after its next start. "
                f"If it is running, run `ringrift restart{options}`.\n"
                f"Move {root} to a safe place off this machine."
            )
        else:
            print(
                f"The voter in {paths.data} can already sign until {until:%Y-%m-%d}; "
                "nothing changed."
            )


@contextmanager
def _lock_stopped_node(profile: str, data: Path | None) -> Generator["NodePaths"]:
    """Lock the data directory of a stopped node."""
    from ringrift.node.lifecycle.recovery import finish_cluster_switch, require_identity
    from ringrift.node.runtime.directory import NodePaths, lock_data_directory

    paths = NodePaths(resolve_directory(profile, data))
    require_identity(paths)
    with lock_data_directory(paths):
        finish_cluster_switch(paths)
        yield paths


def _print_recovery_summary(local: "LogInspection", others: list["LogInspection"]) -> None:
    identity, state = local.identity, local.state
    at = "at an unknown time"
    if local.at_ms is not None:
        at = f"on {dt.datetime.fromtimestamp(local.at_ms / 1000, dt.UTC):%Y-%m-%d at %H:%M:%S} UTC"
    print(
        f"{local.data} holds cluster {identity.incarnation} up to log index {state.index}, term "
        f"{state.term}, proposed {at}.\nThe voters are {', '.join(state.voters)}; this is "
        f"{identity.node_id}."
    )
    seen = {identity.node_id, *(other.identity.node_id for other in others)}
    missing = [voter for voter in state.voters if voter not in seen]
    if 2 * len(missing) > len(state.voters):
        print(f"Entries that {', '.join(missing)} committed after index {state.index} may be lost.")
    else:
        print(f"No committed entry is lost, unless the voters changed after index {state.index}.")
