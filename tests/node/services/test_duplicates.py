"""Detection of nodes that run from a copied data directory."""

import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.services.duplicates import DuplicateCheck
from ringrift.settings.directory import NodePaths, start_next_boot, write_identity
from ringrift.wire.problems.kinds import DUPLICATE_NODE
from tests.support.cluster.state.cluster import Ledger
from tests.support.node.context import fake_context
from tests.support.node.health.monitor import Monitor
from tests.support.node.health.observations import report_failure
from tests.support.node.virtual_clock import VirtualClock


async def diagnose(
    data: Path, *, witness: str | None = None, heard: bool = False, superseded: bool = False
) -> str | None:
    state, clock, record = Ledger.bootstrap().state, VirtualClock(), LoopRecord()
    boot = state.members.rows["n"].boot_record
    if superseded:
        boot = replace(boot, nonce="f" * 32)

    async def find_witness(*_: object) -> str | None:
        return witness

    contacts = {"a": 0.0} if heard else {}
    node = fake_context(
        boot=boot,
        paths=NodePaths(data),
        state=lambda: state,
        peers=object(),
        gossip=SimpleNamespace(last_contact_ages=lambda: contacts),
    )
    with (
        patch("ringrift.node.services.duplicates.find_witness", find_witness),
        trio.move_on_after(3),
    ):
        await DuplicateCheck(node).run(LoopReporter(record, clock, lambda: None))
    return record.problem and record.problem.kind


async def test_copied_directory_is_reported_but_renamed_directory_is_not(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    paths = NodePaths(tmp_path / "original")
    paths.data.mkdir()
    write_identity(
        paths, replace(start_next_boot(paths, "n", lambda count: "0" * count), node_id="n")
    )
    assert await diagnose(paths.data) is None
    copy = shutil.copytree(paths.data, tmp_path / "copy")
    assert await diagnose(copy) == "data_copied"
    assert await diagnose(copy) is None  # The suggested restart clears the warning.
    assert await diagnose(paths.data.rename(tmp_path / "renamed")) is None


async def test_cloned_disk_is_detected_through_the_cluster(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    assert await diagnose(tmp_path, witness="a") == "duplicate_node"
    assert await diagnose(tmp_path, witness="a", heard=True) is None
    assert await diagnose(tmp_path, superseded=True) == "duplicate_node"


def test_duplicate_node_does_not_report_rejecting_voters_as_down() -> None:
    monitor = Monitor()
    reports = {"n": report_failure("identity", DUPLICATE_NODE.build("another copy is running"))}
    status = monitor.run(10, silent="abx", leader_id=None, reports=reports)
    assert (monitor.kinds, status.readiness) == ({"duplicate_node"}, "duplicate")
