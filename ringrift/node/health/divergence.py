"""Detect diverged replicas by comparing state digests at the same log index. Performs no I/O.

All nodes apply the same entries, so a difference indicates a fault, such as a flipped bit or a
release that applies an entry differently. The digest held by a majority of voters is taken as
correct; without a majority, none is. This does not protect against Byzantine nodes.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from ringrift.base.quorum import count_quorum

MAX_DIGESTS_PER_NODE = 8
"""Digests kept for each peer. This limits how far ahead or behind a comparable peer can be."""

IndexedDigest = tuple[int, str]
"""A log index and the digest of the state at that index."""


@dataclass(frozen=True, slots=True)
class DivergenceReport:
    """The result of comparing state digests.

    Attributes:
        index: The latest log index that was compared with another node, or 0.
        equal: The number of other nodes that match this node at `index`.
        diverged: For each node that differs from the majority of voters, an index where it differs.
        split: An index at which digests differ and none has a majority of voters.
    """

    index: int = 0
    equal: int = 0
    diverged: Mapping[str, int] = field(default_factory=dict[str, int])
    split: int | None = None


class DivergenceDetector:
    """Recent state digests from peers. Call `record` for each digest, then `compare`."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._peer_digests: dict[str, tuple[int, deque[IndexedDigest]]] = {}

    def record(self, node: str, boot: int, mark: IndexedDigest) -> None:
        """Record a peer's state digest. If the peer restarted, discard its earlier digests."""
        before = self._peer_digests.get(node)
        if before is None or before[0] != boot:
            before = self._peer_digests[node] = (boot, deque(maxlen=MAX_DIGESTS_PER_NODE))
        if mark not in before[1]:
            before[1].append(mark)

    def compare(
        self, local: Mapping[int, str], nodes: Iterable[str], voters: Iterable[str]
    ) -> DivergenceReport:
        """Compare local digests with those of peers, and forget peers that are not in `nodes`."""
        known = set(nodes) - {self._me}
        self._peer_digests = {
            node: digests for node, digests in self._peer_digests.items() if node in known
        }
        by_index: defaultdict[int, dict[str, str]] = defaultdict(dict)
        for node, (_, history) in self._peer_digests.items():
            for index, digest in history:
                if index in local:
                    by_index[index][node] = digest
        diverged: dict[str, int] = {}
        split: int | None = None
        for index, digests in sorted(by_index.items()):
            digests[self._me] = local[index]
            majority = _find_majority_digest(digests, tuple(voters))
            if majority is not None:
                diverged.update(
                    {node: index for node, digest in digests.items() if digest != majority}
                )
            elif len(set(digests.values())) > 1:
                split = index
        if not by_index:
            return DivergenceReport()
        newest = max(by_index)
        same = sum(digest == local[newest] for digest in by_index[newest].values()) - 1
        return DivergenceReport(newest, same, diverged, split)


def _find_majority_digest(digests: Mapping[str, str], voters: tuple[str, ...]) -> str | None:
    """Return the digest held by more than half of all voters, if any."""
    counted = Counter(digests[voter] for voter in voters if voter in digests)
    for digest, count in counted.most_common(1):
        if count >= count_quorum(len(voters)):
            return digest
    return None
