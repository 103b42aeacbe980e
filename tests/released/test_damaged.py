"""Data that faulty workers damaged at 85ae028 opens, and is repaired; see README.md."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from ringrift.client.errors import InvalidResponseError
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import CHECKED_REPORTS, NEWEST
from ringrift.cluster.state.shards import Totals
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.raft.storage import Storage
from ringrift.node.runtime.overlay_disk import OverlayDisk
from ringrift.settings.directory import NodePaths
from ringrift.wire.events import StateRepaired
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, Ledger, join_command
from tests.support.cluster.state.consumers import consume, reload
from tests.support.node.data.backup_site import cli
from tests.support.node.process import NodeProcess
from tests.support.released.releases import extract_fixture

REPAIRS = {"matches": 3, "models": 1, "shards": 3, "items": 2, "sessions": 1_984}


@pytest.fixture
def root() -> Iterator[Path]:
    # A short path, because it contains a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        extract_fixture(Path(__file__).with_name("damaged.tar.xz"), Path(directory))
        yield Path(directory)


def read_old_digest(root: Path, name: str) -> str:
    return json.loads((root / "digests.json").read_text())[name]


def upgrade(state: ClusterState) -> tuple[Ledger, list[StateRepaired]]:
    """Upgrade the format in one of the state's sessions, and return the repairs."""
    ledger = Ledger()
    ledger.state = state
    ledger.seq = 1_000_000
    state.term = 1  # The term of every entry that a ledger writes.
    session = min(state.sessions.rows)
    ledger.do(join_command("n", supports=NEWEST), session)
    applied = ledger.apply(c.RaiseFormat(format=CHECKED_REPORTS, by="n"), session)
    return ledger, [event for event in applied.events if isinstance(event, StateRepaired)]


def list_audited_repairs(state: ClusterState) -> list[dict]:
    results = (line.result for _, line in state.audit.after(0))
    return [dict(it.arguments) for it in results if getattr(it, "code", "") == "state_repaired"]


def assert_repaired(state: ClusterState) -> None:
    assert list_audited_repairs(state) == [REPAIRS]
    champion, candidate = state.models.for_config(CONFIG)
    assert [*champion.matches] == ["heuristic-3"]
    metrics = candidate.training
    assert (metrics.policy_loss, metrics.holdout_value_loss, metrics.value_loss) == (0, None, 0.6)
    # Two valid shards, and the games of the retired one.
    assert state.shards.totals_for(CONFIG) == Totals(3, 96, 960, 320, 1_920, 2_000)


def test_unreadable_snapshot_loads_unchanged_and_is_repaired_by_the_upgrade(root: Path) -> None:
    state = inspect_log(NodePaths(root / "compacted")).state
    assert state.digest() == read_old_digest(root, "compacted")
    replica = reload(state)
    ledger, repairs = upgrade(state)
    assert [repair.count for repair in repairs] == [*REPAIRS.values()]
    assert_repaired(state)
    assert upgrade(replica)[0].state.digest() == state.digest()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    consume(ledger, session=state.index)


@pytest.mark.extended
def test_entry_that_crashed_every_voter_is_refused(root: Path) -> None:
    _, recovered = Storage.recover(OverlayDisk(root / "crashing" / "log"), CLUSTER_ID, "n")
    state = recovered.state
    *earlier, fatal = recovered.entries
    for entry in earlier:
        state.apply(entry)
    assert state.digest() == read_old_digest(root, "crashing")
    assert state.apply(fatal).result.code == "too_many_shards"
    ledger, (repair,) = upgrade(state)
    assert (repair.count, state.shards.totals_for(CONFIG).games) == (2_047, 32)
    consume(ledger)


@pytest.mark.extended
@pytest.mark.parametrize("command", ["recover", "snapshot restore", "restore"])
def test_disaster_recovery_repairs_the_state_and_says_so(root: Path, command: str) -> None:
    data = root / ("compacted" if command == "recover" else "new")
    arguments = {
        "recover": ["operator", "recover"],
        "snapshot restore": ["operator", "snapshot", "restore", *root.glob("backup/*/*.snap")],
        "restore": ["restore", root / "backup"],
    }
    code, output = cli(*arguments[command], "--data", data, "--confirm", CLUSTER_ID)
    assert code == 0, output
    assert output.count("repaired the state") == len(REPAIRS)
    state = inspect_log(NodePaths(data)).state
    assert list_audited_repairs(state) == [REPAIRS]
    assert upgrade(state)[1] == []
    assert_repaired(state)


@pytest.mark.extended
def test_node_starts_without_a_free_session_and_logs_its_repairs(root: Path) -> None:
    site = NodeProcess(root)
    (root / "compacted").rename(site.data)

    def shows_models(_status: object) -> bool:
        with suppress(InvalidResponseError):  # The ratings are recomputed in the background.
            return len(site.client.models().models) >= 2
        return False

    with site.running("ringrift.node"), closing(site.client):
        site.until(lambda _: "repaired the state" in (site.data / "node.jsonl").read_text())
        site.until(shows_models)
    assert list_audited_repairs(inspect_log(NodePaths(site.data)).state)[0]["matches"] == 3
