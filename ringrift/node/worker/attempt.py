"""Run one claimed work item: fetch its inputs, run the job process and validate the result.

Shards are registered as soon as they are written. Everything that depends on the kind of work is
delegated to a handler from `kinds`.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
import trio
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import format_size
from ringrift.base.limits import detect_usable_memory
from ringrift.cluster.pipeline.cluster.expiry import EVICTION_BATCH_SIZE
from ringrift.cluster.state.commands import (
    Command,
    CommandError,
    CompleteWork,
    FailWork,
    ForgetShards,
    RegisterShard,
    ReturnWork,
    encode_command,
    truncate_reason,
)
from ringrift.cluster.state.reports import Violation, check_outcome, check_shard
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import Item, Payload, SelfplayWork
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.raft.replica import CommitResult, Replica
from ringrift.node.worker.admission import Slots, compute_cost_ms
from ringrift.node.worker.job_log import JobLog, format_fields
from ringrift.node.worker.kinds import get_handler, list_input_files
from ringrift.node.worker.kinds.base import (
    DEFAULT_WINDOW_BYTES,
    INVALID_RESULT,
    BuildContext,
    JobError,
    ResultContext,
)
from ringrift.node.worker.model_switch import ModelSwitch
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.node.worker.sample_cache import (
    SampleCaches,
    WindowPlan,
    delete_samples,
    list_training_configs,
    scan_sample_caches,
)
from ringrift.node.worker.workspace import (
    BlobLostError,
    Fetch,
    InputDownload,
    JobRecovery,
    Workspace,
    add_shard_metrics,
    claim_directory,
)
from ringrift.settings.disk_space import get_free_disk_bytes
from ringrift.settings.schema import WorkerSettings
from ringrift.train.data.value_check import find_value_contradiction
from ringrift.wire.job import (
    FETCH_UNIT,
    Failed,
    Finished,
    GpuFallback,
    JobLine,
    JobSpec,
    ModelLoaded,
    Progress,
    Recipe,
    ShardWritten,
)
from ringrift.wire.redaction import REDACTOR

REGISTER_TIMEOUT_S = 20.0
"""Time to wait for a file to be published and registered before continuing anyway."""
SLOT_POLL_INTERVAL_S = 0.1
MAX_THREADS = 256
"""The limit that `wire.job` sets on the threads of one job."""

Propose = Callable[[Command], Awaitable[CommitResult]]
FinalCommand = CompleteWork | ReturnWork | FailWork
"""A command that ends a claim."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


@dataclass(frozen=True, slots=True, kw_only=True)
class AttemptContext:
    """The services shared by all attempts of a worker.

    Attributes:
        awake_clock: A clock that does not advance while the node is suspended.
        on_shard: Called with the item and the game count after a shard is registered.
    """

    workspace: Workspace
    replica: Replica
    propose: Propose
    fetch: Fetch
    slots: Slots
    recovery: JobRecovery
    settings: WorkerSettings
    clock: Clock
    awake_clock: Clock
    blocking: BlockingRunner
    on_shard: Callable[[Item, int], None]


