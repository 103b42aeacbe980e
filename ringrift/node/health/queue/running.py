"""Summarize the claimed work items for all the views that count them."""

from collections import Counter, defaultdict
from dataclasses import dataclass

from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item


@dataclass(frozen=True, slots=True)
class RunningWork:
    """The claimed items, oldest first. A large cluster runs thousands, nearly all self-play.

    Attributes:
        others: The training and evaluation items.
        others_by_node: The training and evaluation items, by node.
        selfplay_by_node: The number of self-play items of each game configuration, by node.
        selfplay_by_config: The number of self-play items of each game configuration.
    """

    others: list[Item]
    others_by_node: dict[str, list[Item]]
    selfplay_by_node: dict[str, Counter[str]]
    selfplay_by_config: Counter[str]

    @staticmethod
    def from_state(state: ClusterState) -> RunningWork:
        others = state.work.claimed_without_selfplay()
        others_by_node = defaultdict[str, list[Item]](list)
        for item in others:
            assert item.claim is not None, item
            others_by_node[item.claim.node].append(item)
        by_node = defaultdict[str, Counter[str]](Counter)
        by_config = Counter[str]()
        for (node, config), claims in sorted(state.work.selfplay_claims.items()):
            by_node[node][config] = claims
            by_config[config] += claims
        return RunningWork(others, dict(others_by_node), dict(by_node), by_config)

    def count_selfplay(self, node: str) -> int:
        """Return the number of self-play items that a node has claimed."""
        counts = self.selfplay_by_node.get(node)
        return 0 if counts is None else counts.total()

    def count_items(self, node: str) -> int:
        """Return the number of items that a node has claimed."""
        return self.count_selfplay(node) + len(self.others_by_node.get(node, ()))
