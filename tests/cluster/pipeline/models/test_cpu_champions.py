"""The CPU champion follows the best small model while the champion needs a GPU."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation.challenges import find_challenge
from ringrift.cluster.pipeline.evaluation.matches import build_evaluation_item
from ringrift.cluster.pipeline.models.cpu_champions import appoint_cpu_champions, find_cpu_champion
from ringrift.cluster.pipeline.models.ratings import collect_matches
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import EqualTime, EvaluationWork
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.wire.actions import SetChampion
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, match
from tests.support.node.api.operator_actions import perform

SETTINGS = PipelineSettings(evaluation_share=1.0)
GPU_GONE = frozenset({"gpu"})


@pytest.fixture
def cluster():
    """A cluster whose `v3` model has just replaced the `scout` champion, `first`."""
    cluster = Cluster()
    cluster.first = cluster.row.champion
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    assert get_cpu_champion(cluster) == cluster.first  # even before the controller has run
    appoint(cluster)
    return cluster


def get_cpu_champion(cluster):
    return find_cpu_champion(cluster.state, cluster.row).sha256


def appoint(cluster):
    for command in appoint_cpu_champions(cluster.state, frozenset()):
        assert not isinstance(cluster.do(command), Refused)
    assert appoint_cpu_champions(cluster.state, frozenset()) == []


def evaluate(cluster, beaten):
    """Test every candidate. It clearly beats the opponents in `beaten`, and the baselines."""
    opponents = []
    for _ in range(100):
        state = cluster.state
        for command in schedule_evaluations(state, SETTINGS):
            assert not isinstance(cluster.do(command), Refused), command
        for item in list(state.work.pending()):
            work = item.payload
            opponents.append(work.opponent)
            wins = work.opponent in beaten or len(work.opponent) < 64
            outcome = match(0, 0, work.openings) if wins else match(work.openings, 0, 0)
            claim = cluster.ledger.claim(node="gpu" if "gpu" in state.members.rows else "n").claim
            cluster.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))
        for command in decide_promotions(state, PromotionSettings()):
            assert not isinstance(cluster.do(command), Refused), command
        appoint(cluster)
        state.check()
        if not state.models.with_verdict(CONFIG, None):
            return list(dict.fromkeys(it for it in opponents if len(it) == 64))
    raise AssertionError("a candidate got no verdict")


def test_small_champion_is_also_the_cpu_champion():
    cluster = Cluster()
    appoint(cluster)
    assert get_cpu_champion(cluster) == cluster.row.champion == cluster.row.cpu_champion


def test_weaker_small_model_neither_serves_nor_plays(cluster):
    assert evaluate(cluster, beaten=()) == [cluster.first]
    assert get_cpu_champion(cluster) == cluster.first
    assert cluster.claim_selfplay("n") == cluster.first


def test_stronger_small_model_takes_the_title_and_keeps_it_after_losing_to_the_champion(cluster):
    champion = cluster.row.champion
    (candidate,) = cluster.state.models.with_verdict(CONFIG, None)
    assert evaluate(cluster, beaten={cluster.first}) == [cluster.first, champion]
    assert (cluster.row.champion, get_cpu_champion(cluster)) == (champion, candidate.sha256)
    successor = cluster.train(GPU_GONE)[""]
    assert evaluate(cluster, beaten={candidate.sha256})[0] == candidate.sha256
    assert get_cpu_champion(cluster) == successor


def test_small_model_can_still_become_champion(cluster):
    (candidate,) = cluster.state.models.with_verdict(CONFIG, None)
    evaluate(cluster, beaten={cluster.first, cluster.row.champion})
    assert cluster.row.champion == get_cpu_champion(cluster) == candidate.sha256


def test_file_outlasts_many_later_champions(cluster):
    for _ in range(12):
        cluster.promote(cluster.train()["gpu"])
    cluster.do(c.RetireModels(models=(cluster.first,)))
    assert get_cpu_champion(cluster) == cluster.first
    assert cluster.first in {file.sha256 for file in cluster.state.needed_files()}


def test_lost_cpu_champion_is_replaced_by_the_selfplay_model(cluster):
    playing = cluster.claim_selfplay("n")
    for node in ("n", "gpu"):
        cluster.do(c.ReportFiles(node=node, lacks=(cluster.first,)))
    appoint(cluster)
    assert get_cpu_champion(cluster) == playing != cluster.first


def test_cpu_champion_keeps_its_title_while_its_replicas_are_unreachable(cluster):
    playing = cluster.claim_selfplay("n")
    cluster.do(c.ReportFiles(node="n", has=(playing,), lacks=(cluster.first,)))
    cluster.do(c.ReportFiles(node="gpu", has=(cluster.first,)))
    available = cluster.state.available_models(GPU_GONE)
    assert playing in available
    assert cluster.first not in available
    assert appoint_cpu_champions(cluster.state, GPU_GONE) == []


def test_outdated_change_is_refused(cluster):
    change = c.SetCpuChampion(config=CONFIG, model=None, previous=None, reason="late")
    assert isinstance(cluster.do(change), Refused)
    assert cluster.row.cpu_champion == cluster.first


def change_title(cluster, model=None):
    perform(cluster.ledger, SetChampion(config=CONFIG, model=model, title="cpu-champion"))
    appoint(cluster)
    cluster.state.check()


def test_rollback_restores_the_cpu_champion_and_keeps_the_champion(cluster):
    champion = cluster.row.champion
    evaluate(cluster, beaten={cluster.first})
    good = get_cpu_champion(cluster)
    bad = cluster.train(GPU_GONE)[""]
    evaluate(cluster, beaten={good})
    descendants = [cluster.train(GPU_GONE)[""] for _ in range(3)]
    assert good in {file.sha256 for file in cluster.state.needed_files()}

    change_title(cluster)
    assert (cluster.row.champion, get_cpu_champion(cluster)) == (champion, good)
    assert all(cluster.state.models.rows[it].rolled_back for it in (bad, *descendants))
    assert cluster.claim_selfplay("n") == cluster.plan()[""].payload.parent == good

    change_title(cluster, bad)
    assert (cluster.row.champion, get_cpu_champion(cluster)) == (champion, bad)
    assert not cluster.state.models.rows[bad].rolled_back


def test_impossible_changes_keep_both_titles(cluster):
    before = cluster.row
    for model in (None, before.champion):
        with pytest.raises(RequestError):
            change_title(cluster, model)
    assert cluster.row == before


def test_rolled_back_cpu_champion_does_not_return_as_champion():
    cluster = Cluster()
    good = cluster.row.champion
    cluster.promote(cluster.train()[""])
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    appoint(cluster)
    change_title(cluster)
    perform(cluster.ledger, SetChampion(config=CONFIG))
    assert cluster.row.champion == good


def test_small_champion_is_rolled_back_under_either_title():
    cluster = Cluster()
    good = cluster.row.champion
    cluster.promote(cluster.train()[""])
    change_title(cluster)
    assert cluster.row.champion == good


def list_budgets(cluster, candidate):
    """Return the simulations of a candidate's matches, by opponent."""
    works = (item.payload for item in cluster.state.work.matching(CONFIG, "evaluation"))
    return {it.opponent: it.simulations for it in works if it.candidate == candidate}


