"""Keeps the files of each claim in a place of its own, and clears up after earlier boots.

    work/<item>-<claim>/child.json       the child's pid and the moment it was started
    work/<item>-<claim>/out/*.shard      finished shards that the log may not know of yet
    work/kept/<config>/                  unfinished games, and rows of shards that fits replayed

A child whose parent died hands in by itself and ends; one that does not is ended. Its finished
shards are registered, late if the claim is over: games are never thrown away.
"""

import hashlib
import os
import shutil
import signal
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import psutil
import structlog
import trio

from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import Loop
from ringrift.node.runtime.settings import WorkerSettings
from ringrift.node.state.commands import Command, RegisterShard
from ringrift.node.state.formats import encode
from ringrift.node.state.results import Refused
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.work import Item
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.inference_server import InferenceServerLauncher
from ringrift.train.base.artifacts import create_directory
from ringrift.train.data.shards import RecordError, read_shard
from ringrift.wire.decoding import json_decoder, msgpack_decoder
from ringrift.wire.job import JobLine

Fetch = Callable[[str], Awaitable[object]]
"""Has the blob of this sha256 on this node, or raises `BlobError`."""


async def publish_locally(sha256: str) -> None:
    """How a node that others can reach publishes a blob: it lies where they fetch it."""


async def _no_fault() -> None:
    """Report a healthy environment, for workers that have no monitor."""


class BlobLostError(BlobError):
    """A file that nobody has any more."""


async def fetch_without_peers(sha256: str) -> None:
    """The `Fetch` of a node that has nobody to ask."""
    raise BlobLostError(f"the file {sha256} is not on this node, and no other node is known")


class InputDownload:
    """Files on their way here; `on_progress` is told how many have come, of how many.

    `failures` says why one could not be had. A fit can do without some of its `spare` files, and
    waits for the others then; without any other file there is no work to be done.
    """

    def __init__(
        self,
        fetch: Fetch,
        missing: Sequence[str],
        on_progress: Callable[[int, int], None],
        optional: Container[object] = (),
    ) -> None:
        self._fetch, self._missing, self._on_progress = fetch, missing, on_progress
        self._spare, self._done = optional, 0
        self.failures: dict[str, BlobError] = {}
        self._scope = trio.CancelScope()

    def stop(self) -> None:
        """Fetch no more; `gather` returns."""
        self._scope.cancel()

    async def run(self) -> None:
        """Fetch all at once (the fetcher bounds how many really are). Raises `BlobError`."""

        async def bring(sha256: str) -> None:
            try:
                await self._fetch(sha256)
            except BlobError as error:
                self.failures[sha256] = error
                if sha256 not in self._spare:
                    self.stop()
            else:
                self._done += 1
                self._on_progress(self._done, len(self._missing))

        self._on_progress(0, len(self._missing))
        with self._scope:
            async with trio.open_nursery() as nursery:
                for sha256 in self._missing:
                    nursery.start_soon(bring, sha256)
        for sha256, error in self.failures.items():
            if sha256 not in self._spare:
                raise error


PROCESS_FILE = "child.json"
OUTPUT_DIRECTORY, CACHE_DIRECTORY = "out", "kept"
START_TIME_TOLERANCE_S = 1.5
"""Linux rounds the moment of the boot to a second, either way."""
OFFLINE_ITEM = 0
"""The item, and the claim, of games that nobody asked for: those of `OfflineSelfplay`."""


class ProcessRecord(msgspec.Struct, frozen=True):
    """Which process works here. A pid alone could be another's after a while.

    `started` counts seconds from the boot of the machine, because the time of day may be set. (Once
    it was the time of day.)
    """

    pid: int
    started: float

    def is_running(self) -> bool:
        """Whether it still runs. Raises psutil.NoSuchProcess when nobody has its pid."""
        process = psutil.Process(self.pid)
        at = process.create_time()
        apart = min(abs(at - psutil.boot_time() - self.started), abs(at - self.started))
        return apart <= START_TIME_TOLERANCE_S and process.status() != psutil.STATUS_ZOMBIE


