"""Three voters on an in-memory network: elections, failover and leadership transfer."""

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Queued
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError
from ringrift.wire.raft import Append, Entry
from tests.support.node.raft.voters import ADD, NAMES, cluster, open_session

pytestmark = pytest.mark.usefixtures("newest_format")


async def test_three_voters_elect_leader_and_converge(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        session = await open_session(leader)
        added = [(await session.propose(ADD)).index for _ in range(20)]
        await machines.wait_for_convergence()
        for voter in machines.voters.values():
            assert sorted(voter.state.work.rows) == added
            assert voter.voters == NAMES
        assert await leader.read_barrier() == leader.applied_index


async def test_follower_redirects_requests_to_leader(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        follower = next(v for v in machines.voters.values() if v is not leader)
        for request in (
            lambda: follower.commit(0, 0, c.OpenSession(owner="n", boot=1)),
            follower.read_barrier,
            lambda: follower.change_voters(("a", "b")),
            lambda: follower.transfer_leadership("a"),
        ):
            with pytest.raises(NotLeaderError) as caught:
                await request()
            assert caught.value.leader_id == leader.node_id


@pytest.mark.extended
async def test_acknowledged_commands_survive_leader_power_loss(
    autojump_clock: MockClock,
) -> None:
    added: list[int] = []
    async with cluster() as machines:
        for boot in range(1, 7):
            leader = await machines.leader()
            session = await open_session(leader, boot)
            for _ in range(16):
                added.append((await session.propose(ADD)).index)
            machines.kill(leader.node_id)
            rest = await machines.leader()
            assert set(added) <= set(rest.state.work.rows)
            await machines.start(leader.node_id)
        await machines.leader()
        await machines.wait_for_convergence()
        assert all(set(added) <= set(v.state.work.rows) for v in machines.voters.values())


async def test_partitioned_leader_reports_unknown_outcome(
    autojump_clock: MockClock,
) -> None:
    async with cluster() as machines:
        old = await machines.leader()
        await open_session(old)
        (session,) = old.state.sessions.rows
        machines.cut.add(old.node_id)
        with pytest.raises(OutcomeUnknownError):
            await old.commit(session, 9, ADD)
        with pytest.raises(NotLeaderError):
            await old.read_barrier()
        new = await machines.leader(*(name for name in NAMES if name != old.node_id))
        assert new is not old
        # Retry on the new leader. The command runs once, whatever happened to the first attempt.
        queued = (await new.commit(session, 9, ADD)).result
        assert isinstance(queued, Queued)
        machines.cut.clear()
        again = await (await machines.leader()).commit(session, 9, ADD)
        assert again.result == queued
        await machines.wait_for_convergence()
        assert len(new.state.work.rows) == 1


async def test_leadership_transfer_completes_quickly(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        old = await machines.leader()
        target = next(name for name in NAMES if name != old.node_id)
        began = trio.current_time()
        assert await old.transfer_leadership(target)
        assert trio.current_time() - began < 0.1
        assert (await machines.leader()).node_id == target
        with pytest.raises(ChangeRefusedError, match="another voter"):
            await machines.voters[target].transfer_leadership("nobody")
        machines.kill(old.node_id)
        assert not await machines.voters[target].transfer_leadership(old.node_id)
        assert (await machines.leader()).node_id == target


@pytest.mark.extended
async def test_voter_can_be_removed_and_added_again(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        await open_session(leader)
        removed = next(name for name in NAMES if name != leader.node_id)
        remaining = tuple(name for name in NAMES if name != removed)
        await leader.change_voters(remaining)
        assert leader.voters == leader.state.voters == remaining
        with pytest.raises(ChangeRefusedError, match="one voter"):
            await leader.change_voters(remaining)
        machines.kill(removed)
        session = await open_session(leader, 2)
        for _ in range(80):
            await session.propose(ADD)
        # The missing entries have been compacted, so the voter catches up from a snapshot.
        await machines.start(removed)
        await leader.change_voters(NAMES)
        await machines.wait_for_convergence()
        assert machines.voters[removed].voters == NAMES


async def test_speculative_state_includes_entries_not_known_committed(
    autojump_clock: MockClock,
) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        session = await open_session(leader)
        added = [(await session.propose(ADD)).index for _ in range(45)]
        assert (await leader.speculative_state()).digest() == leader.state.digest()
        await machines.wait_for_convergence()
        for name in NAMES:
            machines.kill(name)
        isolated = await machines.start("b")
        await trio.sleep(5)
        assert isolated.leader_id is None
        # Only the entries in its snapshot are known to be committed.
        assert 30 <= isolated.applied_index < added[-1]
        before = isolated.state.digest()
        guess = await isolated.speculative_state()
        assert sorted(guess.work.rows) == added
        assert guess.index >= added[-1] > isolated.state.index
        assert isolated.state.digest() == before


async def test_removed_voter_reports_no_leader(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        await open_session(leader)
        removed = next(name for name in NAMES if name != leader.node_id)
        await leader.change_voters(tuple(name for name in NAMES if name != removed))
        await trio.sleep(2)
        assert machines.voters[removed].leader_id is None
        assert leader.leader_id == leader.node_id


async def test_malformed_appends_are_dropped(autojump_clock: MockClock) -> None:
    async with cluster() as machines:
        leader = await machines.leader()
        follower = next(v for v in machines.voters.values() if v is not leader)
        term, last = leader.term, leader.applied_index
        gap = Entry(last + 5, term, 0, 0, 0, b"")
        back = Entry(last + 1, term - 1, 0, 0, 0, b"")
        for entries in ((gap,), (back,), (Entry(last + 1, term + 9, 0, 0, 0, b""),)):
            follower.deliver(leader.node_id, Append(term, last, term, last, 1, entries))
        assert follower.dropped_messages == 3
        await (await open_session(leader)).propose(ADD)
        await machines.wait_for_convergence()
