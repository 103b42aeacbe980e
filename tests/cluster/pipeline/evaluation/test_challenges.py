"""Which candidate is tested next, for which title, and when."""

from statistics import fmean

import pytest
from msgspec.structs import replace

from benchmarks.experiments.promotion import simulate_run
from ringrift.cluster.pipeline.evaluation.budget import (
    FIRST_TEST_CORE_S,
    TEST_DELAY_MS,
    compute_max_test_delay_ms,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import EqualTime
from ringrift.engine.config import CONFIGS
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from tests.support.cluster.pipeline.evaluation import (
    decide_promotions,
    plan_matches,
    schedule_evaluations,
)
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command, match, sha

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


def test_started_test_neither_yields_nor_waits_for_the_budget(ledger):
    model = ledger.publish(6)
    ledger.record(model, CHAMPION, 35, 70, 35)
    ledger.publish(7)
    assert list_tested(ledger, SPENT) == [model]


def test_imported_model_is_never_skipped(ledger):
    imported = import_model(ledger, 7)
    ledger.publish(8)
    assert list_tested(ledger) == [imported]


@pytest.mark.parametrize(("early_ms", "starts"), [(1, False), (0, True)])
def test_budget_delays_the_next_test_only_for_a_limited_time(ledger, early_ms, starts):
    ledger.record(ledger.publish(6), CHAMPION, *EVEN)
    due_ms = ledger.entries[-1].at_ms + TEST_DELAY_MS
    reject(ledger, sha(6))
    model = ledger.publish(7)
    assert list_tested(ledger, SPENT, now_ms=due_ms - early_ms) == [model] * starts


@pytest.mark.parametrize(("early_ms", "starts"), [(1, False), (0, True)])
@pytest.mark.parametrize(
    ("paused", "unreachable", "factor"), [(0, set(), 1.5), (0, {"other"}, 3), (6, set(), 1)]
)
def test_configurations_that_share_a_slot_wait_longer_between_tests(
    ledger, paused, unreachable, factor, early_ms, starts
):
    ledger.do(join_command("other"))  # Each of the two nodes has four slots.
    for number, config in enumerate(it.name for it in CONFIGS if it.name != CONFIG):
        mode = "paused" if number < paused else "active"
        ledger.do(c.SetConfigMode(config=config, mode=mode, by="n"))
    ledger.record(ledger.publish(6), CHAMPION, *EVEN)
    now_ms = ledger.entries[-1].at_ms + factor * TEST_DELAY_MS - early_ms
    reject(ledger, sha(6))
    model = ledger.publish(7)
    assert (model in list_tested(ledger, SPENT, unreachable=unreachable, now_ms=now_ms)) == starts


@pytest.mark.parametrize(
    ("configs", "has_imported_champion", "is_imported", "delays"),
    [(12, True, False, 2), (4, True, False, 0), (12, False, False, 0), (12, True, True, 0)],
)
def test_trained_model_waits_to_challenge_a_new_import_on_shared_slots(
    configs, has_imported_champion, is_imported, delays
):
    ledger = Ledger.bootstrap()  # Node "n" has four slots.
    for number, config in enumerate(it.name for it in CONFIGS if it.name != CONFIG):
        mode = "active" if number < configs - 1 else "paused"
        ledger.do(c.SetConfigMode(config=config, mode=mode, by="n"))
    champion = import_model(ledger, 5) if has_imported_champion else ledger.publish(5)
    ledger.do(c.SetChampion(config=CONFIG, model=champion, reason="first", by="n"))
    model = import_model(ledger, 6) if is_imported else ledger.publish(6)
    start_ms = ledger.state.models.rows[champion].at_ms + delays * TEST_DELAY_MS
    assert model in list_tested(ledger, now_ms=start_ms)
    assert (model in list_tested(ledger, now_ms=start_ms - 1)) == (delays == 0)


@pytest.mark.parametrize(("share", "starts"), [(0.9, False), (1.0, True)])
def test_configuration_with_enough_core_time_need_not_wait_for_its_first_test(share, starts):
    ledger = Ledger.bootstrap()
    for config in CONFIGS:
        ledger.do(c.SetConfigMode(config=config.name, mode="active", by="n"))
    champion = import_model(ledger, 5)
    ledger.do(c.SetChampion(config=CONFIG, model=champion, reason="first", by="n"))
    ledger.finish_selfplay(ledger.add(), ledger.claim().claim, share * FIRST_TEST_CORE_S)
    model = ledger.publish(6)
    assert (model in list_tested(ledger, now_ms=ledger.entries[-1].at_ms)) == starts


def test_cluster_without_reachable_slots_counts_as_one_slot(ledger):
    assert compute_max_test_delay_ms(ledger.state, {"n"}) == TEST_DELAY_MS


def test_test_for_one_title_does_not_restart_the_delay_of_the_other():
    cluster = Cluster()
    cluster.train()
    play_round(cluster, wins=False, node="n")
    cluster.add_gpu()
    models = cluster.train()
    assert list_tested(cluster.ledger, SPENT) == [models["gpu"]]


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


def test_gpu_models_fill_a_batch_without_exceeding_the_length_of_the_test():
    cluster = Cluster()
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    model = cluster.train()["gpu"]

    def list_chunks():
        works = (it.payload for it in plan_matches(cluster.state, AMPLE))
        return [work.openings for work in works if work.candidate == model]

    assert list_chunks() == [60]
    cluster.ledger.record(model, cluster.row.champion, 30, 60, 30)
    assert list_chunks() == [40]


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
    assert [it.simulations for it in played if it.opponent == champion] == [EqualTime(76, 8)]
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


@pytest.mark.extended
def test_steady_small_gains_are_served():
    """A slice of `benchmarks/experiments/promotion.py`."""
    assert fmean(fmean(simulate_run("defects", 2, seed)) for seed in range(3)) > 25
