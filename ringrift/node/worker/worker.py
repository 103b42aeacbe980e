"""Drives the work of this node: claims what fits, runs children, hands in what they made.

Everything that counts is proposed: a shard when it is written, the outcome when all is done. What
runs is always the live claims of this node in the replicated state: a claim that is lost there
stops its child here, and one without a child is given back. `renewing` tells what is worked on.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import get_args

import structlog
import trio
from msgspec import UNSET, UnsetType

from ringrift.node.data.blobs import BlobError
from ringrift.node.pipeline.expiry import EVICTION_BATCH_SIZE, ClaimKey
from ringrift.node.pipeline.training import slots_required
from ringrift.node.raft.replica import CommitResult, NotLeaderError, OutcomeUnknownError, Replica
from ringrift.node.runtime.circuits import BackoffPolicy, CircuitBreakers
from ringrift.node.runtime.clock import AwakeClock, BlockingRunner, Clock
from ringrift.node.runtime.limits import usable_memory
from ringrift.node.runtime.loops import Body, LoopReporter, Wakeup
from ringrift.node.runtime.settings import WorkerSettings
from ringrift.node.state.commands import (
    ClaimWork,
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
from ringrift.node.state.formats import LOST_FILES, REPLICA_TRACKING
from ringrift.node.state.results import Claimed, Refused
from ringrift.node.state.work import Item, Kind, Payload, SelfplayWork, TrainingWork
from ringrift.node.worker.admission import Admission, Slots, choose_kinds
from ringrift.node.worker.jobs import (
    JobError,
    checkpoint_of,
    input_files,
    job_for,
    made_by,
    measured,
    named,
    outcome_of,
    shard_facts,
    without,
)
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.node.worker.workspace import (
    BlobLostError,
    ClaimDirectory,
    Fetch,
    InputDownload,
    JobRecovery,
    Workspace,
    claim_directory,
    fetch_without_peers,
)
from ringrift.wire.job import (
    Failed,
    Finished,
    JobLine,
    JobSpec,
    Progress,
    SelfplayJob,
    ShardWritten,
    TrainingDone,
)
from ringrift.wire.views import CircuitState, MetricValue, ProgressView

EMPTY_CLAIM_PAUSE_S = 5.0
"""Pause after a claim that brought nothing, so that misses do not fill the log."""

RELEASE_PAUSE_S = 2.0
"""Pause after releasing a job because its environment changed."""

REGISTER_TIMEOUT_S = 20.0
"""How long a child waits for its shard to be registered, before it goes on regardless."""

NO_LEADER_TIMEOUT_S, POLL_INTERVAL_S = 5.0, 0.1
"""How long a worker that closes waits for somebody to lead, and how often one that waits looks."""

MAX_THREADS = 256
"""Threads of one child, as `wire.job` bounds them."""

MAX_CLAIMED_ITEMS = 256
"""Items of one claim, as `ClaimWork` bounds it; a larger machine asks again."""

PLAYING_TIME = 0.9
"""The part of its longest run after which selfplay hands in by itself."""

PREEMPTION_DELAY_S = 10.0
"""For each other node, how long work waits for a free slot before selfplay makes room for it."""

JOB_BACKOFF = BackoffPolicy(max_delays_s=(60.0, 300.0, 900.0, 3600.0))
"""After a child that failed, before the next claim of its kind."""
TRIAL_TIMEOUT_S = 300.0
"""How long the single item of a kind that failed before is waited for; some take hours."""
UNHEALTHY_THRESHOLD = 3
"""Children that failed in a row before the worker says that it is not well."""

Propose = Callable[[Command], Awaitable[CommitResult]]
log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


@dataclass(slots=True)
class Running:
    """One claim being worked on; it has its slots until its child is gone.

    Selfplay that is told to stop because it played `enough` is completed by what it handed in.
    """

    item: Item
    slots: int
    since: float
    supplies: InputDownload | None = None
    child: JobProcess | None = None
    progress: Progress | None = None
    progress_at: float = 0.0
    games_kept: int = 0
    owes_shards: bool = False
    stop_reason: str | None = None
    enough: bool = False
    inputs: tuple[str, ...] = ()
    """The input files that were present and verified when the job started."""

    @property
    def plays(self) -> bool:
        """Whether this is selfplay that nobody has told to stop."""
        return self.item.kind == "selfplay" and self.stop_reason is None

    def stop(self, reason: str, *, enough: bool = False) -> None:
        """Have the child hand in what it has; also when it has not been started yet."""
        if self.stop_reason is None:
            self.stop_reason, self.enough = reason, enough
        if self.supplies is not None:
            self.supplies.stop()
        if self.child is not None:
            self.child.stop()


class Worker:
    """The worker of one node; `run` is a loop for the supervisor."""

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
    ) -> None:
        self._place, self._replica, self._propose = workspace, replica, propose
        self._admit, self.slots, self._settings, self._fetch = admit, slots, settings, fetch
        self._clock, self._blocking, self._wakeup = clock, blocking, wakeup
        self._circuits, self._awake = circuits, AwakeClock()
        self.recovery = JobRecovery(
            workspace,
            settings,
            clock,
            blocking,
            propose,
            lambda config: replica.state.shards.dedup_horizon_ms(config),
        )
        self._running: dict[tuple[int, int], Running] = {}
        self._counts: Counter[str] = Counter()
        self._rejections: dict[str, int] = {}
        self._not_before = 0.0
        self._waiting_since: float | None = None
        self._closing: str | None = None

    def progress(self) -> dict[tuple[int, int], ProgressView]:
        """What each child said last, by (item, claim)."""
        now = self._clock.now()
        return {
            key: ProgressView(
                done=said.done,
                total=said.total,
                unit=said.unit,
                rate=said.rate,
                age_s=now - running.progress_at,
                figures=said.figures,
            )
            for key, running in self._running.items()
            if (said := running.progress) is not None
        }

    def failure_reason(self, *kinds: Kind) -> str:
        """Why children of one of these kinds fail one after the other; empty while they do not."""
        now = self._clock.now()
        sick = (kind for kind in kinds if self._circuits.failures(kind) >= UNHEALTHY_THRESHOLD)
        return next((self._circuits.describe(kind, now) for kind in sick), "")

    def claims(self) -> tuple[tuple[int, int], ...]:
        """The (item, claim) pairs that are being worked on: what the leases are renewed for."""
        return tuple(self._running)

    def stop_jobs(self, reason: str) -> None:
        """Have every child hand in what it has."""
        for running in self._running.values():
            running.stop(reason)

    async def close(self, reason: str) -> None:
        """Claim nothing more, have every child hand in, and wait until all is given back.

        Or until nobody leads who could take it: it lies on disk then, where the next life finds it.
        """
        self._closing = reason
        led_at = self._clock.now()
        while self._running or self.slots.busy:
            self.stop_jobs(reason)
            if self._replica.leader_id is not None:
                led_at = self._clock.now()
            elif self.slots.busy == 0 and self._clock.now() - led_at >= NO_LEADER_TIMEOUT_S:
                log.warning("nobody leads: the next life hands in", claims=len(self._running))
                break
            await self._clock.sleep(POLL_INTERVAL_S)

    async def run(self, pulse: LoopReporter) -> None:
        """Work until cancelled; then every child is killed (`close` is the gentle way)."""
        while (blocker := await self._place.check_environment()) is not None:
            await self._give_back_orphans()
            pulse.report(self._figures(), blocker)
            await self._clock.sleep(RELEASE_PAUSE_S)
        self._counts["recovered"] += await self.recovery.recover_all()
        async with trio.open_nursery() as nursery:
            while True:
                await self._give_back_orphans()
                self._stop_what_is_over()
                reason = await self._claim(nursery)
                trouble = self.failure_reason(*get_args(Kind))
                pulse.report(self._figures(), trouble or reason, healthy=not trouble)
                await self._wakeup.wait(self._settings.claim_interval_s)

    def _figures(self) -> dict[str, MetricValue]:
        rejected = {f"rejected: {reason}": count for reason, count in self._rejections.items()}
        return {"slots": self.slots.total, "busy": self.slots.busy, **self._counts, **rejected}

    def _mine(self) -> dict[tuple[int, int], Item]:
        return {
            (item.id, item.claim.index): item
            for item in self._replica.state.work.claimed_by(self._place.node_id)
            if item.claim is not None
        }

    async def _give_back_orphans(self) -> None:
        """Return claims that nobody works on: those of a worker that failed and was restarted."""
        for item, claim in self._mine().keys() - self._running.keys():
            await self._propose(
                ReturnWork(item=item, claim=claim, reason="its worker was restarted")
            )
            self._counts["returned"] += 1

    def _stop_what_is_over(self) -> None:
        mine, now = self._mine(), self._awake.now()
        admitted = self._admit()
        draining = self._closing or (admitted.reason if admitted.draining else None)
        for key, running in self._running.items():
            if key not in mine:
                running.stop("its claim ended")
            elif draining is not None:
                running.stop(draining)
            elif running.plays and (reason := self._played_enough(running, now)):
                running.stop(reason, enough=True)

    def _played_enough(self, running: Running, now: float) -> str | None:
        """Why selfplay is to hand in now: games of an old network teach less."""
        item = running.item
        newest = self._replica.state.configs.rows[item.config].generator
        if isinstance(item.payload, SelfplayWork) and item.payload.weights != newest:
            return "another network plays now"
        return "its time is up" if now - running.since > PLAYING_TIME * item.timeout_s else None

    async def _claim(self, nursery: trio.Nursery) -> str:
        """Claim what fits into the free slots; return in a few words how things are."""
        admitted = self._admit()
        if self._closing is not None or not admitted.kinds:
            return self._closing or admitted.reason
        # An empty-handed claim would be an entry in the log.
        claimable = self._replica.state.claimable(self._place.node_id, admitted.kinds)
        now = self._clock.now()
        states: dict[Kind, CircuitState] = {
            kind: self._circuits.state(kind, now) for kind in claimable
        }
        lately: set[Kind] = {
            it.item.kind
            for it in self._running.values()
            if self._awake.now() - it.since < TRIAL_TIMEOUT_S
        }
        kinds, single = choose_kinds(states, lately)
        if claimable and not kinds:
            return self._circuits.describe(claimable[0], now)
        # A slot whose child is gone is not given away while its claim may still turn out to fail.
        room = min(self.slots.free, self.slots.total - len(self._running))
        if room <= 0 and set(kinds) - {"selfplay"}:
            self._make_room(now)
        else:
            self._waiting_since = None
        if room <= 0 or not kinds or now < self._not_before:
            return admitted.reason or f"{self.slots.busy} of {self.slots.total} slots busy"
        result = (
            await self._propose(
                ClaimWork(
                    node=self._place.node_id,
                    boot=self._place.boot,
                    kinds=kinds,
                    slots=1 if single else min(room, MAX_CLAIMED_ITEMS),
                )
            )
        ).result
        if not isinstance(result, Claimed):
            self._not_before = now + EMPTY_CLAIM_PAUSE_S
            return f"claiming was refused: {result.reason if isinstance(result, Refused) else ''}"
        self._rejections = result.rejections
        if not result.items:
            self._not_before = now + EMPTY_CLAIM_PAUSE_S
        for item_id in result.items:
            key = (item_id, result.claim)
            running = self._running[key] = self._with_slots(item_id)
            self._counts["claimed"] += 1
            nursery.start_soon(self._work, key, running)
        return admitted.reason or f"{self.slots.busy} of {self.slots.total} slots busy"

    def _make_room(self, now: float) -> None:
        """Have selfplay hand in for a fit or match that waits: at once where nobody else could take
        it, later the more nodes there are, since a slot of one of them will be free soon."""
        if self._waiting_since is None:
            self._waiting_since = now
        machines = self._replica.state.members.nodes()
        others = sum(
            row.is_schedulable and bool(row.life and row.life.abilities.kinds) for row in machines
        )
        others -= 1
        leaving = any(running.stop_reason is not None for running in self._running.values())
        if not leaving and now - self._waiting_since >= PREEMPTION_DELAY_S * others:
            for running in [it for it in self._running.values() if it.plays][:1]:
                running.stop("other work needs its core", enough=True)

    def _with_slots(self, number: int) -> Running:
        """Give an item its slots; where a fit needs more than are free, selfplay hands in."""
        item, total = self._replica.state.work.rows[number], self.slots.total
        here = [running for running in self._running.values() if running.slots]
        others = sum(running.slots for running in here if running.item.kind != "selfplay")
        slots = min(slots_required(item.kind, total), total - others)
        self.slots.busy += slots
        leaving = sum(running.stop_reason is not None for running in here)
        playing = [running for running in here if running.plays]
        for running in playing[: max(0, -self.slots.free - leaving)]:
            running.stop("a fit needs its core", enough=True)
        return Running(item, slots, self._awake.now())

    async def _work(self, key: tuple[int, int], running: Running) -> None:
        place = claim_directory(self._place.directory, *key)
        try:
            try:
                command = await self._attempt(place, running)
            finally:
                self._leave_slots(running)
            result = (await self._propose(command)).result
            if isinstance(result, Refused):
                log.warning("handing in was refused", item=key[0], reason=result.reason)
            verb = {CompleteWork: "completed", ReturnWork: "returned", FailWork: "failed"}
            self._counts[verb[type(command)]] += 1
            self.record_result(running.item.kind, command)
            # A child that was killed may have finished a shard without a word.
            recovered = await self.recovery.recover(place)
            self._counts["recovered"] += recovered  # `+= await` would lose what others add
            await self._blocking(place.remove)
        finally:
            del self._running[key]
            self._wakeup.notify()

    def _leave_slots(self, running: Running) -> None:
        self.slots.busy -= running.slots
        running.slots = 0

    def record_result(self, kind: Kind, command: CompleteWork | ReturnWork | FailWork) -> None:
        """Make room between children that fail: one that cannot even start fails in no time."""
        if isinstance(command, CompleteWork):
            self._circuits.record_success(kind, self._clock.now())
        elif isinstance(command, FailWork):
            self._circuits.record_failure(kind, command.reason, self._clock.now(), JOB_BACKOFF)

    async def _attempt(
        self, place: ClaimDirectory, running: Running
    ) -> CompleteWork | ReturnWork | FailWork:
        """Run a job. A failure caused by a change on this machine does not count as an attempt."""
        reason = await self._place.check_environment()
        if reason is None:
            try:
                command = await self._run_child(place, running)
            except* OSError:
                if (reason := await self._external_cause(place, running)) is None:
                    raise
            else:
                if not isinstance(command, FailWork):
                    return command
                if (reason := await self._external_cause(place, running)) is None:
                    return command
        log.warning("released a job without counting an attempt", item=place.item, reason=reason)
        self._not_before = self._clock.now() + RELEASE_PAUSE_S
        return ReturnWork(item=place.item, claim=place.claim, reason=truncate_reason(reason))

    async def _external_cause(self, place: ClaimDirectory, running: Running) -> str | None:
        """Return the change on this machine that explains a job's failure, if there is one."""
        if (reason := await self._place.check_environment()) is not None:
            return reason
        if running.child is not None and await self._blocking(place.was_deleted):
            return "the job's work directory was deleted"
        # This also discards corrupt inputs, so the next claim fetches them again.
        with suppress(BlobError):
            if lost := await self._blocking(partial(self._place.blobs.scrub, running.inputs)):
                return f"input file {lost[0][:12]} was deleted or corrupted while the job ran"
        return None

    async def _run_child(
        self, place: ClaimDirectory, running: Running
    ) -> CompleteWork | ReturnWork | FailWork:
        """Run a claim's child to its end; return how the claim is to end."""
        item = running.item
        run_id = self._place.run_id(item)
        threads = min(running.slots * self.slots.threads, MAX_THREADS)
        try:
            payload = await self._supply(item, running)
            if running.supplies is not None and running.stop_reason is not None:
                reason = truncate_reason(running.stop_reason)
                return ReturnWork(item=place.item, claim=place.claim, reason=reason)
            unavailable = () if running.supplies is None else running.supplies.failures
            running.inputs = tuple(file for file in input_files(item) if file not in unavailable)
            job = await self._blocking(
                lambda: job_for(
                    item.config,
                    payload,
                    self._place.blobs,
                    run_id,
                    place.out,
                    self._place.cache_directory,
                    threads,
                    usable_memory().free_bytes,
                    item.left,
                )
            )
        except (BlobError, JobError) as error:
            return FailWork(item=place.item, claim=place.claim, reason=truncate_reason(str(error)))
        await self._blocking(place.create)
        limits = ProcessLimits(
            silence_s=self._settings.heartbeat_timeout_s,
            run_s=item.timeout_s,
            grace_s=self._settings.stop_grace_s,
        )
        while self.slots.free < 0 and running.stop_reason is None:
            await self._clock.sleep(
                POLL_INTERVAL_S
            )  # until selfplay has left the slots of this fit
        child = JobProcess(self._place.command, job, place.directory, limits, self._awake)
        running.child, child.on_exit = child, partial(self._leave_slots, running)
        if running.stop_reason is not None:
            child.stop()

        async def on_start(pid: int) -> None:
            await self._blocking(lambda: place.record_process(pid))

        async def on_line(line: JobLine) -> None:
            try:
                await self._heard(line, job, place, running)
            except (BlobError, JobError) as error:
                child.abort(str(error))

        with self._place.devices.allocate(job) as device:
            end = self._place.devices.record_result(
                device, await child.run(on_start, on_line, device)
            )
        self._place.on_job_exit()
        if running.owes_shards:
            running.games_kept += await self.recovery.recover(place)
        return await self._settle(end, job, place, running)

    async def _supply(self, item: Item, running: Running) -> Payload:
        """Have here, whole, what the job reads; raises `BlobError`.

        Returns what is to be done then: a fit does without shards and the optimiser that cannot be
        had, and shards that nobody has any more leave the index.
        """
        payload, blobs = item.payload, self._place.blobs
        training = payload if isinstance(payload, TrainingWork) else None
        spare = () if training is None else (*training.shards, training.parent_state, item.left)
        missing = await self._blocking(lambda: blobs.scrub(input_files(item)))
        if not missing:
            return payload

        def on_progress(done: int, total: int) -> None:
            running.progress = Progress(done, total, "files fetched", None)
            running.progress_at = self._clock.now()

        supplies = running.supplies = InputDownload(self._fetch, missing, on_progress, spare)
        if running.stop_reason is None:
            await supplies.run()
        failures = supplies.failures
        if training is None or not failures:
            return payload
        reason = str(next(iter(failures.values())))
        log.warning("a fit does without some files", files=len(failures), reason=reason)
        lost = [it for it in training.shards if isinstance(failures.get(it), BlobLostError)]
        await self._forget(lost)
        return without(training, failures)

    async def _forget(self, lost: list[str]) -> None:
        """Take shards that nobody has out of the index."""
        if self._replica.state.charter.current.format >= LOST_FILES:
            for batch in range(0, len(lost), EVICTION_BATCH_SIZE):
                await self._propose(
                    ForgetShards(shards=tuple(lost[batch : batch + EVICTION_BATCH_SIZE]))
                )

    async def _heard(
        self, line: JobLine, job: JobSpec, place: ClaimDirectory, running: Running
    ) -> None:
        self._place.on_job_line(running.item, line)
        if isinstance(line, Progress):
            running.progress, running.progress_at = line, self._clock.now()
        if not isinstance(line, ShardWritten):
            return
        if not isinstance(job, SelfplayJob):
            raise JobError("a shard came from a child that was not to play")
        facts = shard_facts(job, line)
        path = Path(line.path)
        if path.parent != place.out:
            raise JobError(f"a shard was written to {path.parent}, not to the claim's directory")
        agreed = self._replica.state.charter.current.format
        facts = await self._blocking(partial(measured, facts, path, agreed))
        command = RegisterShard(item=place.item, claim=place.claim, shard=facts)
        _check_bounds(command)
        await self._blocking(lambda: self._place.blobs.add(path, line.sha256, line.bytes))
        result = None
        with self._clock.move_on_after(REGISTER_TIMEOUT_S):
            await self._place.publish(line.sha256)
            result = (await self._propose(command)).result
        if result is None:
            # Nobody decides now; what still lies there is registered once the child is gone.
            running.owes_shards = True
            return
        if isinstance(result, Refused):
            raise JobError(f"the shard {line.sha256[:8]} was refused: {result.reason}")
        # The log knows of it: from here on the store's own name is enough.
        await self._blocking(partial(path.unlink, missing_ok=True))
        running.games_kept += line.games
        self._circuits.record_success("selfplay", self._clock.now())
        self._counts["shards"] += 1
        self._counts["games"] += line.games

    async def _settle(
        self, end: Finished | Failed, job: JobSpec, place: ClaimDirectory, running: Running
    ) -> CompleteWork | ReturnWork | FailWork:
        """Decide from the child's last word how its claim ends."""
        item, claim = place.item, place.claim
        stopped = running.stop_reason
        try:
            shortened = running.enough and running.games_kept > 0
            if isinstance(end, Finished) and (shortened or not end.partial):
                outcome = outcome_of(job, end.result, running.games_kept, shortened=shortened)
                agreed = self._replica.state.charter.current.format
                outcome = await self._blocking(partial(named, outcome, place.out, agreed))
                completed = CompleteWork(item=item, claim=claim, outcome=outcome)
                _check_bounds(completed)
                if isinstance(end.result, TrainingDone):
                    for made in made_by(end.result):
                        source = place.out / Path(made.path).name
                        take = partial(self._place.blobs.add, source, made.sha256, made.bytes)
                        await self._blocking(take)
                        await self._place.publish(made.sha256)
                return completed
            if stopped is not None:
                reason = truncate_reason(stopped)
                return ReturnWork(item=item, claim=claim, reason=reason, left=await self._left(job))
            reason = end.reason if isinstance(end, Failed) else "the child stopped unasked"
        except (BlobError, JobError) as error:
            reason = str(error)
        return FailWork(item=item, claim=claim, reason=truncate_reason(reason))

    async def _left(self, job: JobSpec) -> str | UnsetType:
        """Store what a fit left, so that another node can go on with it; UNSET without any."""
        state, me = self._replica.state, self._place.node_id
        others = any(row.is_schedulable and row.id != me for row in state.members.nodes())
        if not others or state.charter.current.format < REPLICA_TRACKING:
            return UNSET
        try:
            found = await self._blocking(lambda: checkpoint_of(job))
            if found is None:
                return UNSET
            await self._blocking(lambda: self._place.blobs.add(Path(found.path), *found[1:]))
        except (BlobError, OSError) as error:
            log.warning("a fit will begin anew: its checkpoint cannot be kept", reason=str(error))
            return UNSET
        with self._clock.move_on_after(REGISTER_TIMEOUT_S):
            await self._place.publish(found.sha256)
        return found.sha256


