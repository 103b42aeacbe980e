"""The next life starts with the vote and the timing that the cluster agreed on."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import pytest
import trio
from cluster_support import CLUSTER_ID, Ledger, join_command
from trio.testing import MockClock

from ringrift.node.lifecycle.role_change import RoleChange, desired_identity, prepare_next_boot
from ringrift.node.raft import storage
from ringrift.node.raft.replica import NotLeaderError, Replica
from ringrift.node.runtime.directory import Identity, NodePaths
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.state import commands as c
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import Entry
from tests.node.virtual_clock import VirtualClock


@pytest.fixture
def ledger() -> Ledger:
    made = Ledger.bootstrap()
    made.do(join_command("m"))
    return made


def who(node: str, *, votes: bool) -> Identity:
    return Identity(node, CLUSTER_ID, 3, votes=votes, timing="lan")


def test_nothing_changes_as_long_as_nothing_is_agreed(ledger: Ledger) -> None:
    for identity in (who("n", votes=True), who("m", votes=False), who("newcomer", votes=True)):
        assert desired_identity(identity, ledger.state) == identity


def test_the_timing_follows_the_charter(ledger: Ledger) -> None:
    ledger.do(c.SetTiming(timing="wan", by="n"))
    assert desired_identity(who("m", votes=False), ledger.state).timing == "wan"


def test_a_vote_comes_with_the_role_and_goes_when_others_decide_without_it(ledger: Ledger) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    assert desired_identity(who("m", votes=False), ledger.state).votes
    named = c.encode_command(c.ChangeVoters())
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, named, ("m", "n")))
    ledger.do(c.ChangeRole(member="m", role="node", by="n"))
    assert desired_identity(who("m", votes=True), ledger.state).votes
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, named, ("n",)))
    assert not desired_identity(who("m", votes=True), ledger.state).votes


@dataclass
class Copy:
    """What the node has applied: all there is."""

    ledger: Ledger

    @property
    def state(self) -> ClusterState:
        return self.ledger.state

    @property
    def applied_index(self) -> int:
        return self.ledger.state.index


async def begun(
    identity: Identity, ledger: Ledger, decided: Callable[[], bool], damage: str = ""
) -> tuple[list[tuple[bool, str]], LoopRecord]:
    """What the next boots were to start with, in an hour, and what the loop said."""
    wishes: list[tuple[bool, str]] = []

    async def barrier() -> int:
        if not decided():
            raise NotLeaderError(None)
        return ledger.state.index

    async def restart(agreed: Identity) -> None:
        wishes.append((agreed.votes, agreed.timing))
        await trio.sleep_forever()

    clock, record = VirtualClock(), LoopRecord()
    replica = cast(Replica, Copy(ledger))
    change = RoleChange(identity, replica, barrier, restart, Wakeup(), clock, damage)
    with trio.move_on_after(3600):
        await change.run(LoopReporter(record, clock, lambda: None))
    return wishes, record


async def wishes(
    identity: Identity, ledger: Ledger, decided: Callable[[], bool]
) -> list[tuple[bool, str]]:
    return (await begun(identity, ledger, decided))[0]


async def test_a_new_voter_keeps_its_vote_while_its_log_tells_what_it_was_once(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    # Up to here its log says that it is a node, and that all go by another timing.
    ledger.do(c.SetTiming(timing="wan", by="n"))
    me = who("m", votes=True)
    assert await wishes(me, ledger, lambda: False) == []

    def rest() -> bool:
        ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
        ledger.do(c.SetTiming(timing="lan", by="n"))
        return True

    assert await wishes(me, ledger, rest) == []
    ledger.do(c.ChangeRole(member="m", role="node", by="n"))
    assert await wishes(me, ledger, lambda: True) == [(False, "lan")]


async def test_a_vote_that_is_missing_is_taken_up_whether_or_not_anybody_leads(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    assert await wishes(who("m", votes=False), ledger, lambda: False) == [(True, "lan")]


async def test_a_vote_is_not_taken_up_while_more_of_the_log_arrives(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    # On a busy machine nothing may come for some seconds.
    arriving = iter(("lan", "wan", *["nothing"] * 7, "lan", None))

    def more() -> bool:
        match next(arriving, "all"):
            case None:
                ledger.do(c.ChangeRole(member="m", role="node", by="n"))
            case "lan" | "wan" as timing:
                ledger.do(c.SetTiming(timing=timing, by="n"))
        return False

    assert await wishes(who("m", votes=False), ledger, more) == []


async def test_a_node_takes_up_no_vote_that_it_had_once(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))

    def rest() -> bool:
        ledger.do(c.ChangeRole(member="m", role="node", by="n"))
        return True

    assert await wishes(who("m", votes=False), ledger, rest) == []


def test_a_voter_finds_a_log_to_begin_with_and_keeps_the_one_it_has(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    prepare_next_boot(paths, who("m", votes=False))
    assert not paths.log.exists()
    prepare_next_boot(paths, who("m", votes=True))
    assert storage.is_bootstrapped(RealDisk(paths.log))
    before = sorted(path.read_bytes() for path in paths.log.iterdir())
    prepare_next_boot(paths, who("m", votes=True))
    assert sorted(path.read_bytes() for path in paths.log.iterdir()) == before


async def test_a_voter_whose_log_is_damaged_says_so_and_how_it_is_mended(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="n", role="voter", by="n"))
    restarts, record = await begun(
        who("n", votes=True), ledger, lambda: False, "Record 7 is damaged."
    )
    assert restarts == [] and not record.healthy
    assert "Record 7 is damaged" in record.reason and "make n a node" in record.reason
