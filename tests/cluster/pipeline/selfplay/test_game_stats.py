"""Statistics of recent games."""

import dataclasses

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.selfplay.allocation import NO_SHARES
from ringrift.cluster.pipeline.selfplay.game_stats import GameStatsCache, summarize_recent_games
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import ShardKept
from ringrift.node.health.problems import find_problems
from ringrift.node.health.scan import Scan
from ringrift.present.game_stats import format_game_stats
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import GameStats, ShardQuality
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, shard
from tests.support.node.api.views import make_observation, make_status

QUALITY = ShardQuality(32, 0.5, 0)


@pytest.fixture
def ledger() -> Ledger:
    ledger = Ledger.bootstrap()
    ledger.state.voters = ("n",)
    return ledger


def play(ledger: Ledger, *wins: int, source: str = sha(1), moves: int = 60) -> int | None:
    """Register a shard with a standard start in half of its games. Return the dominant seat."""
    standard = sum(wins)
    stats = GameStats(wins, (standard, standard, 0, 0, 0), 2 * standard * moves) if wins else UNSET
    facts = replace(shard(ledger.state.index, games=2 * standard or 32), quality=QUALITY)
    config = f"hex8_{len(wins) or 2}p"
    if config not in ledger.state.configs.rows:
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    facts = replace(facts, config=config, steps=facts.games * moves, source=source, stats=stats)
    assert isinstance(ledger.do(c.RegisterShard(item=0, claim=0, shard=facts)), ShardKept)
    summary = summarize_recent_games(ledger.state, config)
    return summary and summary.dominant_seat


def test_summary_covers_the_latest_window_of_shards_with_statistics(ledger: Ledger) -> None:
    cache = GameStatsCache()
    play(ledger)
    assert cache.summarize(ledger.state) == {}
    assert make_status(ledger).configs[0].game_stats is None
    play(ledger, 100, 0, moves=500)
    play(ledger, 40, 60, moves=50)
    play(ledger)
    play(ledger, 10, 90, moves=70)
    summary = cache.summarize(ledger.state)[CONFIG]
    assert (summary.games, summary.seat_shares, summary.mean_moves) == (400, (0.25, 0.75), 60)
    assert summary.victories["territory"] == 200


@pytest.mark.parametrize(
    ("wins", "seat"), [((0, 199), None), ((21, 179), None), ((20, 180), 1), ((190, 5, 5), 0)]
)
def test_dominant_seat_needs_a_full_window(ledger: Ledger, wins, seat) -> None:
    assert play(ledger, *wins) == seat


def test_start_that_favors_one_seat_is_shown_but_is_not_a_problem(ledger: Ledger) -> None:
    play(ledger, 2, 198)
    observed = dataclasses.replace(
        make_observation(), game_stats=GameStatsCache().summarize(ledger.state)
    )
    assert "1% 99% (200)" in format_game_stats(make_status(ledger, observed).configs)[1]
    assert not list(find_problems(Scan(ledger.state, observed)))


def test_status_names_the_source_that_a_configuration_waits_for(ledger: Ledger) -> None:
    ledger.do(c.SetConfigMode(config="square19_2p", mode="active", by="n"))
    settings = PipelineSettings(configs=(CONFIG, "square19_2p"))
    shares = dataclasses.replace(NO_SHARES, settings=settings)
    status = make_status(ledger, dataclasses.replace(make_observation(), shares=shares))
    assert [config.waits_for for config in status.configs] == [None, CONFIG]
