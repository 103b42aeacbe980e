"""End-to-end tests of a real node process, with fake jobs for speed."""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import httpx
import psutil
import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobStore
from ringrift.settings.directory import NodePaths, read_profile_name
from ringrift.wire.actions import RestartNode, SetNodeMode
from tests.support.blocking import run_inline
from tests.support.node.process import NodeProcess, descendants, games, is_gone
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.extended


@pytest.fixture
def site() -> Iterator[NodeProcess]:
    # pytest's tmp_path includes the test name, which makes the Unix socket path too long.
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        subject = NodeProcess(Path(directory))
        yield subject
        subject.client.close()


def test_node_runs_drains_and_stops_cleanly(site: NodeProcess) -> None:
    with site.running("ringrift.node") as node:
        status = site.until(lambda s: s.configs != () and s.configs[0].champion is not None)
        assert (status.alive_peers, status.voter_quorum_ok) == (0, True)
        assert status.leader_id == status.node_id
        assert games(status) >= 64
        assert {stage.name for stage in status.stages} >= {"SELFPLAY", "SYNC", "PROMOTION"}
        assert [loop.name for loop in status.loops if loop.healthy is False] == []
        plain = httpx.get(f"http://localhost:{8770 + site.offset}/status").json()
        assert plain["node_id"] == status.node_id

        site.act(SetNodeMode(node="tester", mode="draining"))
        drained = site.until(lambda s: s.nodes[0].mode == "drained" and s.nodes[0].slots_busy == 0)
        assert descendants(node.pid) == []
        assert drained.work_counts["claimed"] == 0
        site.act(SetNodeMode(node="tester", mode="active"))
        site.until(lambda s: games(s) > games(drained))

        children = descendants(node.pid)
        node.send_signal(signal.SIGTERM)
        assert node.wait(DEADLINE_S) == 0
        assert all(is_gone(child.pid) for child in children)
        assert list((site.data / "work").iterdir()) == []
    assert read_profile_name(NodePaths(site.data)) == str(site.profile)


def load_state(data: Path) -> ClusterState:
    """Return the state in a stopped node's Raft log."""

    async def run() -> ClusterState:

        identity = json.loads((data / "identity.json").read_text())
        replica = await open_single_voter(
            RealDisk(data / "log"),
            SystemClock(),
            run_inline,
            node_id=identity["node_id"],
            cluster_id=identity["incarnation"],
        )
        return replica.state

    return trio.run(run)


def kill_once(site: NodeProcess) -> int:
    """Kill a busy node, wait until it resumes work and return the killed PID."""
    before = site.until(lambda s: games(s) >= 16 and s.work_counts["claimed"] > 0)
    children = [child.pid for child in descendants(before.pid)]
    os.kill(before.pid, signal.SIGKILL)
    after = site.until(lambda s: s.pid != before.pid and games(s) > games(before))
    assert (after.node_id, after.term) == (before.node_id, before.term + 1)
    assert all(is_gone(child) for child in children)
    return before.pid


def test_killed_node_restarts_without_losing_or_repeating_games(site: NodeProcess) -> None:
    with site.running("ringrift.node.lifecycle.sentinel") as sentinel:
        pids = {kill_once(site) for _ in range(3)}
        after = site.until(lambda s: s.pid not in pids)
        assert len(pids) == 3
        shown = site.sentinel()
        assert (shown["restarts"], shown["last_exit"]) == (3, "killed by SIGKILL")
        sentinel.send_signal(signal.SIGINT)
        assert sentinel.wait(DEADLINE_S) == 0
        assert is_gone(after.pid)
    state = load_state(site.data)
    facts = [shard.facts for shard in state.shards.rows.values()]
    blobs = BlobStore(site.data / "blobs")
    assert all(blobs.verify(shard.sha256) for shard in facts)
    numbers = {(f.run_id, f.first_game + n) for f in facts for n in range(f.games)}
    assert len(numbers) == sum(f.games for f in facts) == state.shards.totals_for("hex8_2p").games
    assert len(numbers) >= games(after)


def test_requested_restart_starts_new_process(site: NodeProcess) -> None:
    with site.running("ringrift.node.lifecycle.sentinel"):
        before = site.until(lambda s: games(s) > 0)
        site.act(RestartNode(node=before.node_id))
        after = site.until(lambda s: s.pid != before.pid)
        assert after.nodes[0].restart_generation == 1
        site.until(lambda s: games(s) > games(before))
        shown = site.sentinel()
        assert shown["last_exit"] == "restart requested"


