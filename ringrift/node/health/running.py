"""Summarize the claimed work items in one pass, for all the views that count them."""

from collections import Counter, defaultdict
from dataclasses import dataclass

from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Item, SelfplayWork


@dataclass(frozen=True, slots=True)
class RunningWork:
    """The claimed items, oldest first. A large cluster runs thousands, nearly all self-play.

    Attributes:
        selfplay: The self-play items.
        others: The training and evaluation items.
        others_by_node: The training and evaluation items, by node.
        selfplay_by_node: The number of self-play items of each game configuration, by node.
        selfplay_by_config: The number of self-play items of each game configuration.
    """

    selfplay: list[Item]
    others: list[Item]
    others_by_node: dict[str, list[Item]]
    selfplay_by_node: dict[str, Counter[str]]
    selfplay_by_config: Counter[str]

    @staticmethod
    def from_state(state: ClusterState) -> "RunningWork":
        selfplay, others = list[Item](), list[Item]()
        others_by_node = defaultdict[str, list[Item]](list)
        configs_by_node = defaultdict[str, list[str]](list)
        for item in state.work.claimed():
            assert item.claim is not None, item
            if isinstance(item.payload, SelfplayWork):
                selfplay.append(item)
                configs_by_node[item.claim.node].append(item.config)
            else:
                others.append(item)
                others_by_node[item.claim.node].append(item)
        return RunningWork(
            selfplay=selfplay,
            others=others,
            others_by_node=dict(others_by_node),
            selfplay_by_node={node: Counter(names) for node, names in configs_by_node.items()},
            selfplay_by_config=Counter([item.config for item in selfplay]),
        )

    def count_selfplay(self, node: str) -> int:
        """Return the number of self-play items that a node has claimed."""
        counts = self.selfplay_by_node.get(node)
        return 0 if counts is None else counts.total()

    def count_items(self, node: str) -> int:
        """Return the number of items that a node has claimed."""
        return self.count_selfplay(node) + len(self.others_by_node.get(node, ()))
