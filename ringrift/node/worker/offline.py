"""Playing on when nobody leads: selfplay by the last known generator, kept until a leader returns.

Without a quorum a node may only play; it never trains, evaluates or promotes. What it plays is
labelled with the hash of its weights, lies in places of item 0 below the work directory, and is
registered, late, as soon as somebody leads.

A life that begins without a leader plays by what its log holds, decided or not: the games name
their weights. A node without a vote keeps no log, and has to be told first.
"""

from collections.abc import Callable
from functools import partial
from itertools import cycle, islice

import msgspec
import structlog
import trio

from ringrift.node.data.blobs import BlobError
from ringrift.node.pipeline.selfplay import build_selfplay_item
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.circuits import BackoffPolicy, CircuitBreakers
from ringrift.node.runtime.clock import AwakeClock, BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.settings import PipelineSettings, WorkerSettings
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import SelfplayWork
from ringrift.node.worker.admission import Admission, Slots
from ringrift.node.worker.jobs import JobError, job_for
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.node.worker.workspace import (
    OFFLINE_ITEM,
    ClaimDirectory,
    JobRecovery,
    Workspace,
    claim_directory,
    list_claim_directories,
)
from ringrift.wire.job import Failed, JobLine

POLL_INTERVAL_S = 1.0
OFFLINE_BACKOFF = BackoffPolicy(first_s=30.0, max_delays_s=(60.0, 300.0, 900.0, 3600.0))
JOB_TIMEOUT_S = 3_600

OfflineWork = list[tuple[str, SelfplayWork]]
log: structlog.stdlib.BoundLogger = structlog.get_logger("autonomy")


def find_blocker(
    leaderless_s: float, admitted: Admission, pending_bytes: int, settings: WorkerSettings
) -> str | None:
    """Why a node plays nothing by itself now, in a few words; None when it should."""
    if leaderless_s < settings.autonomy_after_s:
        return "somebody leads" if leaderless_s == 0 else f"no leader for {leaderless_s:.0f} s"
    if "selfplay" not in admitted.kinds:
        return admitted.reason or "this node does no selfplay"
    if leaderless_s > settings.autonomy_after_s + settings.autonomy_for_s:
        return f"no leader for {leaderless_s / 3600:.0f} h: enough was played"
    if pending_bytes >= settings.autonomy_bytes:
        return f"{pending_bytes / 1e9:.1f} GB wait to be registered: enough was played"
    return None


def plan_offline_work(
    state: ClusterState, node: str, settings: PipelineSettings
) -> OfflineWork | str:
    """What a node could play by what it knows: every active configuration by its generator.

    In a few words why nothing, if that is nothing.
    """
    row = state.members.rows.get(node)
    if row is None:
        return "nobody leads, and this node knows neither members nor generators: it cannot play"
    if not row.is_schedulable:
        return "draining" if row.mode == "draining" else "this node is no member that works"
    played: OfflineWork = []
    for name, config in state.configs.rows.items():
        work = build_selfplay_item(name, settings).payload
        if config.mode == "active" and isinstance(work, SelfplayWork):
            played.append((name, msgspec.structs.replace(work, weights=config.generator)))
    return played or "no configuration is active"