def make_run_id_factory(
    cluster_id: str, random_id: Callable[[], str]
) -> Callable[[Item | None], str]:
    """How a cluster names runs: selfplay by `fresh` digits, since no two games may have one name.

    A fit or match that is taken up after a kill has its own name again, and so goes on from its
    checkpoint, or comes out the same; one that failed gets another, and with it other dice.
    """

    def run_id(item: Item | None) -> str:
        if item is None or item.kind == "selfplay":
            return random_id()
        named = f"{cluster_id} {item.id} {item.attempts}"
        return hashlib.sha256(named.encode()).hexdigest()[:32]

    return run_id


@dataclass(frozen=True, slots=True)
class Workspace:
    """Who works, where, and with what.

    `devices` are the graphics cards of this machine.
    `run_id` gives the 32 hex digits that name and seed a run of some work (`run_ids`), None being
    games that nobody asked for. `publish` has a blob where others can fetch it, however long that
    takes. `heard` is told every line of a child, before anything comes of it, and `ended` is called
    when one has ended. `check_environment` returns why no job can run on this node, or None.
    """

    node_id: str
    boot: int
    directory: Path
    command: tuple[str, ...]
    blobs: BlobStore
    run_id: Callable[[Item | None], str]
    publish: Callable[[str], Awaitable[None]] = publish_locally
    on_job_line: Callable[[Item, JobLine], object] = lambda _item, _line: None
    on_job_exit: Callable[[], object] = lambda: None
    devices: GpuAllocator = field(default_factory=lambda: GpuAllocator(()))
    check_environment: Callable[[], Awaitable[str | None]] = _no_fault

    def inference_loops(self) -> list[Loop]:
        """What has the positions of each graphics card judged by one process."""
        # By their ids some cards have longer names than gossip takes.
        return [
            Loop(f"evaluator-{number}", InferenceServerLauncher(self.directory, card).run)
            for number, card in enumerate(self.devices.names)
        ]

    @property
    def cache_directory(self) -> Path:
        """What children leave for the next ones (`jobs.job_for`); they can do without."""
        return self.directory / CACHE_DIRECTORY


