"""Manage the files of each claim, and recover from crashed jobs and earlier boots.

    work/<item>-<claim>/child.json       the job's PID and start time
    work/<item>-<claim>/out/*.shard      finished shards that may not be registered yet
    work/kept/<config>/                  unfinished games and the sample cache
    work/suspect                         the files above date from a failed known-answer check

When a node dies, its jobs save their results and exit. The next boot stops any that remain, and
registers their finished shards even if the claim has ended.
"""

import hashlib
import os
import re
import shutil
import signal
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import psutil
import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.writing import create_directory, write_private_file
from ringrift.cluster.state.commands import Command, RegisterShard
from ringrift.cluster.state.formats import encode
from ringrift.cluster.state.reports import check_shard
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import Item
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.job_log import JobLog
from ringrift.node.worker.kinds import HANDLERS
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import WorkerSettings
from ringrift.train.data.shards import RecordError, read_metrics, read_shard
from ringrift.train.data.value_check import find_value_contradiction
from ringrift.wire import game_files
from ringrift.wire.decoding import json_decoder, msgpack_decoder
from ringrift.wire.job import JobLine, Recipe

Fetch = Callable[[str], Awaitable[object]]
"""A function that fetches a blob by hash into the local store, or raises `BlobError`."""


async def publish_locally(sha256: str) -> None:
    """Do nothing, because peers can fetch the blob directly from this node."""


async def _assume_healthy() -> None:
    """Report a healthy environment, for workers that have no monitor."""


class BlobLostError(BlobError):
    """A file has no remaining replica."""


async def fetch_without_peers(sha256: str) -> None:
    """Raise `BlobLostError`. This is the `Fetch` function of a node that has no peers."""
    raise BlobLostError(f"file {sha256} is not on this node, and there are no peers to fetch from")


class InputDownload:
    """A concurrent download of a job's missing input files.

    Args:
        fetch: Fetches one file, and is responsible for limiting concurrency.
        missing: The hashes to fetch.
        on_progress: Called with the number of fetched files and the total.
        optional: Files that the job can run without. Any other failure cancels the download.

    Attributes:
        failures: The error for each file that could not be fetched.
    """

    def __init__(
        self,
        fetch: Fetch,
        missing: Sequence[str],
        on_progress: Callable[[int, int], None],
        optional: Container[object] = (),
    ) -> None:
        self._fetch, self._missing, self._on_progress = fetch, missing, on_progress
        self._optional, self._done = optional, 0
        self.failures: dict[str, BlobError] = {}
        self._scope = trio.CancelScope()

    def stop(self) -> None:
        """Cancel the download, so that `run` returns early."""
        self._scope.cancel()

    async def run(self) -> None:
        """Fetch all files. Raise `BlobError` if a required file is unavailable."""

        async def fetch_one(sha256: str) -> None:
            try:
                await self._fetch(sha256)
            except BlobError as error:
                self.failures[sha256] = error
                if sha256 not in self._optional:
                    self.stop()
            else:
                self._done += 1
                self._on_progress(self._done, len(self._missing))

        self._on_progress(0, len(self._missing))
        with self._scope:
            async with trio.open_nursery() as nursery:
                for sha256 in self._missing:
                    nursery.start_soon(fetch_one, sha256)
        for sha256, error in self.failures.items():
            if sha256 not in self._optional:
                raise error


_CLAIM_NAME = re.compile(r"(0|[1-9][0-9]*)-(0|[1-9][0-9]*)")
PROCESS_FILE = "child.json"
OUTPUT_DIRECTORY, CACHE_DIRECTORY = "out", "kept"
SUSPECT_FILE = "suspect"
START_TIME_TOLERANCE_S = 1.5
"""Tolerance for process start times. Linux rounds the boot time up or down to a second."""
OFFLINE_ITEM = 0
"""The item ID used for offline self-play, which has no work item."""


class ProcessRecord(msgspec.Struct, frozen=True):
    """A job's PID, with its start time to detect PID reuse.

    `started` is in seconds since the machine booted, because the wall clock can be adjusted.
    Earlier releases stored a Unix timestamp, which is still accepted.
    """

    pid: int
    started: float

    def is_running(self) -> bool:
        """Return whether the job is running. Raise `psutil.NoSuchProcess` if the PID is unused."""
        process = psutil.Process(self.pid)
        created = process.create_time()
        difference = min(
            abs(created - psutil.boot_time() - self.started), abs(created - self.started)
        )
        return difference <= START_TIME_TOLERANCE_S and process.status() != psutil.STATUS_ZOMBIE


