"""A cluster of voter subprocesses for `quorum.py`, with the calling process as an observer.

Each voter runs this file with a `VoterConfig`. It reads one command per line from stdin and replies
with a line of JSON:

    stats     Report fsyncs, log indexes, observed leaders and event loop lag.
    reset     Clear the event loop lag samples.
    read      Run a local read barrier. The index is null if leadership cannot be confirmed.
    transfer  Transfer leadership to a random voter, and report success and duration in ms.
"""

import datetime as dt
import gc
import os
import random
import secrets
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import psutil
import structlog
import trio
from starlette.applications import Starlette

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.base.disk import RealDisk
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.node.net import credentials
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.mesh import ConnectionPolicy
from ringrift.node.net.peers import PeerRouter
from ringrift.node.net.tls import PeerPort, TlsDialer
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import NotLeaderError
from ringrift.node.raft.timing import TIMINGS, Profile
from ringrift.node.raft.voter import Voter
from ringrift.wire import certificates
from ringrift.wire import peer as p

CLUSTER_ID = "7" * 32
PORT = 18_775
PROXY_PORT = 18_800
CLIENT_NAME = "load"


def voter_names(count: int) -> tuple[str, ...]:
    return tuple(f"v{number}" for number in range(1, count + 1))


class VoterConfig(msgspec.Struct):
    """Configuration of a voter process.

    Attributes:
        links: The port to dial for each peer.
        sync_ms: Delay added to every fsync.
        monitor_lag: Whether to sample event loop lag every millisecond.
    """

    name: str
    directory: str
    links: dict[str, int]
    timing: Profile = "local"
    sync_ms: float = 0.0
    monitor_lag: bool = False


class CountingDisk(RealDisk):
    """A disk that counts fsyncs and delays each by `sync_s` seconds."""

    def __init__(self, root: Path, sync_s: float) -> None:
        super().__init__(root)
        self.syncs, self._sync_s = 0, sync_s

    def fsync(self, name: str) -> None:
        self.syncs += 1
        if self._sync_s:
            time.sleep(self._sync_s)
        super().fsync(name)


class LagMonitor:
    """Event loop lag, sampled with a 1 ms timer. All samples are in milliseconds.

    Attributes:
        lag: Total timer delay.
        stalled: Delay excluding time on the Linux run queue, which other processes cause.
        cpu_bursts: CPU time used by this thread between samples.
        gc_pauses: CPU time of each garbage collection.
    """

    def __init__(self) -> None:
        self.lag: list[float] = []
        self.stalled: list[float] = []
        self.cpu_bursts: list[float] = []
        self.gc_pauses: list[float] = []
        self._gc_started = 0.0
        self._schedstat = os.open("/proc/thread-self/schedstat", os.O_RDONLY)
        gc.callbacks.append(self._on_gc)

    def _on_gc(self, phase: str, info: dict[str, int]) -> None:
        if phase == "start":
            self._gc_started = time.thread_time()
        else:
            self.gc_pauses.append(1000 * (time.thread_time() - self._gc_started))

    def _read_cpu_wait_s(self) -> float:
        return int(os.pread(self._schedstat, 100, 0).split()[1]) / 1e9

    async def run(self) -> None:
        while True:
            started, cpu, waited = time.perf_counter(), time.thread_time(), self._read_cpu_wait_s()
            await trio.sleep(0.001)
            lag = time.perf_counter() - started - 0.001
            self.lag.append(1000 * lag)
            self.stalled.append(1000 * max(0.0, lag - self._read_cpu_wait_s() + waited))
            self.cpu_bursts.append(1000 * (time.thread_time() - cpu))

    def stats(self) -> dict[str, float]:
        if not self.lag:
            return {}
        return {
            "lag_p99": quantile(self.lag, 0.99),
            "lag_max": max(self.lag),
            "stalled_p99": quantile(self.stalled, 0.99),
            "stalled_max": max(self.stalled),
            "cpu_max": max(self.cpu_bursts),
            "gc_max": max(self.gc_pauses, default=0.0),
        }

    def reset(self) -> None:
        self.lag, self.stalled, self.cpu_bursts, self.gc_pauses = [], [], [], []


class PermissiveLeaderApi(LeaderApi):
    """A leader API that authorizes every proposal."""

    def authorize(self, peer: str, session: int, command: c.Command) -> str | None:
        return None


def build_router(config: VoterConfig) -> tuple[PeerRouter, credentials.Credentials]:
    identity = credentials.read(Path(config.directory) / config.name)
    assert identity is not None
    contexts = identity.create_tls_contexts()
    addresses = {name: [("127.0.0.1", port)] for name, port in config.links.items()}
    router = PeerRouter(
        p.Hello(config.name, int(time.time() * 1000), "0", 1),
        bytes.fromhex(CLUSTER_ID),
        SystemClock(),
        TIMINGS[config.timing],
        ConnectionPolicy(
            TlsDialer(lambda: contexts, lambda subject: True),
            dial_targets=lambda: addresses,
            check_peer=lambda peer: None,
        ),
    )
    return router, identity


