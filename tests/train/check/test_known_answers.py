"""The stored answers match this code, tolerate rounding, and expose faults."""

import numpy as np
import pytest

from ringrift.train.check.answers import Answer, MismatchError, compare_answers
from ringrift.train.check.stages import run_stage
from ringrift.train.inference import forward
from ringrift.train.job import run_job
from ringrift.train.search.search import Search
from ringrift.train.training.learner import Learner
from ringrift.wire.check import STORED_STAGES


@pytest.fixture(autouse=True)
def _run_on_the_cpu(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")


def add_noise(monkeypatch: pytest.MonkeyPatch, scale: float) -> None:
    evaluate = forward.FusedBackend.evaluate
    rng = np.random.default_rng(0)

    def evaluate_noisily(*arguments):
        with np.errstate(all="ignore"):  # Logits that were not requested are unspecified.
            return tuple(
                output + scale * rng.standard_normal(output.shape, np.float32)
                for output in evaluate(*arguments)
            )

    monkeypatch.setattr(forward.FusedBackend, "evaluate", evaluate_noisily)
    monkeypatch.setattr(forward.FusedBackend, "create_loop", lambda *_: None)  # It bypasses that.


@pytest.mark.extended
@pytest.mark.parametrize("stage", [it for it in STORED_STAGES if it != "variants"])
def test_stored_answers_hold_despite_rounding_errors(stage, monkeypatch) -> None:
    add_noise(monkeypatch, 1e-5)
    error = run_stage(stage, run_job).error
    assert not error, "If this change is intended, run `python -m tools.record_known_answers`."


def corrupt_inference(monkeypatch: pytest.MonkeyPatch) -> None:
    add_noise(monkeypatch, 0.05)


def ignore_values_in_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(Search.__init__.__kwdefaults__, "c_scale", 0.0)


def shrink_the_training_step(monkeypatch: pytest.MonkeyPatch) -> None:
    step = Learner.step
    monkeypatch.setattr(Learner, "step", lambda self, rate, rows: step(self, rate / 2, rows))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("plant_fault", "stage"),
    [
        (corrupt_inference, "network"),
        (corrupt_inference, "selfplay"),
        (ignore_values_in_search, "selfplay"),
        (ignore_values_in_search, "match"),
        (shrink_the_training_step, "training_job"),
    ],
)
def test_fault_is_a_wrong_answer(plant_fault, stage, monkeypatch) -> None:
    plant_fault(monkeypatch)
    result = run_stage(stage, run_job)
    assert result.cause == "wrong_answer" and "stored answer" in result.error


@pytest.mark.parametrize(
    ("error", "cause"), [(RuntimeError("CUDA out of memory"), "gpu_busy"), (OSError(28), "crash")]
)
def test_job_that_cannot_run_is_not_a_wrong_answer(error, cause) -> None:
    def fail(*_):
        raise error

    assert run_stage("selfplay", fail).cause == cause


def test_half_of_the_games_may_differ() -> None:
    def play(*digests: str) -> list[Answer]:
        return [Answer(f"game {n}", digest, is_game=True) for n, digest in enumerate(digests)]

    compare_answers(play(*"abxx"), play(*"abcd"))
    with pytest.raises(MismatchError, match="3 of 4 games"):
        compare_answers(play(*"ax"), play(*"abcd"))


def test_nan_is_a_mismatch() -> None:
    with pytest.raises(MismatchError):
        compare_answers([Answer("x", values=(np.nan,))], [Answer("x", "", (1.0,), 0.1)])