@dataclass(frozen=True, slots=True)
class ClaimDirectory:
    """The directory of one claim."""

    item: int
    claim: int
    directory: Path

    @property
    def out(self) -> Path:
        """Where the child writes."""
        return self.directory / OUTPUT_DIRECTORY

    def create(self) -> None:
        """Create the directory, empty."""
        self.remove()
        create_directory(self.out)
        (self.directory / PROCESS_FILE).touch()

    def remove(self) -> None:
        """Delete the directory and all in it."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self.directory)

    def record_process(self, pid: int) -> None:
        """Record the child, so that a later life can tell it from a stranger."""
        with suppress(psutil.NoSuchProcess, FileNotFoundError):
            started = psutil.Process(pid).create_time() - psutil.boot_time()
            record = ProcessRecord(pid, started)
            (self.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))

    def was_deleted(self) -> bool:
        """Return whether the directory was deleted after `make`, even if the job recreated it."""
        return not (self.directory / PROCESS_FILE).exists()

    def signal_process(self, number: signal.Signals) -> bool:
        """Signal the recorded child if it still runs; return whether it does."""
        try:
            content = (self.directory / PROCESS_FILE).read_bytes()
            record = json_decoder(ProcessRecord).decode(content)
            if not record.is_running():
                return False
            os.killpg(record.pid, number)
        except (FileNotFoundError, msgspec.DecodeError, psutil.NoSuchProcess, ProcessLookupError):
            return False  # not recorded whole, or gone: nobody to signal
        except PermissionError:
            return False  # so macOS says of a process that has ended, but is not reaped
        return True

    def shards(self) -> list[Path]:
        """Finished shards that still lie here, oldest first."""
        return sorted(self.out.glob("*.shard"), key=lambda path: path.stat().st_mtime_ns)


def claim_directory(work: Path, item: int, claim: int) -> ClaimDirectory:
    """Return the place of a claim, whether it exists or not."""
    return ClaimDirectory(item, claim, work / f"{item}-{claim}")


def list_claim_directories(work: Path) -> Iterator[ClaimDirectory]:
    """Yield every place there is; what is not named like one is left alone."""
    if not work.is_dir():
        return
    for directory in sorted(work.iterdir()):
        item, dash, claim = directory.name.partition("-")
        if dash and item.isdigit() and claim.isdigit() and directory.is_dir():
            yield ClaimDirectory(int(item), int(claim), directory)


def read_shard_facts(path: Path) -> ShardFacts:
    """Read a shard whole and describe it as its maker would have. Raises `RecordError`."""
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
    # What a file says is believed only within the bounds of the log.
    try:
        return msgpack_decoder(ShardFacts).decode(encode(facts))
    except msgspec.ValidationError as error:
        raise RecordError(f"shard {path} says what cannot be true: {error}") from error


POLL_INTERVAL_S = 0.1

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


class JobRecovery:
    """Clears the work directory before the first claim of a life, and after a child that died.

    Shards that were written before `remembered_since_ms(config)` are not handed in: they may have
    been counted, and the cluster has forgotten whether they were.
    """

    def __init__(
        self,
        workspace: Workspace,
        settings: WorkerSettings,
        clock: Clock,
        blocking: BlockingRunner,
        propose: Callable[[Command], Awaitable[CommitResult]],
        remembered_since_ms: Callable[[str], int] = lambda config: 0,
    ) -> None:
        self._home, self._settings, self._propose = workspace, settings, propose
        self._clock, self._blocking = clock, blocking
        self._remembered_since_ms = remembered_since_ms

    async def recover_all(self) -> int:
        """End what runs, register what was made, remove the rest; return the games recovered.

        What was played without a leader is left to `OfflineSelfplay`, which may be playing now.
        """
        games = 0
        for place in await self._blocking(self._claimed):
            await self.stop_orphan(place)
            games += await self.recover(place)
            await self._blocking(place.remove)
        return games

    async def recover(self, place: ClaimDirectory) -> int:
        """Register the finished shards that still lie at a place; return their games."""
        games = 0
        for path in await self._blocking(place.shards):
            games += await self._register(place, path)
        return games

    def _claimed(self) -> list[ClaimDirectory]:
        return [
            place
            for place in list_claim_directories(self._home.directory)
            if place.item != OFFLINE_ITEM
        ]

    async def stop_orphan(self, place: ClaimDirectory) -> None:
        """End the child of an earlier life that still runs at a place."""
        if not await self._blocking(lambda: place.signal_process(signal.SIGTERM)):
            return
        log.warning("a child of an earlier life still runs", item=place.item)
        deadline = self._clock.now() + self._settings.stop_grace_s
        while self._clock.now() < deadline:
            await self._clock.sleep(POLL_INTERVAL_S)
            # SIGCONT changes nothing in a running child: this only asks whether it is there.
            if not await self._blocking(lambda: place.signal_process(signal.SIGCONT)):
                return
        await self._blocking(lambda: place.signal_process(signal.SIGKILL))

    async def _register(self, place: ClaimDirectory, path: Path) -> int:
        try:
            facts = await self._blocking(lambda: read_shard_facts(path))
        except RecordError as error:
            log.error("a shard left behind is damaged", reason=str(error))
            return 0
        written_ms = 1000 * (await self._blocking(path.stat)).st_mtime
        if written_ms < self._remembered_since_ms(facts.config):
            log.warning("a shard left behind is too old to be handed in", shard=path.stem)
            await self._blocking(path.unlink)
            return 0
        await self._blocking(lambda: self._home.blobs.add(path, facts.sha256, facts.bytes))
        await self._home.publish(facts.sha256)
        command = RegisterShard(item=place.item, claim=place.claim, shard=facts)
        result = (await self._propose(command)).result
        # The log knows of it, or never will: either way it is not to be asked again.
        await self._blocking(path.unlink)
        if isinstance(result, Refused):
            log.warning("a shard left behind was refused", reason=result.reason)
            return 0
        return facts.games
