"""Recovers a cluster whose quorum is gone from what is left (docs/recovery.md).

    log of a stopped voter ── survey ─┐
    saved snapshot file ─── backup ───┴─▶ found_next ─▶ become ─▶ identity.json
    rejoin word ───────────────────────── follow ─────▶ become ─┘

Everything here is off-line: the caller holds the data directory's lock. A directory changes from
one cluster id to the next at one moment, or not at all:

    1  log.draft            the new log is written, made durable and read back
    2  log.draft ─▶ log.NEW
    3  identity.json        replaced: from this moment the directory is of cluster NEW
    4  log ─▶ log.OLD       kept
    5  log.NEW ─▶ log

Each step is durable before the next begins. Before 3 the old log is in its place and the old
identity names it; what lies beside is not looked at. After 3 everything that the new one needs is
there under names that say whose it is, and `settle`, which every start of a node calls, does 4 and
5 if a crash kept them from being done.
"""

import datetime as dt
import errno
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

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
from ringrift.node.state.members import NODE_ROLES, Member
from ringrift.node.state.results import Refused
from ringrift.node.state.state import ClusterState
from ringrift.node.state.tables import LogPosition, Tables
from ringrift.train.base.artifacts import fsync_path
from ringrift.wire.join import Place, RejoinToken
from ringrift.wire.raft import NO_SESSION, Entry

DRAFT = "log.draft"
DAMAGED = "damaged"
"""Stands for the incarnation of a log whose vote file does not say."""
INDEX_GAP = 1_000_000_000
"""Entries that the old incarnation may have decided without this log knowing of them.

Claims, sessions and promotions are fenced by the index that granted them, so none of the new
incarnation may have an index that the old one gave to something else.
"""


class OverlayDisk:
    """A `Disk` whose changes are in memory only, so that a start can be tried on a real log.

    Only for what `storage.recovery` does: it cuts tears and removes leftovers, small things both.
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
        """Nothing is to be durable."""

    def rename(self, old: str, new: str) -> None:
        """See `Disk`."""
        self._changed[new], self._changed[old] = self.read(old), None

    def remove(self, name: str) -> None:
        """See `Disk`."""
        self._changed[name] = None

    def fsync_dir(self) -> None:
        """Nothing is to be durable."""


def inactive_log_path(paths: NodePaths, incarnation: str) -> Path:
    """Where a log of another incarnation than the directory's lies."""
    return paths.data / f"log.{incarnation}"


def write_log(
    disk: Disk, incarnation: str, node: str, state: ClusterState, founding: Entry
) -> None:
    """Write, into an empty directory, a log that begins with a snapshot and one entry after it."""
    bootstrap_empty_storage(disk, incarnation, node)
    storage, _ = Storage.recover(disk, incarnation, node)
    parts = list(state.snapshot(incarnation))
    for number, part in enumerate(parts):
        if not storage.store_chunk(state.index, number, part, final=number == len(parts) - 1):
            raise DiskFullError(errno.ENOSPC, "no room for the new log")
    origin = SnapshotMetadata(state.index, state.term, state.voters)
    storage.write(Ready(1, HardState(founding.term), reset_to=origin, entries=(founding,)))
    storage.sync()
    storage.seal()


def stage_log(paths: NodePaths, identity: Identity, state: ClusterState, founding: Entry) -> None:
    """Steps 1 and 2. Raises DiskFullError, or LogCorruptError when what was written reads back
    otherwise; nothing has changed for the node then."""
    draft = paths.data / DRAFT
    shutil.rmtree(draft, ignore_errors=True)
    disk = RealDisk(draft)
    write_log(disk, identity.incarnation, identity.node_id, state, founding)
    disk.close()
    _, back = Storage.recover(OverlayDisk(draft), identity.incarnation, identity.node_id)
    if back.state.digest() != state.digest() or back.entries != [founding]:
        raise LogCorruptError("The new log does not read back as it was written; nothing changed.")
    _move(draft, inactive_log_path(paths, identity.incarnation))


def switch_cluster(paths: NodePaths, identity: Identity) -> None:
    """Steps 3 to 5: be of this incarnation from now on."""
    write_identity(paths, identity)
    finish_cluster_switch(paths)


