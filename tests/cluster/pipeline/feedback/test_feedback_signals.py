"""Loss anomalies, quality drops, regressions and stalls, and the problems that they raise."""

import dataclasses
import json
from pathlib import Path
from typing import get_args

import pytest
from msgspec.structs import replace

from ringrift.cluster.state.commands import Reject
from ringrift.cluster.state.models import Verdict
from ringrift.engine.baselines import BASELINES
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.node.health.detectors.learning import detect
from ringrift.node.health.scan import Scan
from ringrift.settings.schema import Opponent
from ringrift.stats.feedback.boosts import accumulate_anomalies, has_excess_spikes, is_loss_jump
from ringrift.stats.feedback.regression import Severity, grade_regression
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import ProblemView
from tests.node.health.test_problems import observed
from tests.support.cluster.pipeline.feedback import (
    DUPLICATES,
    EVEN_MATCH,
    GOOD,
    LOST_MATCH,
    OTHER,
    REPETITIVE,
    FeedbackCluster,
)
from tests.support.cluster.state.cluster import CONFIG

RECORDED_LOSSES = Path(__file__).with_name("validation_losses.json")
"""The validation loss of each model of several real training runs."""


def find_problems(cluster: FeedbackCluster, now_ms: int = 0) -> dict[str, ProblemView]:
    seen = dataclasses.replace(observed(now_ms=now_ms), shares=cluster.shares())
    return {each.kind: each for each in detect(Scan(cluster.state, seen)) if each.about == CONFIG}


@pytest.mark.parametrize("untested", [0, 4, 10])
def test_untested_models_do_not_hide_rejections(untested: int) -> None:
    cluster = FeedbackCluster()
    superseded = Verdict("undecided", cluster.champion, (), "superseded")
    for _ in range(5):
        cluster.challenge(EVEN_MATCH)
        for _ in range(untested):
            cluster.ledger.do(Reject(config=CONFIG, model=cluster.train(), verdict=superseded))
    assert cluster.loop("promotion").signal == 5


def test_losses_of_recorded_real_runs_are_not_anomalous() -> None:
    runs = json.loads(RECORDED_LOSSES.read_text())
    assert runs
    for name, losses in runs.items():
        assert not any(is_loss_jump(loss, losses[:at]) for at, loss in enumerate(losses)), name


def test_loss_jump_counts_only_after_five_comparable_jobs() -> None:
    cluster = FeedbackCluster()
    cluster.train(loss=4.0)
    assert cluster.loop("exploration").factor == 1
    for _ in range(5):
        cluster.train(loss=3.0)
    cluster.train(loss=4.0)
    row = cluster.loop("exploration")
    assert (row.signal, row.factor) == (1, 1.25)
    assert row.adjustments == {"temperature": 1.25, "share": 1.25}
    assert "gen 8" in row.cause


@pytest.mark.parametrize(
    ("spikes", "steps", "anomalous"), [(2, 100, False), (3, 100, True), (9, 10_000, False)]
)
def test_rare_loss_spikes_are_ignored(spikes: int, steps: int, anomalous: bool) -> None:
    assert has_excess_spikes(spikes, steps) == anomalous


def test_anomaly_boost_is_bounded_and_decays_within_five_jobs() -> None:
    boosts = [accumulate_anomalies([1] * 20 + [0] * healthy) for healthy in range(6)]
    assert boosts == [2, 1.5, 1.25, 1.125, 1.0625, 1]


def test_failed_training_job_lowers_the_learning_rate() -> None:
    cluster = FeedbackCluster()
    cluster.fail_training()
    assert cluster.loop("exploration").adjustments["learning_rate"] < 0.7
    assert "share" not in cluster.loop("exploration").adjustments
    cluster.train()
    assert "learning_rate" not in cluster.loop("exploration").adjustments


