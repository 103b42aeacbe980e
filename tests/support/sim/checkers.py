"""A fake cluster for checker tests: one reference state, reported node by node."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Applied, Done, Result
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.sim.checkers.history import Violation
from ringrift.sim.checkers.monitor import InvariantMonitor
from ringrift.sim.checkers.rules import Rule
from ringrift.wire.events import AnyEvent
from ringrift.wire.raft import Entry, Voters
from tests.support.cluster.state.cluster import CONFIG, join_command

VOTERS = ("a", "b", "c")
NOOP_COMMAND = c.encode_command(c.NoOp())


class Clock:
    """A manually set virtual clock."""

    def __init__(self) -> None:
        self.at = 0.0

    def __call__(self) -> float:
        return self.at


@contextmanager
def expect_violation(rule: Rule, node: str | None = None) -> Iterator[None]:
    """Expect a violation of `rule`, optionally on a specific node."""
    with pytest.raises(Violation) as caught:
        yield
    assert caught.value.rule == rule, caught.value
    assert node is None or caught.value.node == node, caught.value


def make_applied(
    index: int,
    *,
    command: c.Command | None = None,
    session: int = 0,
    seq: int = 0,
    term: int = 1,
    voters: Voters | None = None,
    result: Result | None = None,
    first: int | None = None,
    events: tuple[AnyEvent, ...] = (),
) -> Applied:
    """Build an arbitrary applied entry, which need not be valid."""
    data = c.encode_command(command or c.NoOp())
    entry = Entry(index, term, 1000, session, seq, data, voters)
    return Applied(entry, first or index, result or Done("nothing"), events)


class Cluster:
    """Nodes a, b and c sharing one reference state. By default only node a applies entries."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.monitor = InvariantMonitor(self.clock, VOTERS)
        self.state = ClusterState()
        self.history: list[Applied] = []
        self.term = 1
        for node in VOTERS:
            self.monitor.on_start(node, SnapshotMetadata(voters=VOTERS), ())

    @staticmethod
    def bootstrap() -> Cluster:
        """Apply entries 1 to 3, which open session 1, join node n and activate hex8_2p."""
        cluster = Cluster()
        cluster.apply(c.OpenSession(owner="n", boot=1), 0, 0)
        cluster.apply(join_command("n"), 1, 1)
        cluster.apply(c.SetConfigMode(config=CONFIG, mode="active", by="n"), 1, 2)
        return cluster

    @property
    def log(self) -> tuple[Entry, ...]:
        return tuple(applied.entry for applied in self.history)

    def commit(
        self, command: c.Command, session: int, seq: int, voters: Voters | None = None
    ) -> Applied:
        """Apply a command to the reference state without reporting it."""
        data = c.encode_command(command)
        entry = Entry(self.state.index + 1, self.term, 1000, session, seq, data, voters)
        self.history.append(self.state.apply(entry))
        return self.history[-1]

    def copy_state(self) -> ClusterState:
        """Return an independent copy of the reference state."""
        return deepcopy(self.state)

    def apply(self, command: c.Command, session: int, seq: int) -> Applied:
        """Commit a command and report that node a applied it."""
        applied = self.commit(command, session, seq)
        self.monitor.on_apply("a", applied)
        return applied

    def apply_noops(self, count: int) -> None:
        """Apply `count` no-op entries on node a."""
        for _ in range(count):
            self.apply(c.NoOp(), 0, 0)

    def catch_up(self, *nodes: str) -> None:
        """Report that the given nodes applied all remaining entries."""
        for node in nodes:
            for applied in self.history[self.monitor.history.applied_index(node) :]:
                self.monitor.on_apply(node, applied)
