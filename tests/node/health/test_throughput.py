"""Every speed is the rate at which games were stored."""

from dataclasses import replace

import pytest

from ringrift.cluster.state import commands as c
from ringrift.node.health.throughput import RATE_WINDOW_MS
from tests.support.cluster.state.cluster import Ledger, shard
from tests.support.node.api.views import make_observation, make_status


def list_rates(ledger: Ledger, after_s: float = 0.0) -> list[float | None]:
    now_ms = ledger.entries[-1].at_ms + round(1000 * after_s)
    status = make_status(ledger, replace(make_observation(), now_ms=now_ms))
    (config,) = status.configs
    return [
        status.games_per_s,
        config.games_per_s,
        config.live_games_per_s,
        status.nodes[0].games_per_s,
    ]


def store(ledger: Ledger, *gaps_s: int) -> None:
    """Register a shard of 32 games after each gap."""
    for gap_s in gaps_s:
        ledger.clock_offset_ms += 1000 * gap_s
        ledger.register(len(ledger.entries))


def test_rate_includes_the_time_in_which_no_self_play_runs():
    ledger = Ledger.bootstrap()
    store(ledger, 0, 20, 20)
    assert list_rates(ledger) == pytest.approx([64 / 40] * 4, rel=0.001)
    assert list_rates(ledger, after_s=19) == list_rates(ledger)  # The next shard is not yet due.
    assert list_rates(ledger, after_s=44) == pytest.approx([1.0] * 4, rel=0.001)
    assert list_rates(ledger, after_s=RATE_WINDOW_MS / 1000 + 1) == [0.0] * 4


def test_rate_is_unknown_until_shards_span_half_a_minute():
    ledger = Ledger.bootstrap()
    assert list_rates(ledger) == [0.0] * 4
    ledger.add()
    ledger.claim()
    assert list_rates(ledger) == [None] * 4
    store(ledger, 0, 1)
    assert list_rates(ledger) == [None] * 4


def test_earlier_session_and_imports_do_not_count():
    ledger = Ledger.bootstrap()
    store(ledger, 0, 86_400, 32)
    ledger.do(c.ImportGames(shard=shard(900), written_ms=7, source="archive", by="n"))
    assert list_rates(ledger) == pytest.approx([1.0] * 4, rel=0.001)
