"""The checks on reports accept what real self-play jobs produce."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import reports
from ringrift.engine.baselines import BASELINES
from ringrift.engine.config import CONFIGS
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.workspace import add_shard_metrics
from ringrift.train.base.artifacts import MAX_ARTIFACT_BYTES
from ringrift.wire.job import ShardWritten
from tests.support.train.selfplay import make_job, run_selfplay_job

MARGIN = 4
"""The longest game is longer than these few, so they must pass at several times their length."""


def test_limits_admit_every_file_and_baseline() -> None:
    assert reports.MAX_FILE_BYTES >= MAX_ARTIFACT_BYTES
    assert set(reports.BASELINES) == set(BASELINES)


@pytest.mark.slow
@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_stopped_and_resumed_jobs_write_valid_shards(tmp_path: Path, config: str) -> None:
    first = make_job(tmp_path, config=config, games=3, games_per_shard=1, ongoing=True)
    first = replace(first, carry=str(tmp_path / "carry"), full_simulations=2, full_considered=2)
    resumed = replace(first, run_id="f" * 32, branch_share=0.3, shorten_decided=True)
    run_selfplay_job(first, steps=50)
    _, lines = run_selfplay_job(resumed)
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    assert len(shards) >= resumed.games
    for line in shards:
        facts = SelfplayHandler().describe_shard(resumed, line)
        assert reports.check_shard(add_shard_metrics(facts, Path(line.path))) is None
        longer = replace(facts, decisions=MARGIN * facts.decisions, steps=MARGIN * facts.steps)
        assert reports.check_shard(longer) is None
