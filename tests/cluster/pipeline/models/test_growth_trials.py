"""When a larger network is tried, and what follows a win or a loss."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import iter_track
from ringrift.cluster.pipeline.feedback.feedback_loops import _measure_growth
from ringrift.cluster.pipeline.models import growth
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import EqualTime
from ringrift.present.feedback import describe_signal
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.wire.presets import SERVING_COSTS, find_preset
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, match, shard

AMPLE = PipelineSettings(evaluation_share=1.0)
ROUND_GAMES = shard(1).games


@pytest.fixture(autouse=True)
def short_schedule(monkeypatch):
    """Trials then run from round 6 to round 8, and from round 12 to round 16."""
    monkeypatch.setattr(growth, "MIN_BASE_GAMES", 4 * ROUND_GAMES)


def get_preset(cluster, model):
    return find_preset(cluster.state.models.rows[model].provenance.architecture)


def run_tests(cluster, winners=()):
    """Play every test to its end, and return the matches between two models."""
    played = []
    while cluster.state.models.with_verdict(CONFIG, None):
        for command in schedule_evaluations(cluster.state, AMPLE):
            assert not isinstance(cluster.do(command), Refused), command
        while (claimed := cluster.ledger.claim()).items:
            work = cluster.state.work.rows[claimed.items[0]].payload
            is_baseline = work.opponent not in cluster.state.models.rows
            has_won = is_baseline or work.candidate in winners
            outcome = match(0, 0, work.openings) if has_won else match(work.openings, 0, 0)
            cluster.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
            played += [] if is_baseline else [work]
        for command in decide_promotions(cluster.state, PromotionSettings()):
            assert not isinstance(cluster.do(command), Refused), command
    return played


def train_until(cluster, last_round):
    """Train once per round, and return each round's growth model."""
    trained = {}
    while (
        number := cluster.state.shards.totals_for(CONFIG).games // ROUND_GAMES + 1
    ) <= last_round:
        if model := cluster.train().get("growth"):
            trained[number] = cluster.state.models.rows[model]
    return trained


@pytest.fixture
def grown():
    """A cluster whose first trial has just won."""
    cluster = Cluster()
    winner = train_until(cluster, 8)[8].sha256
    run_tests(cluster, {winner})
    assert cluster.row.champion == cluster.row.cpu_champion == winner
    return cluster


def test_trial_ends_at_each_doubling_and_the_next_one_starts_from_a_new_copy():
    cluster = Cluster()
    trained = train_until(cluster, 20)
    assert list(trained) == [7, 8, 13, 14, 15, 16]
    assert {get_preset(cluster, it.sha256) for it in trained.values()} == {"scout32"}
    assert trained[7].parent == trained[13].parent == cluster.row.cpu_champion
    assert trained[8].parent == trained[7].sha256


def test_trial_that_is_overtaken_by_the_games_still_trains_its_last_model():
    cluster = Cluster()
    train_until(cluster, 7)
    cluster.settings = replace(cluster.settings, feedback_growth=False)
    assert not train_until(cluster, 9)
    cluster.settings = replace(cluster.settings, feedback_growth=True)
    assert list(train_until(cluster, 12)) == [10]


def test_trial_that_was_abandoned_long_ago_is_not_resumed():
    cluster = Cluster()
    train_until(cluster, 7)
    cluster.settings = replace(cluster.settings, feedback_growth=False)
    train_until(cluster, 17)
    cluster.settings = replace(cluster.settings, feedback_growth=True)
    assert not train_until(cluster, 20)


def test_built_in_games_count_towards_the_doubling(monkeypatch):
    monkeypatch.setattr(growth, "count_earlier_games", lambda *_: 6 * ROUND_GAMES)
    assert list(train_until(Cluster(), 10)) == [4, 5, 6]


def test_only_the_last_model_is_tested_and_at_equal_time():
    cluster = Cluster()
    first = train_until(cluster, 7)[7].sha256
    assert first not in {work.candidate for work in run_tests(cluster)}
    last = train_until(cluster, 8)[8].sha256
    budgets = {work.simulations for work in run_tests(cluster) if work.candidate == last}
    cost = SERVING_COSTS[CONFIG.partition("_")[0]]["scout32"]
    assert budgets == {EqualTime(round(32 / cost), 32)}


