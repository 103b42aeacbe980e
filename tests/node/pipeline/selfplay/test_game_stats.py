"""Statistics of recent games, and the warning when one seat wins nearly all of them."""

import dataclasses
import random

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.health.problems import find_problems
from ringrift.node.health.scan import Scan
from ringrift.node.pipeline.selfplay.allocation import NO_SHARES
from ringrift.node.pipeline.selfplay.game_stats import GameStatsCache, summarize_recent_games
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.results import ShardKept
from ringrift.present.game_stats import format_game_stats
from ringrift.wire.job import GameStats, ShardQuality
from tests.support.node.api.views import make_observation, make_status
from tests.support.node.state.cluster import CONFIG, Ledger, sha, shard

QUALITY = ShardQuality(32, 0.5, 0)


@pytest.fixture
def ledger() -> Ledger:
    ledger = Ledger.bootstrap()
    ledger.state.voters = ("n",)
    return ledger


def play(ledger: Ledger, *wins: int, source: str = sha(1), moves: int = 60) -> int | None:
    """Register a shard in which half of the games have the standard start. Return the collapse."""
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


def test_collapse_has_hysteresis(ledger: Ledger) -> None:
    percents = (44, 67, 79, 97, 96, 93, 89, 89, 87, 84, 81, 75, 87)
    found = [play(ledger, 2 * percent, 200 - 2 * percent) for percent in percents]
    assert found == [None] * 3 + [0] * 7 + [None] * 3


@pytest.mark.parametrize(
    ("wins", "seat"),
    [
        ((0, 199), None),
        ((12, 188), None),  # within the noise of seat 2's usual advantage
        ((2, 198), 1),
        ((180, 20), 0),
        ((30, 30, 140), None),
        ((18, 18, 164), 2),
        ((20, 130, 25, 25), None),
        ((15, 150, 15, 20), 1),
    ],
)
def test_collapse_depends_on_games_and_players(ledger: Ledger, wins, seat) -> None:
    assert play(ledger, *wins) == seat


def test_games_without_a_trained_model_never_collapse(ledger: Ledger) -> None:
    assert play(ledger, 0, 300, source="untrained") is None


@pytest.mark.extended
@pytest.mark.parametrize(("share", "max_changes"), [(0.74, 0), (0.8, 0), (0.9, 1), (0.97, 1)])
def test_noise_neither_triggers_nor_ends_a_collapse(ledger: Ledger, share, max_changes) -> None:
    rng, changes, previous = random.Random(1), 0, None
    for _ in range(300):
        wins = sum(rng.random() < share for _ in range(16))
        current = play(ledger, wins, 16 - wins)
        changes, previous = changes + (current != previous), current
    assert changes == max_changes


def test_collapse_is_reported_with_a_fix_until_the_configuration_is_paused(ledger: Ledger) -> None:
    play(ledger, 2, 198)
    settings = PipelineSettings(searches=("square8_2p=3", f"{CONFIG}=1.5"))
    observed = dataclasses.replace(
        make_observation(),
        game_stats=GameStatsCache().summarize(ledger.state),
        shares=dataclasses.replace(NO_SHARES, settings=settings),
    )
    (problem,) = find_problems(Scan(ledger.state, observed))
    assert (problem.kind, problem.severity) == ("selfplay_collapsed", "warning")
    assert "seat 2 won 99%" in problem.because
    assert problem.fix[-1].command[-1] == f"pipeline.simulation_factors=square8_2p=3,{CONFIG}=3"
    assert "1% 99% (200)" in format_game_stats(make_status(ledger, observed).configs)[1]
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert not list(find_problems(Scan(ledger.state, observed)))


def test_status_names_the_source_that_a_configuration_waits_for(ledger: Ledger) -> None:
    ledger.do(c.SetConfigMode(config="square19_2p", mode="active", by="n"))
    settings = PipelineSettings(configs=(CONFIG, "square19_2p"))
    shares = dataclasses.replace(NO_SHARES, settings=settings)
    status = make_status(ledger, dataclasses.replace(make_observation(), shares=shares))
    assert [config.waits_for for config in status.configs] == [None, CONFIG]
