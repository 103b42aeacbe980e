"""Discovery with real multicast, on loopback and between network namespaces."""

import os
import secrets
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from ringrift.base.clock import Clock, SystemClock, ThreadRunner
from ringrift.node.membership.addresses import AddressBook, InvalidSeedError, list_local_addresses
from ringrift.node.membership.discovery import MIN_BACKOFF_S, POLL_INTERVAL_S, Discovery
from ringrift.node.membership.mdns import (
    SERVICE,
    Announcement,
    Mdns,
    MdnsError,
    ServiceRecords,
    select_multicast_interfaces,
)
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, check_loop_health
from ringrift.settings.schema import DiscoverySettings
from tests.support.blocking import run_after_checkpoint
from tests.support.node.virtual_clock import VirtualClock
from tests.support.paths import ROOT
from tests.support.replacing import ObjectPatcher

ON_LOOPBACK = DiscoverySettings(interfaces=("127.0.0.1",))
WAIT_TIMEOUT_S = 60


class Node:
    """A node running discovery. `notifications` counts its new-address callbacks."""

    def __init__(
        self,
        node: str,
        cluster_id: str,
        port: int = 1,
        settings: DiscoverySettings = ON_LOOPBACK,
        listen: str = "127.0.0.1",
        clock: Clock | None = None,
        programs: tuple[str, ...] = (),
    ) -> None:
        self.clock = clock or SystemClock()
        self.book, self.record, self.notifications = AddressBook(), LoopRecord(), 0
        self.changed = trio.Event()
        self.discovery = Discovery(
            Announcement(node, cluster_id, "0.1.0", port),
            listen,
            settings,
            self.book,
            self.notify,
            self.clock,
            ThreadRunner(2) if clock is None else run_after_checkpoint,
            programs,
        )

    def notify(self) -> None:
        self.notifications += 1

    def make_reporter(self) -> LoopReporter:
        return LoopReporter(self.record, self.clock, lambda: None)

    async def until(self, condition: Callable[[], bool]) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not condition():
                await trio.sleep(0.05)

    def known_addresses(self, node: str) -> tuple[tuple[str, int], ...]:
        return self.book.addresses(node, self.clock.now())


def new_id(prefix: str) -> str:
    """Return a unique ID, because other test runs may share the network."""
    return f"{prefix}-{secrets.token_hex(4)}"


@pytest.mark.extended
async def test_peers_discover_each_other_on_loopback() -> None:
    before = set(threading.enumerate())
    ours, theirs = secrets.token_hex(16), secrets.token_hex(16)
    a, b, c = new_id("a"), new_id("b"), new_id("c")
    nodes = {a: Node(a, ours, 11), b: Node(b, ours, 22), c: Node(c, theirs, 33)}
    async with trio.open_nursery() as running:
        for node in nodes.values():
            running.start_soon(node.discovery.run_mdns, node.make_reporter())
        await nodes[a].until(lambda: bool(nodes[a].known_addresses(b)))
        await nodes[b].until(lambda: bool(nodes[b].known_addresses(a)))
        await nodes[a].until(lambda: bool(nodes[a].record.metrics["foreign_nodes"]))
        assert nodes[a].known_addresses(b) == (("127.0.0.1", 22),)
        assert nodes[b].known_addresses(a) == (("127.0.0.1", 11),)
        assert nodes[a].notifications == nodes[b].notifications == 1
        assert nodes[a].book.nodes(nodes[a].clock.now()) == (b,)
        assert nodes[a].record.metrics["nodes"] == 1
        assert nodes[a].record.healthy
        reason = nodes[a].record.reason
        assert reason.startswith("1 other node of this cluster on this network, and nodes of ")
        assert len(nodes[c].book) == 0
        running.cancel_scope.cancel()
    assert {t for t in threading.enumerate() if "zeroconf" in t.name} <= before