def finish_cluster_switch(paths: NodePaths) -> None:
    """Finish a change of incarnations that a crash cut short; usually there is nothing to do.

    A node without a vote has no use for the log of when it had one: it would find that when it
    votes again, however it came about.
    The caller holds the directory's lock. Raises PathError when identity.json is damaged.
    """
    identity = read_identity(paths)
    if identity is None:
        return
    waiting, held = inactive_log_path(paths, identity.incarnation), _incarnation_in(paths.log)
    # Without a vote no log is read, but one of an earlier incarnation would be found by the boot
    # in which this node votes again.
    leaves = waiting.is_dir() or (held != DAMAGED and not identity.votes)
    if leaves and held not in (None, identity.incarnation):
        _move(paths.log, _free(inactive_log_path(paths, held)))
    if waiting.is_dir() and not paths.log.exists():
        _move(waiting, paths.log)
    if not identity.votes and _incarnation_in(paths.log) == identity.incarnation:
        disk = RealDisk(paths.log)
        delete_log_and_snapshots(disk)
        disk.close()


def _incarnation_in(log: Path) -> str | None:
    """Whose log this is; None when there is none."""
    if not log.is_dir():
        return None
    try:
        vote = read_vote(OverlayDisk(log))
    except LogCorruptError:
        return DAMAGED
    return DAMAGED if vote is None else vote.incarnation


def _free(wanted: Path) -> Path:
    """The path, or that with a number behind it when it is taken."""
    path, number = wanted, 1
    while path.exists():
        number += 1
        path = wanted.with_name(f"{wanted.name}.{number}")
    return path


def _move(old: Path, new: Path) -> None:
    old.rename(new)
    fsync_path(new.parent)


class RecoveryError(ValueError):
    """Why there is nothing to found a new incarnation from; one sentence."""


@dataclass(frozen=True, slots=True)
class InitialVoter:
    """The node that alone decides at first: its id, name, the sha256 of its key if it has one, and
    whether the operator showed the cluster's root key, so that it need not be known."""

    node: str
    name: str
    key: str | None
    has_root_key: bool = False


def prepare_recovered_state(
    state: ClusterState, founder: InitialVoter, old: str, new: str, how: str, now_ms: int
) -> None:
    """Turn the state of incarnation `old` into the one that `new` begins with; `how` for the audit.

    Raises RecoveryError when the founder cannot be this cluster's voter; the state is spoilt then.
    """
    if state.index == 0:
        raise RecoveryError("There is no decided entry here to go on from.")
    result = f"incarnation {new} goes on from entry {state.index} of {old}"
    state.index += INDEX_GAP
    state.voters = (founder.node,)
    _enter(state, founder)
    # A token names the incarnation that it lets in to, so none of them lets anybody in any more.
    for token in list(state.tokens.rows):
        del state.tokens.rows[token]
    for key, agreed in list(state.charter.rows.items()):
        state.charter.rows[key] = replace(agreed, transfer=None)
    state.audit.record(state.index, AuditLine(now_ms, founder.node, how, result, refused=False))


def build_initial_entry(
    state: ClusterState, founder: InitialVoter, term: int, now_ms: int
) -> Entry:
    """The first entry after the state: it names the only voter, in a term above all known ones."""
    command = encode_command(ChangeVoters())
    voters = (founder.node,)
    return Entry(state.index + 1, term, now_ms, NO_SESSION, 0, command, voters)


def _enter(state: ClusterState, founder: InitialVoter) -> None:
    """See to it that the founder is a member that may vote, known by its key."""
    members, row = state.members, state.members.rows.get(founder.node)
    if row is None:
        _admit(state, founder)
    elif row.revoked is not None or row.role not in NODE_ROLES:
        raise RecoveryError(f"{founder.node} is no node of this cluster (any more).")
    elif row.key != founder.key:
        raise RecoveryError(f"The cluster knows {founder.node} by another key than is here.")
    elif row.role != "voter":
        members.change_role(founder.node, "voter")


def _admit(state: ClusterState, founder: InitialVoter) -> None:
    members = state.members
    if founder.key is not None and founder.has_root_key:
        result = members.admit(founder.node, founder.name, "voter", founder.key).result
    elif founder.key is None and members.is_open:
        result = members.add(Member(id=founder.node, name=founder.name, role="voter"))
    else:
        raise RecoveryError(
            f"The cluster does not know {founder.node}: restore on a node that it knows, or into "
            "an empty directory with --root and the root key that `ringrift init` wrote."
        )
    if isinstance(result, Refused):
        raise RecoveryError(result.reason)


@dataclass(frozen=True, slots=True)
class LogInspection:
    """`state` is what all entries of the log make, decided or not: an entry that was acknowledged
    may be the last of them. `term` is the newest that this voter knew of, `at_ms` the proposer's
    wall clock at the last entry, None when that is in the snapshot."""

    data: Path
    identity: Identity
    state: ClusterState
    term: int
    at_ms: int | None

    @property
    def last_position(self) -> tuple[int, int]:
        """Term and index of the last entry: of two voters' logs the higher one holds all that was
        decided by any majority with both."""
        return self.state.term, self.state.index


