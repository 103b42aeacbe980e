"""Asking the leader over a link: answers, refusals, and what is not known."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import pytest
import trio
from cluster_support import CONFIG, Ledger
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net.leader_api import LeaderApi, LeaderClient, PendingRequests
from ringrift.node.net.link import Link
from ringrift.node.pipeline.expiry import ClaimKey, LeaseTable, LeaseTimeouts
from ringrift.node.raft.replica import CommitResult, NotLeaderError, OutcomeUnknownError
from ringrift.node.state.commands import Command, CommandError, OpenSession, SetConfigMode
from ringrift.node.state.results import Done
from ringrift.wire import peer as p
from tests.node.virtual_clock import VirtualClock

PAUSE = SetConfigMode(config=CONFIG, mode="paused", by="n")


class Leader:
    """A voter "v" that leads, with "n" as member; `fails` is raised instead of answering."""

    node_id = leader_id = "v"
    term = 1

    def __init__(self) -> None:
        self.state = Ledger.bootstrap().state
        self.fails: Exception | None = None
        self.slow = 0.0
        self.asked: list[object] = []

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        self.asked.append((session, seq, command))
        await trio.sleep(self.slow)
        if self.fails is not None:
            raise self.fails
        return CommitResult(7, Done("so it is"))

    async def read_barrier(self) -> int:
        if self.fails is not None:
            raise self.fails
        return 9


class Api(LeaderApi):
    """Knows no claims of items above 1."""

    def __init__(self, leader: Leader) -> None:
        super().__init__(leader, LeaseTable(LeaseTimeouts(30, 600, 60, 300)), VirtualClock())

    def renew(self, node: str, claims: Iterable[ClaimKey]) -> tuple[ClaimKey, ...]:
        if isinstance(self.voter.fails, NotLeaderError):
            raise self.voter.fails
        return tuple(claim for claim in claims if claim[0] > 1)


class Site:
    """A node "n" with a link to the leader "v"."""

    def __init__(self) -> None:
        self.leader = Leader()
        self.leader_id: str | None = "v"
        near, far = memory_stream_pair()
        clock = VirtualClock()
        self.link = Link(near, bytes(16), "v", clock, dialled=True)
        self.far = Link(far, bytes(16), "n", clock, dialled=False)
        self.asking = PendingRequests(clock, 5.0)
        self.links = {"v": self.link}
        self.gateway = LeaderClient("n", self.links, self.asking)
        self.gateway.connect(self, None)

    def feed(self, after_index: int) -> "Site":
        return self

    async def more(self) -> None:
        """Every entry is applied here at once."""


@asynccontextmanager
async def site() -> AsyncIterator[Site]:
    here = Site()
    api = Api(here.leader)
    async with trio.open_nursery() as nursery:

        def serve(message: p.PeerMessage) -> None:
            assert isinstance(message, p.Propose | p.Barrier | p.Renew)
            api.handle_request(nursery, here.far, message)

        def hear(message: p.PeerMessage) -> None:
            assert isinstance(message, p.Proposed | p.BarrierReply | p.Renewed | p.RequestFailed)
            here.asking.on_response("v", message)

        async with trio.open_nursery() as greeting:
            greeting.start_soon(here.far.handshake, p.Hello("v", 1, "0", 1))
            await here.link.handshake(p.Hello("n", 1, "0", 1))
        nursery.start_soon(here.far.run, serve)
        nursery.start_soon(here.link.run, hear)
        yield here
        nursery.cancel_scope.cancel()


async def test_the_leader_answers(autojump_clock: MockClock) -> None:
    async with site() as here:
        assert await here.gateway.commit(3, 4, PAUSE) == CommitResult(7, Done("so it is"))
        assert here.leader.asked == [(3, 4, PAUSE)]
        assert await here.gateway.barrier() == 9
        assert await here.gateway.renew(((1, 5), (2, 6))) == ((2, 6),)


@pytest.mark.parametrize(
    ("raised", "seen"),
    [
        (NotLeaderError("w"), NotLeaderError),
        (OutcomeUnknownError(), OutcomeUnknownError),
        (CommandError("it is too long"), CommandError),
    ],
)
async def test_what_the_leader_cannot_do_is_told(
    raised: Exception, seen: type[Exception], autojump_clock: MockClock
) -> None:
    async with site() as here:
        here.leader.fails = raised
        with pytest.raises(seen) as told:
            await here.gateway.commit(3, 4, PAUSE)
        if isinstance(told.value, NotLeaderError):
            assert told.value.leader_id == "w"
            for ask in (here.gateway.barrier, lambda: here.gateway.renew(())):
                with pytest.raises(NotLeaderError):
                    await ask()


async def test_a_peer_may_be_forbidden_a_command(autojump_clock: MockClock) -> None:
    async with site() as here:
        with pytest.raises(CommandError, match="n may not propose a OpenSession for another"):
            await here.gateway.commit(0, 0, OpenSession(owner="x", boot=1))
        assert here.leader.asked == []


async def test_without_a_link_to_the_leader_nothing_is_asked(autojump_clock: MockClock) -> None:
    async with site() as here:
        for here.leader_id in ("n", "w"):
            with pytest.raises(NotLeaderError):
                await here.gateway.commit(3, 4, PAUSE)
        here.links.clear()
        here.leader_id = None
        with pytest.raises(NotLeaderError):
            await here.gateway.barrier()
        assert here.leader.asked == []


async def test_who_knows_no_leader_asks_anybody_and_then_whom_they_name(
    autojump_clock: MockClock,
) -> None:
    async with site() as here:
        here.leader_id = None
        assert await here.gateway.barrier() == 9
        here.leader.fails = NotLeaderError("w")
        with pytest.raises(NotLeaderError):
            await here.gateway.barrier()
        here.leader.fails = None
        # "w" was named, but there is no link to it; the time after that, anybody is asked again.
        with pytest.raises(NotLeaderError) as told:
            await here.gateway.barrier()
        assert told.value.leader_id == "w"
        assert await here.gateway.barrier() == 9


async def test_nobody_waits_for_a_leader_that_another_has_replaced(
    autojump_clock: MockClock,
) -> None:
    async with site() as here:
        here.leader.slow = 60.0
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(another_leads_soon, here)
            with pytest.raises(OutcomeUnknownError):
                await here.gateway.commit(3, 4, PAUSE)
        assert 1.0 <= trio.current_time() - began <= 1.25
        with pytest.raises(NotLeaderError):
            await here.gateway.barrier()


async def another_leads_soon(here: Site) -> None:
    await trio.sleep(0.9)
    here.leader_id = None  # while they elect, the old one may still come back
    await trio.sleep(0.1)
    here.leader_id = "w"


async def test_silence_and_a_lost_link_leave_the_outcome_open(autojump_clock: MockClock) -> None:
    async with site() as here:
        here.leader.slow = 60.0
        began = trio.current_time()
        with pytest.raises(OutcomeUnknownError):
            await here.gateway.commit(3, 4, PAUSE)
        assert trio.current_time() - began == pytest.approx(5.0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lose_soon, here.asking)
            with pytest.raises(OutcomeUnknownError):
                await here.gateway.commit(3, 5, PAUSE)
        assert trio.current_time() - began == pytest.approx(6.0)


async def lose_soon(asking: PendingRequests) -> None:
    await trio.sleep(1.0)
    asking.on_disconnected("x")
    asking.on_disconnected("v")


async def test_an_answer_of_another_peer_is_not_taken(autojump_clock: MockClock) -> None:
    async with site() as here:
        here.leader.slow = 1.0
        async with trio.open_nursery() as nursery:

            async def forge() -> None:
                await trio.sleep(0.5)
                here.asking.on_response("x", p.BarrierReply(1, 99))
                here.asking.on_response("v", p.BarrierReply(77, 99))

            nursery.start_soon(forge)
            assert (await here.gateway.commit(3, 4, PAUSE)).index == 7