@pytest.mark.extended
async def test_departed_peer_leaves_metrics_but_stays_in_address_book() -> None:
    ours, a, b = secrets.token_hex(16), new_id("a"), new_id("b")
    stays, leaves = Node(a, ours, 11), Node(b, ours, 22)
    async with trio.open_nursery() as running:
        running.start_soon(stays.discovery.run_mdns, stays.make_reporter())
        async with trio.open_nursery() as short:
            short.start_soon(leaves.discovery.run_mdns, leaves.make_reporter())
            await stays.until(lambda: stays.record.metrics.get("nodes") == 1)
            short.cancel_scope.cancel()
        await stays.until(lambda: stays.record.metrics["nodes"] == 0)
        assert stays.known_addresses(b) == (("127.0.0.1", 22),)
        running.cancel_scope.cancel()


@pytest.mark.extended
async def test_malformed_announcements_are_counted_and_ignored() -> None:
    import zeroconf

    names = [new_id("mangled") for _ in range(3)]
    txts: list[dict[str, str | bytes]] = [{}, {"node": b"\xff" * 70}, {"incarnation": "x"}]

    def announce() -> zeroconf.Zeroconf:
        announcer = zeroconf.Zeroconf(["127.0.0.1"])
        for name, txt in zip(names, txts, strict=True):
            info = zeroconf.ServiceInfo(
                SERVICE, f"{name}.{SERVICE}", port=9, properties=txt, parsed_addresses=["127.0.0.1"]
            )
            announcer.register_service(info, cooperating_responders=True)
        return announcer

    node = Node(new_id("a"), secrets.token_hex(16))
    announcer = await trio.to_thread.run_sync(announce)
    try:
        async with trio.open_nursery() as running:
            running.start_soon(node.discovery.run_mdns, node.make_reporter())
            await node.until(lambda: node.record.metrics.get("unreadable", 0) >= len(names))
            assert len(node.book) == 0
            assert node.record.healthy
            running.cancel_scope.cancel()
    finally:
        await trio.to_thread.run_sync(announcer.close)


@pytest.mark.extended
def test_long_name_resolves_and_unknown_name_does_not() -> None:
    me = Announcement(new_id("x" * 55)[:64], secrets.token_hex(16), "0", 7)
    received = threading.Event()
    mdns = Mdns(me, ["127.0.0.1"], ["127.0.0.1"], lambda name, gone: received.set())
    try:
        assert received.wait(WAIT_TIMEOUT_S)
        records = mdns.resolve(f"{me.node[:60]}.{SERVICE}")
        assert isinstance(records, ServiceRecords)
        assert records.txt[b"node"] == me.node.encode()
        assert mdns.resolve("no name of ours") is None
    finally:
        mdns.close()


@pytest.mark.parametrize(
    ("interface", "reason"), [("eth99", "eth99"), ("10.255.254.253", "10.255.254.253"), ("", "''")]
)
def test_unknown_interface_error_names_the_setting(interface: str, reason: str) -> None:
    me = Announcement("a", "a" * 32, "0", 7)
    with pytest.raises(MdnsError) as caught:
        Mdns(me, ["127.0.0.1"], [interface], lambda name, gone: None)
    assert reason in str(caught.value)
    assert "[discovery] interfaces" in str(caught.value)
    assert "\n" not in str(caught.value)


INTERFACES = {
    "lo": (1, ["127.0.0.1", "::1"]),
    "eth0": (2, ["192.0.2.2", "2001:db8::2", "fe80::2%eth0"]),
    "veth9": (3, ["fe80::9%veth9"]),
}


@pytest.mark.parametrize(
    ("wanted", "platform", "places"),
    [
        ((), "linux", ["127.0.0.1", "192.0.2.2", 2]),
        ((), "darwin", ["127.0.0.1", "192.0.2.2"]),
        (("eth0",), "linux", ["192.0.2.2", 2]),
        (("2001:db8::2",), "darwin", ["2001:db8::2"]),
        (("127.0.0.1",), "linux", ["127.0.0.1"]),
    ],
)
def test_multicast_interfaces_depend_on_settings_and_platform(
    wanted: tuple[str, ...], platform: str, places: list[str | int]
) -> None:
    assert select_multicast_interfaces(wanted, INTERFACES, platform) == places


