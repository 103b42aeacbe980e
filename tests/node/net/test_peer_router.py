"""A cluster of voters and observers connected by in-memory links."""

import random
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from ringrift.cluster.pipeline.cluster.expiry import ClaimKey, LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.link import LinkError
from ringrift.node.net.mesh import Address, ConnectionPolicy
from ringrift.node.net.peers import PeerRouter
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.replica import Replica
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import Voter
from ringrift.sim.disk import MemoryDisk
from ringrift.wire import peer as p
from ringrift.wire.http.requests import RequestError
from ringrift.wire.raft import Append, RequestVote, TimeoutNow
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, SELFPLAY
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")

VOTERS = ("a", "b", "c")
TIMING = TIMINGS["local"]
ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=3, timeout_s=60)


async def run_inline[T](call: Callable[[], T]) -> T:
    await trio.sleep(0.001)
    return call()


class PermissiveLeaderApi(LeaderApi):
    """A leader API that allows every proposal and reports every lease as stale."""

    def __init__(self, voter: Voter) -> None:
        super().__init__(voter, LeaseTable(LeaseTimeouts(30, 600, 60, 300)), VirtualClock())

    def authorize(self, peer: str, session: int, command: c.Command) -> str | None:
        return None

    def renew(self, node: str, claims: Iterable[ClaimKey]) -> tuple[ClaimKey, ...]:
        return tuple(claims)


class RouterCluster:
    """Nodes by name. Observers make outbound connections only."""

    def __init__(self, nursery: trio.Nursery, protocols: dict[str, int]) -> None:
        self.nursery, self.protocols = nursery, protocols
        self.routers: dict[str, PeerRouter] = {}
        self.replicas: dict[str, Replica] = {}
        self.scopes: dict[str, trio.CancelScope] = {}
        self.boots: dict[str, int] = {}
        self.accepting: dict[str, list[trio.CancelScope]] = {}
        self.disks = {name: MemoryDisk(random.Random(name)) for name in VOTERS}

    async def start(self, name: str) -> None:
        self.boots[name] = self.boots.get(name, 0) + 1
        router = self.routers[name] = PeerRouter(
            p.Hello(name, self.boots.get(name, 1), "0", self.protocols.get(name, 1)),
            bytes.fromhex(CLUSTER_ID),
            VirtualClock(),
            TIMING,
            ConnectionPolicy(
                self._make_dialer(name),
                dial_targets=lambda: {voter: [(voter, 1)] for voter in VOTERS},
                check_peer=lambda peer: None,
            ),
        )
        replica: Voter | Observer
        if name in VOTERS:
            rng = random.Random(f"{name} {trio.current_time()}")
            replica = await Voter.open(
                self.disks[name], VirtualClock(), run_inline, rng, router, TIMING,
                node_id=name, cluster_id=CLUSTER_ID, initial_voters=VOTERS,
            )  # fmt: skip
            router.connect(replica, PermissiveLeaderApi(replica))
        else:
            replica = Observer(CLUSTER_ID, VirtualClock(), TIMING.leader_timeout)
            router.connect(replica, None)
        self.replicas[name] = replica
        scope = self.scopes[name] = trio.CancelScope()

        async def run_node() -> None:
            with scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(replica.run)
                    nursery.start_soon(router.run)

        self.nursery.start_soon(run_node)

    def kill(self, name: str) -> None:
        for scope in (self.scopes[name], *self.accepting.pop(name, [])):
            scope.cancel()
        del self.routers[name], self.replicas[name]

    def _make_dialer(self, name: str) -> Callable[..., object]:
        async def dial(peer: str, address: Address) -> trio.abc.Stream:
            await trio.sleep(0.002)
            if peer not in self.routers or name not in self.routers:
                raise LinkError(f"{peer} is not there.")
            near, far = memory_stream_pair()
            self.nursery.start_soon(self._accept, peer, far, name)
            return near

        return dial

    async def _accept(self, name: str, stream: trio.abc.Stream, peer: str) -> None:
        with trio.CancelScope() as scope:
            self.accepting.setdefault(name, []).append(scope)
            await self.routers[name].mesh.accept(stream, peer)

    async def leader(self) -> str:
        with trio.fail_after(180):
            while True:
                leaders = {replica.leader_id for replica in self.replicas.values()}
                if len(leaders) == 1 and None not in leaders:
                    (name,) = leaders
                    if name in self.replicas:
                        return name
                await trio.sleep(0.05)

    def session(self, name: str, boot: int) -> Proposer:
        return Proposer(self.routers[name].leader_client, VirtualClock(), "n", boot)

    async def settle(self) -> None:
        with trio.fail_after(180):
            while len({replica.applied_index for replica in self.replicas.values()}) > 1:
                await trio.sleep(0.05)
        assert len({replica.state.digest() for replica in self.replicas.values()}) == 1