def inspect_log(paths: NodePaths) -> LogInspection:
    """Look at a directory whose lock the caller holds.

    Raises PathError, LogCorruptError or RecoveryError, each one sentence.
    """
    identity = require_identity(paths)
    if not identity.votes:
        raise RecoveryError(
            f"{identity.node_id} in {paths.data} has no vote and keeps no log; recover on a voter, "
            "or restore a saved snapshot."
        )
    disk = OverlayDisk(paths.log)
    _, found = Storage.recover(disk, identity.incarnation, identity.node_id)
    state, at_ms = found.state, None
    for entry in found.entries:
        try:
            state.apply(entry)
        except CommandError as error:
            raise RecoveryError(f"Entry {entry.index} in {paths.log}: {error}") from error
        at_ms = entry.at_ms or None
    return LogInspection(paths.data, identity, state, found.hard_state.term, at_ms)


def require_identity(paths: NodePaths) -> Identity:
    """Who lives in a directory; raises RecoveryError where nobody does, PathError on damage."""
    identity = read_identity(paths)
    if identity is None:
        raise RecoveryError(f"No node lives in {paths.data}; name its directory with --data.")
    return identity


def require_newest_log(here: LogInspection, others: list[LogInspection]) -> None:
    """Raises RecoveryError, naming the directory, when another voter's log reaches further."""
    for other in others:
        if other.identity.incarnation != here.identity.incarnation:
            raise RecoveryError(
                f"{other.data} is of incarnation {other.identity.incarnation}, not of "
                f"{here.identity.incarnation}; the two cannot be compared."
            )
    best = max([here, *others], key=lambda each: each.last_position)
    if best.last_position > here.last_position:
        raise RecoveryError(
            f"{best.data} reaches further: entry {best.state.index} of term {best.state.term}, and "
            f"{here.data} only entry {here.state.index} of term {here.state.term}; recover there."
        )


def read_root(pem: bytes) -> certificates.Authority:
    """The root in a file that `ringrift init` wrote; raises CertificateError."""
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
    """Give whoever lives in a directory a new certificate if its own is not good any more.

    Without one no other node can be asked to renew it. Returns whether there was need. Raises
    PathError, CertificateError or RecoveryError.
    """
    identity, mine = require_identity(paths), own.read(paths.tls)
    if mine is None or root.certificate != mine.root:
        return False  # `authorize` says what is wrong
    if all(certificates.is_valid_at(certificate, now) for certificate in mine.chain):
        return False
    signer = certificates.new_signer(root, identity.node_id, now)
    new = certificates.issue_certificate(signer, identity.node_id, mine.key.public_key(), now)
    own.write_private_file(
        paths.tls / own.CHAIN, certificates.encode_certificates(new, signer.certificate)
    )
    return True


def authorize_signer(
    paths: NodePaths, root: certificates.Authority, now: dt.datetime
) -> tuple[bool, dt.datetime]:
    """Let the voter of a directory sign certificates, whether it runs or not.

    Returns whether anything changed, and until when it may sign. A right that is still good for a
    third of its life is kept. Raises PathError, CertificateError or RecoveryError.
    """
    identity, mine = require_identity(paths), own.read(paths.tls)
    if mine is None:
        raise RecoveryError(
            f"The node in {paths.data} is a cluster of its own: nobody can join it."
        )
    if not identity.votes:
        raise RecoveryError(f"{identity.node_id} is no voter, and only voters let others in.")
    if root.certificate != mine.root:
        raise RecoveryError("The root key is that of another cluster.")
    if mine.signer is not None and not certificates.is_renewal_due(mine.signer.certificate, now):
        return False, mine.signer.certificate.not_valid_after_utc
    signer = certificates.new_signer(root, identity.node_id, now)
    # Without its certificate a signer's key is not looked at: a crash leaves no wrong pair.
    (paths.tls / own.SIGNER).unlink(missing_ok=True)
    own.write_private_file(paths.tls / own.SIGNER_KEY, certificates.encode_key(signer.key))
    own.write_private_file(
        paths.tls / own.SIGNER, certificates.encode_certificates(signer.certificate)
    )
    return True, signer.certificate.not_valid_after_utc


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """What a new incarnation is created from: the state of `old`, and the newest term known of it.

    It `is` read from a log or a snapshot; the founding uses its state up.
    """

    operation: Literal["operator recover", "operator snapshot restore"]
    old: str
    state: ClusterState
    term: int


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """Who founds: the directory's identity, and its credentials unless it is a cluster of its own.

    `vouched` tells that the operator showed the root key, `is_new` that nobody lived there before.
    """

    paths: NodePaths
    identity: Identity
    credentials: own.Credentials | None
    has_root_key: bool = False
    is_new: bool = False


