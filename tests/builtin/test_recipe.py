"""The recipe of the built-in models, and the command that runs it."""

import math

import pytest

from ringrift.builtin import DIRECTORY, get_model_path
from ringrift.engine.config import CONFIGS
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.stats.promotion import expected_win_rate
from ringrift.wire.job import EvaluationDone, TrainingJob
from tools.builtin_models import jobs, recipe
from tools.builtin_models.__main__ import main
from tools.builtin_models.evaluation import MatchSize, average, estimate_elo
from tools.builtin_models.stages import Selfplay, Settings, Stage, Training

CONFIG = "square8_2p"
SMALL = Settings((Selfplay(3, 2, 2),), Training(64, (1e-3, 1e-4), batch_size=16))
FIRST = Stage(CONFIG, None, SMALL)
SECOND = Stage(CONFIG, FIRST, SMALL)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a command with `stage` as the end of the recipe."""

    def run_command(command, stage, *options, work="work", models="models"):
        monkeypatch.setitem(recipe.FINAL_STAGES, CONFIG, stage)
        paths = ["--work", str(tmp_path / work), "--models", str(tmp_path / models)]
        return main([command, "--config", CONFIG, *paths, *options])

    return run_command


@pytest.fixture
def started_jobs(monkeypatch):
    started = []
    run_job = jobs.run_job

    def record(job, context):
        started.append(job)
        return run_job(job, context)

    monkeypatch.setattr(jobs, "run_job", record)
    return started


def read_records(directory):
    return inspect_model_file(directory / f"{CONFIG}.safetensors").training


@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_packaged_model_was_trained_by_the_recipe_on_its_own_configuration(config):
    records = inspect_model_file(get_model_path(config)).training
    assert recipe.FINAL_STAGES[config].is_recorded_in(records)
    assert records[-1].config == config
    assert records[-1].games > 0 and records[-1].samples > 0
    ancestors = [inspect_model_file(recipe.INITIAL_MODEL).sha256]
    ancestors += [record.result for record in records[:-1]]
    assert [record.parent for record in records] == ancestors


def test_packaged_models_take_less_than_5_mb():
    assert sum(path.stat().st_size for path in DIRECTORY.rglob("*.safetensors")) < 5_000_000


@pytest.mark.extended
def test_continuing_from_a_model_file_equals_training_from_scratch(run, tmp_path, started_jobs):
    assert run("train", FIRST) == 0
    [first] = read_records(tmp_path / "models")
    assert (first.games, first.samples) == (3, 64)
    started_jobs.clear()
    assert run("train", SECOND, work="elsewhere") == 0
    assert len(started_jobs) == 3  # the second stage's self-play job and two training jobs
    kept, second = read_records(tmp_path / "models")
    assert kept == first
    assert second.parent == first.result != second.result
    started_jobs.clear()
    assert run("train", SECOND, "--from-scratch", work="scratch") == 0
    assert len(started_jobs) == 7  # a transfer and both stages
    results = [record.result for record in read_records(tmp_path / "models")]
    assert results == [first.result, second.result]


@pytest.mark.extended
def test_interrupted_training_resumes_after_its_last_job(run, tmp_path, monkeypatch, started_jobs):
    run_job = jobs.run_job

    def interrupt_training(job, context):
        if isinstance(job, TrainingJob):
            raise KeyboardInterrupt
        return run_job(job, context)

    with monkeypatch.context() as patch:
        patch.setattr(jobs, "run_job", interrupt_training)
        assert run("train", FIRST) == 130
    assert not (tmp_path / "models").exists()
    started_jobs.clear()
    assert run("train", FIRST) == 0
    assert [type(job) for job in started_jobs] == [TrainingJob, TrainingJob]
    assert read_records(tmp_path / "models")[0].games == 3


@pytest.mark.extended
def test_unchanged_conversion_scores_evenly(run, monkeypatch, capsys):
    conversion = Stage(CONFIG, None, Settings())
    monkeypatch.setitem(recipe.MATCH_SIZES, CONFIG, MatchSize(openings=3, simulations=0))
    assert run("train", conversion) == 0
    assert run("evaluate", conversion) == 0
    assert "won 50.0%" in capsys.readouterr().out


def test_missing_model_file_is_a_usage_error(run, capsys):
    assert run("evaluate", FIRST) == 2
    assert f"{CONFIG}.safetensors" in capsys.readouterr().err


def test_elo_accounts_for_the_number_of_seats():
    match = EvaluationDone("opponent", (1, 2) * 20, 4, 40, 160, 0.0)
    elo, low, high = estimate_elo(match)
    assert expected_win_rate(elo, 4) == pytest.approx(3 / 8)
    assert low < elo < high


def test_average_combines_independent_margins():
    margin = math.hypot(30, 40) / 2
    assert average([(100, 70, 130), (0, -40, 40)]) == (50, 50 - margin, 50 + margin)
