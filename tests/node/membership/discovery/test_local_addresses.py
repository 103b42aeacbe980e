"""Selection and ranking of the addresses that a node advertises."""

import ipaddress

import pytest

from ringrift.node.membership import addresses
from ringrift.node.membership.addresses import (
    MAX_ADDRESSES,
    InvalidSeedError,
    list_local_addresses,
    rank_addresses,
)
from ringrift.node.net.peers import NodeAddress
from ringrift.settings.schema import PeersSettings


def test_addresses_are_ranked_and_filtered() -> None:
    interfaces = [
        ("lo", "127.0.0.1"),
        ("lo", "::1"),
        ("docker0", "172.17.0.1"),
        ("eth1", "8.8.4.4"),
        ("eth0", "fe80::1%eth0"),
        ("eth0", "02:fc:00:00:00:01"),
        ("eth0", "169.254.3.4"),
        ("eth0", "fd00::5"),
        ("tailscale0", "100.101.102.103"),
        ("tailscale0", "fd7a:115c:a1e0::9"),
        ("eth0", "192.168.1.5"),
        ("eth0", "192.168.1.5"),
        ("eth0", "0.0.0.0"),
        ("eth0", "224.0.0.251"),
    ]
    assert rank_addresses(interfaces) == (
        "192.168.1.5",
        "fd00::5",
        "100.101.102.103",
        "fd7a:115c:a1e0::9",
        "8.8.4.4",
        "172.17.0.1",
    )
    assert not any(":" in address for address in rank_addresses(interfaces, only_v4=True))


@pytest.mark.parametrize("host", ["gpu-3..lan", "x" * 64, "gpu\u20113"])
def test_invalid_advertised_host_is_rejected(host: str) -> None:
    with pytest.raises(InvalidSeedError, match=r"peers\.advertise"):
        NodeAddress.from_settings(PeersSettings(advertise=("gpu-3.lan", host)), 8775)


def test_address_count_is_limited() -> None:
    assert len(rank_addresses([("eth0", f"10.0.0.{i}") for i in range(50)])) == MAX_ADDRESSES


@pytest.mark.parametrize("listen", ["127.0.0.1", "10.1.2.3", "::1", "gpu-3.example.org"])
def test_specific_listen_address_is_used_as_is(listen: str) -> None:
    assert list_local_addresses(listen) == (listen,)


@pytest.mark.parametrize("listen", ["", "0.0.0.0", "::"])
def test_wildcard_expands_to_non_loopback_addresses(listen: str) -> None:
    for text in list_local_addresses(listen):
        address = ipaddress.ip_address(text)
        assert not address.is_loopback
        assert listen != "0.0.0.0" or address.version == 4


@pytest.mark.parametrize("lan", ["172.20.9.11", "192.168.7.11", "93.184.216.34"])
def test_many_interfaces_hide_neither_the_default_route_nor_the_tailnet(lan):
    rails = [(f"ib{number}", f"172.20.{number}.11") for number in range(9)]
    others = [("docker0", "172.17.0.1"), ("bond0", lan), ("tailscale0", "100.101.1.2")]
    kept = rank_addresses([*rails, *others], routed={"bond0"})
    assert len(kept) == MAX_ADDRESSES
    assert {lan, "100.101.1.2"} <= set(kept) and "172.17.0.1" not in kept


def test_only_address_of_a_private_range_is_kept():
    rails = [(f"ib{number}", f"172.20.{number}.11") for number in range(8)]
    assert "192.168.7.11" in rank_addresses([*rails, ("bond0", "192.168.7.11")])


def test_default_routes_are_read_from_both_tables(tmp_path, monkeypatch):
    monkeypatch.setattr(addresses, "ROUTES", tmp_path)
    assert addresses.list_default_interfaces() == set()
    (tmp_path / "route").write_text(
        "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n"
        "bond0\t00000000\t0107A8C0\t0003\t0\t0\t0\t00000000\n"
        "tun0\t00000000\t0107A8C0\t0003\t0\t0\t0\t00000080\n"
        "ib0\t000014AC\t00000000\t0001\t0\t0\t0\t00FFFFFF\n"
    )
    (tmp_path / "ipv6_route").write_text(f"{'0' * 32} 00 x eth1\nfd{'0' * 30} 40 x ib1\n")
    assert addresses.list_default_interfaces() == {"bond0", "eth1"}
