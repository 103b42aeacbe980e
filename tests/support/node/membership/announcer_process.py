"""A subprocess that announces itself over mDNS and prints the address of each peer it finds.

Usage: ``python announcer_process.py NODE CLUSTER_ID LISTEN PORT``. It exits when stdin closes.
"""

import sys

import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.node.membership.addresses import AddressBook
from ringrift.node.membership.discovery import Discovery
from ringrift.node.membership.mdns import Announcement
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.settings.schema import DiscoverySettings


async def main(node: str, cluster_id: str, listen: str, port: str) -> None:
    book, clock = AddressBook(), SystemClock()

    def print_peers() -> None:
        for other in book.nodes(clock.now()):
            host, port = book.addresses(other, clock.now())[0]
            print(f"{other} {host} {port}", flush=True)

    me = Announcement(node, cluster_id, "0", int(port))
    settings = DiscoverySettings(tailscale=False)
    discovery = Discovery(me, listen, settings, book, print_peers, clock, ThreadRunner(2))
    async with trio.open_nursery() as nursery:
        reporter = LoopReporter(LoopRecord(), clock, lambda: None)
        nursery.start_soon(discovery.run_mdns, reporter)
        await trio.to_thread.run_sync(sys.stdin.read)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
