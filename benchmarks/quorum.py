"""Measure Raft throughput and failover with voter processes, loopback mutual TLS and real disks.

    python -m benchmarks.quorum write    [--voters 3] [--seconds 10]
    python -m benchmarks.quorum claims   [--voters 3] [--seconds 10]
    python -m benchmarks.quorum kill     [--voters 5] [--times 50]
    python -m benchmarks.quorum transfer [--voters 5] [--times 50]
    python -m benchmarks.quorum stall    [--voters 5] [--times 3]
    python -m benchmarks.quorum soak     [--voters 5] [--minutes 30] [--timing lan]
    python -m benchmarks.quorum snapshot [--voters 3] [--rate 200]

- write: latency of sequential durable writes, and throughput with 256 in flight.
- claims: throughput of sequential, concurrent and batched claims from a queue of 256 items, which
  is longer than the controllers keep it. Refilling the queue is not timed.
- kill: time from SIGKILL of the leader to the next acknowledged write. No write may be lost.
- transfer: time to transfer leadership.
- stall: pauses the leader for 10 s. Exactly one new leader must be elected, and the old leader must
  not serve stale reads when it resumes.
- soak: writes and reads continuously with all cores busy and 5% packet loss (`lossy_proxy.py`). A
  minority of followers is paused for 0.05 to 20 s, and the leader for under 0.5 s. The leader must
  not change, and no read may be stale.
- snapshot: a lagging voter installs a maximum-size snapshot (`state_size.py`) under write load. No
  event loop may stall for more than 50 ms, excluding time spent waiting for a CPU. An idle process
  serves as a control.

`write` and `claims` are repeated with 5 ms added to each fsync; targets do not apply to that pass.
Exits with status 1 if a target is missed.
"""

import argparse
import itertools
import os
import random
import secrets
import signal
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import msgspec
import trio

from benchmarks.state_size import build_full_state
from benchmarks.stress import PauseInjector, saturate_cpus
from benchmarks.voter_cluster import (
    CLUSTER_ID,
    Cluster,
    Process,
    print_percentiles,
    quantile,
    run_cluster,
    silence_logs,
    start_cluster,
    voter_names,
)
from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Abilities, Boot
from ringrift.cluster.state.results import Claimed, Done
from ringrift.cluster.state.work import SelfplayWork
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.replica import NotLeaderError
from ringrift.node.raft.storage import SnapshotWriter, bootstrap_storage
from ringrift.node.raft.timing import TIMINGS, Profile

WRITE = c.SetConfigMode(config="hex8_2p", mode="active", by="n")
SLOW_SYNC_MS = 5.0
MAX_STALL_MS = 50.0
CATCH_UP_TIMEOUT_S = 90.0
WORK = SelfplayWork(64, 32, 32, 32, 8, 8, 4, 0.25)
ADD = c.AddWork(config="hex8_2p", payload=WORK, priority=50, max_attempts=3, timeout_s=7_200)


def report_checks(checks: dict[str, bool]) -> int:
    """Print the result of each check and return the exit status."""
    for description, passed in checks.items():
        print(f"{'PASS' if passed else 'FAIL'}: {description}", flush=True)
    return int(not all(checks.values()))


def print_load(when: str) -> None:
    print(f"Load average {when}: {', '.join(f'{x:.1f}' for x in os.getloadavg())}")


