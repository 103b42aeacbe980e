"""Recover a cluster that has permanently lost its quorum (docs/guides/recovery.md).

`recover_cluster` creates a new cluster from a stopped voter's Raft log or a saved snapshot, and
`rejoin_cluster` moves the other members to it. Both run offline, with the data directory locked by
the caller. A directory switches to the new cluster ID atomically:

    1. Write, sync and verify the new Raft log in `log.draft`.
    2. Rename `log.draft` to `log.NEW`.
    3. Replace `identity.json`. This is the commit point.
    4. Rename `log` to `log.OLD`, which is kept.
    5. Rename `log.NEW` to `log`.

Each step is durable before the next begins. Before step 3, the node uses the old log, not the
staged log. After step 3, `finish_cluster_switch`, which runs on every start, completes any steps
that a crash interrupted.
"""

import datetime as dt
import errno
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.base.writing import fsync_path, write_private_file
from ringrift.node.lifecycle.create import load_seeds
from ringrift.node.net import certificates
from ringrift.node.net import credentials as own
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import (
    Storage,
    bootstrap_empty_storage,
    delete_log_and_snapshots,
    read_vote,
)
from ringrift.node.runtime.directory import Identity, NodePaths, read_identity, write_identity
from ringrift.node.runtime.disk import Disk, DiskFullError, RealDisk, write_atomically
from ringrift.node.state.apply_members import revoke_member
from ringrift.node.state.charter import AuditLine
from ringrift.node.state.commands import ChangeVoters, CommandError, RevokeMember, encode_command
from ringrift.node.state.formats import CHECKED_REPORTS, RESULT_CODES
from ringrift.node.state.members import NODE_ROLES, Member
from ringrift.node.state.repair import repair_state
from ringrift.node.state.results import Refused, format_result_message
from ringrift.node.state.state import ClusterState
from ringrift.node.state.tables import LogPosition, Tables
from ringrift.wire.join import Place, RejoinToken
from ringrift.wire.raft import NO_SESSION, Entry

DRAFT = "log.draft"
DAMAGED = "damaged"
"""The placeholder cluster ID of a log whose vote file is missing or corrupt."""
INDEX_GAP = 1_000_000_000
"""The number of indexes to skip for entries that the old cluster may have committed elsewhere.

Claims, sessions and promotions use their log index as a fencing token, so the new cluster must not
reuse an index.
"""


