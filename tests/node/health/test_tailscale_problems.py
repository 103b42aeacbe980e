"""The output of `tailscale status` is matched to members by their addresses."""

import json
from datetime import datetime

import pytest

from ringrift.cluster.state.members import Reach
from ringrift.node.membership.tailscale import parse_tailscale_status
from ringrift.wire.join import Place
from tests.support.node.health.monitor import NODES, Monitor

NOW = "2027-01-01T00:00:00Z"
ADDRESSES = {node: f"100.64.0.{number}" for number, node in enumerate(NODES, start=1)}
DIRECT = {"Online": True, "Active": True, "CurAddr": "192.0.2.1:41641", "Relay": "fra"}
RELAYED = {"CurAddr": ""}


def find_problems(changes: dict[str, dict], *, dead: str = "", seconds: float = 1.0):
    """Return the problems by kind if each node's machine differs from `DIRECT` by `changes`."""
    monitor, machines = Monitor(), {}
    for node, address in ADDRESSES.items():
        monitor.describe(node, reach=Reach(addresses=(Place("10.0.0.1", 1), Place(address, 1))))
        machines[node] = DIRECT | {"TailscaleIPs": [address]} | changes.get(node, {})
    stranger = DIRECT | RELAYED | {"TailscaleIPs": ["100.64.0.99"], "Expired": True}
    status = {
        "BackendState": "Running",
        "Self": machines.pop("n"),
        "Peer": machines | {"s": stranger},
    }
    tailnet = parse_tailscale_status(json.dumps(status).encode(), 1).by_address
    fields = {"tailnet": tailnet, "now_ms": int(1000 * datetime.fromisoformat(NOW).timestamp())}
    monitor.run(dead=dead, **fields)
    monitor.now += seconds
    return {problem.kind: problem for problem in monitor.run(dead=dead, **fields).problems}


@pytest.mark.parametrize(
    ("machine", "cause"),
    [
        ({"Online": False}, "offline in Tailscale"),
        ({"Online": False, "Expired": True}, "key has expired"),
        ({"Online": False, "KeyExpiry": "2026-12-31T10:00:00.123456789Z"}, "key has expired"),
        ({}, "online in Tailscale"),
        ({"TailscaleIPs": None}, "it does not respond"),
    ],
)
def test_unreachable_node_is_explained(machine, cause):
    problems = find_problems({"x": machine}, dead="x")
    assert list(problems) == ["node_away"]
    assert problems["node_away"].because.endswith(cause)


@pytest.mark.parametrize(
    ("expiry", "is_reported"),
    [
        ("2027-01-03T00:00:00Z", True),
        ("2027-03-01T00:00:00Z", False),
        ("0001-01-01T00:00:00Z", False),
        ("soon", False),
        (None, False),
    ],
)
def test_key_that_expires_within_a_week_is_reported(expiry, is_reported):
    problems = find_problems({"n": {"KeyExpiry": expiry}})
    assert list(problems) == ["tailscale_key_expiring"] * is_reported


@pytest.mark.parametrize(
    ("changes", "seconds", "is_reported"),
    [
        (dict.fromkeys("abx", RELAYED), 300, True),
        (dict.fromkeys("abx", RELAYED), 60, False),
        (dict.fromkeys("ab", RELAYED), 300, False),
        (dict.fromkeys("abx", RELAYED | {"Active": False}), 300, False),
    ],
)
def test_lasting_relayed_traffic_is_reported(changes, seconds, is_reported):
    assert list(find_problems(changes, seconds=seconds)) == ["tailscale_relayed"] * is_reported
