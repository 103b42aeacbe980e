"""Restore a snapshot and its files into a data directory (docs/guides/backup.md).

    plan_restore    check that the directory, credentials and snapshot belong together
    restore_files   download and verify the files
    commit          write the Raft log and, last, the identity

No node can start from a partial restore, and repeating the steps resumes it. The caller holds the
data directory's lock.
"""

import datetime as dt
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from ringrift.base.threads import run_for_each
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.snapshots import Snapshot, SnapshotId, count_games
from ringrift.node.data.backup.store import MAX_CONCURRENT_REQUESTS, BackupError, ObjectLostError
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle.recovery import (
    RecoveryError,
    RecoverySource,
    RecoveryTarget,
    build_rejoin,
    inspect_log,
    recover_cluster,
)
from ringrift.node.lifecycle.restore_target import (
    Journal,
    TargetInUseError,
    archive_node_files,
    check_restore_target,
    read_journal,
    write_journal,
)
from ringrift.node.lifecycle.root_key import find_default_root
from ringrift.node.net import credentials as own
from ringrift.node.raft.log import LogCorruptError
from ringrift.settings.directory import Identity, NodePaths, read_identity
from ringrift.wire import certificates
from ringrift.wire.join import Place, write_rejoin


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """Options for restoring a snapshot.

    Attributes:
        node: The ID for a new node.
        root: The cluster's root key. Without it, a new node may get a new root.
        addresses: Where other members reach the restored node.
        replace: Move an existing node aside and create a new node.
        inputs: Paths that the restore reads, which may be inside the data directory.
    """

    node: str
    root: certificates.Authority | None = None
    addresses: Sequence[Place] = ()
    replace: bool = False
    inputs: Sequence[Path] = ()


@dataclass(frozen=True, slots=True)
class Plan:
    """A validated restore. Committing it consumes the state in `source`."""

    source: RecoverySource
    target: RecoveryTarget
    options: RestoreOptions
    cluster: str
    rejoin: str | None

    @property
    def root_is_unverified(self) -> bool:
        """Whether the restore uses a root key that cannot be verified against the snapshot."""
        is_used = self.target.is_new and self.options.root is not None
        return is_used and not _root_fingerprints(self.source.state)


def plan_restore(
    paths: NodePaths, snapshot: Snapshot, options: RestoreOptions, cluster: str, now: dt.datetime
) -> Plan:
    """Validate a restore that creates the cluster ID `cluster`, without changing anything.

    Raises `RecoveryError`, `PathError` or `CertificateError`.
    """
    state = snapshot.state
    if state.index == 0:
        raise RecoveryError("The snapshot is empty: its node had not received the cluster state.")
    check_root(snapshot, options.root)
    identity = None if options.replace else read_identity(paths)
    if identity is None:
        target = _plan_new_node(paths, snapshot, options, now)
    else:
        target = _plan_existing_node(paths, identity, snapshot, options.root)
    source = RecoverySource("operator snapshot restore", snapshot.incarnation, state, state.term)
    rejoin = build_rejoin(source, target, options.addresses, cluster)
    return Plan(source, target, options, cluster, None if rejoin is None else write_rejoin(rejoin))


def check_root(snapshot: Snapshot, root: certificates.Authority | None) -> None:
    """Raise `RecoveryError` if the snapshot shows that `root` is not its cluster's root key."""
    if root is None:
        return
    cluster, pins = snapshot.incarnation[:8], _root_fingerprints(snapshot.state)
    if snapshot.state.members.is_open:
        raise RecoveryError(
            f"This snapshot of cluster {cluster} is from a standalone node, which has no root "
            "key. Check that it is the right snapshot, and omit --root."
        )
    if pins and certificates.root_fingerprint(root.certificate) not in pins:
        raise RecoveryError(
            "The root key belongs to another cluster. Pass the file that `ringrift init` wrote "
            f"for cluster {cluster} as --root."
        )


def find_committed_restore(paths: NodePaths) -> Journal | None:
    """Return the restore that created the directory's current cluster, if any."""
    journal = read_journal(paths)
    identity = None if journal is None else read_identity(paths)
    return journal if journal and identity and journal.cluster == identity.incarnation else None


def require_state_contains_snapshot(
    paths: NodePaths, snapshot: Snapshot, *, exact: bool
) -> ClusterState:
    """Return an existing node's state if it already contains the snapshot.

    Args:
        paths: A data directory with an identity.
        snapshot: The snapshot to restore.
        exact: Whether the operator chose this snapshot, so that a later state is not acceptable.

    Raises:
        TargetInUseError: Fetching files alone would not restore the snapshot.
    """
    try:
        found = inspect_log(paths)
    except (RecoveryError, LogCorruptError) as error:
        raise TargetInUseError(f"{paths.data} holds a node without a usable Raft log.") from error
    state, wanted, journal = found.state, snapshot.state, find_committed_restore(paths)
    key = SnapshotId(snapshot.incarnation, wanted.index)
    if found.identity.incarnation == key.cluster:
        contains = state.index == key.entry if exact else state.index >= key.entry
    elif journal is not None:
        contains = journal.source == key and not (exact and found.identity.boot > journal.boot)
    else:  # restored by a release that wrote no journal, or recovered
        contains = (
            not exact
            and state.index > key.entry
            and wanted.members.rows.keys() <= state.members.rows.keys()
            and wanted.shards.rows.keys() <= state.shards.rows.keys()
            and wanted.models.rows.keys() <= state.models.rows.keys()
        )
    if not contains:
        raise TargetInUseError(
            f"{paths.data} already holds node {found.identity.node_id} of cluster "
            f"{found.identity.incarnation[:8]} with {count_games(state):,} games, which does not "
            f"match snapshot {key} with {count_games(wanted):,} games."
        )
    return state


