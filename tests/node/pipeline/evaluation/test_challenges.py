"""Which candidate is tested next, for which title, and when a test yields to a newer one."""

import math
import random
from collections import Counter

import pytest
from msgspec.structs import replace

from ringrift.node.pipeline.evaluation import candidates
from ringrift.node.pipeline.evaluation.budget import CLOSE_TEST_GAMES
from ringrift.node.pipeline.evaluation.challenges import find_challenge
from ringrift.node.pipeline.evaluation.matches import build_title_test
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.models import Verdict
from ringrift.node.state.results import Refused
from ringrift.node.state.work import EqualTime, EvaluationWork
from ringrift.train.stats.promotion import error_budget, expected_win_rate
from ringrift.wire.views import RatingView
from tests.support.node.pipeline.evaluation import (
    decide_promotions,
    plan_matches,
    schedule_evaluations,
)
from tests.support.node.pipeline.tracks import Cluster
from tests.support.node.state.cluster import CONFIG, Ledger, match, sha

AMPLE = PipelineSettings(evaluation_share=1.0)
SPENT = PipelineSettings(evaluation_share=0.0)
CHAMPION = sha(5)
EVEN = (5, 10, 5)


@pytest.fixture
def ledger():
    ledger = Ledger.bootstrap()
    ledger.do(c.SetChampion(config=CONFIG, model=ledger.publish(5), reason="first", by="n"))
    return ledger


def apply_all(ledger, commands):
    for command in commands:
        assert not isinstance(ledger.do(command), Refused), command


def list_tested(ledger, settings=AMPLE, **options):
    return [it.payload.candidate for it in plan_matches(ledger.state, settings, **options)]


def play_closely(ledger, model, games):
    """Record a lead of about 20 Elo, which decides no test within these games."""
    openings = games // 2
    lost, won = round(0.235 * openings), round(0.265 * openings)
    ledger.record(model, CHAMPION, lost, openings - lost - won, won)


def reject(ledger, model):
    ledger.do(c.Reject(config=CONFIG, model=model, verdict=Verdict("rejected", None, (), "")))


def import_model(ledger, number):
    origin = {"parent": None, "state": None, "source": "file", "by": "n"}
    ledger.do(c.ImportNetwork(config=CONFIG, model=sha(number), bytes=7, **origin))
    return sha(number)


def play_round(cluster, wins, node="gpu", unreachable=frozenset()):
    """Play the next matches, and return them. `wins` decides those between two models."""
    apply_all(cluster.ledger, schedule_evaluations(cluster.state, AMPLE, unreachable))
    played = []
    while (claimed := cluster.ledger.claim(node=node)).items:
        work = cluster.state.work.rows[claimed.items[0]].payload
        has_won = work.opponent not in cluster.state.models.rows or wins
        outcome = match(0, 0, work.openings) if has_won else match(work.openings, 0, 0)
        cluster.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
        played.append(work)
    apply_all(cluster.ledger, decide_promotions(cluster.state, PromotionSettings()))
    return played


def test_newest_model_is_the_challenger_and_its_test_records_the_title(ledger):
    older, newest = ledger.publish(6), ledger.publish(7)
    apply_all(ledger, schedule_evaluations(ledger.state, AMPLE))
    assert ledger.state.models.rows[older].verdict.decision == "undecided"
    assert ledger.state.models.title_tests == {newest: {"cpu-champion": CHAMPION}}


def test_test_cannot_start_against_a_replaced_holder_or_after_a_verdict(ledger):
    model = ledger.publish(6)
    start = c.StartTest(config=CONFIG, model=model, title="champion", holder=None)
    assert ledger.do(start).code == "verdict_outdated"
    reject(ledger, model)
    assert ledger.do(replace(start, holder=CHAMPION)).code == "verdict_exists"


def test_record_of_a_test_is_retired_with_its_model(ledger):
    model = ledger.publish(6)
    ledger.do(c.StartTest(config=CONFIG, model=model, title="champion", holder=CHAMPION))
    for later in (model, ledger.publish(7), ledger.publish(8)):
        reject(ledger, later)
    ledger.do(c.RetireModels(models=(model,)))
    assert not ledger.state.models.title_tests


@pytest.mark.parametrize(("games", "yields"), [(CLOSE_TEST_GAMES - 40, False), (300, True)])
def test_close_test_yields_to_a_newer_model_after_a_bounded_number_of_games(ledger, games, yields):
    model = ledger.publish(6)
    play_closely(ledger, model, games)
    assert list_tested(ledger) == [model]
    newer = ledger.publish(7, games=10**6)
    assert list_tested(ledger) == [newer if yields else model]


