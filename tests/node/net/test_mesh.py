"""Link deduplication, redialing and rejection in an in-memory mesh."""

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net.link import Link
from ringrift.wire import peer as p
from ringrift.wire.raft import TimeoutNow
from tests.support.node.net.mesh_network import MeshNetwork
from tests.support.node.virtual_clock import VirtualClock


@pytest.fixture
async def network(nursery: trio.Nursery) -> MeshNetwork:
    return MeshNetwork(nursery)


async def test_simultaneous_dials_keep_one_link(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    a, b = network.add("a", "b"), network.add("b", "a")
    await trio.sleep(5)
    assert network.linked() == {"a-b", "b-a"}
    assert a.links["b"].dialled and not b.links["a"].dialled
    settled = network.dials
    await trio.sleep(60)
    assert network.dials == settled
    a.send("b", TimeoutNow(7))
    b.send("a", TimeoutNow(8))
    a.send("nobody", TimeoutNow(9))
    await trio.sleep(1)
    assert ("a", p.Consensus(TimeoutNow(7))) in network.received["b"]
    assert ("b", p.Consensus(TimeoutNow(8))) in network.received["a"]


async def test_inbound_link_can_send_messages(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.add("voter")
    network.add("behind-nat", "voter")
    await trio.sleep(1)
    network.meshes["voter"].send("behind-nat", TimeoutNow(1))
    await trio.sleep(1)
    assert ("voter", p.Consensus(TimeoutNow(1))) in network.received["behind-nat"]


async def test_lost_link_is_redialed_with_backoff(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.add("a", "b")
    network.add("b")
    await trio.sleep(1)
    network.down.add("b")
    network.meshes["b"].links["a"].close()
    await trio.sleep(100)
    assert network.linked() == set()
    assert network.dials < 20
    network.down.clear()
    await trio.sleep(11)
    assert network.linked() == {"a-b", "b-a"}


async def test_restarted_peer_replaces_its_unresponsive_link(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.add("b")
    # A machine that loses power does not close its connections.
    near, far = memory_stream_pair()
    dead = Link(near, bytes(16), "b", VirtualClock(), dialled=True)
    network.nursery.start_soon(network.meshes["b"].accept, far, "a")
    await dead.handshake(p.Hello("a", 1, "0", 1))
    await trio.sleep(1)
    assert network.linked() == {"b-a"}
    network.add("a", "b", boot=2)
    await trio.sleep(15)
    assert network.linked() == {"a-b", "b-a"}
    assert network.meshes["b"].links["a"].hello == p.Hello("a", 2, "0", 1)


async def test_duplicate_node_cannot_replace_responsive_link(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    b = network.add("b")
    network.add("a", "b", boot=2)
    await trio.sleep(1)
    first = b.links["a"]
    later, earlier = network.add("a", "b", boot=3), network.add("a", "b", boot=1)
    await trio.sleep(60)
    assert b.links["a"] is first
    assert later.links == earlier.links == {}


async def test_banned_peer_is_disconnected_and_rejected(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.add("a", "b")
    b = network.add("b")
    await trio.sleep(1)
    network.banned.add("a")
    b.refresh()
    await trio.sleep(1)
    assert network.linked() == set()
    await trio.sleep(30)
    assert network.linked() == set()
    assert b.refused > 0
    network.banned.clear()
    await trio.sleep(11)
    assert network.linked() == {"a-b", "b-a"}


async def test_slow_rejected_dials_back_off(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.dial_s = 2.0
    network.banned.add("a")
    network.add("b")
    network.add("a", "b")
    await trio.sleep(300)
    assert 5 < network.dials < 35


async def test_silent_addresses_delay_neither_a_dial_nor_a_redial(
    network: MeshNetwork, autojump_clock: MockClock
) -> None:
    network.ports = [2, 3, 1]
    network.add("a", "b")
    network.add("b")
    await trio.sleep(2)
    assert network.linked() == {"a-b", "b-a"}
    network.ports = [1, 2, 3]
    network.down.add("b")
    network.meshes["b"].links["a"].close()
    await trio.sleep(2)
    network.down.clear()
    await trio.sleep(2)
    assert network.linked() == {"a-b", "b-a"}
