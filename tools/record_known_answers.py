"""Record the answers of the known-answer check: `python -m tools.record_known_answers`.

Run it after an intended change to the results of self-play, matches or training, and explain the
change in the commit. Releases carry their own answers, so mixed versions do not conflict.
"""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
from msgspec.structs import replace

from ringrift.train.check.answers import ANSWERS_PATH, Answer
from ringrift.train.check.workloads import Workloads
from ringrift.train.job import run_job
from ringrift.wire.check import STORED_STAGES


def encode_answer(answer: Answer) -> str:
    rounded = replace(answer, values=tuple(float(f"{value:.5g}") for value in answer.values))
    return msgspec.json.encode(rounded).decode()


def main() -> None:
    os.environ["CUDA_VISIBLE_DEVICES"] = ""
    stages: list[str] = []
    for stage in STORED_STAGES:
        with TemporaryDirectory() as directory:
            answers = Workloads(run_job, Path(directory)).compute(stage)
        stages.append(f'"{stage}": [\n' + ",\n".join(map(encode_answer, answers)) + "\n]")
    ANSWERS_PATH.write_text("{\n" + ",\n".join(stages) + "\n}\n", "utf-8")


if __name__ == "__main__":
    main()
