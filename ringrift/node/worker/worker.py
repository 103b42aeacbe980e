"""Claim work for this node's free slots, submit the results and renew the leases.

The running attempts mirror the node's live claims in the replicated state. An attempt that loses
its claim is stopped, and a claim that has no attempt is released.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable

import structlog
import trio
from msgspec import UNSET

from ringrift.base.clock import AwakeClock, BlockingRunner, Clock
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers, scoped_circuit_name
from ringrift.cluster.pipeline.cluster.expiry import ClaimKey
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state.commands import (
    ClaimWork,
    CompleteWork,
    FailWork,
    ReturnWork,
)
from ringrift.cluster.state.results import Claimed, Refused
from ringrift.cluster.state.work import Item, Kind, Outcome
from ringrift.node.health.resilience import MemoryEmergency
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, Replica
from ringrift.node.runtime.loops import Body, LoopReporter, Wakeup
from ringrift.node.worker.admission import Admission, Slots, choose_kinds
from ringrift.node.worker.attempt import Attempt, AttemptContext, FinalCommand
from ringrift.node.worker.attempt import Propose as Propose
from ringrift.node.worker.breakers import WorkBreakers, WorkKey
from ringrift.node.worker.kinds import HANDLERS
from ringrift.node.worker.shedding import MemoryShedder
from ringrift.node.worker.workspace import (
    Fetch,
    JobRecovery,
    Workspace,
    fetch_without_peers,
)
from ringrift.settings.schema import WorkerSettings
from ringrift.wire.events import AnyEvent, JobShed
from ringrift.wire.problems.kinds import JOB_STALLED
from ringrift.wire.reports import ClaimGate, shorten
from ringrift.wire.views import CircuitState, MetricValue, ProgressView

EMPTY_CLAIM_PAUSE_S = 5.0
"""Pause after a claim that returned no items, so that empty claims do not fill the Raft log."""
RELEASE_PAUSE_S = 2.0
"""Pause after releasing a job because its environment changed."""
NO_LEADER_TIMEOUT_S = 5.0
"""Time that `Worker.close` waits for a leader."""
POLL_INTERVAL_S = 0.1
RETRY_INTERVAL_S = 1.0
MAX_CLAIMED_ITEMS = 256
"""The limit on items per `ClaimWork`. A node with more slots sends several claims."""
SOFT_TIMEOUT_FRACTION = 0.9
"""The fraction of its timeout after which a preemptible or resumable job is asked to finish."""
PREEMPTION_DELAY_S = 10.0
"""Time that pending work waits before preempting a job, multiplied by the number of peers."""
JOB_BACKOFF = BackoffPolicy(max_delays_s=(60.0, 300.0, 900.0, 3600.0))
"""Backoff between a failed job and the next claim of the same kind and configuration."""
TRIAL_TIMEOUT_S = 300.0
"""Time after which a half-open circuit breaker allows another trial job. Jobs can take hours."""
UNHEALTHY_THRESHOLD = 3
"""The number of consecutive job failures at which the worker reports itself unhealthy."""

_RESULT_METRICS = {CompleteWork: "completed", ReturnWork: "returned", FailWork: "failed"}

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


class Worker:
    """The background loop that claims work and starts an `Attempt` for each item."""

    def __init__(
        self,
        workspace: Workspace,
        replica: Replica,
        propose: Propose,
        admit: Callable[[], Admission],
        slots: Slots,
        settings: WorkerSettings,
        clock: Clock,
        blocking: BlockingRunner,
        circuits: CircuitBreakers,
        wakeup: Wakeup,
        *,
        fetch: Fetch = fetch_without_peers,
        memory_emergency: Callable[[], MemoryEmergency | None] = lambda: None,
        publish: Callable[[AnyEvent], object] = lambda event: None,
        on_outcome: Callable[[Item, Outcome], object] | None = None,
    ) -> None:
        self._workspace, self._replica, self._propose = workspace, replica, propose
        self._admit, self.slots, self._settings = admit, slots, settings
        self._clock, self._blocking, self._wakeup = clock, blocking, wakeup
        self._circuits, self._awake_clock = circuits, AwakeClock()
        self._breakers = WorkBreakers(circuits, lambda: replica.state)
        self._memory_emergency, self._publish = memory_emergency, publish
        self._on_outcome = on_outcome
        self._shedder = MemoryShedder()
        self.recovery = JobRecovery(
            workspace,
            settings,
            clock,
            blocking,
            propose,
            lambda config: replica.state.shards.dedup_horizon_ms(config),
        )
        self._context = AttemptContext(
            workspace=workspace,
            replica=replica,
            propose=propose,
            fetch=fetch,
            slots=slots,
            recovery=self.recovery,
            settings=settings,
            clock=clock,
            awake_clock=self._awake_clock,
            blocking=blocking,
            on_shard=self._record_shard,
        )
        self._attempts: dict[ClaimKey, Attempt] = {}
        self._counts: Counter[str] = Counter()
        self._rejections: dict[str, int] = {}
        self._next_claim_at = 0.0
        self._waiting_since: float | None = None
        self._close_reason: str | None = None
        self._selfplay_stop_reason: str | None = None

    def progress(self, *, preemptible: bool = True) -> dict[ClaimKey, ProgressView]:
        """Return the latest progress of each attempt, keyed by (item, claim).

        Preemptible jobs come last, and are omitted if `preemptible` is false.
        """
        now = self._clock.now()
        attempts = sorted(self._attempts.items(), key=lambda entry: entry[1].handler.preemptible)
        return {
            key: ProgressView(
                done=progress.done,
                total=progress.total,
                unit=progress.unit,
                rate=progress.rate,
                age_s=now - attempt.progress_at,
                figures=progress.metrics,
            )
            for key, attempt in attempts
            if (progress := attempt.progress) is not None
            and (preemptible or not attempt.handler.preemptible)
        }

    def describe_gates(self) -> dict[str, ClaimGate]:
        """Return the local restrictions on claims, by kind of work or by circuit breaker name."""
        admission, now = self._admit(), self._clock.now()
        recently_started = set[Kind](kind for kind, _ in self._list_recently_started())
        gates: dict[str, ClaimGate] = {}
        for kind in self._settings.kinds:
            state = self._circuits.state(kind, now)
            allowed, _ = choose_kinds({kind: state}, recently_started)
            declined = self._close_reason or ("" if kind in admission.kinds else admission.reason)
            if declined or state != "closed":
                gates[kind] = ClaimGate(
                    admission=shorten(declined),
                    circuit="" if allowed else shorten(self._circuits.describe(kind, now)),
                    failing=self._circuits.failures(kind) >= UNHEALTHY_THRESHOLD,
                    trial=bool(allowed) and state != "closed",
                )
        skipped = self.list_skipped_work()
        for key in self._breakers.list_tripped(now):
            name = scoped_circuit_name(*key)
            gates[name] = ClaimGate(
                circuit=shorten(self._circuits.describe(name, now)) if key in skipped else "",
                failing=self._circuits.failures(name) >= UNHEALTHY_THRESHOLD,
                trial=key not in skipped,
            )
        return gates

    def list_skipped_work(self) -> tuple[WorkKey, ...]:
        """Return the work whose configuration's circuit breaker is open or awaits a trial job."""
        now = self._clock.now()
        in_trial = self._breakers.list_tripped(now).keys() & self._list_recently_started()
        return tuple(sorted({*self._breakers.list_blocked(now), *in_trial}))

    def describe_failing_kind(self, *kinds: Kind) -> str:
        """Describe the first of `kinds` whose jobs keep failing, or return an empty string."""
        return self._describe_first_failing(kinds)

    def _describe_first_failing(self, circuits: Iterable[str]) -> str:
        failing = (it for it in circuits if self._circuits.failures(it) >= UNHEALTHY_THRESHOLD)
        return next((self._circuits.describe(name, self._clock.now()) for name in failing), "")

    def claims(self) -> tuple[ClaimKey, ...]:
        """Return the (item, claim) pairs in progress, whose leases must be renewed."""
        return tuple(self._attempts)

    def stop_jobs(self, reason: str) -> None:
        """Request that every job save its results and exit."""
        for attempt in self._attempts.values():
            attempt.stop(reason)

    def stop_selfplay(self, reason: str) -> None:
        """Stop self-play until the node restarts. Its jobs save their games."""
        self._selfplay_stop_reason = reason

    def record_result(self, item: Item, command: FinalCommand) -> None:
        """Record a job's result in the circuit breakers, to prevent crash loops."""
        now = self._clock.now()
        if isinstance(command, CompleteWork):
            self._breakers.record_success(item.kind, item.config, now)
        elif isinstance(command, FailWork):
            self._breakers.record_failure(item.kind, item.config, command.reason, now, JOB_BACKOFF)

    async def close(self, reason: str) -> None:
        """Stop claiming, stop all jobs and wait for their results to be submitted.

        If there is no leader, the results stay on disk and are submitted after the next restart.
        """
        self._close_reason = reason
        leader_seen_at = self._clock.now()
        while self._attempts or self.slots.busy:
            self.stop_jobs(reason)
            if self._replica.leader_id is not None:
                leader_seen_at = self._clock.now()
            elif self.slots.busy == 0 and self._clock.now() - leader_seen_at >= NO_LEADER_TIMEOUT_S:
                log.warning(
                    "no leader; results will be submitted after a restart",
                    claims=len(self._attempts),
                )
                break
            await self._clock.sleep(POLL_INTERVAL_S)

    async def run(self, reporter: LoopReporter) -> None:
        """Claim and run work until cancelled.

        Cancellation kills all jobs. Call `close` first to stop them gracefully.
        """
        while (blocker := await self._workspace.check_environment()) is not None:
            await self._release_orphaned_claims()
            reporter.report(self._collect_metrics(), blocker)
            await self._clock.sleep(RELEASE_PAUSE_S)
        self._counts["recovered"] += await self.recovery.recover_all()
        async with trio.open_nursery() as nursery:
            while True:
                await self._release_orphaned_claims()
                self._stop_unwanted_attempts()
                self._shed_newest_job()
                self._breakers.prune(self._clock.now())
                status = await self._claim_work(nursery)
                tripped = self._breakers.list_tripped(self._clock.now())
                failure = self._describe_first_failing(
                    [*HANDLERS, *(scoped_circuit_name(*key) for key in tripped)]
                )
                if not failure and (stall := self._find_stall()):
                    reporter.report(self._collect_metrics(), problem=JOB_STALLED.build(stall))
                else:
                    reporter.report(self._collect_metrics(), failure or status, healthy=not failure)
                await self._wakeup.wait(self._settings.claim_interval_s)

    def _find_stall(self) -> str | None:
        return next(filter(None, (it.describe_stall() for it in self._attempts.values())), None)

    def _collect_metrics(self) -> dict[str, MetricValue]:
        rejected = {f"rejected: {reason}": count for reason, count in self._rejections.items()}
        return {"slots": self.slots.total, "busy": self.slots.busy, **self._counts, **rejected}

    def _record_shard(self, item: Item, games: int) -> None:
        self._breakers.record_success(item.kind, item.config, self._clock.now())
        self._counts["shards"] += 1
        self._counts["games"] += games

    def _live_claims(self) -> set[ClaimKey]:
        return {
            (item.id, item.claim.index)
            for item in self._replica.state.work.claimed_by(self._workspace.node_id)
            if item.claim is not None
        }

    async def _release_orphaned_claims(self) -> None:
        """Release claims that lost their attempt when this loop failed and was restarted."""
        for item, claim in self._live_claims() - self._attempts.keys():
            await self._propose(ReturnWork(item=item, claim=claim, reason="the worker restarted"))
            self._counts["returned"] += 1

    def _stop_unwanted_attempts(self) -> None:
        live_claims, admission = self._live_claims(), self._admit()
        drain_reason = self._close_reason or (admission.reason if admission.draining else None)
        for key, attempt in self._attempts.items():
            if key not in live_claims:
                attempt.stop("the claim is no longer valid")
            elif drain_reason is not None:
                attempt.stop(drain_reason)
            elif attempt.item.kind == "selfplay" and self._selfplay_stop_reason is not None:
                attempt.preempt(self._selfplay_stop_reason)
            elif attempt.is_preemptible and self._is_near_timeout(attempt):
                attempt.preempt("time limit reached")
            elif attempt.is_preemptible:
                attempt.follow_selfplay_model()
            elif attempt.is_resumable and self._is_near_timeout(attempt):
                attempt.stop_at_time_limit()

    def _is_near_timeout(self, attempt: Attempt) -> bool:
        elapsed_s = self._awake_clock.now() - attempt.started_at
        return elapsed_s > SOFT_TIMEOUT_FRACTION * attempt.item.timeout_s

    def _shed_newest_job(self) -> None:
        """Stop the newest job during a memory emergency. The attempt does not count."""
        running = [attempt for attempt in self._attempts.values() if attempt.slots]
        emergency, now = self._memory_emergency(), self._clock.now()
        stopping = any(attempt.stop_reason is not None for attempt in running)
        if not self._shedder.is_due(emergency, now, stopping=stopping) or not running:
            return
        assert emergency is not None
        item, percent = running[-1].item, emergency.percent
        reason = f"stopped to free memory: usage is {percent:.0f}% (EMERGENCY)"
        running[-1].stop(reason)
        self._counts["shed"] += 1
        self._publish(
            JobShed(item=item.id, kind=item.kind, config=item.config, memory_percent=percent)
        )
        # A job that causes the emergency itself would otherwise be restarted forever.
        if self._shedder.record_shed(item.id, now):
            self._breakers.record_failure(item.kind, item.config, reason, now, JOB_BACKOFF)

    async def _claim_work(self, nursery: trio.Nursery) -> str:
        """Claim work for the free slots and return a short status message."""
        admission = self._admit()
        if self._close_reason is not None or not admission.kinds:
            return self._close_reason or admission.reason
        # Check locally first, because even an empty claim adds an entry to the Raft log.
        skipped = self.list_skipped_work()
        stopped = () if self._selfplay_stop_reason is None else ("selfplay",)
        claimable = self._replica.state.filter_claimable_kinds(
            self._workspace.node_id, (it for it in admission.kinds if it not in stopped), skipped
        )
        now = self._clock.now()
        circuits: dict[Kind, CircuitState] = {
            kind: self._circuits.state(kind, now) for kind in claimable
        }
        recently_started = set[Kind](kind for kind, _ in self._list_recently_started())
        running = set[Kind](attempt.item.kind for attempt in self._attempts.values())
        kinds, single_item = choose_kinds(circuits, recently_started, running)
        if claimable and not kinds:
            return self._circuits.describe(claimable[0], now)
        # Do not reuse an exited job's slot until its result, which may be a failure, is recorded.
        capacity = min(self.slots.free, self.slots.total - len(self._attempts))
        if capacity <= 0 and any(not HANDLERS[kind].preemptible for kind in kinds):
            self._preempt_for_pending_work(now)
        else:
            self._waiting_since = None
        if capacity > 0 and kinds and now >= self._next_claim_at:
            single_item |= self._is_trial_pending(kinds, skipped)
            command = ClaimWork(
                node=self._workspace.node_id,
                boot=self._workspace.boot,
                kinds=kinds,
                slots=1 if single_item else min(capacity, MAX_CLAIMED_ITEMS),
                skip=skipped or UNSET,
            )
            result = (await self._propose(command)).result
            if not isinstance(result, Claimed):
                self._next_claim_at = now + EMPTY_CLAIM_PAUSE_S
                return f"claim rejected: {result.reason if isinstance(result, Refused) else ''}"
            self._rejections = result.rejections
            if not result.items:
                self._next_claim_at = now + EMPTY_CLAIM_PAUSE_S
            for item_id in result.items:
                self._start_attempt(nursery, self._replica.state.work.rows[item_id], result.claim)
        return admission.reason or f"{self.slots.busy} of {self.slots.total} slots busy"

    def _is_trial_pending(self, kinds: tuple[Kind, ...], skipped: tuple[WorkKey, ...]) -> bool:
        """Return whether a claim could be granted work whose breaker allows only one job."""
        trials = self._breakers.list_tripped(self._clock.now()).keys() - skipped
        return bool(trials) and any(
            item.kind in kinds and (item.kind, item.config) in trials
            for item in self._replica.state.work.pending()
        )

    def _list_recently_started(self) -> set[WorkKey]:
        """Return the work with a running job that counts as a half-open breaker's trial."""
        now = self._awake_clock.now()
        return {
            (attempt.item.kind, attempt.item.config)
            for attempt in self._attempts.values()
            if now - attempt.started_at < TRIAL_TIMEOUT_S
        }

    def _preempt_for_pending_work(self, now: float) -> None:
        """Preempt one job to free a slot.

        The only worker in a cluster preempts immediately. Otherwise the delay grows with the
        number of workers, because one of them is likely to have a free slot soon. There is no
        delay for work that only this node may claim.
        """
        if self._waiting_since is None:
            self._waiting_since = now
        workers = sum(
            row.is_schedulable and bool(row.boot_record and row.boot_record.abilities.kinds)
            for row in self._replica.state.members.nodes()
        )
        stopping = any(attempt.stop_reason is not None for attempt in self._attempts.values())
        pending = self._replica.state.work.pending()
        is_targeted = any(item.target == self._workspace.node_id for item in pending)
        delay_s = 0 if is_targeted else PREEMPTION_DELAY_S * (workers - 1)
        if stopping or now - self._waiting_since < delay_s:
            return
        for attempt in self._list_preemptible()[:1]:
            attempt.preempt("preempted by other work")

    def _list_preemptible(self) -> list[Attempt]:
        """Return the jobs that may be preempted, in the order in which they should be.

        A job without a registered game loses all its work. If the oldest of those went first, a
        long game would start over after every training job, and never finish.
        """
        attempts = [attempt for attempt in self._attempts.values() if attempt.is_preemptible]
        unsaved = [attempt for attempt in attempts if not attempt.has_registered_games]
        return [attempt for attempt in attempts if attempt.has_registered_games] + unsaved[::-1]

    def _reserve_slots(self, item: Item) -> int:
        """Reserve slots for an item, preempting jobs if necessary, and return the slot count."""
        total = self.slots.total
        running = [attempt for attempt in self._attempts.values() if attempt.slots]
        protected = sum(attempt.slots for attempt in running if not attempt.handler.preemptible)
        slots = min(count_required_slots(item, total), total - protected)
        self.slots.busy += slots
        stopping = sum(attempt.stop_reason is not None for attempt in running)
        preemptible = [attempt for attempt in self._list_preemptible() if attempt.slots]
        for attempt in preemptible[: max(0, -self.slots.free - stopping)]:
            attempt.preempt(f"preempted by {item.kind}")
        return slots

    def _start_attempt(self, nursery: trio.Nursery, item: Item, claim: int) -> None:
        attempt = Attempt(self._context, item, claim, self._reserve_slots(item))
        self._attempts[item.id, claim] = attempt
        self._counts["claimed"] += 1
        nursery.start_soon(self._run_attempt, attempt)

    async def _run_attempt(self, attempt: Attempt) -> None:
        try:
            command = await attempt.run()
            if attempt.environment_changed:
                self._next_claim_at = self._clock.now() + RELEASE_PAUSE_S
            if self._on_outcome is not None and isinstance(command, CompleteWork):
                self._on_outcome(attempt.item, command.outcome)
            result = (await self._propose(command)).result
            if isinstance(result, Refused):
                log.warning("job result was rejected", item=attempt.item.id, reason=result.reason)
            self._counts[_RESULT_METRICS[type(command)]] += 1
            self.record_result(attempt.item, command)
            if (reason := attempt.gpu_shortage) is not None:
                item = attempt.item
                now = self._clock.now()
                self._breakers.record_failure(item.kind, item.config, reason, now, JOB_BACKOFF)
            # A killed job may have finished a shard without reporting it.
            recovered = await self.recovery.recover(attempt.claim_dir)
            self._counts["recovered"] += recovered  # `+= await` would lose concurrent updates.
            await self._blocking(attempt.claim_dir.remove)
        finally:
            del self._attempts[attempt.item.id, attempt.claim]
            self._wakeup.notify()


