"""A replica whose progress is controlled by the test."""

from collections.abc import Iterable, Iterator

from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.replica import EntryCursor, EntryWindow, Replica
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID


class FakeReplica(Replica):
    """A replica that has applied the first `upto` entries. `compact` discards them."""

    def __init__(self, entries: Iterable[Entry], upto: int = 0, leader: str | None = "a") -> None:
        self.entries = list(entries)
        self.window = EntryWindow(0)
        self.leader = leader
        self.ahead = 0
        self._state = ClusterState()
        self._term = 0
        self.advance(upto)

    def advance(self, upto: int) -> None:
        for entry in self.entries[self._state.index : upto]:
            self.window.add(self._state.apply(entry))

    def compact(self) -> None:
        self.window.reset(self._state.index)

    def campaign(self, term: int, leader: str | None) -> None:
        self._term, self.leader = term, leader

    @property
    def state(self) -> ClusterState:
        return self._state

    @property
    def applied_index(self) -> int:
        return self._state.index

    @property
    def commit_index(self) -> int:
        return self._state.index + self.ahead

    @property
    def term(self) -> int:
        return max(self._term, self._state.term)

    @property
    def leader_id(self) -> str | None:
        return self.leader

    def feed(self, after_index: int) -> EntryCursor:
        return EntryCursor(self.window, after_index)

    def snapshot(self) -> Iterator[bytes]:
        return self._state.snapshot(CLUSTER_ID)
