"""Recover a cluster that has permanently lost its quorum (docs/guides/recovery.md).

`recover_cluster` creates a new cluster from a stopped voter's Raft log or a saved snapshot, and
`rejoin_cluster` moves the other members to it. Both run offline, with the data directory locked by
the caller. `cluster_switch.py` makes the change atomic.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.cluster.state.apply_members import revoke_member
from ringrift.cluster.state.audit import AuditLine
from ringrift.cluster.state.commands import ChangeVoters, CommandError, RevokeMember, encode_command
from ringrift.cluster.state.members import NODE_ROLES, Member
from ringrift.cluster.state.repair import repair_state
from ringrift.cluster.state.results import Refused, format_result_message
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.node.lifecycle.cluster_switch import stage_log, switch_cluster
from ringrift.node.lifecycle.seeds import load_seeds, save_seeds
from ringrift.node.net import credentials as own
from ringrift.node.raft.storage import (
    Storage,
)
from ringrift.node.runtime.overlay_disk import OverlayDisk
from ringrift.settings.directory import Identity, NodePaths, read_identity
from ringrift.wire import certificates
from ringrift.wire.join import Place, RejoinToken
from ringrift.wire.raft import NO_SESSION, Entry

INDEX_GAP = 1_000_000_000
"""The number of indexes to skip for entries that the old cluster may have committed elsewhere.

Claims, sessions and promotions use their log index as a fencing token, so the new cluster must not
reuse an index.
"""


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
    for key, parameters in list(state.parameters.rows.items()):
        state.parameters.rows[key] = replace(parameters, transfer=None)
    repairs = _repair(state, voter.node, operation, now_ms)
    state.audit.record(state.index, AuditLine(now_ms, voter.node, operation, result, refused=False))
    return repairs


def _repair(state: ClusterState, node: str, operation: str, now_ms: int) -> list[str]:
    """Repair the state now, because an outdated member or a format hold can delay the upgrade."""
    # A repair writes fields and result codes that earlier formats lack.
    if not state.features.result_codes or state.features.checked_reports:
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
    members = state.members
    row = state.members.rows.get(voter.node)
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
    state = recovered.state
    at_ms = None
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


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """The state and highest known term of cluster `old`, read from a Raft log or snapshot.

    Recovery modifies `state` in place, so a source can be used only once. It adds a description of
    each repair to `repairs`.
    """

    operation: Literal["operator recover", "operator snapshot restore", "leave"]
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
        new_root: The root key that replaces a lost one. No former member can then rejoin.
    """

    paths: NodePaths
    identity: Identity
    credentials: own.Credentials | None
    has_root_key: bool = False
    is_new: bool = False
    new_root: certificates.Authority | None = None


def build_rejoin(
    source: RecoverySource, target: RecoveryTarget, at: Sequence[Place], new: str
) -> RejoinToken | None:
    """Return the rejoin token for cluster `new`, or None if there are no other members.

    Raises `RecoveryError` if the new voter's address is needed but unknown.
    """
    state = source.state
    node = target.identity.node_id
    if target.credentials is None or target.new_root or len(list(state.members.nodes())) <= 1:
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
    me = target.identity
    state = source.state
    credentials = target.credentials
    rejoin = build_rejoin(source, target, at, new)
    key = None if credentials is None else credentials.subject.fingerprint
    voter = InitialVoter(
        me.node_id, me.node_id.rpartition("-")[0] or me.node_id, key, target.has_root_key
    )
    repairs = prepare_recovered_state(state, voter, source.old, new, source.operation, now_ms)
    source.repairs.extend(repairs)
    if state.members.is_open or target.new_root:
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
    """Revoke the members that `node` replaces. Without valid credentials, they cannot rejoin."""
    tables = _get_tables(state)
    position = LogPosition(state.index, now_ms, None, state.voters, node)
    for row in list(state.members.rows.values()):
        if row.id == node or row.revoked is not None:
            continue
        if row.role in NODE_ROLES:
            revoke_member(tables, RevokeMember(member=row.id, by=node), position)
        else:  # The command would refuse to revoke the last operator.
            state.members.revoke(row.id, state.index)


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
    identity = require_identity(paths)
    credentials = own.read(paths.tls)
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
    save_seeds(paths, seeds)
    switch_cluster(paths, replace(identity, incarnation=rejoin.new, votes=False))