def test_node_exits_when_sentinel_dies(site: NodeProcess) -> None:
    with site.running("ringrift.node.lifecycle.sentinel") as sentinel:
        status = site.until(lambda s: s.work_counts["claimed"] > 0)
        family = [status.pid, *(child.pid for child in descendants(status.pid))]
        # The node's NumPy must not compete with jobs for cores.
        assert psutil.Process(status.pid).environ()["OPENBLAS_NUM_THREADS"] == "1"
        sentinel.kill()
        sentinel.wait(DEADLINE_S)
        wait_until(lambda: all(is_gone(pid) for pid in family))


def test_two_nodes_cannot_share_directory_or_port(site: NodeProcess) -> None:
    with site.running("ringrift.node") as node:
        site.until(lambda s: True)
        assert f"(pid {node.pid})" in site.startup_error("ringrift.node.lifecycle.sentinel", 1)
        data, site.data = site.data, site.data.parent / "other"
        message = site.startup_error("ringrift.node", 69)
        assert f"port {8770 + site.offset}" in message
        assert f"(pid {node.pid})" in message
        assert not (site.data / "identity.json").exists()
        site.data = data


def test_existing_node_is_supervised_while_its_http_port_is_in_use(site: NodeProcess) -> None:
    with site.running("ringrift.node") as node:
        site.until(lambda status: status.leader_id)
        node.terminate()
        node.wait(DEADLINE_S)
    with (
        socket.socket() as squatter,
        httpx.Client(trust_env=False) as client,
    ):
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        squatter.bind(("127.0.0.1", 8770 + site.offset))
        squatter.listen()
        with site.running("ringrift.node.lifecycle.sentinel"):
            site.until(lambda status: any("in use" in loop.reason for loop in status.loops))
            health = f"http://127.0.0.1:{8790 + site.offset}/health"
            wait_until(lambda: client.get(health).json()["healthy"])


RUN_MAIN_SCRIPT = """
import importlib, json, sys
main = importlib.import_module(sys.argv[1]).main
print(*(main(arguments) for arguments in json.loads(sys.argv[2])))
"""


@pytest.mark.parametrize("module", ["ringrift.node.__main__", "ringrift.node.lifecycle.sentinel"])
def test_invalid_profile_or_directory_exits_2_with_one_line_error(
    site: NodeProcess, module: str
) -> None:
    good, wrong = site.profile, site.profile.with_name("wrong.toml")
    good.write_text("")
    wrong.write_text("[worker]\n\nslotz = 3\n")
    too_long, below_a_file = site.data.parent / ("x" * 120), good / "below-a-file"
    tried = [
        ["--profile", str(profile), "--data", str(data), "--port-offset", str(site.offset)]
        for profile, data in ((wrong, site.data), (good, too_long), (good, below_a_file))
    ]
    result = subprocess.run(
        [sys.executable, "-c", RUN_MAIN_SCRIPT, module, json.dumps(tried)],
        capture_output=True, text=True, check=True, timeout=DEADLINE_S,
    )  # fmt: skip
    assert result.stdout.split() == ["2"] * 3
    lines = [line for line in result.stderr.splitlines() if not line.startswith("{")]
    assert all(line.startswith("ringrift: ") for line in lines)
    profile, length, place = lines
    assert "wrong.toml:3: unknown field 'slotz' in [worker]; did you mean 'slots'?" in profile
    assert "choose a shorter one with --data" in length
    assert "cannot be used" in place


def test_node_does_not_import_torch_or_numba() -> None:
    code = """
import importlib, pkgutil, sys, ringrift.node
for module in pkgutil.walk_packages(ringrift.node.__path__, "ringrift.node."):
    if not module.name.endswith("__main__"):
        importlib.import_module(module.name)
import ringrift.node.__main__
print(sorted({"torch", "numba", "textual", "ringrift.client"} & sys.modules.keys()))
"""
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=DEADLINE_S
    )
    assert result.stdout.strip() == "[]"


def test_imported_objects_are_frozen_for_gc() -> None:
    code = """
import gc
from ringrift.node.__main__ import main
main(["--profile", "no-such-profile"])
print(gc.get_freeze_count() > 10 * len(gc.get_objects()))
"""
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=DEADLINE_S
    )
    assert result.stdout.strip() == "True"


@pytest.mark.parametrize("module", ["ringrift.node", "ringrift.node.lifecycle.sentinel"])
@pytest.mark.parametrize("arguments", [["--profile", "evil\x1b[2J.toml"], ["--evil\x1b[2J"]])
def test_startup_errors_omit_control_characters(site: NodeProcess, module: str, arguments) -> None:
    result = subprocess.run(
        site.command(module) + arguments, capture_output=True, check=False, timeout=DEADLINE_S
    )
    assert result.returncode == 2
    assert b"evil" in result.stderr and b"\x1b" not in result.stderr