def test_regression_severity_grows_with_the_drop_and_with_repeats() -> None:
    matches = [(25, 50, 25), (35, 45, 20), (42, 42, 16), (50, 38, 12), (70, 25, 5)]
    assert [grade_regression([match]) for match in matches] == [
        Severity.NONE,
        Severity.NONE,
        Severity.MODERATE,
        Severity.SEVERE,
        Severity.CRITICAL,
    ]
    assert grade_regression([matches[2]] * 2) == Severity.SEVERE


def test_regression_response_decays_and_ends_with_a_promotion() -> None:
    cluster = FeedbackCluster()
    cluster.challenge(LOST_MATCH)
    assert cluster.loop("regression").adjustments == {"share": 1.5}
    cluster.challenge(EVEN_MATCH)
    assert cluster.loop("regression").adjustments == {"share": 1.25}
    cluster.promote(cluster.train())
    assert cluster.loop("regression").adjustments == cluster.loop("exploration").adjustments == {}


def test_stall_needs_twice_the_games_of_the_champion() -> None:
    cluster = FeedbackCluster()
    for _ in range(25):
        cluster.challenge(EVEN_MATCH, games=199)
    assert cluster.loop("exploration").factor == 1
    cluster.challenge(EVEN_MATCH, games=200)
    assert cluster.loop("exploration").factor == 1.5


def test_critical_quality_drop_is_reported_and_its_boost_decays() -> None:
    cluster = FeedbackCluster()
    assert find_problems(cluster) == {}
    cluster.play(REPETITIVE, REPETITIVE)
    assert find_problems(cluster).keys() == {"quality_drop"}
    boosts = []
    for _ in range(4):
        cluster.play(GOOD, GOOD)
        boosts.append(cluster.loop("exploration").factor)
    assert boosts == [1.25, 1.125, 1.0625, 1]
    assert find_problems(cluster) == {}


@pytest.mark.parametrize("repeated", [(250, 250), (20, 1_200)], ids=["small", "uncertain"])
def test_quality_drop_must_exceed_its_error_by_fifteen_percent(repeated) -> None:
    cluster = FeedbackCluster()
    cluster.play(*(replace(GOOD, repeated=count) for count in repeated))
    assert find_problems(cluster) == {}
    assert cluster.loop("exploration").factor == 1


def test_lasting_low_quality_is_reported_but_does_not_stop_training() -> None:
    cluster = FeedbackCluster()
    poor = cluster.play(*[DUPLICATES] * 14)
    assert find_problems(cluster).keys() == {"quality_low"}
    assert cluster.loop("exploration").factor == 1.5
    (item,) = cluster.run_controller("training-trigger")
    assert set(poor) <= set(cluster.state.work.rows[item].payload.shards)


def test_plateau_remedy_enables_growth_and_then_raises_the_priority() -> None:
    cluster = FeedbackCluster(OTHER)
    cluster.configure(feedback_growth=False, priorities=[f"{OTHER}=0.5"])
    for _ in range(5):
        cluster.challenge(EVEN_MATCH)
    while remedy := find_problems(cluster, 2 * 86_400_000)["no_stronger"].remedy:
        values = dict(remedy.values)
        for command in build_setting_commands(cluster.state, cluster.profile, values, "eve"):
            cluster.ledger.do(command)
    settings = cluster.shares().settings
    assert settings.feedback_growth
    assert settings.priorities == (f"{OTHER}=0.5", f"{CONFIG}=4")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("temperature", "-1"),
        ("opponent", '"heuristic-9"'),
        ("opponent", '"heuristic-2"'),
        ("opponent_share", "0.2"),
        ("weighting", '"precomputed"'),
    ],
)
def test_invalid_job_option_is_rejected(name: str, value: str) -> None:
    cluster = FeedbackCluster()
    with pytest.raises(RequestError, match=name):
        build_setting_commands(cluster.state, cluster.profile, {f"pipeline.{name}": value}, "n")


def test_every_baseline_can_be_the_opponent() -> None:
    assert get_args(Opponent) == ("", *BASELINES, "champions")
