"""Record the answers of the known-answer check: `python -m tools.record_known_answers`.

Run it after an intended change to the results of self-play, matches or training, and explain the
change in the commit. Releases carry their own answers, so mixed versions do not conflict.

Every game of a case must match on every platform. Each case therefore gets a seed whose
answers survive noise that is much larger than rounding errors.
"""

import os
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import msgspec
import numpy as np
import torch
from msgspec.structs import replace

from ringrift.node.worker.check_work import build_worker_jobs
from ringrift.train.check.answers import (
    ANSWERS_PATH,
    Answer,
    MismatchError,
    Recording,
    compare_answers,
    read_answers,
)
from ringrift.train.check.cases import Case, list_cases
from ringrift.train.check.workloads import Workloads
from ringrift.train.data.dataset import DatasetError
from ringrift.train.inference.forward import FusedBackend
from ringrift.train.job import run_job
from ringrift.train.network import Network
from ringrift.train.training.learner import Learner
from ringrift.wire.check import STORED_STAGES

LOGIT_NOISE = 3e-5
VALUE_NOISE = 3e-6
WEIGHT_NOISE = 1e-6
"""Each is about ten times the typical difference between two instruction sets."""
NOISE_SEEDS = 2
MAX_SEEDS = 100
TOLERANCE_SHARE = 0.25
"""The part of each tolerance that the noise may use."""


@contextmanager
def add_noise(seed: int, factor: float) -> Generator[None]:
    """Perturb the outputs of inference, and the weights from which training starts."""
    rng = np.random.default_rng(seed)
    evaluate = FusedBackend.evaluate
    create_learner = Learner.__init__

    def draw(scale: float, shape: tuple[int, ...]) -> Any:
        return factor * scale * (2 * rng.random(shape, np.float32) - 1)

    def evaluate_noisily(*arguments: Any) -> tuple[Any, Any]:
        logits, values = evaluate(*arguments)
        with np.errstate(all="ignore"):  # Logits that were not requested are unspecified.
            logits = logits + draw(LOGIT_NOISE, logits.shape)
        return logits, values * (1 + draw(VALUE_NOISE, values.shape))

    def create_noisily(self: Learner, network: Network, *arguments: Any, **options: Any) -> None:
        for parameter in network.parameters():
            parameter.data *= torch.as_tensor(1 + draw(WEIGHT_NOISE, parameter.shape))
        create_learner(self, network, *arguments, **options)

    with (
        patch.object(FusedBackend, "evaluate", evaluate_noisily),
        patch.object(FusedBackend, "create_loop", return_value=None),  # It bypasses `evaluate`.
        patch.object(Learner, "__init__", create_noisily),
    ):
        yield


def record_case(case: Case, stored: Recording | None) -> Recording:
    """Return the answers for a seed with which the case has no close decision."""

    def compute(seed: int) -> list[Answer]:
        with TemporaryDirectory() as directory:
            return case.compute(run_job, Path(directory), seed)

    first = 0 if stored is None else stored.seed
    for seed in range(first, first + MAX_SEEDS):
        try:
            answers = compute(seed)
            if stored and encode_recording(Recording(answers, seed)) == encode_recording(stored):
                return stored
            strict = [replace(it, tolerance=TOLERANCE_SHARE * it.tolerance) for it in answers]
            for noise_seed in range(NOISE_SEEDS):
                for sign in (1, -1):  # One of the two directions reverses a close decision.
                    with add_noise(noise_seed, sign):
                        compare_answers(compute(seed), strict)
        except (MismatchError, DatasetError) as error:  # A short game may have no samples.
            print(f"{case.name}: skipping seed {seed}: {error}", flush=True)
        else:
            return Recording(answers, seed)
    raise SystemExit(f"The case {case.name} depends on rounding with every seed. Shorten its jobs.")


def encode_recording(recording: Recording) -> str:
    rounded = [
        replace(answer, values=tuple(float(f"{value:.5g}") for value in answer.values))
        for answer in recording.answers
    ]
    return msgspec.json.encode(replace(recording, answers=rounded)).decode()


def main() -> None:
    os.environ["CUDA_VISIBLE_DEVICES"] = ""
    recordings: dict[str, Recording] = {}
    for stage in STORED_STAGES:
        if stage != "variants":
            with TemporaryDirectory() as directory:
                recordings[stage] = Recording(Workloads(run_job, Path(directory)).compute(stage))
    stored = read_answers() if ANSWERS_PATH.exists() else {}
    for case in list_cases(build_worker_jobs()):
        recordings[case.name] = record_case(case, stored.get(case.name))
    lines = (f'"{name}": {encode_recording(it)}' for name, it in recordings.items())
    ANSWERS_PATH.write_text("{\n" + ",\n".join(lines) + "\n}\n", "utf-8")


if __name__ == "__main__":
    main()
