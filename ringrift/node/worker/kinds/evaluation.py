"""Evaluation: play a candidate against a baseline or another model."""

from collections.abc import Sequence
from pathlib import Path

from msgspec import UNSET

from ringrift.base.config_names import count_players
from ringrift.cluster.state.features import Features
from ringrift.cluster.state.work import EvaluationOutcome, EvaluationWork
from ringrift.node.worker.kinds.base import BuildContext, JobError, ResultContext, WorkHandler
from ringrift.train.base.header import benefits_from_gpu
from ringrift.wire.job import SERVED_SEED_PREFIX, EvaluationDone, EvaluationJob


class EvaluationHandler(WorkHandler[EvaluationWork, EvaluationJob, EvaluationDone]):
    """Evaluation jobs, each of which plays all or part of a match."""

    result_type = EvaluationDone
    resumable = True

    def list_inputs(self, work: EvaluationWork) -> Sequence[str | None]:
        return [work.candidate, work.opponent if work.has_model_opponent else None]

    def build_job(self, work: EvaluationWork, context: BuildContext) -> EvaluationJob:
        opponent_model = context.resolve(work.opponent) if work.has_model_opponent else None
        is_served = work.has_model_opponent and _is_served(work, context.features)
        return EvaluationJob(
            config=context.config,
            run_id=context.run_id,
            candidate=context.resolve(work.candidate),
            opponent=opponent_model or work.opponent,
            openings=work.openings,
            simulations=work.budgets[0],
            opponent_simulations=work.budgets[1],
            threads=context.threads,
            # The served search selects its own openings, and other rating matches filter none.
            judge=None if work.rating or is_served else opponent_model,
            seed=_get_opening_seed(work),
            first_opening=0 if work.first_opening is UNSET else work.first_opening,
            served=is_served,
        )

    def count_useful_gpus(self, job: EvaluationJob) -> int:
        players = (each for each in (job.candidate, job.opponent) if not isinstance(each, str))
        return int(any(benefits_from_gpu(Path(model.path)) for model in players))

    def accepts_partial_result(self, result: object) -> bool:
        return isinstance(result, EvaluationDone)

    def build_outcome(
        self, job: EvaluationJob, result: EvaluationDone, context: ResultContext
    ) -> EvaluationOutcome:
        opponent = job.opponent if isinstance(job.opponent, str) else job.opponent.sha256
        seats = count_players(job.config)
        if result.opponent != opponent:
            raise JobError(f"match was played against {result.opponent}, expected {opponent}")
        if result.rotations != seats or not 1 <= len(result.blocks) <= job.openings:
            raise JobError(
                f"expected a match of {job.openings} openings and {seats} rotations, "
                f"got {len(result.blocks)} and {result.rotations}"
            )
        if not all(0 <= wins <= seats for wins in result.blocks):
            raise JobError(f"match reports {max(result.blocks)} wins in a block of {seats} games")
        return EvaluationOutcome.from_result(result)


def _is_served(work: EvaluationWork, features: Features) -> bool:
    """Return whether two models play the served search. A panel keeps the search it opened with."""
    return work.task.seed.startswith(SERVED_SEED_PREFIX) if work.task else features.served_tests


def _get_opening_seed(work: EvaluationWork) -> str:
    """Return the seed that all parts of a match share. Each rating match has its own seed."""
    return f"rating-{work.candidate[:28]}-{work.opponent[:28]}" if work.rating else work.candidate
