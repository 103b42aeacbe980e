"""Pure decisions about which files a node replicates and which it deletes.

Each needed file has two replicas, or three if there are at least five eligible nodes. Replicas are
placed by rendezvous hashing, so nodes agree without coordination. Training nodes are preferred
because they read most files.
"""

import zlib
from collections import Counter
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.disk_budget import DiskBudget

MIN_REPLICAS = 2
LARGE_CLUSTER_REPLICAS = 3
LARGE_CLUSTER_NODES = 5
MAX_HOLDERS = 5
"""The number of recorded holders at which nodes stop reporting surplus copies of a file.

A limit is needed because every training node eventually stores most files.
"""
MIN_RETENTION_S = 3600.0
"""Minimum age for deletion. A newer file may be needed by work that is not yet in the state."""


def is_ephemeral(row: Member) -> bool:
    """Return whether a node may disappear together with its disk."""
    return row.boot_record is not None and row.boot_record.ephemeral is True


@dataclass(frozen=True, slots=True)
class ReplicaPlacement:
    """The nodes whose copies count as replicas.

    Attributes:
        eligible: Schedulable, reachable nodes that accept inbound connections. Ephemeral nodes are
            included only if fewer than two nodes are durable.
        durable: Eligible nodes that are not ephemeral. Each file needs a replica on one of them.
        full: Nodes without disk space for new replicas.
    """

    eligible: dict[str, Member]
    durable: frozenset[str]
    full: AbstractSet[str] = frozenset()

    @staticmethod
    def from_state(
        state: ClusterState, unreachable: AbstractSet[str], full: AbstractSet[str] = frozenset()
    ) -> ReplicaPlacement:
        """Select the eligible nodes from the cluster's members."""
        candidates = [
            row
            for row in state.members.nodes()
            if row.is_schedulable and row.reach.inbound and row.id not in unreachable
        ]
        durable = [row for row in candidates if not is_ephemeral(row)]
        eligible = durable if len(durable) >= MIN_REPLICAS else candidates
        return ReplicaPlacement(
            {row.id: row for row in eligible}, frozenset(row.id for row in durable), full
        )

    @property
    def replication_factor(self) -> int:
        """The target number of replicas per file."""
        return min(
            LARGE_CLUSTER_REPLICAS if len(self.eligible) >= LARGE_CLUSTER_NODES else MIN_REPLICAS,
            len(self.eligible),
        )

    def count_missing(self, holders: Iterable[str]) -> int:
        """Return how many more replicas a file with these holders needs."""
        replicas = [holder for holder in holders if holder in self.eligible]
        needs_durable = bool(self.durable) and self.durable.isdisjoint(replicas)
        return max(self.replication_factor - len(replicas), int(needs_durable))

    def choose_targets(self, sha256: str, holders: Iterable[str]) -> list[str]:
        """Return the nodes that should store a file's missing replicas."""

        def rank(node: str) -> tuple[bool, bool, int]:
            boot = self.eligible[node].boot_record
            trains = boot is not None and "training" in boot.abilities.kinds
            hashed = zlib.crc32(f"{node} {sha256}".encode())
            return node not in self.durable, not trains, hashed

        free = self.eligible.keys() - self.full - set(holders)
        return sorted(free, key=rank)[: self.count_missing(holders)]


