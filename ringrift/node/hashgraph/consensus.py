"""Rounds, famous witnesses and the consensus order of a hashgraph.

`Consensus.add` runs the paper's three procedures incrementally: `divideRounds`, `decideFame` and
`findOrder`. Every member computes the same results from the same events, so no votes are sent.
"""

from collections import Counter, defaultdict
from typing import Final

from ringrift.node.hashgraph.graph import NONE, Graph, iter_bits
from ringrift.wire.hashgraph import Event

COIN_ROUND_INTERVAL: Final = 10
"""Every tenth round of an election is a coin round, so that an adversary cannot stall it."""
_COIN_BYTE: Final = 32
"""The least significant byte of an Ed25519 signature's scalar. Its high bytes are biased."""


class Consensus:
    """The consensus state of a graph. Events must be added through this class.

    Attributes:
        rounds: The round in which each event was created, from 1.
        witnesses: The witnesses of each round. A witness is its creator's first event in a round.
        fame: Whether each witness whose election has been decided is famous.
        received: For each decided round from 1, the events that it received, in consensus order.
            It only grows: a witness that arrives late in a decided round cannot be famous.
        coin_flips: The number of votes that were taken from a signature.
    """

    def __init__(self, graph: Graph, coin_round_interval: int = COIN_ROUND_INTERVAL) -> None:
        self.graph, self._coin_round_interval = graph, coin_round_interval
        self.rounds: list[int] = []
        self.witnesses: defaultdict[int, list[int]] = defaultdict(list)
        self.fame: dict[int, bool] = {}
        self.received: list[list[int]] = []
        self.coin_flips = 0
        self._electors: list[tuple[int, ...]] = []
        self._votes: dict[tuple[int, int], bool] = {}
        self._undecided: list[int] = []
        self._ordered = 0

    def add(self, event: Event) -> int:
        """Add an event to the graph and return its index. Raises `InvalidEventError`."""
        x = self.graph.add(event)
        self._assign_round(x)
        self_parent = self.graph.vertices[x].self_parent
        if self_parent == NONE or self.rounds[x] > self.rounds[self_parent]:
            self.witnesses[self.rounds[x]].append(x)
            self._decide_fame(x)
            self._find_order()
        return x

    def _assign_round(self, x: int) -> None:
        """Put x in its parents' round, or the next if it strongly sees most of its witnesses.

        Also record the *electors* of x: the witnesses of the previous round whose votes it counts.
        An event that stays in its parent's round inherits them. If it recomputed them, as in the
        2016 text, a newly discovered fork could leave it with less than a supermajority.
        """
        graph = self.graph
        parents = graph.vertices[x].parents
        current = max((self.rounds[parent] for parent in parents), default=1)
        known = [w for w in self.witnesses[current] if graph.has_ancestor(x, w)]
        seen = [w for w in known if graph.strongly_sees(x, w)] if len(known) >= graph.quorum else []
        # An event never sees both sides of a fork, so these witnesses have distinct creators.
        if len(seen) >= graph.quorum:
            self.rounds.append(current + 1)
            self._electors.append(tuple(seen))
        else:
            inherited = (self._electors[p] for p in parents if self.rounds[p] == current)
            self.rounds.append(current)
            self._electors.append(next(inherited, ()))

    def _decide_fame(self, witness: int) -> None:
        """Count a new witness's votes in the open elections, and open its own election."""
        for candidate in self._undecided:
            self._try_to_decide(witness, candidate)
        later = [y for r, ys in self.witnesses.items() if r > self.rounds[witness] for y in ys]
        for y in later:
            self._try_to_decide(y, witness)
        self._undecided = [x for x in (*self._undecided, witness) if x not in self.fame]

    def _try_to_decide(self, y: int, x: int) -> None:
        """Decide the fame of x if a supermajority of y's electors agree in a normal round."""
        distance = self.rounds[y] - self.rounds[x]
        if x in self.fame or distance < 2 or distance % self._coin_round_interval == 0:
            return
        majority, count = self._count_votes(y, x)
        if count >= self.graph.quorum:
            self.fame[x] = majority

    def _count_votes(self, y: int, x: int) -> tuple[bool, int]:
        """Return how most of y's electors vote on x, with ties in favor, and how many do."""
        yes = sum([self._get_vote(elector, x) for elector in self._electors[y]])
        no = len(self._electors[y]) - yes
        return yes >= no, max(yes, no)

    def _get_vote(self, y: int, x: int) -> bool:
        """Return the virtual vote of witness y on whether the earlier witness x is famous."""
        vote = self._votes.get((y, x))
        if vote is None:
            distance = self.rounds[y] - self.rounds[x]
            if distance == 1:
                vote = self.graph.sees(y, x)
            else:
                vote, count = self._count_votes(y, x)
                if distance % self._coin_round_interval == 0 and count < self.graph.quorum:
                    self.coin_flips += 1
                    vote = bool(self.graph.vertices[y].event.signature[_COIN_BYTE] & 1)
            self._votes[y, x] = vote
        return vote

    def _find_order(self) -> None:
        """Order the events of each further round in which every election has been decided."""
        while (witnesses := self.witnesses[len(self.received) + 1]) and all(
            x in self.fame for x in witnesses
        ):
            famous = [x for x in witnesses if self.fame[x]]
            creators = Counter(map(self.graph.get_creator, famous))
            unique = [x for x in famous if creators[self.graph.get_creator(x)] == 1]
            self.received.append(self._receive(unique))

    def _receive(self, famous_witnesses: list[int]) -> list[int]:
        """Sort the unordered events that are ancestors of all of a round's unique famous witnesses.

        They are sorted by consensus timestamp, and then by whitened signature.
        """
        vertices = self.graph.vertices
        new, whitening = ~self._ordered if famous_witnesses else 0, 0
        for witness in famous_witnesses:
            new &= vertices[witness].ancestors
            whitening ^= int.from_bytes(vertices[witness].event.signature)
        self._ordered |= new

        def rank(x: int) -> tuple[int, int]:
            times = sorted([self._find_arrival_time(witness, x) for witness in famous_witnesses])
            return times[len(times) // 2], int.from_bytes(vertices[x].event.signature) ^ whitening

        return sorted(iter_bits(new), key=rank)

    def _find_arrival_time(self, witness: int, x: int) -> int:
        """Return the timestamp of the witness's earliest self-ancestor that descends from x."""
        vertices = self.graph.vertices
        vertex = vertices[witness]
        while vertex.self_parent != NONE and vertices[vertex.self_parent].ancestors >> x & 1:
            vertex = vertices[vertex.self_parent]
        return vertex.event.timestamp_ms