@pytest.mark.parametrize(
    ("network", "expected"),
    [("scout", 32), ("scout64", EqualTime(17, 32)), ("v2", EqualTime(8, 76))],
)
def test_other_architecture_must_beat_a_small_champion_in_equal_time(network, expected):
    cluster = Cluster()
    first = cluster.row.champion
    cluster.settings = replace(cluster.settings, network=network)
    candidate = cluster.train()[""]
    evaluate(cluster, beaten={first})
    assert list_budgets(cluster, candidate) == {first: expected, "heuristic-2": 32}
    assert get_cpu_champion(cluster) == candidate
    rated = collect_matches([cluster.state.models.rows[candidate]])
    assert len(rated) == (2 if network == "scout" else 1)


def test_timeout_grows_with_the_deeper_search_of_equal_time():
    def get_timeout_s(simulations):
        work = EvaluationWork("a" * 64, "b" * 64, 20, simulations)
        return build_evaluation_item(CONFIG, work, SETTINGS, 1.0).timeout_s

    assert get_timeout_s(EqualTime(32, 64)) == 2 * get_timeout_s(32) == 2 * get_timeout_s(8)


def test_faster_candidate_gets_the_larger_budget():
    cluster = Cluster(network="scout64")
    cluster.settings = replace(cluster.settings, network="scout")
    candidate = cluster.train()[""]
    evaluate(cluster, beaten=())
    assert list_budgets(cluster, candidate) == {cluster.row.champion: EqualTime(32, 17)}