class OverlayDisk:
    """A `Disk` that keeps changes in memory, for opening a real Raft log without modifying it.

    It is intended for the small repairs made by `Storage.recover`, such as truncating a torn write.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._changed: dict[str, bytes | None] = {}

    def names(self) -> list[str]:
        """See `Disk`; a directory that does not exist is empty."""
        real = {path.name for path in self._root.iterdir()} if self._root.is_dir() else set[str]()
        gone = {name for name, data in self._changed.items() if data is None}
        return sorted((real | self._changed.keys()) - gone)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """See `Disk`."""
        if name in self._changed:
            end = None if length is None else offset + length
            return (self._changed[name] or b"")[offset:end]
        with (self._root / name).open("rb") as file:
            file.seek(offset)
            return file.read() if length is None else file.read(length)

    def append(self, name: str, data: bytes) -> None:
        """See `Disk`."""
        self._changed[name] = (self.read(name) if name in self.names() else b"") + data

    def truncate(self, name: str, size: int) -> None:
        """See `Disk`."""
        self._changed[name] = self.read(name, 0, size)

    def fsync(self, name: str) -> None:
        """Do nothing, because changes are never persisted."""

    def rename(self, old: str, new: str) -> None:
        """See `Disk`."""
        self._changed[new], self._changed[old] = self.read(old), None

    def remove(self, name: str) -> None:
        """See `Disk`."""
        self._changed[name] = None

    def fsync_dir(self) -> None:
        """Do nothing, because changes are never persisted."""


def inactive_log_path(paths: NodePaths, cluster_id: str) -> Path:
    """Return the path of a staged or retired Raft log for a cluster ID."""
    return paths.data / f"log.{cluster_id}"


def write_log(
    disk: Disk, cluster_id: str, node: str, state: ClusterState, first_entry: Entry
) -> None:
    """Write a Raft log containing a snapshot and one entry to an empty directory."""
    bootstrap_empty_storage(disk, cluster_id, node)
    storage, _ = Storage.recover(disk, cluster_id, node)
    parts = list(state.snapshot(cluster_id))
    for number, part in enumerate(parts):
        if not storage.store_chunk(state.index, number, part, final=number == len(parts) - 1):
            raise DiskFullError(errno.ENOSPC, "not enough disk space for the new Raft log")
    origin = SnapshotMetadata(state.index, state.term, state.voters)
    storage.write(Ready(1, HardState(first_entry.term), reset_to=origin, entries=(first_entry,)))
    storage.sync()
    storage.seal()


def stage_log(
    paths: NodePaths, identity: Identity, state: ClusterState, first_entry: Entry
) -> None:
    """Write and verify the new Raft log without activating it (steps 1 and 2).

    Raises `DiskFullError`, or `LogCorruptError` if verification fails.
    """
    draft = paths.data / DRAFT
    shutil.rmtree(draft, ignore_errors=True)
    disk = RealDisk(draft)
    write_log(disk, identity.incarnation, identity.node_id, state, first_entry)
    disk.close()
    _, reread = Storage.recover(OverlayDisk(draft), identity.incarnation, identity.node_id)
    if reread.state.digest() != state.digest() or reread.entries != [first_entry]:
        raise LogCorruptError("The new Raft log failed verification. Nothing was changed.")
    _rename_durably(draft, inactive_log_path(paths, identity.incarnation))


def switch_cluster(paths: NodePaths, identity: Identity) -> None:
    """Commit the new identity and activate its Raft log (steps 3 to 5)."""
    write_identity(paths, identity)
    finish_cluster_switch(paths)


def finish_cluster_switch(paths: NodePaths) -> None:
    """Complete an interrupted cluster switch, if there is one.

    Also delete a former voter's log, which would be stale if the node became a voter again. The
    caller must hold the directory lock. Raises `PathError` if identity.json is damaged.
    """
    identity = read_identity(paths)
    if identity is None:
        return
    staged, log_cluster = (
        inactive_log_path(paths, identity.incarnation),
        _read_log_cluster_id(paths.log),
    )
    # A non-voter ignores an old cluster's log, but would open it after becoming a voter.
    retire = staged.is_dir() or (log_cluster != DAMAGED and not identity.votes)
    if retire and log_cluster not in (None, identity.incarnation):
        _rename_durably(paths.log, _find_unused_path(inactive_log_path(paths, log_cluster)))
    if staged.is_dir() and not paths.log.exists():
        _rename_durably(staged, paths.log)
    if not identity.votes and _read_log_cluster_id(paths.log) == identity.incarnation:
        disk = RealDisk(paths.log)
        delete_log_and_snapshots(disk)
        disk.close()


def _read_log_cluster_id(log: Path) -> str | None:
    """Return the cluster ID of a Raft log, or None if the log does not exist."""
    if not log.is_dir():
        return None
    try:
        vote = read_vote(OverlayDisk(log))
    except LogCorruptError:
        return DAMAGED
    return DAMAGED if vote is None else vote.incarnation


def _find_unused_path(wanted: Path) -> Path:
    """Return `wanted`, with a numeric suffix if it already exists."""
    path, number = wanted, 1
    while path.exists():
        number += 1
        path = wanted.with_name(f"{wanted.name}.{number}")
    return path


def _rename_durably(old: Path, new: Path) -> None:
    old.rename(new)
    fsync_path(new.parent)


class RecoveryError(UserError, ValueError):
    """A recovery or restore cannot proceed. The message is shown to the operator."""


@dataclass(frozen=True, slots=True)
class InitialVoter:
    """The sole voter of a recovered cluster.

    Attributes:
        key: The SHA-256 fingerprint of its public key, or None for a standalone node.
        has_root_key: Whether the operator supplied the root key, which can admit a new node.
    """

    node: str
    name: str
    key: str | None
    has_root_key: bool = False


def prepare_recovered_state(
    state: ClusterState, voter: InitialVoter, old: str, new: str, operation: str, now_ms: int
) -> list[str]:
    """Convert the state of cluster `old`, in place, into the initial state of cluster `new`.

    `operation` is recorded in the audit log. Raises `RecoveryError` if the node cannot become the
    voter, in which case the state must be discarded.

    Returns:
        A description of each kind of impossible value that was repaired.
    """
    if state.index == 0:
        raise RecoveryError("Cannot recover from an empty Raft log.")
    result = f"cluster {new} recovered from entry {state.index} of {old}"
    state.index += INDEX_GAP
    state.voters = (voter.node,)
    _ensure_voter(state, voter)
    # Join tokens contain the old cluster ID, so they are no longer valid.
    for token in list(state.tokens.rows):
        del state.tokens.rows[token]
    for key, charter in list(state.charter.rows.items()):
        state.charter.rows[key] = replace(charter, transfer=None)
    repairs = _repair(state, voter.node, operation, now_ms)
    state.audit.record(state.index, AuditLine(now_ms, voter.node, operation, result, refused=False))
    return repairs


def _repair(state: ClusterState, node: str, operation: str, now_ms: int) -> list[str]:
    """Repair the state now, because an outdated member or a format hold can delay the upgrade."""
    # A repair writes fields and result codes that earlier formats lack.
    if not RESULT_CODES <= state.charter.current.format < CHECKED_REPORTS:
        return []
    # The audit log has one record per index, and the recovery itself takes `state.index`.
    position = LogPosition(state.index - 1, now_ms, None, state.voters, node)
    repaired = repair_state(_get_tables(state), position)
    if repaired is None:
        return []
    result = format_result_message(repaired.result)
    state.audit.record(position.index, AuditLine(now_ms, node, operation, result, refused=False))
    return [event.summary() for event in repaired.events]


def _get_tables(state: ClusterState) -> Tables:
    return Tables(*(getattr(state, name) for name in Tables._fields))


def build_initial_entry(state: ClusterState, voter: InitialVoter, term: int, now_ms: int) -> Entry:
    """Build the entry that sets the sole voter. `term` must exceed every known term."""
    command = encode_command(ChangeVoters())
    voters = (voter.node,)
    return Entry(state.index + 1, term, now_ms, NO_SESSION, 0, command, voters)


def _ensure_voter(state: ClusterState, voter: InitialVoter) -> None:
    """Ensure that the node is a member with the voter role and a matching key."""
    members, row = state.members, state.members.rows.get(voter.node)
    if row is None:
        _admit(state, voter)
    elif row.revoked is not None or row.role not in NODE_ROLES:
        raise RecoveryError(f"{voter.node} was revoked or is not a node of this cluster.")
    elif row.key != voter.key:
        raise RecoveryError(f"The local key does not match the registered key of {voter.node}.")
    elif row.role != "voter":
        members.change_role(voter.node, "voter")


def _admit(state: ClusterState, voter: InitialVoter) -> None:
    members = state.members
    if voter.key is not None and voter.has_root_key:
        result = members.admit(voter.node, voter.name, "voter", voter.key).result
    elif voter.key is None and members.is_open:
        result = members.add(Member(id=voter.node, name=voter.name, role="voter"))
    else:
        raise RecoveryError(
            f"{voter.node} is not a member of the cluster. Restore on a member, or into "
            "an empty directory with --root and the root key that `ringrift init` wrote."
        )
    if isinstance(result, Refused):
        raise RecoveryError(result.reason)


@dataclass(frozen=True, slots=True)
class LogInspection:
    """The result of replaying a stopped voter's Raft log.

    Attributes:
        state: The state after applying every entry, since any entry may have been acknowledged.
        term: The highest term that the voter has seen.
        at_ms: The proposer's wall time for the last entry, or None if that entry was compacted.
    """

    data: Path
    identity: Identity
    state: ClusterState
    term: int
    at_ms: int | None

    @property
    def last_position(self) -> tuple[int, int]:
        """The term and index of the last entry, which order logs as in a Raft election."""
        return self.state.term, self.state.index


def inspect_log(paths: NodePaths) -> LogInspection:
    """Replay a voter's Raft log without modifying it. The caller must hold the directory lock.

    Raises `PathError`, `LogCorruptError` or `RecoveryError`.
    """
    identity = require_identity(paths)
    if not identity.votes:
        raise RecoveryError(
            f"{identity.node_id} in {paths.data} is not a voter and has no Raft log. Recover on a "
            "voter, or restore a saved snapshot."
        )
    disk = OverlayDisk(paths.log)
    _, recovered = Storage.recover(disk, identity.incarnation, identity.node_id)
    state, at_ms = recovered.state, None
    for entry in recovered.entries:
        try:
            state.apply(entry)
        except CommandError as error:
            raise RecoveryError(f"Entry {entry.index} in {paths.log}: {error}") from error
        at_ms = entry.at_ms or None
    return LogInspection(paths.data, identity, state, recovered.hard_state.term, at_ms)


def require_identity(paths: NodePaths) -> Identity:
    """Return the identity. Raises `RecoveryError` if it is missing, or `PathError` if damaged."""
    identity = read_identity(paths)
    if identity is None:
        raise RecoveryError(f"No node found in {paths.data}. Specify its directory with --data.")
    return identity


def require_newest_log(local: LogInspection, others: list[LogInspection]) -> None:
    """Raise `RecoveryError` if another voter's log is newer or belongs to another cluster."""
    for other in others:
        if other.identity.incarnation != local.identity.incarnation:
            raise RecoveryError(
                f"{other.data} belongs to cluster {other.identity.incarnation}, not "
                f"{local.identity.incarnation}, so the logs cannot be compared."
            )
    best = max([local, *others], key=lambda each: each.last_position)
    if best.last_position > local.last_position:
        raise RecoveryError(
            f"{best.data} has a newer log (entry {best.state.index}, term {best.state.term}) than "
            f"{local.data} (entry {local.state.index}, term {local.state.term}). "
            "Recover from the newer log."
        )