def build_rejoin(
    basis: RecoverySource, settler: RecoveryTarget, at: Sequence[Place], new: str
) -> RejoinToken | None:
    """Return what other members need to join cluster `new`, or None if there are no others.

    Raises `RecoveryError` if the new voter's address is needed but unknown.
    """
    state, node = basis.state, settler.identity.node_id
    if settler.credentials is None or len(list(state.members.nodes())) <= 1:
        return None
    root = certificates.root_fingerprint(settler.credentials.root)
    return RejoinToken(
        new, basis.old, state.term, state.index, root, {node: _places(state, node, at)}
    )


def recover_cluster(
    basis: RecoverySource, settler: RecoveryTarget, at: Sequence[Place], new: str, now_ms: int
) -> RejoinToken | None:
    """Make the directory that of the only voter of incarnation `new`, at one moment or not at all.

    `at` is where the others reach it, in place of what the state says. Returns what they need to
    follow, None when there are none. Raises RecoveryError, LogCorruptError or DiskFullError, each
    with nothing changed.
    """
    me, state, credentials = settler.identity, basis.state, settler.credentials
    rejoin = build_rejoin(basis, settler, at, new)
    key = None if credentials is None else credentials.subject.fingerprint
    founder = InitialVoter(
        me.node_id, me.node_id.rpartition("-")[0] or me.node_id, key, settler.has_root_key
    )
    prepare_recovered_state(state, founder, basis.old, new, basis.operation, now_ms)
    if state.members.is_open:
        _revoke_predecessors(state, me.node_id, now_ms)
    # A directory put back from a copy may have counted fewer boots than the cluster has seen.
    boot = max(me.boot, state.members.rows[me.node_id].boot)
    identity = replace(me, incarnation=new, boot=boot, votes=True)
    term = max(basis.term, state.term) + 1
    if settler.is_new and credentials is not None:
        own.write(settler.paths.tls, credentials)
    stage_log(settler.paths, identity, state, build_initial_entry(state, founder, term, now_ms))
    switch_cluster(settler.paths, identity)
    return rejoin


def _revoke_predecessors(state: ClusterState, node: str, now_ms: int) -> None:
    """Revoke the standalone nodes that `node` replaces. Without credentials, they cannot rejoin."""
    tables = Tables(*(getattr(state, name) for name in Tables._fields))
    position = LogPosition(state.index, now_ms, None, state.voters, node)
    for row in list(state.members.nodes()):
        if row.id != node:
            revoke_member(tables, RevokeMember(member=row.id, by=node), position)


def _places(state: ClusterState, node: str, at: Sequence[Place]) -> tuple[Place, ...]:
    row = state.members.rows.get(node)
    known = () if row is None else row.reach.addresses
    places = tuple(at) or known
    if not places:
        raise RecoveryError(
            f"The other members need an address for {node}. Pass it with --at HOST:PORT."
        )
    return places[:8]


def check_rejoin(paths: NodePaths, rejoin: RejoinToken, *, lose_newer: bool) -> Identity | None:
    """Who lives here, None when it follows already.

    Raises PathError, CertificateError or RecoveryError when it cannot, or when its own log reaches
    further than the new incarnation does, unless `losing` allows for that.
    """
    identity, mine = require_identity(paths), own.read(paths.tls)
    if mine is None or certificates.root_fingerprint(mine.root) != rejoin.root:
        raise RecoveryError(f"The node in {paths.data} is not of the cluster that this word is of.")
    if identity.incarnation == rejoin.new:
        return None
    if identity.node_id in rejoin.voters:
        raise RecoveryError(f"The word is of {identity.node_id}'s own recovery; run it elsewhere.")
    if identity.votes and identity.incarnation == rejoin.old and not lose_newer:
        here = inspect_log(paths)
        if here.last_position > (rejoin.term, rejoin.index):
            raise RecoveryError(
                f"{paths.data} reaches further, entry {here.state.index} of term "
                f"{here.state.term}, than the new incarnation, which went on from entry "
                f"{rejoin.index} of term {rejoin.term}: recover here instead, or accept the loss "
                "with --lose-newer."
            )
    return identity


def rejoin_cluster(paths: NodePaths, identity: Identity, rejoin: RejoinToken) -> None:
    """Change over; the caller holds the lock. A crash leaves either the old or the new."""
    # Old places stay: should the change be cut short here, the old cluster is still found.
    seeds = {**load_seeds(paths), **rejoin.voters}
    write_atomically(RealDisk(paths.data), paths.seeds.name, [msgspec.json.encode(seeds)])
    switch_cluster(paths, replace(identity, incarnation=rejoin.new, votes=False))
