"""Mixed-version clusters keep equal digests and upgrade the format only when it is safe."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state import state as cluster_state
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.state import TRANSITIONS, ClusterState
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.node.health.divergence import DivergenceDetector, DivergenceReport
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_boot,
)

VOTERS = ("n", "v", "w")
NODES = (*VOTERS, "follower", "dead")
DEAD = frozenset({"dead"})
MARK_EVERY = 100
OLD_RULE = TRANSITIONS[c.SetConfigMode]


def new_rule(tables: Tables, command: c.SetConfigMode, position: LogPosition) -> Effect:
    """Apply `SetConfigMode` as version 2 does, recording the log index from format 2."""
    effect = OLD_RULE(tables, command, position)
    row = tables.configs.rows[command.config]
    at = position.index if tables.parameters.current.format >= 2 else UNSET
    tables.configs.rows[row.name] = replace(row, training_reset=at)
    return effect


@contextmanager
def version(number: int) -> Iterator[None]:
    """Emulate a version of ringrift."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(formats, "NEWEST", number)
        patch.setattr(cluster_state, "MARK_EVERY", MARK_EVERY)
        patch.setitem(TRANSITIONS, c.SetConfigMode, OLD_RULE if number == 1 else new_rule)
        yield


class Cluster:
    """Five nodes that apply the same log with different versions. "n" is the leader."""

    def __init__(self) -> None:
        self.versions = dict.fromkeys(NODES, 1)
        self.states = {node: ClusterState() for node in NODES}
        self.ledger = Ledger.bootstrap(1)
        named = Entry(4, 1, 0, 0, 0, c.encode_command(c.ChangeVoters()), VOTERS)
        self.ledger.entries.append(named)
        self.ledger.state.apply(named)
        for node in NODES[1:]:
            self.do(join_command(node, supports=1))

    def do(self, command: c.Command) -> object:
        with version(self.versions["n"]):
            return self.ledger.do(command)

    def upgrade(self, node: str) -> object:
        """Restart a node as version 2, rebuilding its state from the log."""
        self.versions[node], self.states[node] = 2, ClusterState()
        if node == "n":
            self.ledger.state = self.catch_up(node)
        return self.do(replace(join_command(node), boot_record=make_boot(2, supports=2)))

    def catch_up(self, node: str) -> ClusterState:
        """Apply all outstanding entries on a node and return its state."""
        state = self.states[node]
        with version(self.versions[node]):
            for entry in self.ledger.entries[state.index :]:
                state.apply(entry)
        return state

    def plan_upgrade(self) -> list[c.RaiseFormat]:
        with version(self.versions["n"]):
            return plan_format_upgrade(self.ledger.state, DEAD)

    def compare_digests(self) -> DivergenceReport:
        """Run work up to the next digest comparison and return the leader's report."""
        ledger, state = self.ledger, self.ledger.state
        due = (state.index // MARK_EVERY + 1) * MARK_EVERY
        with version(self.versions["n"]):
            while state.index < due:
                ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
                ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
                item = ledger.add()
                claim = ledger.claim(boot=state.members.rows["n"].boot).claim
                ledger.do(c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE))
        detector = DivergenceDetector("n")
        for node in set(NODES) - DEAD - {"n"}:
            detector.record(node, 1, max(self.catch_up(node).marks.items()))
        return detector.compare(state.marks, NODES, VOTERS)


@pytest.mark.extended
def test_format_is_raised_after_the_last_upgrade_without_divergence() -> None:
    cluster = Cluster()
    for number, node in enumerate(("v", "follower", "n")):
        cluster.upgrade(node)
        assert cluster.compare_digests() == DivergenceReport(
            index=MARK_EVERY * (number + 1), equal=3
        )
        assert cluster.plan_upgrade() == []
    cluster.upgrade("w")
    raised = c.RaiseFormat(format=2, without=("dead",), by="format")
    assert cluster.plan_upgrade() == [raised]
    assert isinstance(cluster.do(raised), Done)
    assert cluster.compare_digests() == DivergenceReport(index=4 * MARK_EVERY, equal=3)
    row = cluster.ledger.state.configs.rows[CONFIG]
    assert row.training_reset is not UNSET
    assert cluster.plan_upgrade() == []

    with pytest.raises(formats.FormatError, match="supports up to 1"):
        cluster.catch_up("dead")
    assert isinstance(
        cluster.do(replace(join_command("dead"), boot_record=make_boot(2, supports=1))), Refused
    )
    assert isinstance(cluster.upgrade("dead"), Done)
    assert cluster.catch_up("dead").digest() == cluster.ledger.state.digest()


def test_outdated_voter_blocks_the_format_upgrade() -> None:
    cluster = Cluster()
    for node in ("n", "v", "follower"):
        cluster.upgrade(node)
    with version(2):
        assert plan_format_upgrade(cluster.ledger.state, DEAD | {"w"}) == []
    request = c.RaiseFormat(format=2, without=("dead", "w"), by="format")
    assert cluster.do(request) == Refused("w must be updated or revoked first.")


def test_upgrade_skips_to_the_newest_supported_format() -> None:
    cluster = Cluster()
    supported = formats.RELEASED[1]
    for node in NODES:
        cluster.ledger.do(replace(join_command(node), boot_record=make_boot(2, supports=supported)))
    (upgrade,) = plan_format_upgrade(cluster.ledger.state, DEAD)
    assert upgrade.format == supported
    assert isinstance(cluster.ledger.do(upgrade), Done)
    assert plan_format_upgrade(cluster.ledger.state, DEAD) == []