async def test_mdns_failure_is_reported_and_retried_with_backoff(
    nursery: trio.Nursery, autojump_clock: MockClock, instead: ObjectPatcher
) -> None:
    created: list[float] = []

    class Broken:
        def __init__(self, *_: object) -> None:
            created.append(trio.current_time())
            if len(created) < 12:
                raise MdnsError("multicast is unavailable")

        def close(self) -> None: ...

    instead(Mdns, Broken)
    node = Node("a", "a" * 32, clock=VirtualClock())
    (loop, _) = node.discovery.loops()
    nursery.start_soon(loop.body, node.make_reporter())
    await trio.sleep(1)
    assert check_loop_health(loop, node.record, trio.current_time()) == (
        False,
        "multicast is unavailable",
    )
    while len(created) < 12:
        await trio.sleep(10)
        assert check_loop_health(loop, node.record, trio.current_time())[1] in (
            "multicast is unavailable",
            "0 other nodes of this cluster on this network",
        ), "backoff must not be reported as a hung loop"
    delays = [after - before for before, after in pairwise(created)]
    assert delays[0] == MIN_BACKOFF_S
    assert delays == sorted(delays)
    await trio.sleep(1)
    assert check_loop_health(loop, node.record, trio.current_time())[0]


async def test_address_change_restarts_mdns(
    nursery: trio.Nursery, autojump_clock: MockClock, instead: ObjectPatcher
) -> None:
    announced: list[object] = []
    closed: list[object] = []

    class Silent:
        def __init__(self, me: object, addresses: object, *_: object) -> None:
            self.addresses = addresses
            announced.append(addresses)

        def close(self) -> None:
            closed.append(self.addresses)

    now = ["10.0.0.1"]
    instead(Mdns, Silent)
    instead(list_local_addresses, lambda listen, limit: tuple(now))
    node = Node("a", "a" * 32, clock=VirtualClock(), listen="0.0.0.0")
    nursery.start_soon(node.discovery.run_mdns, node.make_reporter())
    await trio.sleep(5 * POLL_INTERVAL_S)
    assert announced == [("10.0.0.1",)]
    now.append("10.0.0.2")
    await trio.sleep(POLL_INTERVAL_S + 1)
    assert announced == [("10.0.0.1",), ("10.0.0.1", "10.0.0.2")]
    now.clear()
    await trio.sleep(2 * POLL_INTERVAL_S)
    assert closed == announced
    assert (node.record.healthy, node.record.reason) == (
        False,
        "this machine has no network address; connect it to a network",
    )