def make_run_id_factory(
    cluster_id: str, random_id: Callable[[], str]
) -> Callable[[Item | None], str]:
    """Return a function that assigns a run ID to a work item, or to None for offline self-play.

    Kinds with `unique_run_id` use `random_id`. Other jobs keep their ID after an interruption, so
    they resume from their checkpoint or reproduce the same result. A retry after a failure gets a
    new ID, and therefore a new random seed.
    """

    def run_id(item: Item | None) -> str:
        if item is None or HANDLERS[item.kind].unique_run_id:
            return random_id()
        key = f"{cluster_id} {item.id} {item.attempts}"
        return hashlib.sha256(key.encode()).hexdigest()[:32]

    return run_id


@dataclass(slots=True)
class Suspicion:
    """The wrong answer, if any, for which this node must not submit what it computes."""

    error: str | None = None


@dataclass(frozen=True, slots=True)
class Workspace:
    """The identity, storage and hooks that a node's jobs run with.

    Attributes:
        command: The command line that starts a job process.
        run_id: Returns the 32 hex digits that identify and seed a run. See `make_run_id_factory`.
        publish: Makes a blob available to other nodes. It may wait indefinitely.
        on_job_line: Called with each line of job output before the worker handles it.
        describe_recipe: Returns what an item's model records about its settings, if anything.
        on_job_exit: Called after a job process exits.
        devices: This machine's GPUs.
        check_environment: Returns the reason that no job can run on this node, or None.
        disk_floor_bytes: The free disk space that caches must leave.
    """

    node_id: str
    boot: int
    directory: Path
    command: tuple[str, ...]
    blobs: BlobStore
    run_id: Callable[[Item | None], str]
    publish: Callable[[str], Awaitable[None]] = publish_locally
    on_job_line: Callable[[Item, JobLine], object] = lambda _item, _line: None
    describe_recipe: Callable[[Item], Recipe | None] = lambda _item: None
    on_job_exit: Callable[[], object] = lambda: None
    devices: GpuAllocator = field(default_factory=lambda: GpuAllocator(()))
    check_environment: Callable[[], Awaitable[str | None]] = _assume_healthy
    disk_floor_bytes: int = 0
    suspicion: Suspicion = field(default_factory=Suspicion)

    @property
    def is_suspect(self) -> bool:
        """Whether results must be discarded. The cluster refuses them only once it knows why."""
        return self.suspicion.error is not None

    @property
    def cache_directory(self) -> Path:
        """The directory for files that later jobs can reuse. It is safe to delete."""
        return self.directory / CACHE_DIRECTORY

    @property
    def job_logs(self) -> JobLogFiles:
        """The job logs, which are stored next to the work directory."""
        return JobLogFiles(NodePaths(self.directory.parent).job_logs)

    def clear_cache(self) -> None:
        """Delete the unfinished and recent games, checkpoints and samples (blocking I/O)."""
        for pattern in ("*_[234]p", game_files.DIRECTORY):
            for directory in filter(Path.is_dir, self.cache_directory.glob(pattern)):
                shutil.rmtree(directory)

    def prune_job_logs(self) -> None:
        """Delete old job logs (blocking I/O). A failure is retried after the next job."""
        with suppress(OSError):
            self.job_logs.prune({claim.item for claim in list_claim_directories(self.directory)})


