"""Write the data that faulty workers could leave behind at 85ae028; see README.md.

Run it in a checkout of that commit, whose code and test support it uses.
"""

import json
import math
import sys
import tarfile
import tempfile
from pathlib import Path

from cluster_support import (
    CLUSTER_ID,
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    match,
    sha,
    shard,
    training,
    training_outcome,
)
from msgspec.structs import replace
from ringrift.node.runtime.directory import Identity, NodePaths, write_identity
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.state import commands as c
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.results import Refused
from ringrift.node.state.work import EvaluationWork
from tests.node.backup_site import Site

from ringrift.node.lifecycle.cluster_switch import write_log
from ringrift.node.raft.ready import HardState, Ready
from ringrift.node.raft.storage import Storage, bootstrap_empty_storage
from ringrift.wire.raft import Entry

HUGE = 2**53


def complete(ledger: Ledger, payload, outcome) -> None:
    item = ledger.add(payload, priority=1000)
    result = ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
    assert not isinstance(result, Refused), result


def report_chunks(ledger: Ledger, model: str, opponent: str, *outcomes) -> None:
    first = 0
    for outcome in outcomes:
        complete(ledger, EvaluationWork(model, opponent, 20, 32, None, first), outcome)
        first += sum(outcome.histogram)


def set_voter(ledger: Ledger) -> None:
    command = c.encode_command(c.ChangeVoters())
    ledger.entries.append(Entry(ledger.state.index + 1, 1, 1000, 0, 0, command, ("n",)))
    ledger.state.apply(ledger.entries[-1])


def damage(site: Site) -> None:
    """Apply every kind of damage that does not stop the node, next to valid data."""
    ledger = site.ledger
    set_voter(ledger)
    champion = site.promote()
    report_chunks(ledger, champion, "heuristic-3", match(5, 5, 10))
    oversized = replace(match(0, 0, 20), distinct_games=HUGE)
    report_chunks(ledger, champion, "random-1", oversized, match(0, 0, 20))
    report_chunks(ledger, champion, "heuristic-1", replace(match(0, 0, 20), seconds=math.nan))
    # The last chunk stops early, and its remainder starts after the largest valid opening.
    report_chunks(ledger, champion, "heuristic-2", match(0, 0, 999_995), match(0, 0, 10))
    outcome = replace(
        training_outcome(site.add_file()), policy_loss=math.nan, holdout_value_loss=math.inf
    )
    item = ledger.add(training((site.play(),), champion), priority=1000)
    claim = ledger.do(c.ClaimWork(node="n", boot=1, kinds=("training",), slots=1)).claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=outcome))
    item = ledger.add(SELFPLAY)
    claim = ledger.do(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)).claim
    ledger.do(
        c.CompleteWork(item=item, claim=claim, outcome=replace(SELFPLAY_DONE, seconds=math.nan))
    )
    for number in (901, 902, 903):
        sha256 = site.add_file()
        facts = replace(shard(number), sha256=sha256, run_id=sha256[:32], full_rows=HUGE)
        ledger.do(c.RegisterShard(item=0, claim=0, shard=facts))
        if number == 901:
            ledger.do(c.RetireShards(config=CONFIG, shards=(facts.sha256,)))
        if number == 902:
            ledger.do(c.DropGames(config=CONFIG, selection="", shards=(facts.sha256,), by="n"))
    # The voter's own session has expired, so it cannot open another.
    ledger.do(c.ExpireSession(session=1, last_index=ledger.state.index))
    while not isinstance(ledger.submit(0, 0, c.OpenSession(owner="worker", boot=1)), Refused):
        pass


def create_directory(path: Path) -> RealDisk:
    path.mkdir()
    write_identity(NodePaths(path), Identity("n", CLUSTER_ID, 1))
    return RealDisk(path / "log")


def write_compacted(root: Path, scratch: Path) -> str:
    """Write a backup, and a voter's directory whose only snapshot 85ae028 cannot read."""
    site = Site(scratch)
    damage(site)
    site.back_up()
    site.nas.rename(root / "backup")
    state = site.state
    entry = Entry(state.index + 1, 1, 1000, 0, 0, c.encode_command(c.NoOp()))
    write_log(create_directory(root / "compacted"), CLUSTER_ID, "n", state, entry)
    state.apply(entry)
    return state.digest()


def write_crashing(root: Path) -> str:
    """Write a voter's directory whose last entry makes 85ae028 exit at every start."""
    ledger = Ledger.bootstrap(NEWEST)
    set_voter(ledger)
    ledger.register(1)
    try:
        for number in range(2, 3_000):
            digest = ledger.state.digest()
            facts = replace(shard(number), decisions=HUGE)
            ledger.do(c.RegisterShard(item=0, claim=0, shard=facts))
    except OverflowError:
        assert facts.sha256 == sha(2_049)
    disk = create_directory(root / "crashing")
    bootstrap_empty_storage(disk, CLUSTER_ID, "n")
    storage, _ = Storage.recover(disk, CLUSTER_ID, "n")
    storage.write(Ready(1, HardState(1), entries=tuple(ledger.entries)))
    storage.sync()
    storage.seal()
    return digest


if __name__ == "__main__":
    assert NEWEST == 14, "run this in a checkout of 85ae028"
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as scratch:
        root = Path(directory)
        digests = {
            "compacted": write_compacted(root, Path(scratch)),
            "crashing": write_crashing(root),
        }
        (root / "digests.json").write_text(json.dumps(digests))
        with tarfile.open(sys.argv[1], "w:xz") as archive:
            for path in sorted(root.iterdir()):
                archive.add(path, path.name)