def test_clear_lead_is_not_superseded(ledger, monkeypatch):
    monkeypatch.setattr(candidates, "CLOSE_TEST_GAMES", 40)
    model = ledger.publish(6)
    ledger.record(model, CHAMPION, 3, 10, 7)
    ledger.publish(7)
    assert list_tested(ledger) == [model]


@pytest.mark.parametrize(("won", "yields"), [(170, False), (150, True)], ids=["+35", "+21"])
def test_promising_candidate_keeps_its_test_as_long_as_it_needs(ledger, won, yields):
    for number in range(10, 19):
        ledger.record(ledger.publish(number), CHAMPION, *EVEN)
        reject(ledger, sha(number))
    model = ledger.publish(6)
    ledger.record(model, CHAMPION, 120, 380 - won, won)
    newer = ledger.publish(7)
    assert list_tested(ledger) == [newer if yields else model]


@pytest.mark.parametrize(("drawn", "waits"), [(55, True), (57, False)], ids=["298", "302"])
def test_promising_lead_needs_no_budget_after_enough_games(ledger, drawn, waits):
    model = ledger.publish(6)
    ledger.record(model, CHAMPION, 39, drawn, 55)  # About 37 Elo.
    assert list_tested(ledger, SPENT) == ([] if waits else [model])


def test_error_budget_counts_the_newer_models_that_were_tested_first(ledger):
    older, newer = ledger.publish(6), ledger.publish(7)
    ledger.record(newer, CHAMPION, *EVEN)
    challenge = find_challenge(ledger.state, ledger.state.models.rows[older])
    assert build_title_test(ledger.state, challenge).error == error_budget(2)


def test_imported_model_ends_a_close_test_and_is_never_skipped(ledger):
    ledger.record(ledger.publish(6), CHAMPION, *EVEN)
    imported = import_model(ledger, 7)
    ledger.publish(8)
    assert list_tested(ledger, SPENT) == [imported]


def rate_skipped_model(ledger, number, lead):
    """Give a skipped model a rating match, and return ratings with a joint error of 50."""
    model = ledger.publish(number)
    reject(ledger, model)
    item = ledger.add(EvaluationWork(model, "heuristic-2", 20, 32, None, 0, "automatic"))
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=match(*EVEN)))
    return {CHAMPION: RatingView(1000.0, 30.0, 40), model: RatingView(1000.0 + lead, 40.0, 40)}


@pytest.mark.parametrize("has_close_test", [False, True])
@pytest.mark.parametrize(("lead", "starts"), [(99, False), (100, True)])
def test_clear_lead_in_the_ratings_starts_a_test_without_budget(
    ledger, has_close_test, lead, starts
):
    ledger.record(ledger.publish(6), CHAMPION, *EVEN)
    if not has_close_test:
        reject(ledger, sha(6))
    ratings = rate_skipped_model(ledger, 7, lead)
    newest = ledger.publish(8)
    assert list_tested(ledger, SPENT, ratings=ratings) == [newest] * starts


def test_lead_in_the_ratings_starts_only_one_test(ledger):
    ratings = rate_skipped_model(ledger, 6, 300)
    model = ledger.publish(7)
    ledger.record(model, CHAMPION, *EVEN)
    ratings[model] = ratings[sha(6)]
    assert list_tested(ledger, SPENT, ratings=ratings) == []
    reject(ledger, model)
    ledger.publish(8)
    assert list_tested(ledger, SPENT, ratings=ratings) == []


def test_lead_at_equal_simulations_starts_no_test_at_equal_time():
    cluster = Cluster()
    champion = cluster.row.champion
    cluster.settings = replace(cluster.settings, network="scout64")
    cluster.reject(cluster.train()[""], *EVEN)
    rated = cluster.train()[""]
    item = cluster.ledger.add(EvaluationWork(rated, "heuristic-2", 20, 32, None, 0, "automatic"))
    cluster.do(c.CompleteWork(item=item, claim=cluster.ledger.claim().claim, outcome=match(*EVEN)))
    ratings = {champion: RatingView(1000.0, 1.0, 40), rated: RatingView(1300.0, 1.0, 40)}
    assert list_tested(cluster.ledger, SPENT, ratings=ratings) == []


def test_tracks_take_turns_at_a_title_with_one_test_at_a_time():
    cluster = Cluster(extra_networks=("scout64",))
    tested = []
    for _ in range(4):
        cluster.train()
        (work,) = play_round(cluster, wins=False, node="n")
        tested.append(cluster.state.models.rows[work.candidate].track)
    assert tested == ["", "scout64"] * 2