@dataclass(slots=True)
class ReplicaScan:
    """The replication status of the needed files, as seen by node `me`.

    Attributes:
        local: The files stored on this node.
        fetch: (replica count, hash) of each file that this node should fetch.
        push: Files to upload because peers cannot connect to this node.
        awaiting_fetch: Local files that peers should fetch from this node.
        has: Local files to report, because the state does not list this node as a holder.
        lacks: Missing files that the state lists on this node.
        files: The number of files of each kind.
        under_replicated: The number of files of each kind that have too few replicas.
        unavailable: The number of files of each kind that exist only on unreachable nodes.
        lost: The files that no member holds.
        fewest_replicas: The lowest number of reachable holders of any file.
    """

    state: ClusterState
    me: str
    local: AbstractSet[str]
    unreachable: AbstractSet[str]
    placement: ReplicaPlacement
    fetch: list[tuple[int, str]] = field(default_factory=list[tuple[int, str]])
    push: list[str] = field(default_factory=list[str])
    awaiting_fetch: list[str] = field(default_factory=list[str])
    has: list[str] = field(default_factory=list[str])
    lacks: list[str] = field(default_factory=list[str])
    files: Counter[str] = field(default_factory=Counter[str])
    under_replicated: Counter[str] = field(default_factory=Counter[str])
    unavailable: Counter[str] = field(default_factory=Counter[str])
    lost: list[NeededFile] = field(default_factory=list[NeededFile])
    fewest_replicas: int | None = None

    def add_files(self, files: Iterable[NeededFile]) -> None:
        """Classify a batch of files."""
        reachable = self.state.members.rows[self.me].reach.inbound
        members = {row.id for row in self.state.members.nodes()}
        durable = self.placement.durable - self.unreachable
        min_replicas = max(MIN_REPLICAS, self.placement.replication_factor)
        for file in files:
            sha256 = file.sha256
            kind = file.kind
            holders = file.holders
            self.files[kind] += 1
            # Nearly every file is fully replicated and changes nothing below, so skip it quickly.
            if (
                self.fewest_replicas is not None
                and len(durable.intersection(holders)) >= max(min_replicas, self.fewest_replicas)
                and (self.me in holders) == (sha256 in self.local)
            ):
                continue
            current = members.intersection(holders)
            online = current - self.unreachable
            if self.fewest_replicas is None or len(online) < self.fewest_replicas:
                self.fewest_replicas = len(online)
            is_local = sha256 in self.local
            if not current and not is_local:
                self.lost.append(file)
            if is_local and self.me not in holders and self._should_report(holders):
                self.has.append(sha256)
            elif not is_local and self.me in holders:
                self.lacks.append(sha256)
            if not self.placement.count_missing(holders):
                continue
            self.under_replicated[kind] += 1
            if not self.state.has_reachable_holder(holders, self.unreachable):
                if self.state.has_reachable_holder(holders, frozenset()):
                    self.unavailable[kind] += 1
            elif is_local:
                if self.placement.eligible.keys().isdisjoint(current - {self.me}):
                    if not reachable:
                        self.push.append(sha256)
                    elif self.placement.choose_targets(sha256, holders):
                        self.awaiting_fetch.append(sha256)
            elif self.me in self.placement.choose_targets(sha256, holders):
                self.fetch.append((len(holders), sha256))

    def _should_report(self, holders: tuple[str, ...]) -> bool:
        # Report a required replica even if departed or unreachable holders fill the limit.
        is_reachable = self.state.has_reachable_holder(holders, self.unreachable)
        if len(holders) < MAX_HOLDERS or not is_reachable:
            return True
        return self.me in self.placement.eligible and self.placement.count_missing(holders) > 0


class StoredFile(NamedTuple):
    """A local blob's hash, size, modification time and hard link count."""

    sha256: str
    bytes: int
    at_s: float
    links: int = 1


@dataclass(frozen=True, slots=True)
class RetentionPolicy:
    """The files to keep on a node.

    Attributes:
        needed: Files that are always kept.
        obsolete: Files that are deleted as soon as they are not needed.
        spare_bytes: The size limit for all other files.
        budget: The node's disk budget, which may lower that limit.
        thinnable: Needed files that a nearly full disk may delete, in that order.
    """

    needed: AbstractSet[str]
    obsolete: AbstractSet[str]
    spare_bytes: int
    budget: DiskBudget | None = None
    thinnable: Sequence[str] = ()

    def list_unneeded(self, files: Iterable[StoredFile]) -> list[StoredFile]:
        """Return the files that may be deleted.

        A file with a second hard link is kept, because it is being submitted or is used elsewhere.
        """
        return [file for file in files if file.sha256 not in self.needed and file.links == 1]


def select_for_deletion(
    files: Iterable[StoredFile], policy: RetentionPolicy, now_s: float
) -> list[str]:
    """Return the obsolete files, the oldest unneeded files beyond the limit, and thinned models."""
    files = list(files)
    unneeded = policy.list_unneeded(files)
    limit = policy.spare_bytes
    if policy.budget is not None:
        size = sum(file.bytes for file in unneeded)
        limit = min(limit, replace(policy.budget, download_bytes=size).download_limit)
    total_bytes, selected = 0, list[str]()
    for file in sorted(unneeded, key=lambda file: file.at_s, reverse=True):
        if file.sha256 in policy.obsolete:
            selected.append(file.sha256)
            continue
        total_bytes += file.bytes
        if total_bytes > limit and now_s - file.at_s >= MIN_RETENTION_S:
            selected.append(file.sha256)
    return [*selected, *_select_thinned(files, policy, sum(file.bytes for file in unneeded))]


def _select_thinned(
    files: Iterable[StoredFile], policy: RetentionPolicy, unneeded_bytes: int
) -> list[str]:
    """Return the models to delete if even the caches and unneeded files cannot make room."""
    if policy.budget is None or not policy.thinnable:
        return []
    missing_bytes = replace(policy.budget, download_bytes=unneeded_bytes).shortfall_bytes
    sizes = {file.sha256: file.bytes for file in files if file.links == 1}
    selected: list[str] = []
    for sha256 in policy.thinnable:
        if missing_bytes > 0 and sha256 in sizes:
            missing_bytes -= sizes[sha256]
            selected.append(sha256)
    return selected
