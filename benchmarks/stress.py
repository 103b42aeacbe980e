"""CPU load and process pauses for the soak test in `quorum.py`."""

import random
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec
import trio

from benchmarks.voter_cluster import Cluster
from ringrift.wire.job import SelfplayJob


@contextmanager
def saturate_cpus(cores: int) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Run one self-play job per core until the context exits."""
    with tempfile.TemporaryDirectory(prefix="busy-") as directory:
        processes: list[subprocess.Popen[bytes]] = []
        try:
            for _ in range(cores):
                job = SelfplayJob(
                    config="hex8_2p",
                    run_id=secrets.token_hex(16),
                    games=10_000_000,
                    out_dir=directory,
                )
                process = subprocess.Popen(
                    [sys.executable, "-m", "ringrift.train.job"],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    process_group=0,
                )
                processes.append(process)
                assert process.stdin is not None
                process.stdin.write(msgspec.json.encode(job) + b"\n")
                process.stdin.flush()
            yield processes
        finally:
            for process in processes:
                process.kill()
                process.wait()


class PauseInjector:
    """Random SIGSTOP pauses that always leave a majority of voters running."""

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self._cluster, self._rng = cluster, rng
        self._paused: set[str] = set()
        self.leader_pauses: list[float] = []
        self.follower_pauses: list[float] = []

    async def run(self, seconds: float) -> None:
        """Inject pauses for `seconds`, then wait for all voters to resume."""
        rng, deadline = self._rng, trio.current_time() + seconds
        async with trio.open_nursery() as nursery:
            while trio.current_time() < deadline:
                await trio.sleep(rng.uniform(0.1, 1.5))
                leader = await self._cluster.leader()
                if len(self._paused) >= (len(self._cluster.names) - 1) // 2:
                    continue
                if rng.random() < 0.3:
                    if leader not in self._paused:
                        nursery.start_soon(self._pause, leader, rng.uniform(0.05, 0.45), True)
                    continue
                followers = {*self._cluster.names} - self._paused - {leader}
                duration_s = 0.05 * 400 ** rng.random()
                nursery.start_soon(self._pause, rng.choice(sorted(followers)), duration_s, False)

    async def _pause(self, name: str, seconds: float, is_leader: bool) -> None:
        self._paused.add(name)
        process, started = self._cluster.processes[name], time.perf_counter()
        process.signal(signal.SIGSTOP)
        if is_leader:
            # Sleep in a thread: event loop lag could extend the pause beyond its 0.5 s limit.
            await trio.to_thread.run_sync(time.sleep, seconds)
        else:
            await trio.sleep(seconds)
        process.signal(signal.SIGCONT)
        (self.leader_pauses if is_leader else self.follower_pauses).append(
            time.perf_counter() - started
        )
        await trio.sleep(0.5)
        self._paused.discard(name)