def read_root(pem: bytes) -> certificates.Authority:
    """Parse the root key file written by `ringrift init`. Raises `CertificateError`."""
    root = certificates.Authority(
        certificates.read_key(pem), certificates.read_certificates(pem)[0]
    )
    if root.key.public_key() != root.certificate.public_key():
        raise certificates.CertificateError(
            "The key and the certificate in the root file do not match."
        )
    return root


def renew_expired_certificate(
    paths: NodePaths, root: certificates.Authority, now: dt.datetime
) -> bool:
    """Reissue an expired certificate with the root key, and return whether that was necessary.

    A node with an expired certificate cannot connect to a peer to renew it. Raises `PathError`,
    `CertificateError` or `RecoveryError`.
    """
    identity, credentials = require_identity(paths), own.read(paths.tls)
    if credentials is None or root.certificate != credentials.root:
        return False  # `authorize_signer` reports the error
    if all(certificates.is_valid_at(certificate, now) for certificate in credentials.chain):
        return False
    signer = certificates.create_signer(root, identity.node_id, now)
    new = certificates.issue_certificate(
        signer,
        identity.node_id,
        credentials.key.public_key(),
        now,
        server_auth=certificates.is_node_certificate(credentials.chain[0]),
    )
    write_private_file(
        paths.tls / own.CHAIN, certificates.encode_certificates(new, signer.certificate)
    )
    return True


