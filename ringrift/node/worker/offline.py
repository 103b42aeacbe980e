"""Continue self-play with the last known model while the cluster has no leader.

Without a quorum, a node never trains, evaluates or promotes. Its shards record the hash of the
model that generated them. They are stored in claim directories of item 0, and are registered when
a leader is elected.

A voter that boots without a leader uses its whole Raft log, including uncommitted entries. This is
safe because each shard identifies its model. An observer stores no log, so it must first receive
the state.
"""

from collections.abc import Callable
from functools import partial
from itertools import chain, cycle, islice

import msgspec
import structlog
import trio

from ringrift.base.clock import AwakeClock, BlockingRunner, Clock
from ringrift.base.format import format_duration, format_size
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.pipeline.cluster.scaling import is_mature
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import SelfplayWork
from ringrift.node.data.blobs import BlobError
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.worker.admission import Admission, Slots
from ringrift.node.worker.breakers import WorkBreakers
from ringrift.node.worker.job_log import JobLog
from ringrift.node.worker.kinds.base import BuildContext, JobError
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.node.worker.workspace import (
    OFFLINE_ITEM,
    ClaimDirectory,
    JobRecovery,
    Workspace,
    claim_directory,
    list_claim_directories,
)
from ringrift.settings.schema import PipelineSettings, WorkerSettings
from ringrift.wire.job import Failed, JobLine, Progress

POLL_INTERVAL_S = 1.0
OFFLINE_BACKOFF = BackoffPolicy(first_s=30.0, max_delays_s=(60.0, 300.0, 900.0, 3600.0))
JOB_TIMEOUT_S = 3_600

OfflineWork = list[tuple[str, SelfplayWork]]
log: structlog.stdlib.BoundLogger = structlog.get_logger("autonomy")


def find_blocker(
    leaderless_s: float, admitted: Admission, pending_bytes: int, settings: WorkerSettings
) -> str | None:
    """Return the reason that offline self-play must not run, or None if it should run."""
    if leaderless_s < settings.offline_selfplay_after_s:
        return (
            "idle: the cluster has a leader"
            if leaderless_s == 0
            else f"no leader for {format_duration(leaderless_s)}"
        )
    if "selfplay" not in admitted.kinds:
        return admitted.reason or "self-play is not enabled in worker.kinds"
    if leaderless_s > settings.offline_selfplay_after_s + settings.offline_selfplay_max_s:
        return (
            f"no leader for {format_duration(leaderless_s)}: offline self-play time limit reached"
        )
    if pending_bytes >= settings.offline_selfplay_max_bytes:
        return f"offline self-play size limit reached: {format_size(pending_bytes)} unregistered"
    return None


def plan_offline_work(
    state: ClusterState, node: str, settings: PipelineSettings
) -> OfflineWork | str:
    """Return self-play work for each active configuration, or the reason that there is none."""
    row = state.members.rows.get(node)
    if row is None:
        return "no leader; cannot run self-play until this node receives the cluster state"
    if not row.is_schedulable:
        return "draining" if row.mode == "draining" else "this node is not eligible for work"
    planned: OfflineWork = []
    for name, config in state.configs.rows.items():
        deep = is_mature(state, name, settings)
        work = build_selfplay_item(name, settings, deep=deep).payload
        if config.mode == "active" and isinstance(work, SelfplayWork):
            planned.append(
                (
                    name,
                    msgspec.structs.replace(
                        work, weights=config.get_selfplay_model(has_gpu=row.has_gpu)
                    ),
                )
            )
    return planned or "no configuration is active"


