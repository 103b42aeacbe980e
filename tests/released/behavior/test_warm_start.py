"""Warm starts in older state formats."""

import pytest

from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.state.formats import WARM_STARTS
from ringrift.settings.schema import PipelineSettings
from tests.cluster.pipeline.selfplay.test_warm_start import WARM, next_games
from tests.support.cluster.state.cluster import Ledger


@pytest.mark.parametrize("supports", [1, WARM_STARTS - 1])
def test_older_state_format_disables_warm_start(supports: int) -> None:
    assert next_games(Ledger.bootstrap(state_format=supports)).active_teacher is None


def test_warm_start_waits_for_a_pending_format_upgrade() -> None:
    ledger = Ledger.bootstrap()
    fresh = Ledger()
    for entry in ledger.entries[:-1]:  # Omit the format upgrade.
        fresh.state.apply(entry)
    shares = ShareAllocator().compute(fresh.state, WARM, None, 5_000)
    assert SelfplayScheduler().decide(fresh.state, WARM, 1, shares) == []
    assert SelfplayScheduler().decide(fresh.state, PipelineSettings(), 1, shares) != []
