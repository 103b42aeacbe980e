"""The release check has a case for everything that a cluster runs, and checks each separately."""

from types import SimpleNamespace
from typing import Literal, get_args, get_origin

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from ringrift.cluster.state.work import EvaluationWork
from ringrift.engine.config import BOARDS, CONFIGS, Config
from ringrift.node.worker.check_work import LONG_TRAINING_SAMPLES, build_worker_jobs
from ringrift.train.check import stages
from ringrift.train.check.answers import MismatchError, compare_answers, read_answers
from ringrift.train.check.cases import list_cases
from ringrift.train.check.fingerprints import fingerprint
from ringrift.train.data.loader import CHUNK_SAMPLES
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.job import run_job
from ringrift.wire.check import STORED_STAGES
from ringrift.wire.job import Finished, GamesDone, JobSpec
from tools.record_known_answers import add_noise

LOCAL_MATCH_FIELDS = {"move_ms", "opponent_url", "details_path", "record_games"}
UNVARIED_FIELDS = {"threads", "recent_games_dir", "dataset_bytes", "recipe", "heads"}
UNVARIED_FIELDS |= LOCAL_MATCH_FIELDS
"""Resource limits, a directory and metadata for display, and options that workers never set."""
IRREPRODUCIBLE_VALUES = {"bfloat16"}


@pytest.fixture(autouse=True)
def _run_on_the_cpu(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")


@pytest.mark.extended
def test_cases_pass_despite_rounding_errors_and_cover_every_job() -> None:
    worker_jobs = build_worker_jobs()
    runs: list[SimpleNamespace] = []

    def record(job, context) -> Finished:
        finished = run_job(job, context)
        runs.append(SimpleNamespace(job=job, result=finished.result))
        return finished

    reports = []
    with add_noise(seed=100, factor=0.1):
        checked = stages.run_stage(
            "variants", record, report=reports.append, worker_jobs=worker_jobs
        )
    assert not checked.error, "If this is intended, run `python -m tools.record_known_answers`."
    cases = list(list_cases(worker_jobs))
    assert len(reports) == len(cases), "A slow machine would seem to have stalled."
    for kind in get_args(JobSpec):
        jobs = [run.job for run in runs if isinstance(run.job, kind)]
        assert {job.config for job in jobs} == {config.name for config in CONFIGS}, kind
        for field in msgspec.structs.fields(kind):
            values = {getattr(job, field.name) for job in jobs}
            advice = f"Add a case for {kind.__name__}.{field.name} to train/check/cases.py."
            assert field.name in UNVARIED_FIELDS or values != {field.default}, advice
            if get_origin(field.type) is Literal:
                assert values == set(get_args(field.type)) - IRREPRODUCIBLE_VALUES, advice
    for kind in set(get_args(Finished.__annotations__["result"])) - {type(None)}:
        configs = [Config.parse(run.job.config) for run in runs if isinstance(run.result, kind)]
        assert {it.board for it in configs} == set(BOARDS), kind
        assert {it.players for it in configs} == {it.players for it in CONFIGS}, kind


def test_every_case_has_its_own_stored_answers() -> None:
    names = [case.name for case in list_cases(build_worker_jobs())]
    assert sorted([*names, *STORED_STAGES]) == sorted([*read_answers(), "variants"])


@pytest.mark.extended
@pytest.mark.parametrize("crashes", [False, True])
def test_one_wrong_game_fails_its_case_without_hiding_a_crash(crashes: bool, monkeypatch) -> None:
    cases = [it for it in list_cases({}) if it.subject == "panel task"][:2]
    monkeypatch.setattr(stages, "list_cases", lambda _: cases)

    def run_wrongly(job, context) -> Finished:
        if crashes and job.config == cases[1].config:
            raise OSError
        finished = run_job(job, context)
        done = finished.result
        if isinstance(done, GamesDone) and job.config == cases[0].config:
            return Finished(replace(done, wins=(not done.wins[0], *done.wins[1:])))
        return finished

    result = stages.run_stage("variants", run_wrongly, worker_jobs={})
    assert result.cause == ("crash" if crashes else "wrong_answer")
    assert crashes or (result.error.startswith(cases[0].name) and "1 of 2 cases" in result.error)


@pytest.mark.extended
def test_fault_outside_the_compiled_search_loop_fails_its_cases(monkeypatch) -> None:
    evaluate = Evaluator.evaluate_wanted

    def reverse_seats(*arguments):
        logits, values = evaluate(*arguments)
        return logits, np.ascontiguousarray(values[:, ::-1])

    monkeypatch.setattr(Evaluator, "evaluate_wanted", reverse_seats)
    cases = [it for it in list_cases({}) if it.subject.startswith("uncompiled")]
    monkeypatch.setattr(stages, "list_cases", lambda _: cases)
    result = stages.run_stage("variants", run_job, worker_jobs={})
    assert result.cause == "wrong_answer" and "2 of 2 cases" in result.error


def test_long_training_reaches_a_third_chunk() -> None:
    assert LONG_TRAINING_SAMPLES > 2 * CHUNK_SAMPLES


@pytest.mark.extended
def test_handler_that_swaps_the_budgets_fails_its_cases(monkeypatch) -> None:
    budgets = EvaluationWork.budgets.fget
    monkeypatch.setattr(EvaluationWork, "budgets", property(lambda work: budgets(work)[::-1]))
    jobs = build_worker_jobs()
    cases = [it for it in list_cases(jobs) if it.subject.endswith(("match item", "task item"))]
    monkeypatch.setattr(stages, "list_cases", lambda _: cases)
    result = stages.run_stage("variants", run_job, worker_jobs=jobs)
    assert result.cause == "wrong_answer" and "2 of 2 cases" in result.error


RESULT = {"files": ["a" * 64] * 2, "games": 2, "policy": np.arange(9.0), "loss": 0.0, "seconds": 1}


def compare_result(**changes: object) -> None:
    compare_answers(*(list(fingerprint("it", it, 0.01)) for it in (RESULT | changes, RESULT)))


def test_fingerprint_ignores_rounding_and_timing() -> None:
    compare_result(files=["b" * 64] * 2, policy=np.arange(9.0) + 1e-4, loss=1e-6, seconds=9)


@pytest.mark.parametrize(
    "changes",
    [
        {"files": ["a" * 64, "b" * 64]},
        {"games": 3},
        {"policy": np.arange(9.0)[::-1]},
        {"loss": 0.1},
        {"loss": np.nan},
    ],
)
def test_fingerprint_exposes_a_change_in_any_field(changes) -> None:
    with pytest.raises(MismatchError):
        compare_result(**changes)