class Meter:
    """CPU time, committed entries and fsyncs accumulated over `measure` blocks."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.seconds = 0.0
        self._cpu = dict.fromkeys([*cluster.processes, "client"], 0.0)
        self._entries = self._syncs = 0

    @asynccontextmanager
    async def measure(self) -> AsyncIterator[None]:
        process = self._cluster.processes[await self._cluster.leader()]
        before, cpu, started = (
            await process.request("stats"),
            self._cluster.cpu_s(),
            time.perf_counter(),
        )
        yield
        self.seconds += time.perf_counter() - started
        after = await process.request("stats")
        for name, spent in self._cluster.cpu_s().items():
            self._cpu[name] += spent - cpu[name]
        self._entries += after["commit"] - before["commit"]
        self._syncs += after["syncs"] - before["syncs"]

    def __str__(self) -> str:
        shares = ", ".join(
            f"{name} {spent / self.seconds:.2f}" for name, spent in self._cpu.items()
        )
        return f"{self._entries / max(1, self._syncs):.1f} entries/fsync; cores used: {shares}"


async def benchmark_writes(count: int, seconds: float) -> dict[str, bool]:
    checks: dict[str, bool] = {}
    for sync_ms in (0.0, SLOW_SYNC_MS):
        label = f"fsync +{sync_ms:.0f} ms" if sync_ms else "normal disk"
        async with start_cluster(count, sync_ms=sync_ms) as cluster:
            session = Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)
            latencies: list[float] = []
            meter = Meter(cluster)
            async with meter.measure():
                deadline = time.perf_counter() + seconds
                while (started := time.perf_counter()) < deadline:
                    await session.propose(WRITE)
                    latencies.append(1000 * (time.perf_counter() - started))
            print_percentiles(f"{label}: durable write, one at a time", latencies, "ms")
            print(f"    {meter}")
            done, meter = await measure_write_throughput(cluster, seconds)
            print(f"{label}: 256 at a time: {done:.0f} commands/s; {meter}", flush=True)
            if not sync_ms:
                checks["a write takes less than 10 ms (p50)"] = quantile(latencies, 0.5) < 10
                checks["at least 3,000 commands/s, 256 outstanding"] = done >= 3_000
    return checks


async def measure_write_throughput(cluster: Cluster, seconds: float) -> tuple[float, Meter]:
    """Keep 256 writes in flight and return commands per second and resource usage."""
    sessions = [
        Proposer(cluster.router.leader_client, SystemClock(), f"bench{n}", 1) for n in range(8)
    ]
    done, meter = 0, Meter(cluster)
    deadline = time.perf_counter() + seconds

    async def write_loop(session: Proposer) -> None:
        nonlocal done
        while time.perf_counter() < deadline:
            await session.propose(WRITE)
            done += 1

    async with meter.measure(), trio.open_nursery() as nursery:
        for session, _ in itertools.product(sessions, range(32)):
            nursery.start_soon(write_loop, session)
    return done / meter.seconds, meter


# Claims.


async def run_concurrently(limit: int, calls: list[Callable[[], Awaitable[None]]]) -> None:
    """Run the calls with at most `limit` in flight."""
    remaining = iter(calls)

    async def run_worker() -> None:
        for call in remaining:
            await call()

    async with trio.open_nursery() as nursery:
        for _ in range(limit):
            nursery.start_soon(run_worker)


class ClaimWorkload:
    """A work queue and a simulated node that claims from it."""

    NODE = "w"
    PENDING = 256

    def __init__(self, cluster: Cluster, session: Proposer) -> None:
        self.made, self._session = cluster, session
        self._held: dict[int, int] = {}

    async def set_up(self) -> None:
        """Join the node and fill the queue.

        Adding pending items is limited but releasing them is not, so claim each and release all.
        """
        abilities = Abilities(kinds=("selfplay",), slots=1_024, cores=1, memory_bytes=0)
        boot = Boot(boot=1, nonce="0" * 32, version="0", supports=1, abilities=abilities)
        join = c.JoinMember(node=self.NODE, name=self.NODE, boot_record=boot)
        for command in (WRITE, join):
            result = (await self._session.propose(command)).result
            assert isinstance(result, Done), result
        while len(self._held) < self.PENDING:
            await self._session.propose(ADD)
            await self.claim(1)
        await self.release_all()

    async def claim(self, slots: int) -> None:
        claim = c.ClaimWork(node=self.NODE, boot=1, kinds=("selfplay",), slots=slots)
        result = (await self._session.propose(claim)).result
        assert isinstance(result, Claimed) and result.items, result
        assert not self._held.keys() & set(result.items), "an item was claimed twice"
        self._held |= dict.fromkeys(result.items, result.claim)

    async def release_all(self) -> None:
        async def release(item: int, claim: int) -> None:
            command = c.ReturnWork(item=item, claim=claim, reason="again")
            result = (await self._session.propose(command)).result
            assert isinstance(result, Done), result

        await run_concurrently(64, [partial(release, *held) for held in self._held.items()])
        self._held.clear()

    async def measure_rate(
        self, slots: int, outstanding: int, seconds: float
    ) -> tuple[float, Meter]:
        """Return items claimed per second, at `slots` items per claim, and resource usage."""
        items, meter = 0, Meter(self.made)
        while meter.seconds < seconds:
            calls = [partial(self.claim, slots)] * (self.PENDING // slots)
            async with meter.measure():
                await run_concurrently(outstanding, calls)
            items += len(self._held)
            await self.release_all()
        return items / meter.seconds, meter


async def benchmark_claims(count: int, seconds: float) -> dict[str, bool]:
    checks: dict[str, bool] = {}
    for sync_ms in (0.0, SLOW_SYNC_MS):
        label = f"fsync +{sync_ms:.0f} ms" if sync_ms else "normal disk"
        async with start_cluster(count, sync_ms=sync_ms) as cluster:
            workload = ClaimWorkload(
                cluster, Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)
            )
            await workload.set_up()
            for slots, outstanding in ((1, 1), (1, 64), (64, 1), (256, 1)):
                rate, meter = await workload.measure_rate(slots, outstanding, seconds)
                description = f"claims of {slots}, {outstanding} at a time"
                print(f"{label}: {description}: {rate:.0f} items/s; {meter}", flush=True)
                if not sync_ms:
                    target = 200 if slots == 1 else 1_000
                    checks[f"at least {target:,} items/s with {description}"] = rate >= target
    return checks


# Leader changes.


async def benchmark_failover(count: int, times: int) -> dict[str, bool]:
    rng = random.Random(1)
    async with start_cluster(count) as cluster:
        session = Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)
        latencies: list[float] = []
        written = 0
        for _ in range(times):
            for _ in range(rng.randint(1, 20)):
                index = (await session.propose(WRITE)).index
                written += 1
            victim = await cluster.leader()
            cluster.processes[victim].signal(signal.SIGKILL)
            started = time.perf_counter()
            index = (await session.propose(WRITE)).index
            written += 1
            latencies.append(1000 * (time.perf_counter() - started))
            cluster.processes[victim].kill()
            cluster.start(victim)
            await trio.sleep(rng.uniform(0.8, 1.5))
        print_percentiles("first acknowledged write after kill -9 of the leader", latencies, "ms")
        while cluster.observer.applied_index < index:
            await trio.sleep(0.01)
        sessions = cluster.observer.state.sessions.rows.values()
        newest = next(row for row in sessions if row.owner == "bench").kept[-1]
        print(f"{written} writes acknowledged; last sequence number {newest.seq}")
        return {"no acknowledged write is lost": (newest.seq, newest.index) == (written, index)}


async def benchmark_transfer(count: int, times: int) -> dict[str, bool]:
    async with start_cluster(count) as cluster:
        latencies: list[float] = []
        for _ in range(times):
            response = await cluster.processes[await cluster.leader()].request("transfer")
            if response["done"]:
                latencies.append(response["ms"])
            await trio.sleep(0.7)
        print_percentiles(
            f"leadership transfer ({len(latencies)} of {times} succeeded)", latencies, "ms"
        )
    return {}


class CheckingClient:
    """A client that writes and reads continuously and detects stale reads."""

    def __init__(self, cluster: Cluster, session: Proposer) -> None:
        self._cluster, self._session = cluster, session
        self.acknowledged = 0
        self.writes: list[float] = []
        self.reads: list[float] = []
        self.stale: list[str] = []

    async def write(self) -> None:
        while True:
            started = time.perf_counter()
            index = (await self._session.propose(WRITE)).index
            self.writes.append(1000 * (time.perf_counter() - started))
            self.acknowledged = max(self.acknowledged, index)

    async def read(self) -> None:
        observer = self._cluster.observer
        while True:
            started, min_index, count = time.perf_counter(), self.acknowledged, len(self.writes)
            while True:
                try:
                    index = await self._cluster.router.leader_client.barrier()
                    await observer.feed(index - 1).wait_for_entries()
                    break
                except NotLeaderError:
                    await trio.sleep(0.05)
            self.reads.append(1000 * (time.perf_counter() - started))
            rows = observer.state.sessions.rows.values()
            seen = next(row.kept for row in rows if row.owner == "bench")
            if (
                index < min_index
                or observer.state.index < min_index
                or (count and seen[-1].seq < count)
            ):
                self.stale.append(f"Stale read at index {index} after {min_index} was acknowledged")

    def report(self) -> None:
        print_percentiles("writes", self.writes, "ms")
        print_percentiles("linearizable reads", self.reads, "ms")
        for line in self.stale:
            print(line)


async def benchmark_stall(count: int, times: int, timing: Profile) -> dict[str, bool]:
    changes: list[int] = []
    async with start_cluster(count, timing=timing) as cluster:
        client = CheckingClient(
            cluster, Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.write)
            nursery.start_soon(client.read)
            for _ in range(times):
                await trio.sleep(3)
                old = await cluster.leader()
                process, before = cluster.processes[old], await cluster.observed_leaders()
                index_before = client.acknowledged
                first_write = len(client.writes)
                process.signal(signal.SIGSTOP)
                await trio.sleep(10)
                process.send("read\n" * 50)
                index_after = client.acknowledged
                process.signal(signal.SIGCONT)
                responses = [
                    msgspec.json.decode(await process.read_line())["index"] for _ in range(50)
                ]
                served = [index for index in responses if index is not None]
                client.stale += [
                    f"{old} served a stale read at index {i}" for i in served if i < index_after
                ]
                await trio.sleep(5)
                changes.append(len(await cluster.observed_leaders() - before))
                print(
                    f"{old} paused for 10 s: {changes[-1]} new leaders, slowest write "
                    f"{max(client.writes[first_write:]):.0f} ms, "
                    f"{index_after - index_before} entries "
                    f"committed; it served {len(served)} of 50 queued reads on resuming",
                    flush=True,
                )
            nursery.cancel_scope.cancel()
        client.report()
    return {
        "exactly one leader was elected per pause": changes == [1] * times,
        "no read was stale": not client.stale,
        "the cluster remained available": client.acknowledged > 0 and min(client.reads) >= 0,
    }


# Soak test.


async def run_soak_test(count: int, minutes: float, timing: Profile) -> dict[str, bool]:
    async with start_cluster(count, timing=timing, loss=0.05) as cluster:
        with saturate_cpus(os.cpu_count() or 2) as processes:
            await trio.sleep(20)  # wait for self-play to start
            client = CheckingClient(
                cluster, Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)
            )
            injector = PauseInjector(cluster, random.Random(secrets.randbits(64)))
            before, term = await cluster.observed_leaders(), cluster.observer.term
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.write)
                nursery.start_soon(client.read)
                await injector.run(60 * minutes)
                await trio.sleep(5)
                nursery.cancel_scope.cancel()
            after = await cluster.observed_leaders()
            client.report()
            playing = sum(process.poll() is None for process in processes)
    print(
        f"{minutes:.0f} minutes: {len(injector.leader_pauses)} leader pauses "
        f"(max {max(injector.leader_pauses, default=0):.2f} s), "
        f"{len(injector.follower_pauses)} follower pauses "
        f"(max {max(injector.follower_pauses, default=0):.1f} s); "
        f"(term, leader) {sorted(before)} -> {sorted(after)}; "
        f"client term {term} -> {cluster.observer.term}"
    )
    return {
        "the leader did not change": len(after) == 1 and after == before,
        "no read was stale": not client.stale,
        "every leader pause was under 0.5 s": max(injector.leader_pauses, default=0) < 0.5,
        "self-play kept all cores busy": playing == len(processes),
    }


# Snapshot installation.


def seed_snapshots(directory: Path, voters: tuple[str, ...]) -> int:
    """Write a maximum-size snapshot to each voter's directory and return its row count."""
    state = build_full_state(1.0)
    for session in list(state.sessions.rows)[:100]:
        del state.sessions.rows[session]  # leave room for the benchmark's sessions
    state.voters = voters
    parts = list(state.snapshot(CLUSTER_ID))
    for name in voters:
        disk = RealDisk(directory / name / "log")
        bootstrap_storage(disk, CLUSTER_ID, name, voters)
        writer = SnapshotWriter(disk, state.index)
        for part in parts:
            writer.add(part)
        writer.commit()
        disk.close()
    return sum(len(table) for table in state.tables().values())


