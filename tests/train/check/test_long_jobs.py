"""The release check fails a job that stops following its input late."""

import pytest

from ringrift.train.check import stages
from ringrift.train.check.answers import read_answers
from ringrift.train.check.cases import list_cases
from ringrift.train.games import match
from ringrift.train.games.batch import GameBatch
from ringrift.train.job import run_job
from ringrift.train.training.learner import Learner

LATE_SAMPLES = 50_000


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")

    def run_case(subject: str) -> str:
        cases = [it for it in list_cases({}) if it.subject == subject]
        monkeypatch.setattr(stages, "list_cases", lambda _: cases)
        result = stages.run_stage("variants", run_job, worker_jobs={})
        assert result.cause == "wrong_answer", result
        return result.error

    return run_case


def test_no_failure_was_recorded_as_the_answer() -> None:
    late = [it for name, it in read_answers().items() if " late " in name]
    assert len(late) == 3
    assert {answer.digest for recording in late for answer in recording.answers} == {"True"}


@pytest.mark.extended
def test_average_that_stops_following_training_fails(check, monkeypatch) -> None:
    update = Learner._update_average

    def update_early(self, rows):
        if self.rows < LATE_SAMPLES:
            update(self, rows)

    monkeypatch.setattr(Learner, "_update_average", update_early)
    assert "published weights" in check("late training")


@pytest.mark.extended
def test_learning_rate_that_drops_to_zero_fails(check, monkeypatch) -> None:
    step = Learner.step
    monkeypatch.setattr(
        Learner,
        "step",
        lambda self, rate, rows: step(self, rate * (self.rows < LATE_SAMPLES), rows),
    )
    assert "changes the weights" in check("late training")


@pytest.mark.extended
def test_selfplay_that_only_renames_its_model_fails(check, monkeypatch) -> None:
    replace_model = GameBatch.replace_model
    evaluators = []
    create = GameBatch.__init__

    def remember(self, tables, evaluator, *arguments, **options):
        evaluators.append(evaluator)
        create(self, tables, evaluator, *arguments, **options)

    monkeypatch.setattr(GameBatch, "__init__", remember)
    monkeypatch.setattr(
        GameBatch, "replace_model", lambda self, _, name: replace_model(self, evaluators[0], name)
    )
    assert "latest model" in check("late self-play")


@pytest.mark.extended
def test_match_that_reuses_its_first_openings_fails(check, monkeypatch) -> None:
    play = match.play_match
    monkeypatch.setattr(
        "ringrift.train.games.evaluation.play_match",
        lambda *arguments, **options: play(*arguments, **options | {"first_opening": 0}),
    )
    assert "last opening" in check("late match")