def test_fast_gpu_model_challenges_the_cpu_champion_once_per_promotion():
    cluster = Cluster(gpu_network="v2")
    scout = cluster.row.champion
    cluster.add_gpu()

    def test_next(*beaten):
        models = cluster.train()
        cluster.reject(models[""], 20, 0, 0)
        evaluate(cluster, beaten)
        budgets = list_budgets(cluster, models["gpu"])
        budgets.pop("heuristic-2", None)
        return models["gpu"], budgets

    first, budgets = test_next(scout)
    assert budgets == {scout: 32}
    assert (cluster.row.champion, get_cpu_champion(cluster)) == (first, scout)
    assert test_next()[1] == {scout: EqualTime(8, 76)}
    second, budgets = test_next(first)
    assert budgets == {first: 32}
    third, budgets = test_next(scout, second)
    assert budgets == {scout: EqualTime(8, 76), second: 32}
    assert cluster.row.champion == get_cpu_champion(cluster) == third
    fourth, _ = test_next(third)
    assert cluster.row.champion == get_cpu_champion(cluster) == fourth
    change_title(cluster)
    assert (cluster.row.champion, get_cpu_champion(cluster)) == (fourth, third)


def test_slow_gpu_model_does_not_challenge_the_cpu_champion(cluster):
    candidate = cluster.train()["gpu"]
    evaluate(cluster, beaten=())
    assert list_budgets(cluster, candidate) == {cluster.row.champion: 32}


@pytest.fixture
def fast_gpu_track():
    cluster = Cluster(gpu_network="v2")
    cluster.first = cluster.row.champion
    cluster.add_gpu()
    return cluster


def test_games_at_equal_simulations_do_not_count_for_the_cpu_title(fast_gpu_track):
    cluster = fast_gpu_track
    winner, rival = (cluster.train()["gpu"] for _ in range(2))
    item = cluster.ledger.add(EvaluationWork(rival, cluster.first, 20, 8, first_opening=0))
    claim = cluster.ledger.claim().claim
    cluster.do(c.CompleteWork(item=item, claim=claim, outcome=match(0, 0, 20)))
    cluster.promote(winner)
    appoint(cluster)
    assert find_challenge(cluster.state, cluster.state.models.rows[rival]).holder == winner


def test_rollback_of_a_champion_also_takes_its_cpu_title(fast_gpu_track):
    cluster = fast_gpu_track
    for _ in range(2):
        cluster.promote(cluster.train()["gpu"])
        appoint(cluster)
    change_title(cluster, cluster.row.champion)
    perform(cluster.ledger, SetChampion(config=CONFIG, model=None))
    appoint(cluster)
    assert get_cpu_champion(cluster) == cluster.first


@pytest.mark.parametrize(("histogram", "plays"), [((4, 10, 6), True), ((12, 6, 2), False)])
def test_new_small_champion_does_not_idle_a_gpu_model_that_kept_up(histogram, plays):
    cluster = Cluster()
    cluster.add_gpu()
    models = cluster.train()
    cluster.reject(models["gpu"], *histogram)
    cluster.promote(models[""])
    newest = cluster.train()
    assert cluster.claim_selfplay("gpu") == newest["gpu" if plays else ""]