def authorize_signer(
    paths: NodePaths, root: certificates.Authority, now: dt.datetime
) -> tuple[bool, dt.datetime]:
    """Issue a signing certificate to a running or stopped voter.

    An existing certificate is kept if a third of its lifetime remains. Raises `PathError`,
    `CertificateError` or `RecoveryError`.

    Returns:
        Whether a certificate was issued, and when the signing certificate expires.
    """
    identity, credentials = require_identity(paths), own.read(paths.tls)
    if credentials is None:
        raise RecoveryError(f"The node in {paths.data} is standalone and cannot admit other nodes.")
    if not identity.votes:
        raise RecoveryError(f"{identity.node_id} is not a voter. Only voters can admit members.")
    if root.certificate != credentials.root:
        raise RecoveryError("The root key belongs to another cluster.")
    if credentials.signer is not None and not certificates.is_renewal_due(
        credentials.signer.certificate, now
    ):
        return False, credentials.signer.certificate.not_valid_after_utc
    signer = certificates.create_signer(root, identity.node_id, now)
    # A key without a certificate is ignored, so a crash cannot leave a mismatched pair.
    (paths.tls / own.SIGNER).unlink(missing_ok=True)
    write_private_file(paths.tls / own.SIGNER_KEY, certificates.encode_key(signer.key))
    write_private_file(paths.tls / own.SIGNER, certificates.encode_certificates(signer.certificate))
    return True, signer.certificate.not_valid_after_utc


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """The state and highest known term of cluster `old`, read from a Raft log or snapshot.

    Recovery modifies `state` in place, so a source can be used only once. It adds a description of
    each repair to `repairs`.
    """

    operation: Literal["operator recover", "operator snapshot restore"]
    old: str
    state: ClusterState
    term: int
    repairs: list[str] = field(default_factory=list[str])


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The node that becomes the recovered cluster's first voter.

    Attributes:
        credentials: Its key and certificates, or None for a standalone node.
        has_root_key: Whether the operator supplied the root key.
        is_new: Whether the recovery creates this node.
    """

    paths: NodePaths
    identity: Identity
    credentials: own.Credentials | None
    has_root_key: bool = False
    is_new: bool = False


def build_rejoin(
    source: RecoverySource, target: RecoveryTarget, at: Sequence[Place], new: str
) -> RejoinToken | None:
    """Return the rejoin token for cluster `new`, or None if there are no other members.

    Raises `RecoveryError` if the new voter's address is needed but unknown.
    """
    state, node = source.state, target.identity.node_id
    if target.credentials is None or len(list(state.members.nodes())) <= 1:
        return None
    root = certificates.root_fingerprint(target.credentials.root)
    return RejoinToken(
        new, source.old, state.term, state.index, root, {node: _resolve_addresses(state, node, at)}
    )


def recover_cluster(
    source: RecoverySource, target: RecoveryTarget, at: Sequence[Place], new: str, now_ms: int
) -> RejoinToken | None:
    """Atomically make the target node the sole voter of cluster `new`.

    `at` overrides the node's recorded addresses. Raises `RecoveryError`, `LogCorruptError` or
    `DiskFullError`, leaving the old cluster unchanged.

    Returns:
        The rejoin token for the other members, or None if there are no others.
    """
    me, state, credentials = target.identity, source.state, target.credentials
    rejoin = build_rejoin(source, target, at, new)
    key = None if credentials is None else credentials.subject.fingerprint
    voter = InitialVoter(
        me.node_id, me.node_id.rpartition("-")[0] or me.node_id, key, target.has_root_key
    )
    repairs = prepare_recovered_state(state, voter, source.old, new, source.operation, now_ms)
    source.repairs.extend(repairs)
    if state.members.is_open:
        _revoke_predecessors(state, me.node_id, now_ms)
    # A directory restored from a copy may have a lower boot counter than the cluster recorded.
    boot = max(me.boot, state.members.rows[me.node_id].boot)
    identity = replace(me, incarnation=new, boot=boot, votes=True)
    term = max(source.term, state.term) + 1
    if target.is_new and credentials is not None:
        own.write(target.paths.tls, credentials)
    stage_log(target.paths, identity, state, build_initial_entry(state, voter, term, now_ms))
    switch_cluster(target.paths, identity)
    return rejoin


def _revoke_predecessors(state: ClusterState, node: str, now_ms: int) -> None:
    """Revoke the standalone nodes that `node` replaces. Without credentials, they cannot rejoin."""
    tables = _get_tables(state)
    position = LogPosition(state.index, now_ms, None, state.voters, node)
    for row in list(state.members.nodes()):
        if row.id != node:
            revoke_member(tables, RevokeMember(member=row.id, by=node), position)


def _resolve_addresses(state: ClusterState, node: str, at: Sequence[Place]) -> tuple[Place, ...]:
    row = state.members.rows.get(node)
    known = () if row is None else row.reach.addresses
    addresses = tuple(at) or known
    if not addresses:
        raise RecoveryError(
            f"The other members need an address for {node}. Pass it with --at HOST:PORT."
        )
    return addresses[:8]


def check_rejoin(paths: NodePaths, rejoin: RejoinToken, *, lose_newer: bool) -> Identity | None:
    """Return the identity of a node that can rejoin, or None if it has already rejoined.

    Raises `PathError`, `CertificateError` or `RecoveryError` if the node cannot rejoin. A Raft log
    that is newer than the recovered log is an error unless `lose_newer` is set.
    """
    identity, credentials = require_identity(paths), own.read(paths.tls)
    if credentials is None or certificates.root_fingerprint(credentials.root) != rejoin.root:
        raise RecoveryError(f"The node in {paths.data} is not in the rejoin token's cluster.")
    if identity.incarnation == rejoin.new:
        return None
    if identity.node_id in rejoin.voters:
        raise RecoveryError(
            f"{identity.node_id} created this rejoin token. Use it on the other members."
        )
    if identity.votes and identity.incarnation == rejoin.old and not lose_newer:
        local = inspect_log(paths)
        if local.last_position > (rejoin.term, rejoin.index):
            raise RecoveryError(
                f"{paths.data} has a newer log (entry {local.state.index}, term "
                f"{local.state.term}) than the recovered cluster (entry {rejoin.index}, term "
                f"{rejoin.term}). Recover from this directory instead, or discard its newer "
                "entries with --lose-newer."
            )
    return identity


def rejoin_cluster(paths: NodePaths, identity: Identity, rejoin: RejoinToken) -> None:
    """Atomically switch to the recovered cluster. The caller must hold the directory lock."""
    # Keep the old addresses, so that the old cluster is still reachable after a crash here.
    seeds = {**load_seeds(paths), **rejoin.voters}
    write_atomically(RealDisk(paths.data), paths.seeds.name, [msgspec.json.encode(seeds)])
    switch_cluster(paths, replace(identity, incarnation=rejoin.new, votes=False))
