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

from ringrift.cli.recovery_options import (
    At,
    Confirm,
    File,
    Root,
    confirm_cluster,
    load_root,
    parse_addresses,
    print_next_steps,
    recovery_errors,
)
from ringrift.cli.target import (
    DEFAULT_PROFILE,
    LOCAL_NODE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    flag,
    format_target_options,
    open_client,
    print_json,
    resolve_directory,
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
def save(file: File, /, *, target: Target = LOCAL_NODE) -> None:
    """Save the state of a running node in a new file, which only you may read."""
    from ringrift.node.lifecycle import backup

    with recovery_errors(), open_client(target) as client:
        saved = backup.save(client.snapshot(), file)
    print(f"{file}: incarnation {saved.incarnation}, up to entry {saved.state.index}")


@snapshot.command
def inspect(file: File, /, *, as_json: AsJson = False) -> None:
    """Check a saved snapshot and say what is in it."""
    from ringrift.node.lifecycle import backup

    with recovery_errors():
        facts = backup.summarize_snapshot(backup.load(file))
    if as_json:
        print_json(facts)
        return
    lists = {
        "voters": facts.voters,
        "members": [f"{each.id} ({each.role})" for each in facts.members],
        "rows": [f"{count} {table}" for table, count in facts.rows.items()],
    }
    for field in msgspec.structs.fields(facts):
        value = getattr(facts, field.name)
        print(f"{field.name:<12} {', '.join(lists[field.name]) if field.name in lists else value}")


def recover(
    *,
    compare: Annotated[
        tuple[Path, ...],
        Parameter(
            help="Data directories of other stopped voters: refuse if one has more.",
            consume_multiple=True,
            negative="",
        ),
    ] = (),
    at: At = (),
    confirm: Confirm = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """Found a new incarnation of the cluster from the log of this stopped voter.

    For when a majority of the voters is gone for good. This node alone decides at first.
    """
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
    with recovery_errors(), _held(profile, data) as paths:
        found, others = inspect_log(paths), list["LogInspection"]()
        for other in compare:
            if not NodePaths(other).identity.exists():
                raise PathError(f"no node lives in {other}; compare data directories")
            with lock_data_directory(NodePaths(other)):
                others.append(inspect_log(NodePaths(other)))
        require_newest_log(found, others)
        _tell(found, others)
        settler = RecoveryTarget(paths, found.identity, own.read(paths.tls))
        confirm_cluster(confirm, found.identity.incarnation)
        basis = RecoverySource(
            "operator recover", found.identity.incarnation, found.state, found.term
        )
        new = secrets.token_hex(16)
        word = recover_cluster(basis, settler, addresses, new, int(time.time() * 1000))
    print_next_steps(new, profile, paths.data, None if word is None else write_rejoin(word))


def rejoin(
    word: Annotated[str, Parameter(help="What recover or restore printed.")],
    /,
    *,
    lose_newer: Annotated[bool, flag("Even if this node's log has more than is kept.")] = False,
    confirm: Confirm = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """Have a stopped node follow the new incarnation that was founded elsewhere."""
    from ringrift.node.lifecycle.recovery import check_rejoin, rejoin_cluster

    with recovery_errors(), _held(profile, data) as paths:
        known = read_rejoin(word)
        identity = check_rejoin(paths, known, lose_newer=lose_newer)
        if identity is None:
            print(f"The node in {paths.data} follows incarnation {known.new} already.")
            return
        print(
            f"{identity.node_id} leaves incarnation {identity.incarnation} for {known.new},\n"
            f"which goes on from entry {known.index} of {known.old}. Its key and files stay."
        )
        confirm_cluster(confirm, identity.incarnation)
        rejoin_cluster(paths, identity, known)
    print(f"Done. Next: ringrift node{format_target_options(profile, data)}")


def authority(
    *, root: Root, profile: Profile = DEFAULT_PROFILE, data: DataDirectory = None
) -> None:
    """Let this voter sign certificates, by the cluster's root key: it can let others in then.

    On any node it also replaces a certificate that is not good any more.
    """
    from ringrift.node.lifecycle.recovery import (
        authorize_signer,
        renew_expired_certificate,
        require_identity,
    )
    from ringrift.node.runtime.directory import NodePaths

    paths, now = NodePaths(resolve_directory(profile, data)), dt.datetime.now(dt.UTC)
    with recovery_errors():
        key = load_root(root)
        if renew_expired_certificate(paths, key, now):
            print(f"The node in {paths.data} has a new certificate, from its next start on.")
            if not require_identity(paths).votes:
                return
        changed, until = authorize_signer(paths, key, now)
    if changed:
        print(
            f"The voter in {paths.data} may sign until {until:%Y-%m-%d}, from its next start on: "
            f"if it runs, `ringrift restart{format_target_options(profile, data)}`.\n"
            f"Move {root} off this machine again."
        )
    else:
        print(
            f"The voter in {paths.data} may sign already, until {until:%Y-%m-%d}; nothing changed."
        )


@contextmanager
def _held(profile: str, data: Path | None) -> Generator["NodePaths"]:
    """Lock the data directory of a stopped node."""
    from ringrift.node.lifecycle.recovery import finish_cluster_switch, require_identity
    from ringrift.node.runtime.directory import NodePaths, lock_data_directory

    paths = NodePaths(resolve_directory(profile, data))
    require_identity(paths)
    with lock_data_directory(paths):
        finish_cluster_switch(paths)
        yield paths


def _tell(found: "LogInspection", others: list["LogInspection"]) -> None:
    me, state = found.identity, found.state
    at = "at a time that is not known"
    if found.at_ms is not None:
        at = f"on {dt.datetime.fromtimestamp(found.at_ms / 1000, dt.UTC):%Y-%m-%d at %H:%M:%S} UTC"
    print(
        f"{found.data} holds incarnation {me.incarnation} up to entry {state.index} of term "
        f"{state.term}, proposed {at}.\nThe voters are {', '.join(state.voters)}; this is "
        f"{me.node_id}."
    )
    seen = {me.node_id, *(other.identity.node_id for other in others)}
    missing = [voter for voter in state.voters if voter not in seen]
    if 2 * len(missing) > len(state.voters):
        print(f"May be lost: what {', '.join(missing)} decided after entry {state.index}.")
    else:
        print(f"Nothing is lost, unless the voters were changed after entry {state.index}.")
