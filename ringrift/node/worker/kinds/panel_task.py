"""Panel tasks: play listed games of a candidate's match, for its panel to agree on."""

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.worker.kinds.base import BuildContext, JobError, ResultContext, WorkHandler
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.wire.job import EvaluationJob, GamesDone
from ringrift.wire.panels import TaskResult


class PanelTaskHandler(WorkHandler[EvaluationWork, EvaluationJob, GamesDone]):
    """Evaluation jobs for a panel. Partial results would let a member choose where to stop."""

    result_type = GamesDone
    _matches = EvaluationHandler()

    def list_inputs(self, work: EvaluationWork) -> Sequence[str | None]:
        return self._matches.list_inputs(work)

    def build_job(self, work: EvaluationWork, context: BuildContext) -> EvaluationJob:
        assert work.task is not UNSET, work
        job = self._matches.build_job(work, context)
        return replace(job, seed=work.task.seed, games=work.task.games)

    def count_useful_gpus(self, job: EvaluationJob) -> int:
        return self._matches.count_useful_gpus(job)

    def build_outcome(
        self, job: EvaluationJob, result: GamesDone, context: ResultContext
    ) -> TaskResult:
        if len(result.wins) != len(job.games):
            raise JobError(f"expected {len(job.games)} results, got {len(result.wins)}")
        wins = "".join("1" if won else "0" for won in result.wins)
        return TaskResult(
            wins, result.distinct_openings, result.distinct_games, round(result.seconds)
        )