class OfflineSelfplay:
    """The background loop that fills free slots with self-play when `find_blocker` allows it."""

    def __init__(
        self,
        workspace: Workspace,
        replica: Replica,
        admit: Callable[[], Admission],
        slots: Slots,
        recovery: JobRecovery,
        worker: WorkerSettings,
        pipeline: PipelineSettings,
        clock: Clock,
        blocking: BlockingRunner,
        circuits: CircuitBreakers,
        timer: Wakeup | None = None,
    ) -> None:
        self._timer = timer or Wakeup()
        self._workspace, self._replica, self._admit, self._slots = workspace, replica, admit, slots
        self._recovery, self._worker, self._pipeline = recovery, worker, pipeline
        self._clock, self._blocking, self._circuits = clock, blocking, circuits
        self._breakers = WorkBreakers(circuits, lambda: replica.state)
        self._processes: dict[int, JobProcess | None] = {}
        self._configs: dict[int, str] = {}
        self._started = 0
        self._cached_plan: tuple[int, OfflineWork | str] = (-1, "")
        self._submitting = False
        self._recovered = 0

    async def run(self, reporter: LoopReporter) -> None:
        """Run self-play whenever there is no leader, until cancelled."""
        reporter.ready("stopping jobs from the previous boot")
        awake = AwakeClock()
        leader_seen_at = awake.now()
        for claim_dir in await self._blocking(self._list_directories):
            self._started = max(self._started, claim_dir.claim)
            await self._recovery.stop_orphan(claim_dir)
        await self._recovery.discard_suspect_files()
        async with trio.open_nursery() as nursery:
            while True:
                now = awake.now()
                if self._replica.leader_id is not None:
                    leader_seen_at, self._cached_plan = now, (-1, "")
                    if not self._processes and not self._submitting:
                        # Submit in the background: it blocks if the leader is lost again.
                        self._submitting = True
                        nursery.start_soon(self._submit_shards, self._started)
                pending_bytes = (
                    await self._blocking(self._count_pending_bytes) if now > leader_seen_at else 0
                )
                blocker = find_blocker(
                    now - leader_seen_at, self._admit(), pending_bytes, self._worker
                )
                plan = blocker or await self._find_runnable_work()
                if isinstance(plan, str):
                    reason = plan
                    for process in filter(None, self._processes.values()):
                        process.stop()
                elif (state := self._circuits.state("selfplay", self._clock.now())) == "open":
                    failure = self._circuits.describe("selfplay", self._clock.now())
                    reason = f"no leader; {failure}"
                else:
                    configs = ", ".join(config for config, _ in plan)
                    reason = f"no leader; running offline self-play ({configs})"
                    if state == "closed" or not self._processes:
                        self._start_jobs(
                            nursery, plan, self._slots.total if state == "closed" else 1
                        )
                metrics = {
                    "playing": len(self._processes),
                    "kept_bytes": pending_bytes,
                    "recovered": self._recovered,
                }
                reporter.report(metrics, reason)
                had_leader = self._replica.leader_id is not None
                await self._timer.wait(POLL_INTERVAL_S)
                if had_leader:  # On an idle node, the wait lasts until the leader is lost.
                    leader_seen_at = max(leader_seen_at, awake.now() - POLL_INTERVAL_S)

    async def _find_runnable_work(self) -> OfflineWork | str:
        """Return the work whose models are stored locally, or the reason that there is none."""
        if self._cached_plan[0] != (index := self._replica.applied_index):
            state = await self._replica.speculative_state()
            self._cached_plan = (
                index,
                plan_offline_work(state, self._workspace.node_id, self._pipeline),
            )
        if isinstance(plan := self._cached_plan[1], str):
            return plan
        has = self._workspace.blobs.has
        runnable = await self._blocking(
            lambda: [
                (config, work) for config, work in plan if work.weights is None or has(work.weights)
            ]
        )
        return runnable or "no leader; cannot run self-play because no model is stored locally"

    def _start_jobs(self, nursery: trio.Nursery, plan: OfflineWork, limit: int) -> None:
        now = self._clock.now()
        tripped, blocked = self._breakers.list_tripped(now), self._breakers.list_blocked(now)
        closed = [(config, work) for config, work in plan if ("selfplay", config) not in tripped]
        # A half-open breaker allows one trial job.
        trials = [
            (config, work)
            for config, work in plan
            if ("selfplay", config) in tripped.keys() - blocked
            and config not in self._configs.values()
        ]
        for config, work in islice(chain(trials, cycle(closed)), limit):
            if self._slots.free == 0:
                break
            self._started += 1
            self._slots.busy += 1
            self._processes[self._started], self._configs[self._started] = None, config
            nursery.start_soon(self._run_job, self._started, config, work)

    async def _run_job(self, number: int, config: str, work: SelfplayWork) -> None:
        claim_dir = claim_directory(self._workspace.directory, OFFLINE_ITEM, number)
        limits = ProcessLimits(
            silence_s=self._worker.heartbeat_timeout_s,
            run_s=JOB_TIMEOUT_S,
            grace_s=self._worker.stop_grace_s,
            stall_s=self._worker.stall_timeout_s,
        )

        job_log = JobLog(self._workspace.job_logs, OFFLINE_ITEM, self._clock, self._blocking)

        async def on_start(pid: int) -> None:
            await self._blocking(lambda: claim_dir.record_process(pid))

        async def on_line(line: JobLine) -> None:
            # Shards are collected from the output directory.
            if isinstance(line, Progress):
                job_log.write_progress(line)

        try:
            context = BuildContext(
                config=config,
                run_id=self._workspace.run_id(None),
                blobs=self._workspace.blobs,
                out_dir=claim_dir.out,
                cache_root=self._workspace.cache_directory,
                threads=self._slots.threads,
            )
            if work.weights is not None:  # Discard corrupt weights; `build_job` then reports them.
                await self._blocking(partial(context.blobs.scrub, [work.weights]))
            job = await self._blocking(partial(SelfplayHandler().build_job, work, context))
            gpus = await self._blocking(partial(SelfplayHandler().count_useful_gpus, job))
            await self._blocking(claim_dir.create)
            process = JobProcess(
                self._workspace.command, job, claim_dir.directory, limits, AwakeClock()
            )
            self._processes[number] = process
            process.on_stderr = job_log.feed_output
            async with job_log.writing():
                with self._workspace.devices.allocate(job, gpus) as device:
                    job_log.write_start(job, device)
                    result = await process.run(on_start, on_line, device)
                job_log.end_output()
                if isinstance(result, Failed):
                    job_log.write_failure(f"offline self-play of {config} failed: {result.reason}")
                else:
                    job_log.write(f"offline self-play of {config} finished")
            if isinstance(result, Failed):
                raise JobError(result.reason)
            self._breakers.record_success("selfplay", config, self._clock.now())
        except (BlobError, JobError) as error:
            self._breakers.record_failure(
                "selfplay", config, str(error), self._clock.now(), OFFLINE_BACKOFF
            )
            log.warning("offline self-play failed", config=config, reason=str(error))
        finally:
            del self._processes[number], self._configs[number]
            self._slots.busy -= 1

    async def _submit_shards(self, last: int) -> None:
        """Register the shards of all jobs numbered up to `last`. These jobs must have exited."""
        try:
            for claim_dir in await self._blocking(self._list_directories):
                if claim_dir.claim <= last:
                    self._recovered += await self._recovery.recover(claim_dir)
                    await self._blocking(claim_dir.remove)
        finally:
            self._submitting = False

    # The following methods block.

    def _list_directories(self) -> list[ClaimDirectory]:
        return [
            claim_dir
            for claim_dir in list_claim_directories(self._workspace.directory)
            if claim_dir.item == OFFLINE_ITEM
        ]

    def _count_pending_bytes(self) -> int:
        return sum(
            path.stat().st_size
            for claim_dir in self._list_directories()
            for path in claim_dir.shards()
        )