async def benchmark_snapshot(count: int, rate: float) -> dict[str, bool]:
    with tempfile.TemporaryDirectory(prefix="quorum-") as directory:
        cluster = Cluster(Path(directory), count, timing="lan", monitor_lag=True)
        rows = seed_snapshots(Path(directory), voter_names(count))
        control = Process("tick")
        try:
            async with run_cluster(cluster):
                return await measure_snapshot_install(cluster, control, rows, rate)
        finally:
            control.kill()


async def measure_snapshot_install(
    cluster: Cluster, control: Process, rows: int, rate: float
) -> dict[str, bool]:
    checks: dict[str, bool] = {}
    session = Proposer(cluster.router.leader_client, SystemClock(), "bench", 1)

    async def report_lag(when: str, *voters: str) -> None:
        voter_stats = {name: await cluster.processes[name].request("stats") for name in voters}
        print(f"{when}:")
        for name, lag in {**voter_stats, "idle control": await control.request("stats")}.items():
            print(
                f"    {name}: loop lag p99 {lag['lag_p99']:.1f}, max {lag['lag_max']:.1f} ms; "
                f"excluding CPU wait {lag['stalled_p99']:.1f}, {lag['stalled_max']:.1f} ms; "
                f"max CPU burst {lag['cpu_max']:.1f} ms, "
                f"max GC pause {lag['gc_max']:.1f} ms",
                flush=True,
            )
        for name, lag in voter_stats.items():
            stalled = max(lag["stalled_max"], lag["cpu_max"])
            checks[f"{when}: {name} stalls for 50 ms at most"] = stalled <= MAX_STALL_MS

    async def reset() -> None:
        for process in (*cluster.processes.values(), control):
            await process.request("reset")

    async def write() -> None:
        async with trio.open_nursery() as nursery:
            started = time.perf_counter()
            for number in itertools.count():
                await trio.sleep(max(0.0, started + number / rate - time.perf_counter()))
                nursery.start_soon(session.propose, WRITE)

    leader = await cluster.leader()
    lagging = next(name for name in cluster.names if name != leader)
    cluster.processes.pop(lagging).kill()
    await session.propose(WRITE)
    start_index = cluster.observer.applied_index
    await reset()
    done, meter = await measure_write_throughput(cluster, 4)
    while cluster.observer.applied_index < start_index + 8_000:
        await measure_write_throughput(cluster, 1)
    print(f"{rows} rows; {done:.0f} commands/s, 256 outstanding, {meter}")
    await report_lag("creating a snapshot, 256 writes outstanding", leader)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        await trio.sleep(2)
        await reset()
        started = time.perf_counter()
        cluster.start(lagging)
        stats: dict[str, object] = {"restored": 0, "applied": 0}
        while time.perf_counter() < started + CATCH_UP_TIMEOUT_S:
            stats = await cluster.processes[lagging].request("stats")
            if stats["restored"] and stats["applied"] >= cluster.observer.applied_index - 5:
                break
            await trio.sleep(0.05)
        elapsed, behind = (
            time.perf_counter() - started,
            cluster.observer.applied_index - stats["applied"],
        )
        print(
            f"{lagging} installed {stats['restored']} snapshots and is {behind} entries behind "
            f"after {elapsed:.1f} s"
        )
        checks[f"{lagging} catches up within {CATCH_UP_TIMEOUT_S:.0f} s"] = (
            elapsed < CATCH_UP_TIMEOUT_S
        )
        await trio.sleep(3)
        await report_lag(f"installing a snapshot, {rate:.0f} writes/s", leader, lagging)
        nursery.cancel_scope.cancel()
    if await cluster.leader() != leader:
        print(f"{leader} lost leadership during the run")
    return checks