class ControlServer:
    """The stdin command interface of a voter process."""

    def __init__(self, config: VoterConfig, voter: Voter, disk: CountingDisk) -> None:
        self._config, self._voter, self._disk = config, voter, disk
        self._state = id(voter.state)
        self._restored = 0
        self._leaders: dict[tuple[int, str], None] = {}
        self.monitor = LagMonitor()

    async def watch(self) -> None:
        """Record leaders and count snapshot installations."""
        while True:
            if (leader := self._voter.leader_id) is not None:
                self._leaders[self._voter.term, leader] = None
            self._restored += id(self._voter.state) != self._state
            self._state = id(self._voter.state)
            await trio.sleep(0.01)

    async def serve_commands(self) -> None:
        async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
            buffer = b""
            while data := await stdin.receive_some(4096):
                *commands, buffer = (buffer + data).split(b"\n")
                for command in commands:
                    response = await self._handle(command)
                    sys.stdout.write(msgspec.json.encode(response).decode() + "\n")
                    sys.stdout.flush()

    async def _handle(self, command: bytes) -> object:
        voter = self._voter
        match command:
            case b"stats":
                return {
                    "syncs": self._disk.syncs,
                    "commit": voter.commit_index,
                    "applied": voter.applied_index,
                    "restored": self._restored,
                    "leaders": list(self._leaders),
                    **self.monitor.stats(),
                }
            case b"reset":
                self.monitor.reset()
                return {}
            case b"read":
                try:
                    return {"index": await voter.read_barrier()}
                except NotLeaderError:
                    return {"index": None}
            case _:
                started = time.perf_counter()
                targets = [other for other in voter.voters if other != self._config.name]
                try:
                    done = await voter.transfer_leadership(random.choice(targets))
                except NotLeaderError, ChangeRefusedError:
                    done = False
                return {"done": done, "ms": 1000 * (time.perf_counter() - started)}


async def serve(config: VoterConfig) -> None:
    """Run a voter until stdin closes."""
    router, identity = build_router(config)
    contexts = identity.create_tls_contexts()
    disk = CountingDisk(Path(config.directory) / config.name / "log", config.sync_ms / 1000)
    voter = await Voter.open(
        disk,
        SystemClock(),
        ThreadRunner(1),
        random.Random(secrets.randbits(64)),
        router,
        TIMINGS[config.timing],
        node_id=config.name,
        cluster_id=CLUSTER_ID,
        initial_voters=tuple(sorted({config.name, *config.links})),
    )
    leases = LeaseTable(LeaseTimeouts(claim_s=30, session_s=600, overrun_s=60, unclaimed_s=300))
    router.connect(voter, PermissiveLeaderApi(voter, leases, SystemClock()))
    listener = socket.create_server(("127.0.0.1", voter_port(config.name)))
    peer_port = PeerPort(
        listener,
        lambda: contexts,
        SystemClock(),
        is_trusted=lambda subject: True,
        accept=router.mesh.accept,
        app=Starlette(),
    )
    control = ControlServer(config, voter, disk)
    async with trio.open_nursery() as nursery:
        for task in (voter.run, router.run, peer_port.run, control.watch):
            nursery.start_soon(task)
        if config.monitor_lag:
            nursery.start_soon(control.monitor.run)
        await control.serve_commands()
        nursery.cancel_scope.cancel()


async def run_idle_control() -> None:
    """Measure event loop lag in an idle process. Supports only `stats` and `reset`."""
    monitor = LagMonitor()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run)
        async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
            while command := await stdin.receive_some(100):
                response = monitor.stats() if command == b"stats\n" else {}
                if command == b"reset\n":
                    monitor.reset()
                print(msgspec.json.encode(response).decode(), flush=True)
        nursery.cancel_scope.cancel()


def voter_port(name: str) -> int:
    return PORT + int(name[1:])