def test_gpu_model_plays_for_the_championship_before_the_cpu_champion():
    cluster = Cluster()
    cluster.add_gpu()
    models = cluster.train()
    cluster.promote(models["gpu"])
    reject(cluster.ledger, models[""])
    models = cluster.train()
    cluster.reject(models["gpu"], *EVEN)
    previous = cluster.row.cpu_champion
    cluster.do(c.SetCpuChampion(config=CONFIG, model=models[""], previous=previous, reason=""))
    assert list_tested(cluster.ledger) == [models[""]]
    newer = cluster.train()
    reject(cluster.ledger, newer[""])
    assert list_tested(cluster.ledger) == [newer["gpu"]]


def test_each_title_has_a_test_at_the_same_time():
    cluster = Cluster()
    cluster.add_gpu()
    models = cluster.train()
    apply_all(cluster.ledger, schedule_evaluations(cluster.state, AMPLE))
    holder = cluster.row.champion
    assert cluster.state.models.title_tests == {
        models[""]: {"cpu-champion": holder},
        models["gpu"]: {"champion": holder},
    }


@pytest.fixture
def fast_champion():
    """A `v2` model holds both titles, and no candidate waits."""
    cluster = Cluster(gpu_network="v2", core_gflops=1)
    cluster.add_gpu()
    models = cluster.train()
    reject(cluster.ledger, models[""])
    cluster.do(
        c.SetChampion(config=CONFIG, model=models["gpu"], title="cpu-champion", reason="", by="n")
    )
    assert cluster.row.champion == cluster.row.cpu_champion == models["gpu"]
    return cluster


def test_win_at_equal_time_does_not_replace_a_gpu_champion(fast_champion):
    cluster = fast_champion
    champion = cluster.row.champion
    models = cluster.train()
    reject(cluster.ledger, models["gpu"])
    played = [work for _ in range(3) for work in play_round(cluster, wins=True)]
    assert [it.simulations for it in played if it.opponent == champion] == [EqualTime(256, 15)]
    assert (cluster.row.champion, cluster.row.cpu_champion) == (champion, models[""])
    assert not cluster.state.models.with_verdict(CONFIG, None)


def test_test_that_no_node_can_play_yields_the_title():
    cluster = Cluster(gpu_network="v2")
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    for model in cluster.state.models.with_verdict(CONFIG, None):
        reject(cluster.ledger, model.sha256)
    models = cluster.train()
    reject(cluster.ledger, models[""])
    apply_all(cluster.ledger, schedule_evaluations(cluster.state, AMPLE))
    claimed = cluster.ledger.claim(node="gpu")
    cluster.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(*EVEN)))
    gone = frozenset({"gpu"})
    small = cluster.train(gone)[""]
    assert list_tested(cluster.ledger) == [models["gpu"]]
    cluster.join("n2", core_gflops=1)
    assert list_tested(cluster.ledger, unreachable=gone | {"n"}) == [small]


def run_candidates(seed, elos, games_per_model):
    """Publish models of the given true Elo while tests run, and return the champions' Elo."""
    rng = random.Random(seed)
    ledger = Ledger.bootstrap()
    ledger.do(c.SetChampion(config=CONFIG, model=ledger.publish(5), reason="first", by="n"))
    strengths = {CHAMPION: 0.0}
    champions = []
    settings = replace(AMPLE, evaluation_openings=100)
    for number, elo in enumerate(elos, start=6):
        strengths[ledger.publish(number)] = elo
        games = 0
        while games < games_per_model and ledger.state.models.with_verdict(CONFIG, None):
            apply_all(ledger, schedule_evaluations(ledger.state, settings))
            claimed = ledger.claim()
            work = ledger.state.work.rows[claimed.items[0]].payload
            rate = expected_win_rate(
                strengths[work.candidate] - strengths.get(work.opponent, -400), 2
            )
            wins = Counter(sum(rng.random() < rate for _ in "ab") for _ in range(work.openings))
            outcome = match(wins[0], wins[1], wins[2])
            ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
            apply_all(ledger, decide_promotions(ledger.state, PromotionSettings()))
            games += 2 * work.openings
        champions.append(strengths[ledger.state.configs.rows[CONFIG].champion])
    return champions


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_run_that_gains_20_elo_per_doubling_keeps_promoting(seed):
    """A newer model always waits, so every close test is cut short."""
    elos = [20 * math.log2(1 + number / 4) for number in range(1, 253)]
    champions = run_candidates(seed, elos, games_per_model=400)
    assert max(elo - champion for elo, champion in zip(elos, champions, strict=True)) < 50
    assert len(set(champions)) > 3


@pytest.mark.slow
def test_equal_candidates_stay_within_the_false_promotion_bound():
    runs = 400
    elos = [1e-9] * 30
    promoted = sum(run_candidates(seed, elos, games_per_model=400)[-1] > 0 for seed in range(runs))
    assert promoted <= 0.05 * runs