def main() -> int:
    silence_logs()
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    scenarios = ["write", "claims", "kill", "transfer", "stall", "soak", "snapshot"]
    parser.add_argument("scenario", choices=scenarios)
    parser.add_argument("--voters", type=int, default=0)
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--times", type=int, default=0)
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("--rate", type=float, default=200.0)
    parser.add_argument("--timing", choices=list(TIMINGS), default="lan")
    options = parser.parse_args()
    benchmarks: dict[str, Callable[[], Awaitable[dict[str, bool]]]] = {
        "write": partial(benchmark_writes, options.voters or 3, options.seconds),
        "claims": partial(benchmark_claims, options.voters or 3, options.seconds / 2),
        "kill": partial(benchmark_failover, options.voters or 5, options.times or 50),
        "transfer": partial(benchmark_transfer, options.voters or 5, options.times or 50),
        "stall": partial(benchmark_stall, options.voters or 5, options.times or 3, options.timing),
        "soak": partial(run_soak_test, options.voters or 5, options.minutes, options.timing),
        "snapshot": partial(benchmark_snapshot, options.voters or 3, options.rate),
    }
    print_load("before")
    checks = trio.run(benchmarks[options.scenario])
    print_load("after")
    return report_checks(checks)


if __name__ == "__main__":
    sys.exit(main())
