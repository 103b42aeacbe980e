"""Nodes of two versions side by side: equal digests, and a new format only when all can follow."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from cluster_support import CONFIG, SELFPLAY_DONE, Ledger, join_command, make_boot
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace

from ringrift.node.health.divergence import DivergenceDetector, DivergenceReport
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.node.state import commands as c
from ringrift.node.state import formats
from ringrift.node.state import state as cluster_state
from ringrift.node.state.models import ConfigRow
from ringrift.node.state.results import Done, Effect, Refused
from ringrift.node.state.state import TRANSITIONS, ClusterState
from ringrift.node.state.tables import LogPosition, Tables
from ringrift.wire.raft import Entry

VOTERS = ("n", "v", "w")
NODES = (*VOTERS, "follower", "dead")
DEAD = frozenset({"dead"})
MARK_EVERY = 100
OLD_RULE = TRANSITIONS[c.SetConfigMode]


class NewConfigRow(ConfigRow, frozen=True, kw_only=True):
    """What a config's row is in version 2."""

    changed_at: int | UnsetType = UNSET


def new_rule(tables: Tables, command: c.SetConfigMode, place: LogPosition) -> Effect:
    """What a config's mode does in version 2: from format 2 on, its row says when it changed."""
    effect = OLD_RULE(tables, command, place)
    row = tables.configs.rows[command.config]
    at = place.index if tables.charter.current.format >= 2 else UNSET
    tables.configs.rows[row.name] = NewConfigRow(**(asdict(row) | {"changed_at": at}))
    return effect


@contextmanager
def version(number: int) -> Iterator[None]:
    """Be that version of ringrift."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(formats, "NEWEST", number)
        patch.setattr(cluster_state, "MARK_EVERY", MARK_EVERY)
        patch.setitem(TRANSITIONS, c.SetConfigMode, OLD_RULE if number == 1 else new_rule)
        yield


class Cluster:
    """Five nodes that apply one log, each by its own version; "n" leads."""

    def __init__(self) -> None:
        self.versions = dict.fromkeys(NODES, 1)
        self.states = {node: ClusterState() for node in NODES}
        self.ledger = Ledger.bootstrap()
        named = Entry(4, 1, 0, 0, 0, c.encode_command(c.ChangeVoters()), VOTERS)
        self.ledger.entries.append(named)
        self.ledger.state.apply(named)
        for node in NODES[1:]:
            self.do(join_command(node))

    def do(self, command: c.Command) -> object:
        with version(self.versions["n"]):
            return self.ledger.do(command)

    def upgrade(self, node: str) -> object:
        """Start a node anew with version 2, from the log."""
        self.versions[node], self.states[node] = 2, ClusterState()
        if node == "n":
            self.ledger.state = self.follow(node)
        return self.do(replace(join_command(node), life=make_boot(2, supports=2)))

    def follow(self, node: str) -> ClusterState:
        """A node's state, once it has applied all there is."""
        state = self.states[node]
        with version(self.versions[node]):
            for entry in self.ledger.entries[state.index :]:
                state.apply(entry)
        return state

    def raised(self) -> list[c.RaiseFormat]:
        with version(self.versions["n"]):
            return plan_format_upgrade(self.ledger.state, DEAD)

    def compared(self) -> DivergenceReport:
        """What the leader finds after work up to the next entry at which all compare."""
        ledger, state = self.ledger, self.ledger.state
        due = (state.index // MARK_EVERY + 1) * MARK_EVERY
        with version(self.versions["n"]):
            while state.index < due:
                ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
                ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
                item = ledger.add()
                claim = ledger.claim(boot=state.members.rows["n"].boot).claim
                ledger.do(c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE))
        agreement = DivergenceDetector("n")
        for node in set(NODES) - DEAD - {"n"}:
            agreement.record(node, 1, max(self.follow(node).marks.items()))
        return agreement.compare(state.marks, NODES, VOTERS)


def test_the_format_rises_after_the_last_upgrade_and_nobody_is_odd_before_or_after() -> None:
    cluster = Cluster()
    for number, node in enumerate(("v", "follower", "n")):
        cluster.upgrade(node)
        assert cluster.compared() == DivergenceReport(index=MARK_EVERY * (number + 1), equal=3)
        assert cluster.raised() == []
    cluster.upgrade("w")
    raised = c.RaiseFormat(format=2, without=("dead",), by="format")
    assert cluster.raised() == [raised]
    assert isinstance(cluster.do(raised), Done)
    assert cluster.compared() == DivergenceReport(index=4 * MARK_EVERY, equal=3)
    row = cluster.ledger.state.configs.rows[CONFIG]
    assert isinstance(row, NewConfigRow) and row.changed_at is not UNSET
    assert cluster.raised() == []

    with pytest.raises(formats.FormatError, match="understands 1; upgrade it on this machine"):
        cluster.follow("dead")
    assert isinstance(cluster.do(replace(join_command("dead"), life=make_boot(2))), Refused)
    assert isinstance(cluster.upgrade("dead"), Done)
    assert cluster.follow("dead").digest() == cluster.ledger.state.digest()


def test_a_voter_is_never_left_behind() -> None:
    cluster = Cluster()
    for node in ("n", "v", "follower"):
        cluster.upgrade(node)
    with version(2):
        assert plan_format_upgrade(cluster.ledger.state, DEAD | {"w"}) == []
    asked = c.RaiseFormat(format=2, without=("dead", "w"), by="format")
    assert cluster.do(asked) == Refused("w must be updated or revoked first.")