def restore_files(
    paths: NodePaths,
    state: ClusterState,
    repository: Repository | None,
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> dict[str, str]:
    """Verify the files that `state` needs, downloading those that are missing or corrupt.

    Returns:
        An error message for each file that is missing or corrupt in the backup, keyed by hash.

    Raises:
        BackupError: The backup failed in any other way, which does not prove a loss.
    """
    blobs, failures = BlobStore(paths.blobs), dict[str, str]()

    def restore(sha256: str) -> None:
        if not blobs.scrub([sha256]):
            return
        if repository is None:
            failures[sha256] = f"{blobs.path(sha256)} is missing"
            return
        try:
            repository.download(sha256, blobs)
        except ObjectLostError as error:
            failures[sha256] = str(error)
        except BackupError as error:
            raise BackupError(
                f"{error}. Run the command again to resume. If only file {sha256} stays "
                "unreadable, remove it from the backup"
            ) from error

    needed = dict.fromkeys(file.sha256 for file in state.needed_files())
    run_for_each(restore, needed, MAX_CONCURRENT_REQUESTS, on_progress)
    return {sha256: failures[sha256] for sha256 in needed if sha256 in failures}


def commit(plan: Plan, now_ms: int, lost: Collection[str] = ()) -> tuple[Journal, Path | None]:
    """Create the restored cluster, in which the `lost` weights and optimizer states have no holder.

    Returns:
        The restore journal, and the directory to which existing files were moved, if any.
    """
    paths, state, me = plan.target.paths, plan.source.state, plan.target.identity
    needed = {file.sha256 for file in state.needed_files()}
    moved = None
    if plan.target.is_new:
        moved = archive_node_files(paths, needed if plan.options.replace else None)
    _reset_holders(state, me.node_id, needed & BlobStore(paths.blobs).hashes(), lost)
    row = state.members.rows.get(me.node_id)
    boot = max(me.boot, 0 if row is None else row.boot)
    journal = Journal(SnapshotId(plan.source.old, state.index), plan.cluster, boot, plan.rejoin)
    write_journal(paths, journal)
    recover_cluster(plan.source, plan.target, plan.options.addresses, plan.cluster, now_ms)
    return journal, moved


def _plan_new_node(
    paths: NodePaths, snapshot: Snapshot, options: RestoreOptions, now: dt.datetime
) -> RecoveryTarget:
    state, root = snapshot.state, options.root
    if not (options.replace and (paths.identity.exists() or paths.log.exists())):
        check_restore_target(paths, options.inputs)
    new_root = None
    if root is None and not state.members.is_open:
        root = find_default_root(_root_fingerprints(state))
        if root is None:
            root = new_root = certificates.create_root(now)
    identity = Identity(options.node, "0" * 32, 0, timing=state.parameters.current.timing)
    credentials = None if root is None else own.create_voter_credentials(root, options.node, now)
    return RecoveryTarget(
        paths, identity, credentials, has_root_key=root is not None, is_new=True, new_root=new_root
    )


def _plan_existing_node(
    paths: NodePaths, identity: Identity, snapshot: Snapshot, root: certificates.Authority | None
) -> RecoveryTarget:
    credentials, journal = own.read(paths.tls), find_committed_restore(paths)
    belongs = (
        identity.incarnation == snapshot.incarnation
        or identity.node_id in snapshot.state.members.rows
        or (journal is not None and journal.source.cluster == snapshot.incarnation)
        or (
            credentials
            and certificates.root_fingerprint(credentials.root)
            in _root_fingerprints(snapshot.state)
        )
    )
    if not belongs:
        raise TargetInUseError(
            f"{paths.data} holds node {identity.node_id} of cluster {identity.incarnation[:8]}, "
            f"which is not a member of the snapshot's cluster {snapshot.incarnation[:8]}."
        )
    if root is not None and (credentials is None or credentials.root != root.certificate):
        raise RecoveryError(f"The root key does not match the credentials in {paths.data}.")
    return RecoveryTarget(paths, identity, credentials, has_root_key=root is not None)


def _root_fingerprints(state: ClusterState) -> set[str]:
    return {
        row.boot_record.root
        for row in state.members.rows.values()
        # A revoked member may have belonged to a root that a restore has replaced.
        if row.boot_record and row.boot_record.root and row.revoked is None
    }


def _reset_holders(
    state: ClusterState, node: str, present: set[str], lost: Collection[str]
) -> None:
    """Record `node` as the only holder of the `present` files, and none for the `lost` files.

    Other members report their replicas when they rejoin.
    """
    if not state.features.replica_tracking:
        return
    shards, models = state.shards.rows, state.models.rows
    for sha256 in present & shards.keys():
        shards[sha256] = replace(shards[sha256], copies=(node,))
    evidence = state.models.evidence_files
    for sha256 in present & evidence.keys():
        evidence[sha256] = replace(evidence[sha256], copies=(node,))

    def select_holders(sha256: str | None, former: tuple[str, ...]) -> tuple[str, ...]:
        if sha256 in present:
            return (node,)
        return () if sha256 in lost else former

    for sha256, model in list(models.items()):
        models[sha256] = replace(
            model,
            copies=select_holders(sha256, model.holders),
            state_copies=select_holders(model.provenance.state, model.state_holders),
        )