class OfflineSelfplay:
    """Fills the free slots of a node as long as `why_not` has nothing against it."""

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
    ) -> None:
        self._place, self._replica, self._admit, self._slots = workspace, replica, admit, slots
        self._leftovers, self._worker, self._pipeline = recovery, worker, pipeline
        self._clock, self._blocking, self._circuits = clock, blocking, circuits
        self._children: dict[int, JobProcess | None] = {}
        self._started = 0
        self._known: tuple[int, OfflineWork | str] = (-1, "")
        self._hands_over = False
        self._recovered = 0

    async def run(self, pulse: LoopReporter) -> None:
        """Watch for a leader, and play as long as there is none, until cancelled."""
        pulse.ready("ending what an earlier life left running")
        awake = AwakeClock()
        led_at = awake.now()
        for place in await self._blocking(self._own_places):
            self._started = max(self._started, place.claim)
            await self._leftovers.stop_orphan(place)
        async with trio.open_nursery() as nursery:
            while True:
                now = awake.now()
                if self._replica.leader_id is not None:
                    led_at, self._known = now, (-1, "")
                    if not self._children and not self._hands_over:
                        # Beside this: when nobody leads any more, it waits, and this plays.
                        self._hands_over = True
                        nursery.start_soon(self._hand_over, self._started)
                kept = await self._blocking(self._kept_bytes) if now > led_at else 0
                against = find_blocker(now - led_at, self._admit(), kept, self._worker)
                able = against or await self._able()
                if isinstance(able, str):
                    reason = able
                    for child in filter(None, self._children.values()):
                        child.stop()
                elif (state := self._circuits.state("selfplay", self._clock.now())) == "open":
                    failure = self._circuits.describe("selfplay", self._clock.now())
                    reason = f"nobody leads, and {failure}"
                else:
                    reason = f"nobody leads: playing on ({', '.join(config for config, _ in able)})"
                    if state == "closed" or not self._children:
                        self._fill(nursery, able, self._slots.total if state == "closed" else 1)
                figures = {
                    "playing": len(self._children),
                    "kept_bytes": kept,
                    "recovered": self._recovered,
                }
                pulse.report(figures, reason)
                await self._clock.sleep(POLL_INTERVAL_S)

    async def _able(self) -> OfflineWork | str:
        """What can be played with what is here, or why nothing."""
        if self._known[0] != (index := self._replica.applied_index):
            state = await self._replica.speculative_state()
            self._known = index, plan_offline_work(state, self._place.node_id, self._pipeline)
        if isinstance(able := self._known[1], str):
            return able
        has = self._place.blobs.has
        here = await self._blocking(
            lambda: [it for it in able if it[1].weights is None or has(it[1].weights)]
        )
        return here or "nobody leads, and the weights of no generator are here: it cannot play"

    def _fill(self, nursery: trio.Nursery, able: OfflineWork, most: int) -> None:
        for config, work in islice(cycle(able), most):
            if self._slots.free == 0:
                break
            self._started += 1
            self._slots.busy += 1
            self._children[self._started] = None
            nursery.start_soon(self._play, self._started, config, work)

    async def _play(self, number: int, config: str, work: SelfplayWork) -> None:
        place = claim_directory(self._place.directory, OFFLINE_ITEM, number)
        limits = ProcessLimits(
            silence_s=self._worker.heartbeat_timeout_s,
            run_s=JOB_TIMEOUT_S,
            grace_s=self._worker.stop_grace_s,
        )

        async def on_start(pid: int) -> None:
            await self._blocking(lambda: place.record_process(pid))

        async def on_line(_: JobLine) -> None:
            """What it made is counted by its files."""

        try:
            run_id, threads = self._place.run_id(None), self._slots.threads
            blobs, kept = self._place.blobs, self._place.cache_directory
            if work.weights is not None:  # Discard corrupt weights; `job_for` then reports them.
                await self._blocking(partial(blobs.scrub, [work.weights]))
            job = await self._blocking(
                lambda: job_for(config, work, blobs, run_id, place.out, kept, threads)
            )
            await self._blocking(place.create)
            child = JobProcess(self._place.command, job, place.directory, limits, AwakeClock())
            self._children[number] = child
            with self._place.devices.allocate(job) as device:
                end = await child.run(on_start, on_line, device)
            if isinstance(end, Failed):
                raise JobError(end.reason)
            self._circuits.record_success("selfplay", self._clock.now())
        except (BlobError, JobError) as error:
            self._circuits.record_failure(
                "selfplay", str(error), self._clock.now(), OFFLINE_BACKOFF
            )
            log.warning("playing by itself failed", config=config, reason=str(error))
        finally:
            del self._children[number]
            self._slots.busy -= 1

    async def _hand_over(self, last: int) -> None:
        """Register what was played up to a place: nobody writes there any more."""
        try:
            for place in await self._blocking(self._own_places):
                if place.claim <= last:
                    self._recovered += await self._leftovers.recover(place)
                    await self._blocking(place.remove)
        finally:
            self._hands_over = False

    # What follows blocks.

    def _own_places(self) -> list[ClaimDirectory]:
        return [
            place
            for place in list_claim_directories(self._place.directory)
            if place.item == OFFLINE_ITEM
        ]

    def _kept_bytes(self) -> int:
        return sum(path.stat().st_size for place in self._own_places() for path in place.shards())
