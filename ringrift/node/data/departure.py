"""Decide whether a machine may go. Performs no I/O.

A machine may go once each of its needed files has an intact copy on a *keeper*, which is a durable
node that is staying, or in a backup that outlives the machine. Every command that releases a
machine relies on `DepartureRule`.

The state cannot show that a keeper has just stopped, or that its copy is corrupt. So a keeper
counts only after it has confirmed its copies; see `keeper.py`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace

from ringrift.base.format import join_names
from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.placement import ReplicaPlacement, is_ephemeral
from ringrift.node.data.stranded import FILE_KIND_LABELS
from ringrift.wire.views import FilesAtRiskView

MAX_EXAMPLES = 3


@dataclass(frozen=True, slots=True)
class DepartureRule:
    """The copies that outlive a departing node.

    Attributes:
        keepers: The durable, active and reachable nodes that accept connections.
        full: The nodes without disk space for new replicas.
        backed_up: The files in a backup that is not on a node's own disk.
        is_alone: Whether the cluster has only one node. No node remains that could need its files,
            and a laptop must be able to stop.
    """

    keepers: frozenset[str]
    full: AbstractSet[str] = frozenset()
    backed_up: AbstractSet[str] = frozenset()
    is_alone: bool = False

    @staticmethod
    def from_state(
        state: ClusterState,
        unreachable: AbstractSet[str],
        full: AbstractSet[str] = frozenset(),
        backed_up: AbstractSet[str] = frozenset(),
    ) -> DepartureRule:
        """Select the keepers from the cluster's members."""
        keepers = ReplicaPlacement.from_state(state, unreachable).durable
        return DepartureRule(keepers, full, backed_up, len(list(state.members.nodes())) == 1)

    def restrict(self, confirmed: AbstractSet[str]) -> DepartureRule:
        """Return the rule that relies only on the keepers that have confirmed their copies."""
        return replace(self, keepers=self.keepers & confirmed)

    def protects(self, file: NeededFile, node: str) -> bool:
        """Return whether a file survives the deletion of `node`."""
        if self.is_alone or any(it in self.keepers and it != node for it in file.holders):
            return True
        # Only the node that writes the backup can read it, so a keeper's copy is worth the wait.
        return file.sha256 in self.backed_up and not self.has_room(node)

    def has_room(self, node: str) -> bool:
        """Return whether a keeper can take the files of `node`."""
        return bool(self.keepers - self.full - {node})


class DepartureScan:
    """Applies the rule to every holder of the needed files.

    Attributes:
        idle: The draining nodes without claims, as they were before the scan.
        not_backed_up: The number of files that would be lost with all nodes.
    """

    def __init__(self, state: ClusterState, rule: DepartureRule) -> None:
        self._state = state
        self._rule = rule
        self.idle: dict[str, Member] = {
            row.id: row for row in state.members.nodes() if state.node_mode(row.id) == "drained"
        }
        self.not_backed_up = 0
        self._members = {row.id for row in state.members.nodes()}
        self._at_risk = Counter[str]()
        self._examples = defaultdict[str, list[str]](list)
        self._shared = {node: dict[tuple[object, ...], NeededFile]() for node in self.idle}

    def add_files(self, files: Iterable[NeededFile]) -> None:
        """Classify a batch of files."""
        rule = self._rule
        for file in files:
            holders = self._members.intersection(file.holders)
            is_backed_up = file.sha256 in rule.backed_up
            self.not_backed_up += bool(holders) and not is_backed_up
            for node in self.idle.keys() & holders:
                # The rule treats these files alike, so one of them stands for all.
                self._shared[node].setdefault((file.holders, is_backed_up), file)
            if len(rule.keepers & holders) > 1:
                continue
            for node in holders:
                if not rule.protects(file, node):
                    self._at_risk[node] += 1
                    if self._at_risk[node] <= MAX_EXAMPLES:
                        self._examples[node].append(describe_file(file))

    def list_ready(self) -> list[str]:
        """Return the idle nodes that may go once their keepers have confirmed."""
        return [node for node in self.idle if not self._at_risk[node]]

    def list_keepers(self, node: str) -> set[str]:
        """Return the keepers that hold files of an idle node."""
        holders = {holder for file in self._shared[node].values() for holder in file.holders}
        return holders & self._rule.keepers

    def may_go(self, node: str, confirmed: AbstractSet[str]) -> bool:
        """Return whether an idle node may go, given the keepers that confirmed after the scan."""
        rule = self._rule.restrict(confirmed | (self._rule.keepers - self.list_keepers(node)))
        return all(rule.protects(file, node) for file in self._shared[node].values())

    def summarize(self) -> dict[str, FilesAtRiskView]:
        """Return the files at risk on each node that has any."""
        return {
            node: FilesAtRiskView(
                count=count,
                examples=tuple(self._examples[node]),
                obstacle=explain_obstacle(self._state, self._rule, node),
            )
            for node, count in self._at_risk.items()
            if count
        }


def describe_file(file: NeededFile) -> str:
    """Return a file's kind and abbreviated hash."""
    return f"{FILE_KIND_LABELS[file.kind]} {file.sha256[:12]}"


def explain_obstacle(state: ClusterState, rule: DepartureRule, node: str) -> str | None:
    """Return how to make room for the files of `node`, or None if a keeper can take them."""
    if rule.has_room(node):
        return None
    fixes = defaultdict[str, list[str]](list)
    for row in state.members.nodes():
        if row.id == node or is_ephemeral(row) or row.is_quarantined:
            continue
        if row.id in rule.keepers:
            fixes["free disk space on"].append(row.id)
        elif row.mode == "draining":
            fixes["undrain"].append(row.id)
        elif row.boot_record is None or row.reach.inbound:
            fixes["start"].append(row.id)
    steps = [f"{fix} {join_names(nodes)}" for fix, nodes in sorted(fixes.items())]
    return ", or ".join([*steps, "add a permanent node that accepts connections"])