def test_main_track_returns_to_a_smaller_size_that_wins_the_title_back():
    cluster = Cluster()
    winner = train_until(cluster, 8)[8].sha256
    cluster.promote(winner)
    small = next(it for it in iter_track(cluster.state, CONFIG, "") if it.sha256 != winner)
    assert get_preset(cluster, cluster.train()[""]) == "scout32"
    cluster.promote(small.sha256)
    assert cluster.plan()[""].payload.parent == small.sha256


def test_loss_changes_neither_the_main_track_nor_the_next_trial():
    cluster = Cluster(feedback_regression=False)
    train_until(cluster, 8)
    run_tests(cluster)
    assert get_preset(cluster, cluster.train()[""]) == "scout"
    assert get_preset(cluster, cluster.claim_selfplay("n")) == "scout"
    train_until(cluster, 12)
    assert cluster.plan()["growth"].payload.max_reuse == cluster.settings.max_reuse


@pytest.mark.parametrize("is_on", [True, False])
def test_main_track_continues_from_a_winner(grown, is_on):
    grown.settings = replace(grown.settings, feedback_growth=is_on)
    winner = grown.row.cpu_champion
    assert next(iter_track(grown.state, CONFIG, "")).sha256 == winner
    successor = grown.train()[""]
    assert grown.state.models.rows[successor].parent == winner
    assert grown.claim_selfplay("n") == successor
    assert {work.simulations for work in run_tests(grown, {successor})} == {32}
    assert get_preset(grown, grown.train()[""]) == "scout32"


def test_small_model_that_finishes_after_the_win_does_not_undo_it(grown):
    winner = grown.row.cpu_champion
    grown.settings = replace(grown.settings, network="scout")
    assert get_preset(grown, grown.train()[""]) == "scout"
    grown.settings = replace(grown.settings, network="")
    assert grown.plan()[""].payload.parent == winner


def test_training_reverts_to_a_winner_after_regressions(grown):
    for _ in range(3):
        grown.train()
        run_tests(grown)
    job = grown.plan()[""].payload
    assert job.parent == grown.row.cpu_champion and job.rollback


def test_next_trial_is_one_step_larger_and_does_not_play_games(grown):
    model = train_until(grown, 13)[13].sha256
    assert get_preset(grown, model) == "scout48"
    assert get_preset(grown, grown.claim_selfplay("n")) == "scout32"


def test_winner_is_shown_on_the_main_track(grown):
    view = build_models_view(snapshot_registry(grown.state, {}), 0)
    assert [it.track for it in view.models if it.cpu_champion] == [""]


def test_rollback_of_a_winner_restores_the_smaller_network(grown):
    grown.train()
    result = grown.do(c.RollBack(config=CONFIG, champion=grown.row.champion, reason="", by="n"))
    assert not isinstance(result, Refused)
    assert get_preset(grown, grown.train()[""]) == "scout"


@pytest.mark.parametrize(
    "options",
    [
        {"feedback_growth": False},
        {"network": "scout"},
        {"extra_networks": ("scout32",)},
    ],
    ids=str,
)
def test_no_trial_starts(options):
    assert not train_until(Cluster(**options), 8)


def test_largest_size_has_no_trial():
    cluster = Cluster(network="scout64")
    cluster.settings = replace(cluster.settings, network="")
    assert not train_until(cluster, 8)


@pytest.mark.parametrize(
    ("last_round", "text", "factor"),
    [(2, f"trial in {4 * ROUND_GAMES} games", 1), (7, f"test in {ROUND_GAMES} games", 0)],
)
def test_loop_reports_the_games_until_its_next_step(last_round, text, factor):
    cluster = Cluster()
    train_until(cluster, last_round)
    view = _measure_growth(cluster.state, cluster.settings, CONFIG)
    assert (describe_signal(view), view.factor) == (f"scout32 {text}", factor)
