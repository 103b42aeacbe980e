"""Durability when a real process receives SIGKILL at a random time."""

import random
import subprocess
import sys
from pathlib import Path

import pytest

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.paths import ROOT

pytestmark = pytest.mark.extended

KILLS = 4


async def test_acknowledged_commands_survive_sigkill(tmp_path: Path) -> None:
    rng = random.Random(3)
    directory = tmp_path / "log"
    added: set[int] = set()
    cancelled: set[int] = set()
    script = ROOT / "tests/support/node/raft/proposer_process.py"
    for boot in range(1, KILLS + 1):
        child = subprocess.Popen(
            [sys.executable, str(script), str(directory), str(boot)],
            stdout=subprocess.PIPE,
        )
        with child:
            assert child.stdout is not None
            try:
                lines = [child.stdout.readline() for _ in range(rng.randint(20, 400))]
                assert lines[-1], "the subprocess exited early"
            finally:
                child.kill()
            output = b"".join(lines) + child.stdout.read()
        for line in output.decode().split("\n")[:-1]:  # The signal can cut the last line short.
            operation, _, index = line.partition(" ")
            (added if operation == "added" else cancelled).add(int(index))
        replica = await open_single_voter(
            RealDisk(directory), SystemClock(), run_inline, node_id="n", cluster_id=CLUSTER_ID
        )
        rows = replica.state.work.rows
        assert added <= set(rows)
        assert all(rows[index].state == "cancelled" for index in cancelled)
        replica.state.check()
    assert len(added) > 40