@asynccontextmanager
async def run_cluster(protocols: dict[str, int] | None = None) -> AsyncIterator[RouterCluster]:
    async with trio.open_nursery() as nursery:
        cluster = RouterCluster(nursery, protocols or {})
        for name in (*VOTERS, "gpu-1", "gpu-2"):
            await cluster.start(name)
        yield cluster
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_every_node_can_propose_and_replicates_state(
    autojump_clock: MockClock,
) -> None:
    async with run_cluster() as cluster:
        await cluster.leader()
        added: list[int] = []
        for boot, name in enumerate(cluster.routers, 1):
            session = cluster.session(name, boot)
            await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
            added.append((await session.propose(ADD)).index)
            assert cluster.replicas[name].applied_index >= added[-1]
        await cluster.settle()
        for replica in cluster.replicas.values():
            assert sorted(replica.state.work.rows) == added
        assert await cluster.routers["gpu-1"].leader_client.barrier() >= added[-1]
        assert await cluster.routers["gpu-2"].leader_client.renew(((1, 2),)) == ((1, 2),)


@pytest.mark.extended
async def test_observer_proposals_survive_leader_failures(autojump_clock: MockClock) -> None:
    async with run_cluster() as cluster:
        session = cluster.session("gpu-1", 1)
        await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
        added: list[int] = []
        for _ in range(4):
            killed = await cluster.leader()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_kill_after_delay, cluster, killed)
                for _ in range(24):
                    added.append((await session.propose(ADD)).index)
            await cluster.start(killed)
        await cluster.leader()
        await cluster.settle()
        assert sorted(cluster.replicas["gpu-2"].state.work.rows) == sorted(added)
        assert len(added) == len(set(added)) == 96


async def _kill_after_delay(cluster: RouterCluster, name: str) -> None:
    await trio.sleep(0.05)
    cluster.kill(name)


@pytest.mark.extended
async def test_raft_messages_from_non_voter_are_ignored(autojump_clock: MockClock) -> None:
    async with run_cluster() as cluster:
        session = cluster.session("gpu-1", 1)
        await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
        leader = await cluster.leader()
        await cluster.settle()
        terms = {cluster.replicas[name].term for name in VOTERS}
        (term,) = terms
        for name in VOTERS:
            cluster.routers["gpu-1"].send(name, TimeoutNow(term))
            cluster.routers["gpu-1"].send(name, RequestVote(term + 9, 10**6, term + 8, False, True))
            # If accepted, an append in the leader's own term would crash it.
            cluster.routers["gpu-1"].send(name, Append(term, 0, 0, 0, 1))
        await trio.sleep(5)
        assert {cluster.replicas[name].term for name in VOTERS} == terms
        assert await cluster.leader() == leader
        assert [cluster.routers[name].ignored_raft_messages for name in VOTERS] == [3, 3, 3]


async def test_unknown_leader_is_trusted_after_hint_from_voter(
    autojump_clock: MockClock,
) -> None:
    async with run_cluster() as cluster:
        await cluster.leader()
        await cluster.settle()
        router = cluster.routers["a"]
        for sender, ignored in (("gpu-2", 1), ("b", 1)):
            hint = p.RequestFailed(10**6, "not_leader", "gpu-1")
            cluster.routers[sender].mesh.links["a"].send(hint)
            await trio.sleep(1)
            cluster.routers["gpu-1"].send("a", Append(0, 0, 0, 0, 1))  # An obsolete term.
            await trio.sleep(1)
            assert router.ignored_raft_messages == ignored


async def test_queries_skip_peers_that_speak_an_older_protocol(autojump_clock: MockClock) -> None:
    async def echo(body: bytes) -> bytes:
        return body

    current = dict.fromkeys(("b", "gpu-1", "gpu-2"), p.QUERY_PROTOCOL)
    async with run_cluster(current) as cluster:
        await cluster.leader()
        await trio.sleep(1)
        for router in cluster.routers.values():
            router.queries.register("echo", echo)
        for name in ("a", "c"):  # An older node cannot decode these messages.
            cluster.routers[name].queries.receive = lambda *_: pytest.fail("received a query")
        queries = cluster.routers["gpu-1"].queries
        with pytest.raises(RequestError) as caught:
            await queries.request("a", "echo", b"!")
        assert caught.value.status == 501
        assert await queries.request("gpu-2", "echo", b"!") == b"!"