class Process:
    """A subprocess controlled through stdin and stdout."""

    def __init__(self, *arguments: str, module: str = "benchmarks.voter_cluster") -> None:
        self._child = subprocess.Popen(
            [sys.executable, "-m", module, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self.pid = self._child.pid

    def send(self, text: str) -> None:
        assert self._child.stdin is not None
        self._child.stdin.write(text.encode())
        self._child.stdin.flush()

    async def read_line(self) -> str:
        assert self._child.stdout is not None
        return (await trio.to_thread.run_sync(self._child.stdout.readline)).decode()

    async def request(self, command: str) -> dict[str, object]:
        self.send(command + "\n")
        return msgspec.json.decode(await self.read_line())

    def signal(self, number: signal.Signals) -> None:
        os.kill(self.pid, number)

    def kill(self) -> None:
        self._child.kill()
        self._child.wait()

    def cpu_s(self) -> float:
        times = psutil.Process(self.pid).cpu_times()
        return times.user + times.system


class Cluster:
    """Voter subprocesses and an in-process observer that acts as their client."""

    def __init__(
        self,
        directory: Path,
        count: int,
        timing: Profile = "local",
        sync_ms: float = 0.0,
        monitor_lag: bool = False,
        loss: float | None = None,
    ) -> None:
        self.directory, self.names = directory, voter_names(count)
        self._timing, self._sync_ms, self._monitor_lag = timing, sync_ms, monitor_lag
        self.loss = loss
        self.processes: dict[str, Process] = {}
        now = dt.datetime.now(dt.UTC)
        first, _ = credentials.create_cluster_credentials("v1", now)
        assert first.signer is not None
        for name in (*self.names, CLIENT_NAME):
            key = certificates.generate_key()
            certificate = certificates.issue_certificate(first.signer, name, key.public_key(), now)
            chain = [certificate, first.signer.certificate]
            credentials.write(directory / name, credentials.Credentials(first.root, key, chain))
        self.router, _ = build_router(self.build_config(CLIENT_NAME))
        clock = SystemClock()
        leader_timeout = TIMINGS[timing].leader_timeout
        self.observer = Observer(CLUSTER_ID, clock, leader_timeout)
        self.router.connect(self.observer, None)

    def build_config(self, name: str) -> VoterConfig:
        links = {
            other: voter_port(other) if self.loss is None else self._proxy_port(name, other)
            for other in self.names
            if other != name
        }
        return VoterConfig(
            name, str(self.directory), links, self._timing, self._sync_ms, self._monitor_lag
        )

    def _proxy_port(self, source: str, other: str) -> int:
        nodes = [*self.names, CLIENT_NAME]
        return PROXY_PORT + 10 * nodes.index(source) + nodes.index(other)

    def build_proxy_config(self) -> str:
        """Return the JSON configuration for `lossy_proxy.py`."""
        pairs = [(d, o) for d in (*self.names, CLIENT_NAME) for o in self.names if d != o]
        links = [(self._proxy_port(d, o), voter_port(o)) for d, o in pairs]
        return msgspec.json.encode({"loss": self.loss, "links": links}).decode()

    def start(self, name: str) -> None:
        self.processes[name] = Process(
            "serve", msgspec.json.encode(self.build_config(name)).decode()
        )

    async def leader(self) -> str:
        while (name := self.observer.leader_id) is None:
            await trio.sleep(0.01)
        return name

    async def stats(self) -> dict[str, dict[str, object]]:
        return {name: await process.request("stats") for name, process in self.processes.items()}

    async def observed_leaders(self) -> set[tuple[int, str]]:
        """Return every (term, leader) pair that any voter has observed."""
        voter_stats = await self.stats()
        return {
            (term, leader) for stats in voter_stats.values() for term, leader in stats["leaders"]
        }

    def cpu_s(self) -> dict[str, float]:
        """Return the CPU seconds used by each voter and by this process."""
        spent = {name: process.cpu_s() for name, process in self.processes.items()}
        return {**spent, "client": time.process_time()}


@asynccontextmanager
async def run_cluster(cluster: Cluster) -> AsyncIterator[Cluster]:
    """Start all voters and wait for a leader. Kill them on exit."""
    proxy: Process | None = None
    try:
        if cluster.loss is not None:
            proxy = Process(module="benchmarks.lossy_proxy")
            proxy.send(cluster.build_proxy_config())
            assert await proxy.read_line() == "ready\n"
        for name in cluster.names:
            cluster.start(name)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.router.run)
            nursery.start_soon(cluster.observer.run)
            with trio.fail_after(60):
                await cluster.leader()
            yield cluster
            nursery.cancel_scope.cancel()
    finally:
        for process in cluster.processes.values():
            process.kill()
        if proxy is not None:
            proxy.kill()


@asynccontextmanager
async def start_cluster(count: int, **options: object) -> AsyncIterator[Cluster]:
    """Run a `Cluster` with the given options in a temporary directory."""
    with tempfile.TemporaryDirectory(prefix="quorum-") as directory:
        async with run_cluster(Cluster(Path(directory), count, **options)) as cluster:  # type: ignore[arg-type]
            yield cluster


def quantile(values: Sequence[float], fraction: float) -> float:
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))]


def print_percentiles(label: str, values: list[float], unit: str) -> None:
    print(
        f"{label}: p50 {statistics.median(values):.1f}, p99 {quantile(values, 0.99):.1f}, "
        f"max {max(values):.1f} {unit} over {len(values)}",
        flush=True,
    )


def silence_logs() -> None:
    """Suppress log messages below the error level."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))


if __name__ == "__main__":
    silence_logs()
    gc.collect()
    gc.freeze()  # as a node does
    if sys.argv[1] == "serve":
        trio.run(serve, msgspec.json.decode(sys.argv[2], type=VoterConfig))
    else:
        trio.run(run_idle_control)
