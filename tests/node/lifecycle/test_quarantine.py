"""A node with diverged state stops claiming work and gives up leadership."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import cast

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import MARK_EVERY, MAX_MARKS, ClusterState
from ringrift.node.lifecycle.role_change import StateDivergence
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire.peer import SoftState
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command
from tests.support.node.virtual_clock import VirtualClock
from tests.support.replacing import ConstantPatcher

pytestmark = pytest.mark.extended

NODES = ("n", "v", "w")


def make_states(diverged: str) -> dict[str, ClusterState]:
    """Return three voters' states at the first digest checkpoint, corrupting one if named."""
    made: dict[str, ClusterState] = {}
    for node in NODES:
        ledger = Ledger.bootstrap()
        for other in NODES[1:]:
            ledger.do(join_command(other))
        ledger.state.voters = NODES
        if node == diverged:
            rows = ledger.state.configs.rows
            rows[CONFIG] = replace(rows[CONFIG], mode="paused")
        while ledger.state.index < MARK_EVERY:
            ledger.do(c.SetConfigMode(config="square8_2p", mode="active", by="n"))
        made[node] = ledger.state
    return made


def make_gossip(states: Mapping[str, ClusterState]) -> Callable[[], Mapping[str, SoftStateRecord]]:
    def get_records() -> Mapping[str, SoftStateRecord]:
        return {
            node: SoftStateRecord(1, 1, 0.0, SoftState(mark=max(state.marks.items())))
            for node, state in states.items()
        }

    return get_records


@dataclass
class FakeVoter:
    """A leader that can transfer leadership only to `successors`."""

    state: ClusterState
    successors: tuple[str, ...] = ("w",)
    leader_id: str | None = "n"
    voters: tuple[str, ...] = NODES
    asked: list[str] = field(default_factory=list)

    async def transfer_leadership(self, to: str) -> bool:
        self.asked.append(to)
        if to not in self.successors:
            raise ChangeRefusedError("Invalid transfer target.")
        self.leader_id = to
        return True


async def run_check(
    me: str, replica: object, states: Mapping[str, ClusterState]
) -> tuple[StateDivergence, LoopRecord, list[str]]:
    """Run the check for ten seconds; return it, its loop record and the restart reasons."""
    record, restarts = LoopRecord(), list[str]()
    clock = VirtualClock()
    quarantine = StateDivergence(me, cast(Voter, replica), make_gossip(states), clock)
    with trio.move_on_after(10):
        await quarantine.run(LoopReporter(record, clock, lambda: None), restarts.append)
    return quarantine, record, restarts


async def test_matching_digests_are_healthy(autojump_clock: MockClock) -> None:
    states = make_states(diverged="")
    quarantine, record, _ = await run_check("n", FakeVoter(states["n"]), states)
    assert (quarantine.reason, record.reason) == ("", "state matches 2 peers at entry 1000")
    assert record.metrics == {"entry": 1000, "equal": 2, "odd": 0} and record.healthy


async def test_healthy_node_reports_diverged_peer(autojump_clock: MockClock) -> None:
    states = make_states(diverged="w")
    quarantine, record, _ = await run_check("n", FakeVoter(states["n"]), states)
    assert quarantine.reason == "" and not record.healthy
    assert record.reason == "nodes with diverged state: w"


@pytest.mark.parametrize("successors", [("v",), ("w",)])
async def test_diverged_leader_steps_down_and_suggests_fix(
    autojump_clock: MockClock, successors: tuple[str, ...]
) -> None:
    states = make_states(diverged="n")
    voter = FakeVoter(states["n"], successors)
    quarantine, record, restarts = await run_check("n", voter, states)
    assert quarantine.reason == "state diverged from the voters at entry 1000"
    assert "operator role n node" in record.reason and not record.healthy
    assert voter.leader_id == successors[0] and restarts == []
    assert "n" not in voter.asked


async def test_diverged_observer_restarts(
    autojump_clock: MockClock,
) -> None:
    states = make_states(diverged="n")
    observer = Observer.__new__(Observer)
    observer._core = FakeVoter(states["n"])  # type: ignore[assignment] # pyright: ignore
    _, _, restarts = await run_check("n", observer, states)
    assert set(restarts) == {"state diverged from the voters at entry 1000"}


def test_only_recent_digests_are_kept(bounds: ConstantPatcher) -> None:
    bounds("ringrift.cluster.state.state", MARK_EVERY=10)
    ledger = Ledger.bootstrap()
    while ledger.state.index < (MAX_MARKS + 2) * 10:
        ledger.do(c.SetConfigMode(config="square8_2p", mode="active", by="n"))
    marks = ledger.state.marks
    assert len(marks) == MAX_MARKS and max(marks) == (MAX_MARKS + 2) * 10
    assert marks[max(marks)] == ledger.state.digest()
