"""A node restarts with the voting role and timing committed by the cluster."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import pytest
import trio
from trio.testing import MockClock

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.role_change import RoleChange, desired_identity, prepare_next_boot
from ringrift.node.raft import storage
from ringrift.node.raft.replica import NotLeaderError, Replica
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.settings.directory import Identity, NodePaths
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger, join_command
from tests.support.node.virtual_clock import VirtualClock


@pytest.fixture
def ledger() -> Ledger:
    made = Ledger.bootstrap()
    made.do(join_command("m"))
    made.do(c.SetTiming(timing="lan", by="n"))
    return made


def make_identity(node: str, *, votes: bool) -> Identity:
    return Identity(node, CLUSTER_ID, 3, votes=votes, timing="lan")


def test_initial_timing_is_kept_until_the_log_stores_one() -> None:
    identity = make_identity("n", votes=True)
    assert desired_identity(identity, ClusterState()) == identity


def test_identity_is_unchanged_by_default(ledger: Ledger) -> None:
    for identity in (
        make_identity("n", votes=True),
        make_identity("m", votes=False),
        make_identity("newcomer", votes=True),
    ):
        assert desired_identity(identity, ledger.state) == identity


def test_timing_follows_cluster_state(ledger: Ledger) -> None:
    ledger.do(c.SetTiming(timing="wan", by="n"))
    assert desired_identity(make_identity("m", votes=False), ledger.state).timing == "wan"


def test_demoted_voter_votes_until_removed_from_configuration(ledger: Ledger) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    assert desired_identity(make_identity("m", votes=False), ledger.state).votes
    named = c.encode_command(c.ChangeVoters())
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, named, ("m", "n")))
    ledger.do(c.ChangeRole(member="m", role="node", by="n"))
    assert desired_identity(make_identity("m", votes=True), ledger.state).votes
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, named, ("n",)))
    assert not desired_identity(make_identity("m", votes=True), ledger.state).votes


@dataclass
class FakeReplica:
    """A replica that has applied every entry in the ledger."""

    ledger: Ledger

    @property
    def state(self) -> ClusterState:
        return self.ledger.state

    @property
    def applied_index(self) -> int:
        return self.ledger.state.index


async def run_role_change(
    identity: Identity, ledger: Ledger, has_leader: Callable[[], bool], log_error: str = ""
) -> tuple[list[tuple[bool, str]], LoopRecord]:
    """Run for an hour; return each restart's `(votes, timing)` and the loop record."""
    restarts: list[tuple[bool, str]] = []

    async def barrier() -> int:
        if not has_leader():
            raise NotLeaderError(None)
        return ledger.state.index

    async def restart(desired: Identity) -> None:
        restarts.append((desired.votes, desired.timing))
        await trio.sleep_forever()

    clock, record = VirtualClock(), LoopRecord()
    replica = cast(Replica, FakeReplica(ledger))
    change = RoleChange(identity, replica, barrier, restart, Wakeup(), clock, log_error)
    with trio.move_on_after(3600):
        await change.run(LoopReporter(record, clock, lambda: None))
    return restarts, record


async def collect_restarts(
    identity: Identity, ledger: Ledger, has_leader: Callable[[], bool]
) -> list[tuple[bool, str]]:
    return (await run_role_change(identity, ledger, has_leader))[0]


@pytest.mark.extended
async def test_log_replay_does_not_demote_new_voter(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    # The log replayed so far has an outdated role and timing.
    ledger.do(c.SetTiming(timing="wan", by="n"))
    me = make_identity("m", votes=True)
    assert await collect_restarts(me, ledger, lambda: False) == []

    def apply_remaining() -> bool:
        ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
        ledger.do(c.SetTiming(timing="lan", by="n"))
        return True

    assert await collect_restarts(me, ledger, apply_remaining) == []
    ledger.do(c.ChangeRole(member="m", role="node", by="n"))
    assert await collect_restarts(me, ledger, lambda: True) == [(False, "lan")]


async def test_promotion_takes_effect_without_leader(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    assert await collect_restarts(make_identity("m", votes=False), ledger, lambda: False) == [
        (True, "lan")
    ]


@pytest.mark.extended
async def test_leaderless_promotion_waits_while_entries_arrive(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))
    # On a busy machine, entries may pause for several seconds.
    arriving = iter(("lan", "wan", *["nothing"] * 7, "lan", None))

    def apply_next() -> bool:
        match next(arriving, "all"):
            case None:
                ledger.do(c.ChangeRole(member="m", role="node", by="n"))
            case "lan" | "wan" as timing:
                ledger.do(c.SetTiming(timing=timing, by="n"))
        return False

    assert await collect_restarts(make_identity("m", votes=False), ledger, apply_next) == []


@pytest.mark.extended
async def test_log_replay_does_not_restore_old_voter_role(
    ledger: Ledger, autojump_clock: MockClock
) -> None:
    ledger.do(c.ChangeRole(member="m", role="voter", by="n"))

    def apply_remaining() -> bool:
        ledger.do(c.ChangeRole(member="m", role="node", by="n"))
        return True

    assert await collect_restarts(make_identity("m", votes=False), ledger, apply_remaining) == []


def test_new_voter_gets_empty_log_and_existing_log_is_kept(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    prepare_next_boot(paths, make_identity("m", votes=False))
    assert not paths.log.exists()
    prepare_next_boot(paths, make_identity("m", votes=True))
    assert storage.is_bootstrapped(RealDisk(paths.log))
    before = sorted(path.read_bytes() for path in paths.log.iterdir())
    prepare_next_boot(paths, make_identity("m", votes=True))
    assert sorted(path.read_bytes() for path in paths.log.iterdir()) == before


@pytest.mark.extended
async def test_damaged_log_is_reported_with_fix(ledger: Ledger, autojump_clock: MockClock) -> None:
    ledger.do(c.ChangeRole(member="n", role="voter", by="n"))
    restarts, record = await run_role_change(
        make_identity("n", votes=True), ledger, lambda: False, "Record 7 is damaged."
    )
    assert restarts == [] and not record.healthy
    assert "Record 7 is damaged" in record.reason and "operator role n node" in record.reason
