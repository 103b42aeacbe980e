"""Decides which files this node is to copy from others, and which of its own may go. Pure.

A needed file is to lie on two machines, on three where there are five that could have it. Who takes
a missing copy follows from the names of file and node, so that nodes agree without asking: training
nodes first, since fits read most files.
"""

import zlib
from collections import Counter
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import NamedTuple

from ringrift.node.state.files import NeededFile
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState

MIN_REPLICAS, LARGE_CLUSTER_REPLICAS, LARGE_CLUSTER_NODES = 2, 3, 5
"""Copies of a file, and with so many nodes one more."""
MAX_HOLDERS = 5
"""So many the state needs to know of; all nodes that train come to have most files."""
MIN_RETENTION_S = 3600.0
"""A file may be needed by something that the state does not know yet, if it is younger."""


def is_ephemeral(row: Member) -> bool:
    """Return whether a node may disappear together with its disk."""
    return row.life is not None and row.life.ephemeral is True


@dataclass(frozen=True, slots=True)
class ReplicaPlacement:
    """The nodes whose copies count: they work, and others can fetch from them.

    Those that may vanish with their disks are not `lasting`. They count where there are fewer than
    two others, but no file is to lie on them alone. Those that are `full` take no more.
    """

    eligible: dict[str, Member]
    durable: frozenset[str]
    full: AbstractSet[str] = frozenset()

    @staticmethod
    def from_state(
        state: ClusterState, unreachable: AbstractSet[str], full: AbstractSet[str] = frozenset()
    ) -> "ReplicaPlacement":
        """Choose them among the members; nobody can reach those that are `away`."""
        able = [
            row
            for row in state.members.nodes()
            if row.is_schedulable and row.reach.inbound and row.id not in unreachable
        ]
        lasting = [row for row in able if not is_ephemeral(row)]
        chosen = lasting if len(lasting) >= MIN_REPLICAS else able
        return ReplicaPlacement(
            {r.id: r for r in chosen}, frozenset(row.id for row in lasting), full
        )

    @property
    def replication_factor(self) -> int:
        """How many copies there are to be of a file."""
        return min(
            LARGE_CLUSTER_REPLICAS if len(self.eligible) >= LARGE_CLUSTER_NODES else MIN_REPLICAS,
            len(self.eligible),
        )

    def count_missing(self, holders: Iterable[str]) -> int:
        """How many copies a file lacks that these nodes have."""
        kept = [holder for holder in holders if holder in self.eligible]
        on_none_that_lasts = bool(self.durable) and self.durable.isdisjoint(kept)
        return max(self.replication_factor - len(kept), int(on_none_that_lasts))

    def choose_targets(self, sha256: str, holders: Iterable[str]) -> list[str]:
        """Who takes the missing copies of a file."""

        def rank(node: str) -> tuple[bool, bool, int]:
            life = self.eligible[node].life
            trains = life is not None and "training" in life.abilities.kinds
            hashed = zlib.crc32(f"{node} {sha256}".encode())
            return node not in self.durable, not trains, hashed

        free = self.eligible.keys() - self.full - set(holders)
        return sorted(free, key=rank)[: self.count_missing(holders)]


@dataclass(slots=True)
class ReplicaScan:
    """What a look at the needed files found, from the point of view of node `me`.

    `here` are the files that it has. `fetch` are those it is to copy, by how many copies there are,
    `push` those that it must send since nobody can come for them, `has` and `lacks` what it has to
    tell the others. By kind of file, `files` counts all, `few` those with too few copies, and
    `unavailable` those that only machines have which are away. `alone` says of how many a node has the
    only available copy. `awaiting_fetch` are local files that other nodes should fetch from here.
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
    sole_copies: Counter[str] = field(default_factory=Counter[str])

    def add_files(self, files: Iterable[NeededFile]) -> None:
        """Take in some of the files."""
        reachable = self.state.members.rows[self.me].reach.inbound
        members = {row.id for row in self.state.members.nodes()}
        for sha256, kind, holders in files:
            self.files[kind] += 1
            current = members.intersection(holders)
            if len(available := current - self.unreachable or current) == 1:
                self.sole_copies.update(available)
            is_here = sha256 in self.local
            if is_here and self.me not in holders and self._should_report(holders):
                self.has.append(sha256)
            elif not is_here and self.me in holders:
                self.lacks.append(sha256)
            if not self.placement.count_missing(holders):
                continue
            self.under_replicated[kind] += 1
            if not self.state.has_reachable_holder(holders, self.unreachable):
                if self.state.has_reachable_holder(holders, frozenset()):
                    self.unavailable[kind] += 1
            elif is_here:
                if self.placement.eligible.keys().isdisjoint(current - {self.me}):
                    if not reachable:
                        self.push.append(sha256)
                    elif self.placement.choose_targets(sha256, holders):
                        self.awaiting_fetch.append(sha256)
            elif self.me in self.placement.choose_targets(sha256, holders):
                self.fetch.append((len(holders), sha256))

    def _should_report(self, holders: tuple[str, ...]) -> bool:
        # Departed and unreachable holders must not crowd out a replica that counts.
        return len(holders) < MAX_HOLDERS or (
            self.me in self.placement.eligible and self.placement.count_missing(holders) > 0
        )


class StoredFile(NamedTuple):
    """A file on this node's disk: its hash, its length, when it came, and how many names it has."""

    sha256: str
    bytes: int
    at_s: float
    links: int = 1


@dataclass(frozen=True, slots=True)
class RetentionPolicy:
    """What is to stay on a disk: all files that are `needed`, of the others `spare_bytes` at most,
    and none that are `worthless`."""

    needed: AbstractSet[str]
    obsolete: AbstractSet[str]
    spare_bytes: int


def select_for_deletion(
    files: Iterable[StoredFile], policy: RetentionPolicy, now_s: float
) -> list[str]:
    """The files to delete: of those that nothing needs the worthless ones, and the oldest for which
    there is no room.

    One with another name is being handed in by whoever made it, or somebody keeps it.
    """
    spare = [file for file in files if file.sha256 not in policy.needed and file.links == 1]
    kept, gone = 0, list[str]()
    for file in sorted(spare, key=lambda file: file.at_s, reverse=True):
        if file.sha256 in policy.obsolete:
            gone.append(file.sha256)
            continue
        kept += file.bytes
        if kept > policy.spare_bytes and now_s - file.at_s >= MIN_RETENTION_S:
            gone.append(file.sha256)
    return gone
