"""A state format is raised only after the state has been saved."""

from pathlib import Path

import pytest

from ringrift.cluster.state.commands import JoinMember, RaiseFormat
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.lifecycle import backup
from ringrift.node.lifecycle.format_snapshot import SnapshottingProposer
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import Ledger, make_boot

pytestmark = pytest.mark.compatibility


async def raise_format(ledger: Ledger, data: Path) -> None:
    async def propose(command):
        return ledger.apply(command)

    proposer = SnapshottingProposer(propose, lambda: ledger.state, "c" * 32, data, run_inline)
    await proposer(RaiseFormat(format=NEWEST, by="n"))


async def test_snapshot_has_the_previous_format_and_its_failure_blocks_the_upgrade(tmp_path):
    ledger = Ledger.bootstrap(NEWEST - 1)
    ledger.publish(1)
    ledger.do(JoinMember(node="n", name="n", boot_record=make_boot(2, supports=NEWEST)))
    digest = ledger.state.digest()
    with pytest.raises(OSError):
        await raise_format(ledger, tmp_path / "missing")
    await raise_format(ledger, tmp_path)
    assert backup.load(tmp_path / f"format-{NEWEST - 1}.snap").state.digest() == digest
    assert ledger.state.parameters.current.format == NEWEST


async def test_new_cluster_saves_no_snapshot(tmp_path):
    await raise_format(Ledger.bootstrap(NEWEST - 1), tmp_path)
    assert not list(tmp_path.iterdir())
