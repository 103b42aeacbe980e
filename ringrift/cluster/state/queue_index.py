"""Index work items by state, so that queries need not visit a large cluster's self-play items.

The index is derived from the rows and is not replicated. Results are sorted, so they do not depend
on whether the rows came from the log or from a snapshot.
"""

import heapq
from bisect import bisect_left, insort
from collections import Counter, defaultdict
from collections.abc import Iterator

from ringrift.cluster.state.work import Item, Kind, WorkState

EndOrder = tuple[int, int]
"""The time at which an item ended, and its ID."""


class StateIndex:
    """Item IDs by configuration, kind and state, and finished items in the order that they ended.

    Attributes:
        selfplay_claims: The number of claimed self-play items, by node and configuration.
    """

    def __init__(self) -> None:
        self.selfplay_claims = Counter[tuple[str, str]]()
        self._groups = defaultdict[tuple[str, Kind, WorkState], set[int]](set)
        self._finished = defaultdict[tuple[str, Kind], list[EndOrder]](list)

    def add(self, item: Item) -> None:
        self._groups[item.config, item.kind, item.state].add(item.id)
        if item.ended_at_ms is not None:
            insort(self._finished[item.config, item.kind], (item.ended_at_ms, item.id))
        elif item.claim is not None and item.kind == "selfplay":
            self.selfplay_claims[item.claim.node, item.config] += 1

    def remove(self, item: Item) -> None:
        self._groups[item.config, item.kind, item.state].remove(item.id)
        if item.ended_at_ms is not None:
            order = self._finished[item.config, item.kind]
            del order[bisect_left(order, (item.ended_at_ms, item.id))]
        elif item.claim is not None and item.kind == "selfplay":
            key = item.claim.node, item.config
            self.selfplay_claims[key] -= 1
            if not self.selfplay_claims[key]:
                del self.selfplay_claims[key]

    def select(self, state: WorkState, kind: Kind | None, config: str | None) -> list[int]:
        """Return the IDs of the matching items, oldest first. None matches everything."""
        return sorted(set[int]().union(*self._match(state, kind, config)))

    def count(self, state: WorkState, kind: Kind | None, config: str | None) -> int:
        return sum(map(len, self._match(state, kind, config)))

    def iter_finished(
        self, kind: Kind | None, config: str | None, *, newest_first: bool
    ) -> Iterator[int]:
        """Iterate lazily over the IDs of the matching finished items, by end time."""
        orders = [
            reversed(order) if newest_first else order
            for (its_config, its_kind), order in self._finished.items()
            if kind in (None, its_kind) and config in (None, its_config)
        ]
        return (item for _, item in heapq.merge(*orders, reverse=newest_first))

    def _match(self, state: WorkState, kind: Kind | None, config: str | None) -> list[set[int]]:
        return [
            items
            for (its_config, its_kind, its_state), items in self._groups.items()
            if its_state == state and kind in (None, its_kind) and config in (None, its_config)
        ]
