"""The state depends only on the log, not on the process or its hash seed."""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Refused
from ringrift.node.raft.log import Log
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    draw_random_command,
    sha,
    shard,
)
from tests.support.paths import ROOT

STEPS = 1_500


@pytest.fixture(scope="module")
def ledger() -> Ledger:
    return build_log(random.Random(0))


def build_log(rng: random.Random) -> Ledger:
    """Surround random commands with the events that they rarely reach, so that any seed will do."""
    ledger = Ledger.bootstrap(state_format=NEWEST)
    models = [ledger.publish(number, games=number) for number in range(101, 106)]
    ledger.record(models[0], "random-1", 1, 2, 17)
    for _ in range(STEPS):
        command = draw_random_command(ledger, rng)
        if not isinstance(command, c.ExpireSession) or command.session != 1:
            ledger.do(command)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    for pending in [item.id for item in ledger.state.work.rows.values() if item.live]:
        ledger.do(c.CancelWork(item=pending, by="n"))
    item = ledger.add()
    claim = ledger.claim().claim
    for number in (200, 201):  # Retired runs are identified by the first half of their ID.
        ledger.do(c.RegisterShard(item=1, claim=1, shard=shard(number, run=number << 64)))
    ledger.do(c.RetireShards(config=CONFIG, shards=(sha(200),)))
    for _ in range(2):  # The second report is refused.
        ledger.do(c.FailWork(item=item, claim=claim, reason="crashed"))
    return ledger


@pytest.mark.extended
def test_replay_digest_is_independent_of_hash_seed(ledger: Ledger, tmp_path: Path) -> None:
    disk = RealDisk(tmp_path / "log")
    log = Log(disk, bytes.fromhex(CLUSTER_ID))
    log.append(ledger.entries)
    log.sync()
    disk.close()
    script = ROOT / "tests/support/cluster/state/replay_digest.py"
    for hash_seed in ("1", "2"):
        done = subprocess.run(
            [sys.executable, str(script), str(tmp_path / "log"), CLUSTER_ID],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        )
        assert done.stdout.split() == [str(len(ledger.entries)), ledger.state.digest()]


@pytest.mark.extended
def test_random_log_covers_every_table_with_successes_and_refusals(ledger: Ledger) -> None:
    state = ledger.state
    # These need signed commands, or are emptied again. `tests/released` pins their digests instead.
    exempt = {"panels", "abandonments", "evidence_files", "tallies"}
    exempt |= {"passed_checks", "decided_tallies", "cpu_histories"}
    assert {name for name, table in state.tables().items() if not table} <= exempt
    assert len(state.models.rows) >= 5
    kept = [kept.result for kept in state.sessions.rows[1].kept]
    refused = sum(isinstance(result, Refused) for result in kept)
    assert 0 < refused < len(kept)


def test_recent_digests_are_kept_at_indexes_that_all_nodes_share(bounds) -> None:
    bounds("ringrift.cluster.state.state", MARK_EVERY=5, MAX_MARKS=2)
    ledger = Ledger.bootstrap()
    digests = {ledger.add(): ledger.state.digest() for _ in range(18)}
    assert ledger.state.marks == {index: digests[index] for index in (15, 20)}
