"""Derive the results that count from the consensus order.

A member publishes two kinds of payload: its result, and a notice that it has stopped waiting for
the other members. The first decided round in which the tally is complete fixes the agreement.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ringrift.wire.hashgraph import MAX_PAYLOAD_BYTES, Event
from ringrift.wire.panels import compute_quorum, count_tolerated_faults

RESULT_PREFIX: Final = b"R"
STOP_WAITING: Final = b"W"
MAX_RESULT_BYTES: Final = MAX_PAYLOAD_BYTES - len(RESULT_PREFIX)


@dataclass(frozen=True, slots=True)
class Agreement:
    """The outcome of a hashgraph, which is the same on every honest member.

    Attributes:
        results: The first result of each member that submitted one in time and did not fork, by the
            member's position.
        forkers: The members whose forks were ordered before the outcome was fixed.
    """

    results: Mapping[int, bytes]
    forkers: frozenset[int]


class Tally:
    """The results, notices and forks in a sequence of events.

    Args:
        keys: The public key of each member, or None if the member does not take part.
    """

    def __init__(self, keys: Sequence[str | None]) -> None:
        self.results: dict[int, bytes] = {}
        self.forkers: set[int] = set()
        self._members = len(keys)
        self._participants = {member for member, key in enumerate(keys) if key is not None}
        self._stopped_waiting: set[int] = set()
        self._positions: set[tuple[int, int]] = set()

    def record(self, event: Event) -> bool:
        """Count an event, and return whether it has a member's first result or first notice."""
        member = event.creator
        if (member, event.sequence) in self._positions:
            self.forkers.add(member)
            self.results.pop(member, None)
            self._stopped_waiting.discard(member)
        self._positions.add((member, event.sequence))
        if member in self.forkers:
            return False
        if event.payload.startswith(RESULT_PREFIX) and member not in self.results:
            self.results[member] = event.payload.removeprefix(RESULT_PREFIX)
            return True
        if event.payload == STOP_WAITING and member not in self._stopped_waiting:
            self._stopped_waiting.add(member)
            return True
        return False

    @property
    def awaited(self) -> set[int]:
        """The members that could still submit a result."""
        return self._participants - self.results.keys() - self.forkers

    @property
    def has_quorum(self) -> bool:
        return len(self.results) >= compute_quorum(self._members)

    @property
    def is_complete(self) -> bool:
        """Whether a supermajority has submitted, and no further result is worth waiting for.

        Faulty members cannot exclude a slow member, because more of them than can be faulty must
        have stopped waiting.
        """
        has_waited = len(self._stopped_waiting) > count_tolerated_faults(self._members)
        return self.has_quorum and (has_waited or not self.awaited)

    def to_agreement(self) -> Agreement:
        return Agreement(dict(sorted(self.results.items())), frozenset(self.forkers))