@dataclass(frozen=True, slots=True)
class ClaimDirectory:
    """The working directory of a claimed work item."""

    item: int
    claim: int
    directory: Path

    @property
    def out(self) -> Path:
        """The job's output directory."""
        return self.directory / OUTPUT_DIRECTORY

    def create(self) -> None:
        """Create the directory, deleting any previous contents."""
        self.remove()
        create_directory(self.out)
        (self.directory / PROCESS_FILE).touch()

    def remove(self) -> None:
        """Delete the directory and its contents."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self.directory)

    def record_process(self, pid: int) -> None:
        """Record the job process so that the node can identify it after a restart."""
        with suppress(psutil.NoSuchProcess, FileNotFoundError):
            started = psutil.Process(pid).create_time() - psutil.boot_time()
            record = ProcessRecord(pid, started)
            (self.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))

    def was_deleted(self) -> bool:
        """Return whether the directory was deleted after `create`, even if it exists again."""
        return not (self.directory / PROCESS_FILE).exists()

    def signal_process(self, number: signal.Signals) -> bool:
        """Signal the recorded job process and return whether it was running."""
        try:
            content = (self.directory / PROCESS_FILE).read_bytes()
            record = json_decoder(ProcessRecord).decode(content)
            if not record.is_running():
                return False
            os.killpg(record.pid, number)
        except FileNotFoundError, msgspec.DecodeError, psutil.NoSuchProcess, ProcessLookupError:
            return False  # The record is incomplete, or the process has exited.
        except PermissionError:
            return False  # macOS raises this for a zombie process.
        return True

    def discard_shards(self) -> None:
        """Delete the finished shards, even while the whole directory is being removed."""
        with suppress(FileNotFoundError):
            for path in self.out.glob("*.shard"):
                path.unlink(missing_ok=True)

    def shards(self) -> list[Path]:
        """Return the finished shards in the output directory, oldest first."""
        return sorted(self.out.glob("*.shard"), key=lambda path: path.stat().st_mtime_ns)


def claim_directory(work: Path, item: int, claim: int) -> ClaimDirectory:
    """Return a claim's directory without creating it."""
    return ClaimDirectory(item, claim, work / f"{item}-{claim}")


def list_claim_directories(work: Path) -> Iterator[ClaimDirectory]:
    """Yield the claim directories in `work`, ignoring all other entries."""
    if not work.is_dir():
        return
    for directory in sorted(work.iterdir()):
        name = _CLAIM_NAME.fullmatch(directory.name)
        if name is not None and _has_claim_layout(directory):
            yield ClaimDirectory(int(name[1]), int(name[2]), directory)


def _has_claim_layout(directory: Path) -> bool:
    """Distinguish a claim directory from a user directory, such as `work/2025-10`."""
    try:
        names = {path.name for path in directory.iterdir()}
    except FileNotFoundError, NotADirectoryError:
        return False
    return PROCESS_FILE in names or names <= {OUTPUT_DIRECTORY}


def read_shard_facts(path: Path) -> ShardFacts:
    """Read and verify a shard and return its metadata. Raise `RecordError` if it is invalid."""
    sha256 = path.stem
    header, games = read_shard(path, sha256)
    facts = ShardFacts(
        sha256=sha256,
        bytes=path.stat().st_size,
        config=header.config,
        run_id=header.run_id,
        first_game=header.first_game,
        games=header.games,
        decisions=sum(len(game.rows) for game in games),
        full_rows=sum(row.full for game in games for row in game.rows),
        steps=sum(len(game.moves) for game in games),
        source=header.source,
    )
    # Round-trip the metadata to enforce the same bounds as the Raft log.
    try:
        msgpack_decoder(ShardFacts).decode(encode(facts))
    except msgspec.ValidationError as error:
        raise RecordError(f"shard {path} has invalid metadata: {error}") from error
    if (violation := check_shard(facts)) is not None:
        raise RecordError(f"shard {path} has invalid metadata: {violation}")
    return facts


def add_shard_metrics(facts: ShardFacts, path: Path) -> ShardFacts:
    """Add the quality metrics and game statistics that the shard has."""
    quality, stats = read_metrics(path)
    if quality is None:
        return facts
    facts = msgspec.structs.replace(facts, quality=quality)
    if stats is None:
        return facts
    return msgspec.structs.replace(facts, stats=stats)


POLL_INTERVAL_S = 0.1

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


