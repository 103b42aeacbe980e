"""Advertised addresses, dial-back tests, and circuit breakers after a reconnect."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from ringrift.node.membership.tailscale import parse_tailscale_status
from ringrift.node.net.peers import NodeAddress
from ringrift.node.net.reachability import ReachabilityDetector, choose_probers
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import PeersSettings, SettingsError
from ringrift.wire.actions import CreateToken
from tests.support.cluster.state.cluster import ledger_with_nodes
from tests.support.node.net.mesh_network import MeshNetwork
from tests.support.node.process import games
from tests.support.node.process_cluster import cluster, ringrift
from tests.support.waiting import DEADLINE_S


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ('"gpu:41234"', ["gpu:41234"]),
        ('["gpu", "192.0.2.1:9"]', ["gpu:8875", "192.0.2.1:9"]),
        ('"[2001:db8::1]:9"', ["[2001:db8::1]:9"]),
        ('["2001:db8::1", "[::1]"]', ["[2001:db8::1]:8875", "[::1]:8875"]),
    ],
)
def test_advertised_addresses_are_parsed(tmp_path: Path, value: str, expected: list[str]) -> None:
    (tmp_path / "p.toml").write_text(f"[peers]\nadvertise = {value}")
    address = NodeAddress.from_settings(load_settings(tmp_path / "p.toml", {}).peers, 8875)
    assert list(map(str, address.reach.addresses)) == expected


@pytest.mark.parametrize(
    "value",
    [
        "gpu:",
        ":9",
        "gpu:0",
        "gpu:65536",
        "gpu:1:2",
        "https://gpu:9",
        "0.0.0.0",
        "::",
        "1.2.3",
        "a b",
        "[::1",
        "$HOST:9",
    ],
)
def test_invalid_advertised_address_is_rejected(value: str) -> None:
    with pytest.raises(SettingsError, match="advertise"):
        load_settings("cpu", {"RINGRIFT_PEERS_ADVERTISE": value})


@pytest.mark.parametrize(
    ("value", "listens", "auto"),
    [("auto", True, True), ("True", True, False), ("false", False, False), ("0", False, False)],
)
def test_inbound_setting_accepts_booleans_and_auto(value: str, listens: bool, auto: bool) -> None:
    address = NodeAddress.from_settings(
        load_settings("cpu", {"RINGRIFT_PEERS_INBOUND": value}).peers, 8775
    )
    assert (address.reach.inbound, address.auto_detect) == (listens, auto)


def test_reachability_changes_after_two_failures_or_one_success() -> None:
    detector = ReachabilityDetector()
    for results, must_listen, expected in [
        ([], False, "unknown"),
        ([True, True, False], False, "reachable"),
        ([True, False], False, "unknown"),
        ([False], True, "unknown"),
        ([False], False, "unreachable"),
        ([], False, "unreachable"),
        ([True], False, "reachable"),
    ]:
        detector.record(results, must_listen=must_listen)
        assert detector.status == expected


def test_only_voters_with_the_new_protocol_dial_back() -> None:
    state = ledger_with_nodes("me", "neighbor").state
    old, new = SimpleNamespace(supports=lambda _: False), SimpleNamespace(supports=lambda _: True)
    assert choose_probers(state, "me", {"n": old, "neighbor": new}) == []
    assert choose_probers(state, "me", {"n": new}) == [new]


def test_tailscale_userspace_mode_advertises_its_ip() -> None:
    status = json.dumps(
        {"BackendState": "Running", "TUN": False, "Self": {"TailscaleIPs": ["100.64.0.7"]}}
    )
    own_ips = parse_tailscale_status(status.encode(), 8775).userspace_ips
    assert (
        str(NodeAddress.from_settings(PeersSettings(), 8775, own_ips).reach.addresses[0])
        == "100.64.0.7:8775"
    )


@pytest.mark.parametrize("peer_dials", [False, True])
async def test_circuit_breaker_closes_on_reconnect(
    nursery: trio.Nursery, autojump_clock: MockClock, peer_dials: bool
) -> None:
    network = MeshNetwork(nursery)
    network.down.add("b")
    mesh = network.add("a", "b")
    await trio.sleep(55)
    assert mesh._policy.circuits.failures("link to b") > 1
    network.down.clear()
    network.add("b", *(["a"] if peer_dials else []))
    while not mesh.links:
        await trio.sleep(0.1)
    await trio.sleep(1.5)
    assert mesh.links["b"].dialled is not peer_dials
    assert mesh._policy.circuits.failures("link to b") == 0


@pytest.mark.extended
def test_worker_whose_address_reaches_another_node_uploads_its_files(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("RINGRIFT_DISCOVERY_MDNS", "false")
    monkeypatch.setenv("RINGRIFT_DISCOVERY_TAILSCALE", "false")
    monkeypatch.setenv("RINGRIFT_WORKER_KINDS", "")
    with cluster() as nodes:
        voter, worker = nodes.sites["first"], nodes.sites["second"]
        ringrift("init", "--data", voter.data, "--root", voter.data.parent / "root.pem")
        nodes.stack.enter_context(voter.running("ringrift.node"))
        voter.until(lambda status: bool(status.nodes))
        token = voter.act(CreateToken(role="node", lifetime_s=600)).token
        ringrift("join", token, "--name", "worker", "--data", worker.data)

        monkeypatch.setenv("RINGRIFT_WORKER_KINDS", "selfplay")
        monkeypatch.setenv("RINGRIFT_PEERS_ADVERTISE", f"127.0.0.1:{8775 + voter.offset}")
        with worker.running("ringrift.node") as process:
            voter.until(
                lambda status: (
                    games(status) > 0 and any(not member.addresses for member in status.members)
                )
            )
            process.terminate()
            assert process.wait(DEADLINE_S) == 0
        produced = {path.name for path in worker.data.glob("blobs/??/*")}
        assert produced and produced <= {path.name for path in voter.data.glob("blobs/??/*")}
