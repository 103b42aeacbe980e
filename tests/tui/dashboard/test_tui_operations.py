"""Operate a cluster of real processes from a terminal attached to a voter that runs no jobs."""

import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from ringrift.wire.actions import AddSelfplay, CreateToken
from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import SETTINGS, ringrift
from tests.support.tui.terminal import Terminal, run_in_terminal

pytestmark = pytest.mark.extended

VOTER = SETTINGS.replace("slots = 2", "kinds = []")
WORKER = SETTINGS.replace("slots = 2", "slots = 1").replace(
    "'good', '2'", "'exception training', '1'"
)
PROFILES = {
    "anvil": VOTER.replace("games_per_item = 32", "games_per_item = 96"),
    "bellows": VOTER.replace("games_per_item = 32", "games_per_item = 96"),
    "gpu-1": WORKER,
    "gpu-2": WORKER.replace("[peers]\n", "[peers]\ninbound = false\n"),
}


@pytest.fixture
def sites() -> Iterator[dict[str, NodeProcess]]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        nodes: dict[str, NodeProcess] = {}
        for name, profile in PROFILES.items():
            Path(directory, name).mkdir()
            site = nodes[name] = NodeProcess(Path(directory, name))
            stack.callback(site.client.close)
            site.profile.write_text(profile)
            options = ("--name", name, "--data", site.data, "--profile", site.profile)
            if name == "anvil":
                ringrift("init", *options, "--timing", "lan", "--root", Path(directory, "root"))
            else:
                role = "voter" if name == "bellows" else "node"
                token = nodes["anvil"].act(CreateToken(role=role, lifetime_s=600)).token
                ringrift("join", token, *options)
            restarts = name == "gpu-1"
            module = "ringrift.node.lifecycle.sentinel" if restarts else "ringrift.node"
            stack.enter_context(site.running(module))
            nodes["anvil"].until(lambda status: status.leader_id is not None)
        nodes["anvil"].until(lambda status: status.alive_peers == 3 and len(status.voters) == 2)
        yield nodes


def watch_remote_progress(terminal: Terminal) -> None:
    terminal.type("3")
    progress = r"self-play .* gpu-2 +(\d+) of 96 games"
    first = terminal.wait_for(progress)[1]
    terminal.wait_for(progress.replace(r"(\d+)", rf"(?!{first} )\d+"))


def find_why_an_item_waits(terminal: Terminal, voter: NodeProcess) -> None:
    voter.act(AddSelfplay(config="hex8_2p", games=7, priority=0))  # Other work keeps it waiting.
    status = voter.until(lambda status: any(item.priority == 0 for item in status.work))
    item = next(item for item in status.work if item.priority == 0)
    terminal.type(f"/#{item.id} pending\r")
    terminal.wait_for(rf"▌#{item.id} +self-play .* pending .* no free slot")
    terminal.type("\r")
    terminal.wait_for(r"PLACEMENT[\s\S]*anvil .* never .*does not run")
    terminal.escape(until="WORK ━")
    terminal.escape(until=r" \d+ pending( · \d+ failed)? ━")  # Does not match the filter.


def read_remote_traceback(terminal: Terminal, voter: NodeProcess) -> None:
    status = voter.until(lambda s: any(i.kind == "training" and i.error for i in s.work))
    item = next(item for item in status.work if item.kind == "training" and item.error)
    terminal.type(f"/#{item.id} training\r")
    terminal.wait_for(rf"▌#{item.id} .*[\s\S]*l logs")
    terminal.type("l")
    terminal.wait_for(rf"LOG OF #{item.id} ON gpu-\d")
    terminal.wait_for(r"Traceback[\s\S]*RuntimeError: \[red\]simulated\[/\] \S+\[2Jexception")


def reset_circuit_breaker(terminal: Terminal) -> None:
    terminal.type("6/gpu training\r")
    terminal.wait_for(r"▌gpu-\d +training +(■|◐)")
    terminal.type("o")
    terminal.wait_for(r"Reset circuit breaker 'training' on gpu-\d")
    terminal.type("y")
    terminal.wait_for(r"\(log #\d+\)")


def drain_marked_nodes(terminal: Terminal, voter: NodeProcess) -> None:
    terminal.type("2/gpu-\r  d")
    terminal.wait_for(r"Drain gpu-\d and gpu-\d[\s\S]*all work will")
    terminal.type("y")
    terminal.wait_for(r"gpu-\d +‖ drained[\s\S]*gpu-\d +‖ drained")
    assert sum(node.mode == "drained" for node in voter.client.status().nodes) == 2


def restart_node(terminal: Terminal, worker: NodeProcess) -> None:
    pid = worker.client.status().pid
    terminal.type("/1-\rr")  # This extends the filter to the start of the node's ID.
    terminal.wait_for(r"Restart gpu-1\?")
    terminal.type("y")
    worker.until(lambda status: status.pid != pid)


def force_election(terminal: Terminal) -> None:
    leader = terminal.wait_for(r"leader (anvil|bellows)")[1]
    terminal.type("e")
    terminal.wait_for("Force an election")
    terminal.type("y")
    terminal.wait_for(rf"nodes .* leader (?!{leader})\w")


def test_operator_watches_debugs_and_controls_remote_nodes(sites) -> None:
    voter = sites["anvil"]
    command = [sys.executable, "-c", "from ringrift.cli.main import main; main()"]
    with run_in_terminal([*command, "tui", "--data", str(voter.data)], 130, 40) as terminal:
        terminal.wait_for("4/4 nodes")
        watch_remote_progress(terminal)
        find_why_an_item_waits(terminal, voter)
        read_remote_traceback(terminal, voter)
        reset_circuit_breaker(terminal)
        drain_marked_nodes(terminal, voter)
        restart_node(terminal, sites["gpu-1"])
        force_election(terminal)
    actions = [line.action for line in voter.client.audit() if not line.refused]
    for command, count in (("reset_circuits", 1), ("set_node_mode", 2), ("restart_node", 1)):
        assert sum(command in action for action in actions) == count, actions