class JobRecovery:
    """Recovers unregistered shards from the work directory at boot and after each job.

    Shards written before `dedup_horizon_ms(config)` are discarded, because the cluster can no
    longer determine whether it has already counted them.
    """

    def __init__(
        self,
        workspace: Workspace,
        settings: WorkerSettings,
        clock: Clock,
        blocking: BlockingRunner,
        propose: Callable[[Command], Awaitable[CommitResult]],
        dedup_horizon_ms: Callable[[str], int] = lambda config: 0,
    ) -> None:
        self._workspace, self._settings, self._propose = workspace, settings, propose
        self._clock, self._blocking = clock, blocking
        self._dedup_horizon_ms = dedup_horizon_ms
        self._marker = workspace.directory / SUSPECT_FILE
        self._is_marked = False
        self._discarding = trio.Lock()

    async def mark_files_suspect(self) -> None:
        """Make the next `discard_suspect_files` take effect, also after a restart."""
        self._is_marked = True
        try:
            await self._blocking(partial(write_private_file, self._marker, b""))
        except OSError as error:
            log.warning("cannot mark the work directory as suspect", reason=str(error))

    async def discard_suspect_files(self) -> None:
        """If the files are marked, delete all that a later job could submit or reuse."""
        async with self._discarding:
            if not (self._is_marked or await self._blocking(self._marker.exists)):
                return
            work = self._workspace.directory
            for claim_dir in await self._blocking(lambda: list(list_claim_directories(work))):
                await self.stop_orphan(claim_dir)  # It saves more files when it stops.
                await self._blocking(claim_dir.discard_shards)
            await self._blocking(self._workspace.clear_cache)
            await self._blocking(partial(self._marker.unlink, missing_ok=True))
            self._is_marked = False
            log.warning("deleted the unsubmitted games, checkpoints and cached samples")

    async def recover_all(self) -> int:
        """Stop orphaned jobs, register their shards and delete their directories.

        Directories of `OfflineSelfplay` are skipped, because they may be in use.

        Returns:
            The number of games recovered.
        """
        await self.discard_suspect_files()
        games = 0
        for claim_dir in await self._blocking(self._list_directories):
            job_log = JobLog(self._workspace.job_logs, claim_dir.item, self._clock, self._blocking)
            await self.stop_orphan(claim_dir)
            job_log.write_failure("the attempt was interrupted by a restart of the node or worker")
            await job_log.flush()
            games += await self.recover(claim_dir)
            await self._blocking(claim_dir.remove)
        return games

    async def recover(self, claim_dir: ClaimDirectory) -> int:
        """Register the shards left in a claim directory and return the number of games."""
        games = 0
        for path in await self._blocking(claim_dir.shards):
            if self._workspace.is_suspect:
                break
            games += await self._register_shard(claim_dir, path)
        return games

    def _list_directories(self) -> list[ClaimDirectory]:
        return [
            claim_dir
            for claim_dir in list_claim_directories(self._workspace.directory)
            if claim_dir.item != OFFLINE_ITEM
        ]

    async def stop_orphan(self, claim_dir: ClaimDirectory) -> None:
        """Stop the job process that an earlier boot left running in a directory, if any."""
        if not await self._blocking(lambda: claim_dir.signal_process(signal.SIGTERM)):
            return
        log.warning("stopping a job from an earlier boot", item=claim_dir.item)
        deadline = self._clock.now() + self._settings.stop_grace_s
        while self._clock.now() < deadline:
            await self._clock.sleep(POLL_INTERVAL_S)
            # SIGCONT has no effect on a running process, so it serves as a liveness check.
            if not await self._blocking(lambda: claim_dir.signal_process(signal.SIGCONT)):
                return
        await self._blocking(lambda: claim_dir.signal_process(signal.SIGKILL))

    async def _register_shard(self, claim_dir: ClaimDirectory, path: Path) -> int:
        try:
            facts = await self._blocking(lambda: read_shard_facts(path))
        except RecordError as error:
            log.error("recovered shard is corrupt", reason=str(error))
            return 0
        written_ms = 1000 * (await self._blocking(path.stat)).st_mtime
        if written_ms < self._dedup_horizon_ms(facts.config):
            log.warning("recovered shard is too old to register", shard=path.stem)
            await self._blocking(path.unlink)
            return 0
        if contradiction := await self._blocking(partial(find_value_contradiction, path)):
            log.error("recovered shard was discarded", reason=contradiction)
            await self._blocking(path.unlink)
            return 0
        measured = await self._blocking(partial(add_shard_metrics, facts, path))
        if (violation := check_shard(measured)) is None:
            facts = measured
        else:
            log.warning("ignoring the invalid metrics of a recovered shard", reason=str(violation))
        await self._blocking(lambda: self._workspace.blobs.add(path, facts.sha256, facts.bytes))
        await self._workspace.publish(facts.sha256)
        # Publishing can wait for longer than a quarantine lasts.
        if self._workspace.is_suspect or not await self._blocking(path.exists):
            return 0
        command = RegisterShard(item=claim_dir.item, claim=claim_dir.claim, shard=facts)
        result = (await self._propose(command)).result
        # A rejection is final, so the shard is never submitted again.
        await self._blocking(partial(path.unlink, missing_ok=True))
        if isinstance(result, Refused):
            log.warning("recovered shard was rejected", reason=result.reason)
            return 0
        return facts.games
