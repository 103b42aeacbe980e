"""Measuring the throughput of a cluster that registers many shards."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.scaling import scale_settings
from ringrift.cluster.state.commands import RegisterShard
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import ShardQuality
from tests.support.cluster.state.cluster import CONFIG, Ledger, shard


@pytest.mark.extended
@pytest.mark.parametrize("interval_ms", [50, 2_000])
def test_scale_does_not_depend_on_the_shard_size(interval_ms):
    ledger = Ledger.bootstrap()
    history = replace(shard(10**6), games=10**6, full_rows=10**7, decisions=10**7)
    ledger.do(RegisterShard(item=1, claim=1, shard=history))
    rows = 12 * interval_ms
    for number in range(70_000 // interval_ms):
        ledger.clock_offset_ms += interval_ms
        quality = ShardQuality(12, 0.5, 0)
        facts = replace(shard(number), full_rows=rows, decisions=rows, quality=quality)
        ledger.do(RegisterShard(item=1, claim=1, shard=facts))
    settings = PipelineSettings(full_fraction=1.0, deep_search_samples=0)
    scaled = scale_settings(ledger.state, CONFIG, settings)
    assert scaled.games_per_shard == 8 * settings.games_per_shard
