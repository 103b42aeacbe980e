"""The definitions of the hashgraph paper, evaluated by brute force on sets of event hashes.

It shares no code with `ringrift.node.hashgraph`.
"""

from functools import cache
from itertools import combinations

from ringrift.wire.hashgraph import NO_PARENT, Event


class Oracle:
    def __init__(self, events: list[Event], members: int, coin_interval: int) -> None:
        self.events = {event.hash: event for event in events}
        self.members, self.coin_interval = members, coin_interval
        for name in (
            "ancestors", "self_ancestors", "knows_fork", "sees", "strongly_sees", "round",
            "electors", "vote",
        ):  # fmt: skip
            setattr(self, name, cache(getattr(self, name)))
        for x in self.events:  # Parents first, to keep the recursion shallow.
            self.round(x)

    def is_supermajority(self, count: int) -> bool:
        return 3 * count > 2 * self.members

    def creator(self, x):
        return self.events[x].creator

    def parents(self, x):
        event = self.events[x]
        return [parent for parent in (event.self_parent, event.other_parent) if parent != NO_PARENT]

    def ancestors(self, x):
        return frozenset([x]).union(*map(self.ancestors, self.parents(x)))

    def self_ancestors(self, x):
        parent = self.events[x].self_parent
        return frozenset([x]) | (
            frozenset() if parent == NO_PARENT else self.self_ancestors(parent)
        )

    def knows_fork(self, x, member):
        own = [y for y in self.ancestors(x) if self.creator(y) == member]
        return any(
            a not in self.self_ancestors(b) and b not in self.self_ancestors(a)
            for a, b in combinations(own, 2)
        )

    def sees(self, x, y):
        return y in self.ancestors(x) and not self.knows_fork(x, self.creator(y))

    def strongly_sees(self, x, y):
        through = {
            self.creator(z) for z in self.ancestors(x) if self.sees(x, z) and self.sees(z, y)
        }
        return self.sees(x, y) and self.is_supermajority(len(through))

    def round(self, x):
        parent_round = max(map(self.round, self.parents(x)), default=1)
        earlier = (y for y in self.ancestors(x) - {x} if self.round(y) == parent_round)
        creators = {self.creator(y) for y in earlier if self.strongly_sees(x, y)}
        return parent_round + self.is_supermajority(len(creators))

    def is_witness(self, x):
        parent = self.events[x].self_parent
        return parent == NO_PARENT or self.round(x) > self.round(parent)

    def electors(self, y):
        for parent in self.parents(y):
            if self.round(parent) == self.round(y):
                return self.electors(parent)
        previous = (w for w in self.ancestors(y) if self.round(w) == self.round(y) - 1)
        return [w for w in previous if self.is_witness(w) and self.strongly_sees(y, w)]

    def vote(self, y, x):
        """Return y's vote on x, and whether it decides the election."""
        distance = self.round(y) - self.round(x)
        if distance == 1:
            return self.sees(y, x), False
        votes = [self.vote(elector, x)[0] for elector in self.electors(y)]
        majority = votes.count(True) >= votes.count(False)
        is_strong = self.is_supermajority(votes.count(majority))
        if distance % self.coin_interval:
            return majority, is_strong
        return majority if is_strong else self.events[y].signature[32] % 2 == 1, False

    def fame(self, x):
        """Return whether a witness is famous, or None if that is undecided."""
        later = (y for y in self.events if self.is_witness(y) and self.round(y) > self.round(x) + 1)
        decisions = {self.vote(y, x)[0] for y in later if self.vote(y, x)[1]}
        assert len(decisions) <= 1, "an election was decided both ways"
        return decisions.pop() if decisions else None

    def order(self):
        """Return (round received, hash) for each event that has been ordered."""
        order, number = {}, 1
        while witnesses := [
            w for w in self.events if self.is_witness(w) and self.round(w) == number
        ]:
            if any(self.fame(w) is None for w in witnesses):
                break
            famous = [w for w in witnesses if self.fame(w)]
            unique_famous = [
                w for w in famous if [*map(self.creator, famous)].count(self.creator(w)) == 1
            ]
            for x in self.events:
                if (
                    x not in order
                    and unique_famous
                    and all(x in self.ancestors(w) for w in unique_famous)
                ):
                    order[x] = (
                        number,
                        self._timestamp(x, unique_famous),
                        self._whiten(x, unique_famous),
                    )
            number += 1
        return [(order[x][0], x) for x in sorted(order, key=order.get)]

    def _timestamp(self, x, unique_famous):
        times = []
        for witness in unique_famous:
            informed = [
                self.events[z] for z in self.self_ancestors(witness) if x in self.ancestors(z)
            ]
            times.append(min(informed, key=lambda event: event.sequence).timestamp_ms)
        return sorted(times)[len(times) // 2]

    def _whiten(self, x, unique_famous):
        signature = self.events[x].signature
        for witness in unique_famous:
            signature = bytes(
                a ^ b for a, b in zip(signature, self.events[witness].signature, strict=True)
            )
        return signature