@pytest.mark.extended
async def test_tailscale_loop_reports_hints_and_errors(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    program = tmp_path / "tailscale"
    program.write_text(
        '#!/bin/sh\necho \'{"BackendState": "Running", "Peer": {"k": '
        '{"Online": true, "TailscaleIPs": ["100.64.0.2"]}}}\'\n'
    )
    program.chmod(0o755)
    node = Node("a", "a" * 32, 77, programs=(str(program),))
    absent = Node("b", "a" * 32, 77, programs=("/nowhere",))
    for each in (node, absent):
        nursery.start_soon(each.discovery.run_tailscale, each.make_reporter())
        await each.until(lambda: each.record.runs == 1)  # noqa: B023 - awaited in the loop
    assert node.book.list_unidentified_addresses(node.clock.now()) == (("100.64.0.2", 77),)
    assert node.notifications == 1
    assert node.record.metrics == {"machines": 1, "online": 1}
    assert (absent.record.healthy, absent.record.reason) == (True, "not installed")
    program.write_text("#!/bin/sh\necho nonsense\n")
    again = Node("a", "a" * 32, 77, programs=(str(program),))
    nursery.start_soon(again.discovery.run_tailscale, again.make_reporter())
    await again.until(lambda: again.record.runs == 1)
    assert not again.record.healthy
    assert "cannot parse" in again.record.reason


def test_settings_control_discovery_sources_and_seed_addresses() -> None:
    clock, book = SystemClock(), AddressBook()
    me = Announcement("a", "a" * 32, "0", 8775)

    def loops(settings: DiscoverySettings) -> list[str]:
        created = Discovery(me, "", settings, book, lambda: None, clock, ThreadRunner(1))
        return [loop.name for loop in created.loops()]

    assert loops(DiscoverySettings()) == ["mdns", "tailscale"]
    assert loops(DiscoverySettings(mdns=False, tailscale=False, seeds=("gpu-1", "b:9"))) == []
    assert book.list_unidentified_addresses(clock.now()) == (("gpu-1", 8775), ("b", 9))
    with pytest.raises(InvalidSeedError, match="'b:x'"):
        loops(DiscoverySettings(seeds=("b:x",)))


@contextmanager
def connected_namespaces(network: str) -> Iterator[dict[str, str]]:
    """Create two network namespaces joined by a veth pair; yield their addresses by name."""
    ip = shutil.which("ip")
    if os.geteuid() != 0 or ip is None:
        pytest.skip("network namespaces need root and the program ip")
    tag = secrets.token_hex(3)
    namespaces = {f"rr-{tag}-{i}": f"{network}{i}" for i in (1, 2)}

    def run(*command: str) -> None:
        subprocess.run((ip, *command), check=True, capture_output=True, timeout=20)

    try:
        try:
            for name in namespaces:
                run("netns", "add", name)
            run("link", "add", f"rr{tag}1", "type", "veth", "peer", "name", f"rr{tag}2")
        except subprocess.CalledProcessError as error:
            pytest.skip(f"network namespaces cannot be made here: {error.stderr.decode().strip()}")
        for i, (name, address) in enumerate(namespaces.items(), start=1):
            run("link", "set", f"rr{tag}{i}", "netns", name)
            inside = partial(run, "-n", name)
            family = ("-6", "64", "nodad") if ":" in address else ("-4", "24")
            given = (f"{address}/{family[1]}", "dev", f"rr{tag}{i}", *family[2:])
            inside(family[0], "address", "add", *given)
            inside("link", "set", f"rr{tag}{i}", "up")
            inside("link", "set", "lo", "up")
        yield namespaces
    finally:
        subprocess.run((ip, "link", "delete", f"rr{tag}1"), capture_output=True, check=False)
        for name in namespaces:
            subprocess.run((ip, "netns", "delete", name), capture_output=True, check=False)


@pytest.mark.extended
@pytest.mark.parametrize(("network", "listen"), [("10.213.77.", "0.0.0.0"), ("fd77::", "::")])
async def test_peers_discover_each_other_across_namespaces(network: str, listen: str) -> None:
    script, cluster_id = (
        ROOT / "tests/support/node/membership/announcer_process.py",
        secrets.token_hex(16),
    )
    with connected_namespaces(network) as namespaces:
        async with trio.open_nursery() as nursery:
            children: list[trio.Process] = []
            for port, name in enumerate(namespaces, start=1):
                inside = ("ip", "netns", "exec", name, sys.executable, str(script))
                run = partial(trio.run_process, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
                arguments = (f"node-{port}", cluster_id, listen, str(port))
                children.append(await nursery.start(run, (*inside, *arguments)))
            received = [b"", b""]
            with trio.fail_after(2 * WAIT_TIMEOUT_S):
                for i, child in enumerate(children):
                    assert child.stdout is not None
                    while not received[i].endswith(b"\n"):
                        received[i] += await child.stdout.receive_some()
            one, two = namespaces.values()
            assert received == [f"node-2 {two} 2\n".encode(), f"node-1 {one} 1\n".encode()]
            for child in children:
                assert child.stdin is not None
                await child.stdin.aclose()
