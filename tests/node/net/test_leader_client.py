"""Requests to the leader over a link: responses, errors and unknown outcomes."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from ringrift.cluster.pipeline.cluster.expiry import ClaimKey, LeaseTable, LeaseTimeouts
from ringrift.cluster.state.commands import Command, CommandError, OpenSession, SetConfigMode
from ringrift.cluster.state.results import Done
from ringrift.node.net.leader_api import LeaderApi, LeaderClient
from ringrift.node.net.link import Link
from ringrift.node.net.pending import PendingRequests
from ringrift.node.raft.replica import CommitResult, NotLeaderError, OutcomeUnknownError
from ringrift.wire import peer as p
from tests.support.cluster.state.cluster import CONFIG, Ledger
from tests.support.node.virtual_clock import VirtualClock

PAUSE = SetConfigMode(config=CONFIG, mode="paused", by="n")


class FakeLeader:
    """A fake leader "v" with member "n". If `fails` is set, requests raise it."""

    node_id = leader_id = "v"
    term = 1

    def __init__(self) -> None:
        self.state = Ledger.bootstrap().state
        self.fails: Exception | None = None
        self.slow = 0.0
        self.proposals: list[object] = []

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        self.proposals.append((session, seq, command))
        await trio.sleep(self.slow)
        if self.fails is not None:
            raise self.fails
        return CommitResult(7, Done("done"))

    async def read_barrier(self) -> int:
        if self.fails is not None:
            raise self.fails
        return 9


class FakeLeaderApi(LeaderApi):
    """A leader API that reports claims on items above 1 as stale."""

    def __init__(self, leader: FakeLeader) -> None:
        super().__init__(leader, LeaseTable(LeaseTimeouts(30, 600, 60, 300)), VirtualClock())

    def renew(self, node: str, claims: Iterable[ClaimKey]) -> tuple[ClaimKey, ...]:
        if isinstance(self.voter.fails, NotLeaderError):
            raise self.voter.fails
        return tuple(claim for claim in claims if claim[0] > 1)


class ClientNode:
    """A node "n" with a link to the leader "v"."""

    def __init__(self) -> None:
        self.leader = FakeLeader()
        self.leader_id: str | None = "v"
        near, far = memory_stream_pair()
        clock = VirtualClock()
        self.link = Link(near, bytes(16), "v", clock, dialled=True)
        self.far = Link(far, bytes(16), "n", clock, dialled=False)
        self.links = {"v": self.link}
        self.client = LeaderClient("n", self.links, clock, 5.0)
        self.requests = self.client.requests
        self.client.connect(self, None)

    def feed(self, after_index: int) -> ClientNode:
        return self

    async def wait_for_entries(self) -> None:
        """Return immediately, as if every entry were already applied."""


@asynccontextmanager
async def connect_client() -> AsyncIterator[ClientNode]:
    local = ClientNode()
    api = FakeLeaderApi(local.leader)
    async with trio.open_nursery() as nursery:

        def serve(message: p.PeerMessage) -> None:
            assert isinstance(message, p.Propose | p.Barrier | p.Renew)
            api.handle_request(nursery, local.far, message)

        def receive(message: p.PeerMessage) -> None:
            assert isinstance(message, p.Proposed | p.BarrierReply | p.Renewed | p.RequestFailed)
            local.requests.on_response("v", message)

        async with trio.open_nursery() as handshakes:
            handshakes.start_soon(local.far.handshake, p.Hello("v", 1, "0", 1))
            await local.link.handshake(p.Hello("n", 1, "0", 1))
        nursery.start_soon(local.far.run, serve)
        nursery.start_soon(local.link.run, receive)
        yield local
        nursery.cancel_scope.cancel()


async def test_leader_handles_commit_barrier_and_renewal(autojump_clock: MockClock) -> None:
    async with connect_client() as local:
        assert await local.client.commit(3, 4, PAUSE) == CommitResult(7, Done("done"))
        assert local.leader.proposals == [(3, 4, PAUSE)]
        assert await local.client.barrier() == 9
        assert await local.client.renew(((1, 5), (2, 6))) == ((2, 6),)


@pytest.mark.parametrize(
    ("raised", "seen"),
    [
        (NotLeaderError("w"), NotLeaderError),
        (OutcomeUnknownError(), OutcomeUnknownError),
        (CommandError("it is too long"), CommandError),
    ],
)
async def test_leader_errors_propagate(
    raised: Exception, seen: type[Exception], autojump_clock: MockClock
) -> None:
    async with connect_client() as local:
        local.leader.fails = raised
        with pytest.raises(seen) as caught:
            await local.client.commit(3, 4, PAUSE)
        if isinstance(caught.value, NotLeaderError):
            assert caught.value.leader_id == "w"
            for send in (local.client.barrier, lambda: local.client.renew(())):
                with pytest.raises(NotLeaderError):
                    await send()


async def test_unauthorized_proposal_is_rejected(autojump_clock: MockClock) -> None:
    async with connect_client() as local:
        with pytest.raises(CommandError, match="n may not propose OpenSession for another"):
            await local.client.commit(0, 0, OpenSession(owner="x", boot=1))
        assert local.leader.proposals == []


async def test_request_fails_without_a_link_to_the_leader(autojump_clock: MockClock) -> None:
    async with connect_client() as local:
        for local.leader_id in ("n", "w"):
            with pytest.raises(NotLeaderError):
                await local.client.commit(3, 4, PAUSE)
        local.links.clear()
        local.leader_id = None
        with pytest.raises(NotLeaderError):
            await local.client.barrier()
        assert local.leader.proposals == []


async def test_client_follows_leader_hint(
    autojump_clock: MockClock,
) -> None:
    async with connect_client() as local:
        local.leader_id = None
        assert await local.client.barrier() == 9
        local.leader.fails = NotLeaderError("w")
        with pytest.raises(NotLeaderError):
            await local.client.barrier()
        local.leader.fails = None
        # There is no link to the hinted leader. The next request tries any peer again.
        with pytest.raises(NotLeaderError) as caught:
            await local.client.barrier()
        assert caught.value.leader_id == "w"
        assert await local.client.barrier() == 9


async def test_pending_request_fails_when_leader_changes(
    autojump_clock: MockClock,
) -> None:
    async with connect_client() as local:
        local.leader.slow = 60.0
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(change_leader_after_delay, local)
            with pytest.raises(OutcomeUnknownError):
                await local.client.commit(3, 4, PAUSE)
        assert 1.0 <= trio.current_time() - began <= 1.25
        with pytest.raises(NotLeaderError):
            await local.client.barrier()


async def change_leader_after_delay(local: ClientNode) -> None:
    await trio.sleep(0.9)
    local.leader_id = None  # During an election, the old leader may still respond.
    await trio.sleep(0.1)
    local.leader_id = "w"


async def test_timeout_or_disconnect_makes_outcome_unknown(autojump_clock: MockClock) -> None:
    async with connect_client() as local:
        local.leader.slow = 60.0
        began = trio.current_time()
        with pytest.raises(OutcomeUnknownError):
            await local.client.commit(3, 4, PAUSE)
        assert trio.current_time() - began == pytest.approx(5.0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disconnect_after_delay, local.requests)
            with pytest.raises(OutcomeUnknownError):
                await local.client.commit(3, 5, PAUSE)
        assert trio.current_time() - began == pytest.approx(6.0)


async def disconnect_after_delay(requests: PendingRequests) -> None:
    await trio.sleep(1.0)
    requests.on_disconnected("x")
    requests.on_disconnected("v")


async def test_response_with_wrong_peer_or_id_is_ignored(autojump_clock: MockClock) -> None:
    async with connect_client() as local:
        local.leader.slow = 1.0
        async with trio.open_nursery() as nursery:

            async def forge() -> None:
                await trio.sleep(0.5)
                local.requests.on_response("x", p.BarrierReply(1, 99))
                local.requests.on_response("v", p.BarrierReply(77, 99))

            nursery.start_soon(forge)
            assert (await local.client.commit(3, 4, PAUSE)).index == 7
