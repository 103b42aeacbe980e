"""The status explains why each candidate has no verdict yet."""

from dataclasses import replace

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.health.candidates import BUDGET_CHECK_INTERVAL_S, BudgetTracker
from ringrift.present.status_report import format_screen
from ringrift.settings.schema import PipelineSettings, PromotionSettings, Settings
from tests.support.cluster.state.cluster import CONFIG, Ledger, match, sha, win_promotion
from tests.support.node.api.views import make_observation, make_status

MATCH = EvaluationWork(sha(11), sha(10), 20, 8)


@pytest.fixture
def ledger() -> Ledger:
    """A champion and one candidate."""
    ledger = Ledger.bootstrap(NEWEST)
    win_promotion(ledger, ledger.publish(10))
    ledger.publish(11)
    return ledger


def read_status(ledger: Ledger, settings: Settings | None = None):
    delayed = BudgetTracker().update(ledger.state, PipelineSettings(), frozenset(), 0, 0)
    return make_status(ledger, replace(make_observation(), over_budget=delayed, settings=settings))


def list_states(ledger: Ledger, settings: Settings | None = None) -> list[str]:
    return [each.state for each in read_status(ledger, settings).configs[0].candidates]


def test_candidate_waits_for_the_budget_only_before_its_test(ledger):
    item = ledger.add(MATCH)
    assert list_states(ledger) == ["queued"]
    claim = ledger.claim().claim
    assert list_states(ledger) == ["playing"]
    ledger.clock_offset_ms += 60_000
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(5, 10, 5)))
    ledger.publish(12)
    assert list_states(ledger) == ["waiting", "behind"]
    assert read_status(ledger).configs[0].candidates[0].games_left == 280
    ledger.do(c.Reject(config=CONFIG, model=sha(11), verdict=Verdict("rejected", None, (), "")))
    assert list_states(ledger) == ["budget"]

    status = read_status(ledger)
    reason = status.configs[0].candidates[0].text
    assert reason in "\n".join(format_screen(status, 80, 23))
    assert reason in next(stage.reason for stage in status.stages if stage.name == "EVALUATION")


def test_budget_is_checked_again_after_the_interval(ledger):
    tracker = BudgetTracker()
    settings = PipelineSettings()
    assert tracker.update(ledger.state, settings, frozenset(), 0, 0).keys() == {sha(11)}
    win_promotion(ledger, sha(11))

    assert tracker.update(ledger.state, settings, frozenset(), 1, 0).keys() == {sha(11)}
    assert not tracker.update(ledger.state, settings, frozenset(), BUDGET_CHECK_INTERVAL_S, 0)


def test_wait_for_the_budget_ends_at_the_reported_deadline(ledger):
    def find_deadlines(now_ms):
        return BudgetTracker().update(ledger.state, PipelineSettings(), frozenset(), 0, now_ms)

    deadline_ms = find_deadlines(0)[sha(11)]

    assert find_deadlines(deadline_ms - 1) == {sha(11): deadline_ms}
    assert not find_deadlines(deadline_ms)


def test_required_panel_needs_three_evaluators(ledger):
    required = Settings(profile="test", promotion=PromotionSettings(consensus="required"))
    assert list_states(ledger, required) == ["no_evaluator"] != list_states(ledger)


def test_paused_configuration_tests_nothing_and_plays_no_games(ledger):
    ledger.add(MATCH)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert list_states(ledger) == ["paused"]
    assert read_status(ledger).games_per_s == 0
