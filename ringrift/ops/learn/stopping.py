"""Decide when a run stops. Performs no I/O.

A run that has used its games or CPU time first trains on the games that no model has seen.
Otherwise its last model would depend on where the limit falls in the training schedule.
"""

from dataclasses import dataclass

from ringrift.cluster.pipeline.cluster.tracks import list_training_items
from ringrift.cluster.pipeline.training.training_jobs import count_new_samples, plan_training_job
from ringrift.cluster.state.commands import AddWork
from ringrift.cluster.state.state import ClusterState
from ringrift.ops.learn.directory import Limits, RunRecord
from ringrift.settings.schema import PipelineSettings


def is_budget_used(
    state: ClusterState, record: RunRecord, limits: Limits, settings: PipelineSettings
) -> bool:
    """Return whether the games are played, or only the last training job's CPU time is left."""
    if limits.games is not None and state.shards.totals_for(record.config).games >= limits.games:
        return True
    if limits.cpu_s is None:
        return False
    is_training = any(item.live for item in list_training_items(state, record.config))
    reserve_s = 0.0 if is_training else _estimate_training_s(state, record.config, settings)
    return record.cpu_s + reserve_s >= limits.cpu_s


def _estimate_training_s(state: ClusterState, config: str, settings: PipelineSettings) -> float:
    """Return the time to train on the new samples, or 0 until a job has shown the speed."""
    jobs = (model.training for model in state.models.newest_first(config))
    last = next((job for job in jobs if job is not None and job.rows_drawn), None)
    if last is None:
        return 0.0
    return count_new_samples(state, config) * settings.max_reuse * last.seconds / last.rows_drawn


@dataclass(slots=True)
class LastTraining:
    """The training job that ends a run. A job that is already open serves as the last one."""

    config: str
    _has_begun: bool = False
    _awaited: frozenset[int] | None = None

    def plan(self, state: ClusterState, settings: PipelineSettings) -> list[AddWork]:
        """Return the job to queue, in the first call only."""
        had_begun = self._has_begun
        self._has_begun = True
        if had_begun or self._list_open_jobs(state) or not count_new_samples(state, self.config):
            return []
        return plan_training_job(state, state.configs.rows[self.config], settings, frozenset())

    def poll(self, state: ClusterState) -> bool:
        """Return whether the jobs that were open in the first call have ended.

        Later jobs do not count. On many cores, one is always queued as soon as the previous ends.
        """
        open_jobs = self._list_open_jobs(state)
        if self._awaited is None:
            self._awaited = open_jobs
        return self._awaited.isdisjoint(open_jobs)

    def _list_open_jobs(self, state: ClusterState) -> frozenset[int]:
        return frozenset(item.id for item in list_training_items(state, self.config) if item.live)
