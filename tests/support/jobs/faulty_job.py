"""A real job process with an injected fault.

Usage: faulty_job.py FAULT RECORD

`crash` aborts every evaluation job, and runs other jobs normally. `lie` runs every job, but puts an
impossible value in each shard report and result. Each injected fault is a line in the file RECORD.
`noise` replaces every network output with random numbers while the file RECORD exists.
"""

import dataclasses
import math
import os
import random
import resource
import sys
from pathlib import Path
from typing import NoReturn

import msgspec
import numpy as np

from ringrift.train import job
from ringrift.train.base.context import JobContext
from ringrift.wire.job import (
    EvaluationDone,
    EvaluationJob,
    Failed,
    Finished,
    GamesDone,
    JobLine,
    JobSpec,
    SelfplayDone,
    ShardWritten,
    TrainingDone,
    TransferDone,
)

HUGE = 2**53
"""The largest count that the state accepts in one field, so that any sum with it overflows."""
IMPOSSIBLE_VALUES: dict[type, dict[str, float]] = {
    ShardWritten: {"games": HUGE, "decisions": HUGE, "full_rows": HUGE, "steps": HUGE},
    SelfplayDone: {"games": HUGE, "decisions": HUGE, "seconds": math.nan},
    TrainingDone: {
        "policy_loss": math.nan,
        "value_loss": math.inf,
        "rows": HUGE,
        "rows_drawn": HUGE,
        "seconds": -1.0,
    },
    TransferDone: {"bytes": HUGE},
    EvaluationDone: {"distinct_games": HUGE, "distinct_openings": HUGE, "seconds": math.nan},
    GamesDone: {"distinct_games": HUGE, "distinct_openings": HUGE, "seconds": math.nan},
}

run_real_job = job._dispatch


def record(fault: str) -> None:
    with Path(sys.argv[2]).open("a") as file:
        print(fault, file=file)


def abort() -> NoReturn:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.abort()


def crash(spec: JobSpec, context: JobContext) -> Finished | Failed:
    if isinstance(spec, EvaluationJob):
        record("EvaluationJob aborted")
        abort()
    return run_real_job(spec, context)


def falsify[Report: msgspec.Struct](report: Report, rng: random.Random) -> Report:
    """Change only one field, so that the check of one field cannot hide a missing check."""
    field, value = rng.choice(list(IMPOSSIBLE_VALUES[type(report)].items()))
    record(f"{type(report).__name__}.{field}={value}")
    return msgspec.structs.replace(report, **{field: value})


def lie(spec: JobSpec, context: JobContext) -> Finished | Failed:
    rng = random.Random(spec.run_id)

    def emit(line: JobLine) -> None:
        context.emit(falsify(line, rng) if isinstance(line, ShardWritten) else line)

    outcome = run_real_job(spec, dataclasses.replace(context, emit=emit))
    if isinstance(outcome, Failed) or outcome.result is None:
        return outcome
    return msgspec.structs.replace(outcome, result=falsify(outcome.result, rng))


def add_noise(evaluate):
    rng = np.random.default_rng(0)
    trigger = Path(sys.argv[2])

    def evaluate_with_noise(*arguments):
        outputs = evaluate(*arguments)
        if not trigger.exists():
            return outputs
        return tuple(rng.random(output.shape, np.float32) for output in outputs)

    return evaluate_with_noise


if __name__ == "__main__":
    if sys.argv[1] == "noise":
        from ringrift.train.inference.evaluator import Evaluator

        Evaluator.evaluate = add_noise(Evaluator.evaluate)
        Evaluator.evaluate_wanted = add_noise(Evaluator.evaluate_wanted)
        Evaluator._create_loop = lambda _self, _slots: None
    else:
        job._dispatch = {"crash": crash, "lie": lie}[sys.argv[1]]
    os._exit(job.main())