def make_renewal_loop(
    worker: Worker,
    renew: Callable[[tuple[ClaimKey, ...]], Awaitable[tuple[ClaimKey, ...]]],
    clock: Clock,
    ttl_s: float,
) -> Body:
    """Return a background loop that renews the worker's leases and stops its jobs if they expire.

    A lease is timed from when the request was sent, so it never expires later here than it does
    on the leader.

    Args:
        worker: The worker that holds the claims.
        renew: Sends claims to the leader and returns those that are no longer valid.
        clock: The time source.
        ttl_s: The lease duration. Leases are renewed three times per period.
    """

    async def renew_leases(reporter: LoopReporter) -> None:
        renewed_at = clock.now()
        while True:
            sent_at, claims = clock.now(), worker.claims()
            try:
                stale = await renew(claims)
            except (NotLeaderError, OutcomeUnknownError) as error:
                if claims and clock.now() - renewed_at > ttl_s:
                    worker.stop_jobs(f"lease expired: no leader was reachable for {ttl_s:g} s")
                reporter.report({"claims": len(claims)}, str(error), healthy=not claims)
                await clock.sleep(RETRY_INTERVAL_S)
                continue
            renewed_at = sent_at
            reporter.report({"claims": len(claims), "lost": len(stale)})
            await clock.sleep(ttl_s / 3)

    return renew_leases
