"""An in-memory network of peer meshes."""

from collections.abc import Callable

import trio
from trio.testing import memory_stream_pair

from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.mesh import Address, ConnectionPolicy, Mesh
from ringrift.wire import peer as p
from tests.support.node.virtual_clock import VirtualClock


class MeshNetwork:
    """Meshes connected by in-memory streams, keyed by node ID."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.meshes: dict[str, Mesh] = {}
        self.received: dict[str, list[tuple[str, p.PeerMessage]]] = {}
        self.banned: set[str] = set()
        self.down: set[str] = set()
        self.ports = [1]
        """The ports that are dialed. All but port 1 are silent."""
        self.dials, self.dial_s = 0, 0.01

    def add(self, name: str, *wanted: str, boot: int = 1) -> Mesh:
        received = self.received.setdefault(name, [])

        def receive(link: Link, message: p.PeerMessage) -> None:
            received.append((link.peer, message))

        mesh = Mesh(
            p.Hello(name, boot, "0", 1),
            bytes(16),
            VirtualClock(),
            ConnectionPolicy(
                self._make_dialer(name),
                dial_targets=lambda: {
                    peer: [(peer, port) for port in self.ports] for peer in wanted
                },
                check_peer=lambda peer: f"{peer} is banned" if peer in self.banned else None,
            ),
            receive=receive,
            on_connected=lambda peer: None,
            on_disconnected=lambda peer: None,
        )
        self.meshes[name] = mesh
        self.nursery.start_soon(mesh.run)
        return mesh

    def _make_dialer(self, name: str) -> Callable[..., object]:
        async def dial(peer: str, address: Address) -> trio.abc.Stream:
            self.dials += 1
            if address[1] != 1:
                await trio.sleep_forever()
            await trio.sleep(self.dial_s)
            if peer in self.down or name in self.down:
                raise LinkError(f"{peer} is not there.")
            near, far = memory_stream_pair()
            self.nursery.start_soon(self.meshes[peer].accept, far, name)
            return near

        return dial

    def linked(self) -> set[str]:
        return {f"{name}-{peer}" for name, mesh in self.meshes.items() for peer in mesh.links}
