"""`GET /status` has the fields and shapes that the previous system's monitoring scripts read."""

import dataclasses
import json

import msgspec
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.wire.peer import Gpu, SoftState
from ringrift.wire.reports import NodeReport
from ringrift.wire.views import StatusView
from tests.support.cluster.state.cluster import Ledger, make_abilities, make_boot
from tests.support.node.api.views import make_observation, make_status

NOW_S = 1_000
GIB = 1 << 30


def fetch_status(**observed: object) -> dict:
    """Return the JSON status of `n` with a busy GPU node, a dead node and one never heard from."""
    ledger = Ledger.bootstrap()
    gpu_boot = make_boot(abilities=replace(make_abilities(), gpu="H100"))
    for node, boot in (("gpu", gpu_boot), ("dead", make_boot()), ("new", make_boot())):
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    ledger.state.voters = ("n", "gpu", "dead")
    ledger.add()
    ledger.claim(node="gpu")
    gpus = tuple(Gpu(busy_percent=busy, memory_used_bytes=0, memory_bytes=1) for busy in (1, 5))
    soft = SoftState(cpu_percent=50, memory_percent=20, disk_free_bytes=25 * GIB, gpus=gpus)
    observation = dataclasses.replace(
        make_observation(),
        now_ms=NOW_S * 1000,
        voters=("n", "gpu", "dead"),
        linked=frozenset({"gpu"}),
        unreachable=frozenset({"dead"}),
        heard_s={"gpu": 150.0, "dead": 300.0},
        soft={node: SoftStateRecord(1, 1, 0.0, soft) for node in ("gpu", "dead")},
        reports={"gpu": ReceivedReport(NodeReport(1, 1, disk_bytes=100 * GIB))},
        **observed,
    )
    status = make_status(ledger, observation)
    encoded = msgspec.json.encode(status)
    assert msgspec.json.decode(encoded, type=StatusView).peers == status.peers
    return json.loads(encoded)


def test_role_follows_the_leader() -> None:
    for leader, role in (("n", "leader"), ("gpu", "follower"), (None, "follower")):
        status = fetch_status(leader_id=leader)
        assert (status["role"], status["is_leader"]) == (role, role == "leader")
        nodes = [status["self"], *status["peers"].values()]
        leaders = [node["node_id"] for node in nodes if node["role"] == "leader"]
        assert leaders == ([leader] if leader else [])


def test_peers_are_the_other_nodes_by_id() -> None:
    status = fetch_status()
    assert status["peers"].keys() == {"gpu", "dead", "new"}
    assert status["self"]["node_id"] == status["node_id"]
    assert (status["voters_alive"], status["voter_quorum_size"]) == (2, 2)
    gpu = status["peers"]["gpu"]
    assert (gpu["disk_percent"], gpu["disk_free_gb"], gpu["gpu_percent"]) == (75, 25, 3)
    assert (gpu["has_gpu"], gpu["gpu_name"]) == (True, "H100")
    assert (gpu["selfplay_jobs"], gpu["training_jobs"]) == (1, 0)


def test_heartbeat_age_identifies_live_peers() -> None:
    status = fetch_status()
    peers = status["peers"]
    alive = [node for node in peers if NOW_S - peers[node].get("last_heartbeat", 0) < 120]
    assert alive == ["gpu"]
    assert len(alive) == status["alive_peers"]
    assert peers["dead"]["last_heartbeat"] == NOW_S - 300


def test_unknown_values_are_omitted() -> None:
    peers = fetch_status()["peers"]
    assert [node for node, peer in peers.items() if peer.get("memory_percent", 0) > 10] == ["gpu"]
    assert not {"cpu_percent", "disk_percent", "gpu_percent"} & peers["dead"].keys()
    assert all(None not in peer.values() for peer in peers.values())


def test_silent_voter_is_not_counted_as_alive() -> None:
    assert fetch_status()["voters_alive"] == 2
    assert fetch_status(silent=frozenset({"gpu"}))["voters_alive"] == 1
