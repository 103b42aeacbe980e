"""Each interface announces only its own addresses."""

import ipaddress
from types import SimpleNamespace

import pytest
import zeroconf

from ringrift.node.membership.addresses import MAX_ADDRESSES
from ringrift.node.membership.mdns import SERVICE
from ringrift.node.membership.mdns_responder import InterfaceZeroconf

RAILS = [f"172.20.{number}.11" for number in range(9)]
LAN = ["192.168.7.11", "fd00::11"]
ANNOUNCED = [*RAILS, *LAN, "127.0.0.1"]
RESPONSE_FLAGS = 0x8400


@pytest.fixture
def respond(monkeypatch):
    """Return the addresses in the response that a socket sends. No socket is opened."""
    sent = []
    monkeypatch.setattr(zeroconf.Zeroconf, "__init__", lambda *_: None)
    monkeypatch.setattr(zeroconf.Zeroconf, "async_send", lambda _, out, *__: sent.append(out))
    links = [*([rail] for rail in RAILS), [*LAN, "fe80::1%bond0"], ["127.0.0.1"], ["10.0.0.9"]]
    responder = InterfaceZeroconf([], ANNOUNCED, links)
    service = zeroconf.ServiceInfo(
        SERVICE, f"a.{SERVICE}", port=1, server="a.local.", parsed_addresses=ANNOUNCED
    )

    def respond(source: str, destination: str | None = None) -> list[str]:
        out = zeroconf.DNSOutgoing(RESPONSE_FLAGS)
        out.add_answer_at_time(service.dns_pointer(), 0)
        for record in service.dns_addresses():
            out.add_answer_at_time(record, 0)
            out.add_additional_answer(record)
        responder.engine = SimpleNamespace(senders=[SimpleNamespace(sock_name=(source, 5353))])
        responder.async_send(out, destination)
        pointer, *records = (record for record, _ in sent[-1].answers)
        assert pointer == service.dns_pointer() and records == sent[-1].additionals
        return [str(ipaddress.ip_address(record.address)) for record in records]

    return respond


def test_multicast_response_has_the_addresses_of_its_interface(respond):
    assert respond("192.168.7.11") == respond("fe80::1") == LAN
    assert respond(RAILS[8]) == [RAILS[8]]


def test_unicast_response_has_the_addresses_of_its_route(respond):
    assert respond("0.0.0.0", "127.0.0.1") == ["127.0.0.1"]


def test_interface_that_the_node_does_not_listen_on_announces_the_best_addresses(respond):
    assert respond("10.0.0.9") == RAILS[:MAX_ADDRESSES]
