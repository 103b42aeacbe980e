"""Workers in older state formats."""

from pathlib import Path
from unittest.mock import MagicMock

import pytest
from msgspec import UNSET

from ringrift.cluster.state.commands import (
    RaiseFormat,
)
from ringrift.cluster.state.features import Features
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from tests.support.node.worker.harness import open_node
from tests.support.waiting import sleep_until


@pytest.mark.extended
async def test_shard_quality_is_recorded_only_after_format_upgrade(
    tmp_path: Path,
) -> None:
    async with open_node(tmp_path, state_format=1) as node:
        async with node.run_worker(node.worker("good", 0.0)):
            for raised in (False, True):
                if raised:
                    await node.propose(RaiseFormat(format=NEWEST, by="n"))
                item = await node.queue()
                await sleep_until(lambda item=item: node.item(item).state == "completed")
        has_quality = {
            row.item: row.facts.quality is not UNSET for row in node.state.shards.rows.values()
        }
        assert [*has_quality.values()] == [False, True]


@pytest.mark.parametrize(
    ("state_format", "undecided", "version"), [(16, False, 1), (NEWEST, True, 2)]
)
def test_openings_and_lookahead_change_only_after_format_upgrade(state_format, undecided, version):
    context = MagicMock(config="square19_2p", features=Features(state_format))
    assert EvaluationHandler().build_job(MagicMock(), context).undecided_openings == undecided
    assert TrainingHandler().build_job(MagicMock(), context).lookahead_version == version
