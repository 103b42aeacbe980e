"""Finds copies of the state that are not like the others, by digests of the same entries. Pure.

All copies are made by the same entries, so they differ only through a fault: a flipped bit, a
version that applies otherwise. What most voters hold is right. Where no majority holds the same,
nobody is. This finds faults, not liars.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

MAX_DIGESTS_PER_NODE = 8
"""How many marks of a node are kept: by how much it may be ahead of this one, or behind."""

IndexedDigest = tuple[int, str]
"""An entry, and the digest of a state up to there."""


@dataclass(frozen=True, slots=True)
class DivergenceReport:
    """What comparing showed, at the newest entry that another node has a digest of, too (0: none).

    `equal` counts the other copies that are like this one there. `odd` maps each node whose copy is
    not what most voters hold to an entry at which it is not; `split` is an entry at which copies
    differ and no majority of the voters holds the same.
    """

    index: int = 0
    equal: int = 0
    diverged: Mapping[str, int] = field(default_factory=dict[str, int])
    split: int | None = None


class DivergenceDetector:
    """The digests of all copies; `hear` the others', then `compare`."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._heard: dict[str, tuple[int, deque[IndexedDigest]]] = {}

    def record(self, node: str, boot: int, mark: IndexedDigest) -> None:
        """A node says this of its copy in this boot; the next one has another copy."""
        before = self._heard.get(node)
        if before is None or before[0] != boot:
            before = self._heard[node] = (boot, deque(maxlen=MAX_DIGESTS_PER_NODE))
        if mark not in before[1]:
            before[1].append(mark)

    def compare(
        self, local: Mapping[int, str], nodes: Iterable[str], voters: Iterable[str]
    ) -> DivergenceReport:
        """Compare this node's marks with what the others said; the rest of `nodes` is forgotten."""
        known = set(nodes) - {self._me}
        self._heard = {node: digests for node, digests in self._heard.items() if node in known}
        by_entry: defaultdict[int, dict[str, str]] = defaultdict(dict)
        for node, (_, marks) in self._heard.items():
            for index, digest in marks:
                if index in local:
                    by_entry[index][node] = digest
        odd: dict[str, int] = {}
        split: int | None = None
        for index, digests in sorted(by_entry.items()):
            digests[self._me] = local[index]
            held = _held_by_most(digests, tuple(voters))
            if held is not None:
                odd.update({node: index for node, digest in digests.items() if digest != held})
            elif len(set(digests.values())) > 1:
                split = index
        if not by_entry:
            return DivergenceReport()
        newest = max(by_entry)
        same = sum(digest == local[newest] for digest in by_entry[newest].values()) - 1
        return DivergenceReport(newest, same, odd, split)


def _held_by_most(digests: Mapping[str, str], voters: tuple[str, ...]) -> str | None:
    """The digest that more than half of all voters hold."""
    counted = Counter(digests[voter] for voter in voters if voter in digests)
    for digest, count in counted.most_common(1):
        if 2 * count > len(voters):
            return digest
    return None