class Attempt:
    """One attempt at a work item.

    Attributes:
        slots: The slots reserved for this attempt. They are freed when the job process exits.
        started_at: The time at which the item was claimed, measured by `awake_clock`.
        progress: The latest progress report, received at `progress_at`.
        stop_reason: The reason for the first stop request, if there was one.
        environment_changed: Whether the item was released because of a change on this machine.
        gpu_shortage: The job's error, if the item was released because the GPU was full.
    """

    def __init__(self, context: AttemptContext, item: Item, claim: int, slots: int) -> None:
        self.item, self.claim, self.slots = item, claim, slots
        self.handler = get_handler(item)
        self.claim_dir = claim_directory(context.workspace.directory, item.id, claim)
        self.started_at = context.awake_clock.now()
        self.progress: Progress | None = None
        self.progress_at = 0.0
        self.stop_reason: str | None = None
        self.environment_changed = False
        self.gpu_shortage: str | None = None
        self._context = context
        self._workspace, self._blocking = context.workspace, context.blocking
        self._log = JobLog(context.workspace.job_logs, item.id, context.clock, context.blocking)
        self._download: InputDownload | None = None
        self._process: JobProcess | None = None
        self._inputs: tuple[str, ...] = ()
        self._window_bytes = DEFAULT_WINDOW_BYTES
        self._verified_inputs: tuple[str, ...] = ()
        self._registered_games = 0
        self._has_unregistered_shards = False
        self._preempted = False
        self._timed_out = False
        self._models = (
            ModelSwitch(item.payload.weights) if isinstance(item.payload, SelfplayWork) else None
        )

    @property
    def is_preemptible(self) -> bool:
        """Whether this is preemptible work that is not already stopping."""
        return self.handler.preemptible and self.stop_reason is None

    @property
    def has_registered_games(self) -> bool:
        return self._registered_games > 0

    @property
    def is_resumable(self) -> bool:
        """Whether the job can submit a partial result that the next attempt continues."""
        return self.handler.resumable

    @property
    def _threads(self) -> int:
        return min(self.slots * self._context.slots.threads, MAX_THREADS)

    def describe_stall(self) -> str | None:
        """Describe the job's lack of progress, if it has lasted long enough to be reported."""
        stall = None if self._process is None else self._process.describe_stall()
        return stall and f"{self.item.kind} #{self.item.id}: {stall}"

    def stop(self, reason: str) -> None:
        """Request that the job save its results and exit, even if it has not started yet."""
        if self.stop_reason is None:
            self.stop_reason = reason
            self._log.write(f"stopping the job: {reason}")
        if self._download is not None:
            self._download.stop()
        if self._process is not None:
            self._process.stop()

    def preempt(self, reason: str) -> None:
        """Stop the job. If it has registered any games, its item counts as completed."""
        if self.stop_reason is None:
            self._preempted = True
        self.stop(reason)

    def follow_selfplay_model(self) -> None:
        """Switch a self-play job to the current model, or preempt it if it cannot switch."""
        state = self._context.replica.state
        member = state.members.rows.get(self._workspace.node_id)
        has_gpu = member is not None and member.has_gpu
        wanted = state.configs.rows[self.item.config].get_selfplay_model(has_gpu=has_gpu)
        if self._models is not None and not self._models.request(wanted, state):
            self.preempt("the self-play model changed")

    def stop_at_time_limit(self) -> None:
        """Stop the job. Unless it submits a partial result, the attempt fails."""
        if self.stop_reason is None:
            self._timed_out = True
        self.stop("time limit reached")

    async def run(self) -> FinalCommand:
        """Run the job and return the command that ends its claim.

        A failure caused by a change on this machine does not count against the item's attempts.
        """
        item = self.item
        self._log.write(
            f"attempt {item.attempts} of {item.max_attempts} started on {self._workspace.node_id}: "
            f"{item.kind} #{item.id} for {item.config}"
        )
        async with self._log.writing():
            command = await self._run_and_classify()
            if self._timed_out and isinstance(command, ReturnWork) and not self.environment_changed:
                command = self._build_failure(
                    f"job timed out with no result to save; its limit is {item.timeout_s} s"
                )
            if self._workspace.is_suspect:
                command = self._build_release("the node failed the known-answer check")
            self._log_result(command)
        await self._blocking(self._workspace.prune_job_logs)
        return command

    def _log_result(self, command: FinalCommand) -> None:
        duration = f"after {self._context.awake_clock.now() - self.started_at:.1f} s"
        match command:
            case CompleteWork():
                self._log.write(f"completed {duration}: {format_fields(command.outcome)}")
            case ReturnWork():
                self._log.write(f"released {duration}: {command.reason}", "warning")
            case FailWork():
                self._log.write_failure(f"failed {duration}: {command.reason}")
                log.error(f"job #{self.item.id} failed", reason=command.reason)

    async def _run_and_classify(self) -> FinalCommand:
        try:
            reason = await self._workspace.check_environment()
            if reason is None:
                try:
                    command = await self._run_job()
                except* OSError:
                    if (reason := await self._find_external_cause()) is None:
                        raise
                else:
                    if not isinstance(command, FailWork):
                        return command
                    if (reason := await self._find_external_cause()) is None:
                        return command
        finally:
            self._free_slots()
        log.warning("released a job without counting an attempt", item=self.item.id, reason=reason)
        self.environment_changed = True
        return self._build_release(reason)

    def _free_slots(self) -> None:
        self._context.slots.busy -= self.slots
        self.slots = 0

    def _build_release(self, reason: str, checkpoint: str | UnsetType = UNSET) -> ReturnWork:
        reason = truncate_reason(REDACTOR.redact(reason))
        return ReturnWork(item=self.item.id, claim=self.claim, reason=reason, left=checkpoint)

    def _build_failure(self, reason: str) -> FailWork:
        # The reason is replicated to every node and cannot be removed from the Raft log.
        reason = truncate_reason(REDACTOR.redact(reason))
        return FailWork(item=self.item.id, claim=self.claim, reason=reason)

    async def _find_external_cause(self) -> str | None:
        """Return the change on this machine that explains the job's failure, if there is one."""
        if (reason := await self._workspace.check_environment()) is not None:
            return reason
        if self._process is not None and await self._blocking(self.claim_dir.was_deleted):
            return "the job's work directory was deleted"
        # This also discards corrupt inputs, so the next claim fetches them again.
        scrub = partial(self._workspace.blobs.scrub, self._verified_inputs)
        with suppress(BlobError):
            if lost := await self._blocking(scrub):
                return f"input file {lost[0][:12]} was deleted or corrupted while the job ran"
        return None

    async def _run_job(self) -> FinalCommand:
        run_id = self._workspace.run_id(self.item)
        try:
            payload = await self._fetch_inputs()
            if self._download is not None and self.stop_reason is not None:
                return self._build_release(self.stop_reason)
            unavailable = () if self._download is None else self._download.failures
            self._verified_inputs = tuple(it for it in self._inputs if it not in unavailable)
            recipe = self._workspace.describe_recipe(self.item)
            job = await self._blocking(partial(self._build_job, payload, run_id, recipe))
            gpus = await self._blocking(partial(self.handler.count_useful_gpus, job))
        except (BlobError, JobError) as error:
            return self._build_failure(str(error))
        await self._blocking(self.claim_dir.create)
        # Wait for preempted jobs to free the slots that this job reserved.
        while self._context.slots.free < 0 and self.stop_reason is None:
            await self._context.clock.sleep(SLOT_POLL_INTERVAL_S)
        final_line = await self._run_process(job, gpus)
        if self._has_unregistered_shards:
            self._registered_games += await self._context.recovery.recover(self.claim_dir)
        return await self._finish(job, final_line)

    async def _fetch_inputs(self) -> Payload:
        """Verify the local inputs and fetch those that are missing or corrupt.

        Returns:
            The item's payload, without any optional inputs that are unavailable.

        Raises:
            BlobError: A required input is unavailable.
        """
        payload = await self._fit_window()
        self._inputs = list_input_files(replace(self.item, payload=payload))
        missing = await self._blocking(partial(self._workspace.blobs.scrub, self._inputs))
        if not missing:
            return payload
        download = self._download = InputDownload(
            self._context.fetch,
            missing,
            lambda done, total: self._record_progress(Progress(done, total, FETCH_UNIT, None)),
            optional=(*self.handler.list_optional_inputs(payload), self.item.left),
        )
        if self.stop_reason is None:
            await download.run()
        if not (failures := download.failures):
            return payload
        reason = str(next(iter(failures.values())))
        log.warning("skipping unavailable input files", files=len(failures), reason=reason)
        self._log.write(f"skipping {len(failures)} unavailable input files: {reason}", "warning")
        shards = self.handler.list_input_shards(payload)
        lost = tuple(shard for shard in shards if isinstance(failures.get(shard), BlobLostError))
        await self._forget_shards(lost)
        payload = self.handler.drop_inputs(payload, failures)
        remaining = self._list_shards(payload)
        return self.handler.keep_shards(payload, remaining) if remaining else payload

    def _list_shards(self, payload: Payload) -> list[ShardFacts]:
        """Return the input shards that are still in the index."""
        rows = self._context.replica.state.shards.rows
        return [rows[it].facts for it in self.handler.list_input_shards(payload) if it in rows]

    async def _fit_window(self) -> Payload:
        """Return the payload with the shards that fit on this node, and make room for them."""
        payload = self.item.payload
        state = self._context.replica.state
        shards = self._list_shards(payload)
        if not shards:
            return payload
        training = list_training_configs(state, self._workspace.node_id)
        plan = await self._blocking(partial(self._reserve_window, shards, training))
        self._window_bytes = plan.max_bytes
        if len(plan.shards) == len(shards):
            return payload
        self._log.write(
            f"using the newest {len(plan.shards)} of {len(shards)} shards: the others are not "
            f"cached yet, or exceed the {format_size(plan.max_bytes)} that this node can spare"
        )
        return self.handler.keep_shards(payload, plan.shards)

    def _reserve_window(self, shards: list[ShardFacts], training: set[str]) -> WindowPlan:
        workspace = self._workspace
        root = workspace.cache_directory
        now_s = self._context.clock.wall_ms() / 1000
        caches = SampleCaches(list(scan_sample_caches(root)), training, now_s)
        budget = DiskBudget(get_free_disk_bytes(root), workspace.disk_floor_bytes, caches.sizes)
        memory_bytes = detect_usable_memory().free_bytes
        plan = caches.plan_window(self.item.config, shards, budget, memory_bytes, self._threads)
        delete_samples(root, plan.evictions)
        return plan

    async def _forget_shards(self, lost: tuple[str, ...]) -> None:
        """Remove shards with no remaining replica from the index."""
        for start in range(0, len(lost), EVICTION_BATCH_SIZE):
            batch = lost[start : start + EVICTION_BATCH_SIZE]
            await self._context.propose(ForgetShards(shards=batch))

    def _build_job(self, payload: Payload, run_id: str, recipe: Recipe | None) -> JobSpec:
        devices = self._workspace.devices
        context = BuildContext(
            config=self.item.config,
            run_id=run_id,
            blobs=self._workspace.blobs,
            out_dir=self.claim_dir.out,
            cache_root=self._workspace.cache_directory,
            threads=self._threads,
            checkpoint=None if self.item.left is UNSET else self.item.left,
            window_bytes=self._window_bytes,
            features=self._context.replica.state.features,
            bfloat16=not devices.available or "bfloat16" not in devices.disabled_features,
            recipe=recipe,
        )
        return self.handler.build_job(payload, context)

    async def _run_process(self, job: JobSpec, max_gpus: int) -> Finished | Failed:
        workspace, context = self._workspace, self._context
        limits = ProcessLimits(
            silence_s=context.settings.heartbeat_timeout_s,
            run_s=self.item.timeout_s,
            grace_s=context.settings.stop_grace_s,
            stall_s=context.settings.stall_timeout_s,
        )
        process = self._process = JobProcess(
            workspace.command, job, self.claim_dir.directory, limits, context.awake_clock
        )
        process.on_exit = self._free_slots
        process.on_stderr = self._log.feed_output
        if self.stop_reason is not None:
            process.stop()

        async def on_start(pid: int) -> None:
            await self._blocking(partial(self.claim_dir.record_process, pid))

        async def on_line(line: JobLine) -> None:
            nonlocal job
            try:
                workspace.on_job_line(self.item, line)
                if isinstance(line, Progress):
                    self._record_progress(line)
                elif isinstance(line, ShardWritten) and not workspace.is_suspect:
                    await self._register_shard(job, line)
                elif isinstance(line, ModelLoaded) and self._models is not None:
                    job = self._models.confirm(job, line.sha256)
                elif isinstance(line, GpuFallback):
                    workspace.devices.record_fallback(line.feature, line.reason)
            except (BlobError, JobError) as error:
                process.abort(str(error))

        final_line = None
        with workspace.devices.allocate(job, max_gpus) as gpus:
            self._log.write_start(job, gpus)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._send_models, process)
                final_line = await process.run(on_start, on_line, gpus)
                nursery.cancel_scope.cancel()
            assert final_line is not None
            self._log.end_output()
            workspace.devices.record_result(gpus, final_line)
        workspace.on_job_exit()
        return final_line

    async def _send_models(self, process: JobProcess) -> None:
        """Fetch each requested self-play model and send it to the running job."""
        blobs = self._workspace.blobs
        while self._models is not None:
            sha256 = await self._models.wait_for_request()
            try:
                if missing := await self._blocking(partial(blobs.scrub, [sha256])):
                    await InputDownload(
                        self._context.fetch, missing, lambda _done, _total: None
                    ).run()
            except BlobError as error:
                self.preempt(f"the new self-play model is unavailable: {error}")
                return
            self._log.write(f"switching to model {sha256[:12]}")
            await process.send_model(self._models.record_sent(sha256, blobs.path(sha256)))

    def _record_progress(self, progress: Progress) -> None:
        self.progress, self.progress_at = progress, self._context.clock.now()
        self._log.write_progress(progress)

    async def _register_shard(self, job: JobSpec, line: ShardWritten) -> None:
        facts = self.handler.describe_shard(job, line)
        path = Path(line.path)
        if path.parent != self.claim_dir.out:
            raise JobError(f"shard was written to {path.parent}, outside the output directory")
        if contradiction := await self._blocking(partial(find_value_contradiction, path)):
            await self._blocking(path.unlink)
            raise JobError(f"shard {line.sha256[:8]} was discarded: {contradiction}")
        facts = await self._blocking(partial(add_shard_metrics, facts, path))
        if facts.stats is not UNSET and line.cpu_seconds is not None:
            gpus = len(self._workspace.devices.available)
            cost_ms = compute_cost_ms(line.cpu_seconds, line.gpu_seconds, self._context.slots, gpus)
            facts = replace(facts, cost_ms=cost_ms)
        command = RegisterShard(item=self.item.id, claim=self.claim, shard=facts)
        _require_valid(command, check_shard(facts, self.item.payload))
        await self._store_file(path, line.sha256, line.bytes)
        result = None
        with self._context.clock.move_on_after(REGISTER_TIMEOUT_S):
            await self._workspace.publish(line.sha256)
            result = (await self._context.propose(command)).result
        if result is None:
            # The shard stays in the output directory and is registered after the job exits.
            self._has_unregistered_shards = True
            return
        if isinstance(result, Refused):
            raise JobError(f"shard {line.sha256[:8]} was rejected: {result.reason}")
        # Once the shard is registered, only the copy in the blob store is needed.
        await self._blocking(partial(path.unlink, missing_ok=True))
        self._registered_games += line.games
        self._context.on_shard(self.item, line.games)

    async def _store_file(self, path: Path, sha256: str, size: int) -> None:
        await self._blocking(partial(self._workspace.blobs.add, path, sha256, size))

    async def _finish(self, job: JobSpec, final_line: Finished | Failed) -> FinalCommand:
        """Decide whether to complete, release or fail the item."""
        preempted = self._preempted and self._registered_games > 0
        try:
            if isinstance(final_line, Finished) and (
                preempted
                or not final_line.partial
                or self.handler.accepts_partial_result(final_line.result)
            ):
                return await self._complete(job, final_line.result, preempted=preempted)
            if self.stop_reason is not None:
                return self._build_release(self.stop_reason, await self._publish_checkpoint(job))
        except (BlobError, JobError) as error:
            return self._build_failure(str(error))
        if isinstance(final_line, Failed) and final_line.code == "gpu_full":
            release = self._build_release(final_line.reason, await self._publish_checkpoint(job))
            self.gpu_shortage = release.reason
            return release
        if isinstance(final_line, Failed):
            return self._build_failure(final_line.reason)
        return self._build_failure("job stopped early without a stop request")

    async def _complete(self, job: JobSpec, result: object, *, preempted: bool) -> CompleteWork:
        """Validate the result and publish its output files."""
        context = ResultContext(
            out_dir=self.claim_dir.out,
            registered_games=self._registered_games,
            preempted=preempted,
        )
        outcome = await self._blocking(partial(self.handler.validate_result, job, result, context))
        command = CompleteWork(item=self.item.id, claim=self.claim, outcome=outcome)
        _require_valid(command, check_outcome(self.item, outcome))
        for path, sha256, size in self.handler.list_outputs(result):
            await self._store_file(self.claim_dir.out / Path(path).name, sha256, size)
            await self._workspace.publish(sha256)
        return command

    async def _publish_checkpoint(self, job: JobSpec) -> str | UnsetType:
        """Publish the job's checkpoint for other nodes. Return its hash, or UNSET if skipped."""
        nodes = self._context.replica.state.members.nodes()
        has_peers = any(row.is_schedulable and row.id != self._workspace.node_id for row in nodes)
        if not has_peers:
            return UNSET
        try:
            checkpoint = await self._blocking(partial(self.handler.find_checkpoint, job))
            if checkpoint is None:
                return UNSET
            await self._store_file(Path(checkpoint.path), checkpoint.sha256, checkpoint.bytes)
        except (BlobError, OSError) as error:
            log.warning("cannot store the checkpoint; the job will start over", reason=str(error))
            return UNSET
        with self._context.clock.move_on_after(REGISTER_TIMEOUT_S):
            await self._workspace.publish(checkpoint.sha256)
        return checkpoint.sha256


def _require_valid(command: RegisterShard | CompleteWork, violation: Violation | None) -> None:
    """Raise `JobError` for an impossible value, or one that the Raft log does not accept."""
    if violation is not None:
        raise JobError(str(violation.reason))
    try:
        encode_command(command)
    except CommandError as error:
        raise JobError(f"{INVALID_RESULT}: {error}") from error