def _check_bounds(command: RegisterShard | CompleteWork) -> None:
    """Raise `JobError` when a child named a number that no log takes."""
    try:
        encode_command(command)
    except CommandError as error:
        raise JobError(f"what the child says cannot be true: {error}") from error


RETRY_INTERVAL_S = 1.0


def make_renewal_loop(
    worker: Worker,
    renew: Callable[[tuple[ClaimKey, ...]], Awaitable[tuple[ClaimKey, ...]]],
    clock: Clock,
    ttl_s: float,
) -> Body:
    """The loop that renews, three times in `ttl_s`; children hand in when no leader hears of it.

    The time that counts is when it was said, not when it was answered: what the leader has heard is
    no younger.
    """

    async def body(pulse: LoopReporter) -> None:
        heard_at = clock.now()
        while True:
            said_at, claims = clock.now(), worker.claims()
            try:
                stale = await renew(claims)
            except (NotLeaderError, OutcomeUnknownError) as error:
                if claims and clock.now() - heard_at > ttl_s:
                    worker.stop_jobs(f"no leader has heard of this claim for {ttl_s:g} s")
                pulse.report({"claims": len(claims)}, str(error), healthy=not claims)
                await clock.sleep(RETRY_INTERVAL_S)
                continue
            heard_at = said_at
            pulse.report({"claims": len(claims), "lost": len(stale)})
            await clock.sleep(ttl_s / 3)

    return body
