"""Measure a real leader and a real worker on the state of a month-old fleet (Linux only).

    python -m benchmarks.aged_fleet_load [--seconds 60] [--rate 20] [--trace]

Both nodes are processes that run no jobs. The other 50 nodes exist only in the state: the leader's
process proposes their results, and both processes treat them as alive. The first phase has no
clients. In the second, a client polls each node like the dashboard, and also downloads all of
`/models` and `/work` like a released program.

Exits with status 1 if the worker spends 10 ms per result without clients, or the leader's event
loop stalls for a fifth of the `lan` election timeout, which could cost it a heartbeat. Time that
the loop's thread spends waiting for a core does not count.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
import psutil
import trio

from benchmarks.aged_fleet import NODES, FleetTraffic, add_fleet
from benchmarks.voter_cluster import LagMonitor
from ringrift.base.disk import RealDisk
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.state import MAX_STATE_BYTES
from ringrift.node.__main__ import main as run_node
from ringrift.node.lifecycle import recovery
from ringrift.node.lifecycle.cluster_switch import write_log
from ringrift.node.lifecycle.sentinel import build_node_environment
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.node import Node
from ringrift.node.raft.timing import TIMINGS
from ringrift.settings.directory import NodePaths
from ringrift.wire.actions import CreateToken
from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import ringrift

MAX_WORKER_MS_PER_RESULT = 10.0
MAX_STALL_MS = 1000 * TIMINGS["lan"].election / 5
WARM_UP_S = 10.0
PROFILE = """
[node]
disk_floor_bytes = 0
[worker]
kinds = []
[promotion]
consensus = "off"
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
"""
POLLS = {
    "/status?watch=1": 1,
    "/models?limit=50&current=1": 4,
    "/work?limit=1000": 5,
    "/metrics": 15,
    "/models": 20,
    "/work": 20,
}
"""The requests of the second phase, with the seconds between them."""


class StepTracer(trio.abc.Instrument):
    """The total and the longest CPU time of the steps of each task, in milliseconds."""

    def __init__(self) -> None:
        self.total = Counter[str]()
        self.longest = Counter[str]()
        self._started = 0.0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._started = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        elapsed_ms = 1000 * (time.thread_time() - self._started)
        self.total[task.name] += elapsed_ms
        self.longest[task.name] = max(self.longest[task.name], elapsed_ms)


def host_node(rate: float, is_traced: bool, arguments: list[str]) -> int:
    """Run a node that prints its measurements, and resets them, for each line on stdin.

    With a `rate`, the first line also starts the traffic.
    """
    alive = dict.fromkeys(NODES, MemberStatus("alive", 3_600.0, boot=1))
    run = Node.run

    async def run_measured(node: Node, *tasks: Callable[[], Awaitable[object]]) -> None:
        list_statuses = node.context.gossip.member_statuses
        node.context.gossip.member_statuses = lambda: {**list_statuses(), **alive}
        tracer = StepTracer()
        if is_traced:
            trio.lowlevel.add_instrument(tracer)
        monitor = LagMonitor()
        traffic = FleetTraffic(node.context, rate) if rate else None

        requested = trio.Event()

        async def generate_load() -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(traffic.renew_leases)
                await requested.wait()
                nursery.start_soon(traffic.run)
                # The monitor's timer is expensive, so it does not run on the worker.
                nursery.start_soon(monitor.run)

        async def respond() -> None:
            async for _ in trio.lowlevel.FdStream(os.dup(0)):
                requested.set()
                report = monitor.stats() | {
                    "results": 0 if traffic is None else traffic.results.total(),
                    "total": tracer.total.most_common(8),
                    "longest": tracer.longest.most_common(8),
                }
                print(json.dumps(report), flush=True)
                monitor.reset()
                tracer.total.clear()
                tracer.longest.clear()

        await run(node, *tasks, respond, *([] if traffic is None else [generate_load]))

    Node.run = run_measured
    return run_node(arguments)


class MeasuredNode:
    """A node process that runs `host_node`."""

    def __init__(self, site: NodeProcess, process: subprocess.Popen[str]) -> None:
        self._process = process
        transport = httpx.HTTPTransport(uds=str(site.data / "node.sock"))
        self.http = httpx.Client(transport=transport, base_url="http://localhost", timeout=60)

    def read_loops(self) -> dict[str, dict[str, Any]]:
        """Return the metrics of each background loop, without counting as a client."""
        status = self.http.get("/status?ratings=0").raise_for_status().json()
        return {loop["name"]: loop["figures"] for loop in status["loops"]}

    def wait_for_state(self) -> None:
        while self._process.poll() is None:
            try:
                loops = self.read_loops()
                if loops["ratings"].get("models") and "shards" in loops["copies"]:
                    return
            except httpx.HTTPError:
                pass  # The node is starting.
            time.sleep(2)
        sys.exit(f"A node exited with code {self._process.returncode}.")

    def sample(self) -> dict[str, Any]:
        """Return the measurements since the previous sample, and the running totals."""
        print(file=self._process.stdin, flush=True)
        report = json.loads(self._process.stdout.readline())
        process = psutil.Process(self._process.pid)
        loop = next(thread for thread in process.threads() if thread.id == process.pid)
        loops = self.read_loops()
        return report | {
            "cpu_s": sum(process.cpu_times()[:2]),
            "loop_cpu_s": loop.user_time + loop.system_time,
            "fits": loops["ratings"]["fits"],
            **loops["watchdog"],
        }


@contextmanager
def start_measured(site: NodeProcess, rate: float, is_traced: bool) -> Iterator[MeasuredNode]:
    arguments = site.command("")[3:]
    command = [
        sys.executable,
        "-m",
        "benchmarks.aged_fleet_load",
        "--host",
        "--rate",
        str(rate),
        *arguments,
    ]
    errors = site.data.parent / "stderr"
    with (
        errors.open("w") as stderr,
        subprocess.Popen(
            command + ["--trace"] * is_traced,
            env=build_node_environment(os.environ, NodePaths(site.data)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        ) as process,
    ):
        try:
            node = MeasuredNode(site, process)
            node.wait_for_state()
            yield node
        finally:
            if process.poll() is not None:
                print(errors.read_text()[-4_000:], file=sys.stderr)
            process.kill()


def create_cluster(directory: Path) -> tuple[NodeProcess, NodeProcess]:
    """Create a stopped cluster of a leader and a worker, whose log holds the month-old state."""
    leader, worker = (_create_site(directory / name) for name in ("leader", "worker"))
    flags = ("--data", leader.data, "--profile", leader.profile)
    ringrift("init", *flags, "--name", "leader", "--root", directory / "root.pem")
    with leader.running("ringrift.node"):
        leader.until(lambda status: status.active_format == NEWEST and bool(status.configs))
        token = leader.act(CreateToken(role="node", lifetime_s=600)).token
        ringrift(
            "join", token, "--name", "worker", "--data", worker.data, "--profile", worker.profile
        )
    paths = NodePaths(leader.data)
    identity = recovery.require_identity(paths)
    state = recovery.inspect_log(paths).state
    now_ms = time.time_ns() // 1_000_000
    add_fleet(state, now_ms)
    sizes = (
        f"{name} {it.bytes / 2**20:.1f}" for name, it in state.tables().items() if it.bytes > 1e5
    )
    print(
        f"state: {state.size_bytes / 2**20:.1f} of {MAX_STATE_BYTES >> 20} MiB ({', '.join(sizes)})"
    )
    voter = recovery.InitialVoter(identity.node_id, "leader", None)
    first_entry = recovery.build_initial_entry(state, voter, state.term + 1, now_ms)
    shutil.rmtree(paths.log)
    disk = RealDisk(paths.log)
    write_log(disk, identity.incarnation, identity.node_id, state, first_entry)
    disk.close()
    return leader, worker


def _create_site(directory: Path) -> NodeProcess:
    directory.mkdir()
    site = NodeProcess(directory)
    site.profile.write_text(PROFILE)
    return site


def measure_phase(
    nodes: dict[str, MeasuredNode], seconds: int, polls: dict[str, int]
) -> tuple[float, float]:
    """Print a phase's results. Return the worker's ms per result and the leader's longest stall."""
    before = {name: node.sample() for name, node in nodes.items()}
    started = time.monotonic()
    sizes: dict[str, int] = {}
    for second in range(seconds):
        for path in (path for path, interval_s in polls.items() if second % interval_s == 0):
            for node in nodes.values():
                sizes[path] = len(node.http.get(path).raise_for_status().content)
        time.sleep(max(0.0, started + second + 1 - time.monotonic()))
    after = {name: node.sample() for name, node in nodes.items()}

    def change(name: str, key: str) -> float:
        return after[name][key] - before[name][key]

    results = change("leader", "results")
    print(f"  {results} results in {time.monotonic() - started:.0f} s")
    for name, sample in after.items():
        print(
            f"  {name}: {1000 * change(name, 'cpu_s') / results:.1f} ms of CPU per result "
            f"({1000 * change(name, 'loop_cpu_s') / results:.1f} on the event loop), "
            f"{change(name, 'fits')} fits; watchdog: p99 {sample['lag_ms_p99']:.0f} ms, "
            f"{change(name, 'blocks')} reported lags"
        )
        for key in ("total", "longest"):
            if sample[key]:
                print(f"    {key} ms: " + ", ".join(f"{task} {ms:.0f}" for task, ms in sample[key]))
    leader = after["leader"]
    print(
        f"  leader's longest stall: {leader['stalled_max']:.0f} ms without waiting for a core, "
        f"{leader['cpu_max']:.0f} ms of CPU, {leader['gc_max']:.0f} ms of garbage collection"
    )
    for path, size in sizes.items():
        print(f"  {path}: {size / 2**20:.2f} MiB")
    return 1000 * change("worker", "cpu_s") / results, leader["stalled_max"]


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seconds", type=int, default=60, help="duration of each phase")
    parser.add_argument("--rate", type=float, default=20.0, help="self-play results per second")
    parser.add_argument("--trace", action="store_true", help="list the most expensive tasks")
    parser.add_argument("--host", action="store_true", help=argparse.SUPPRESS)
    if "--host" in sys.argv:
        options, node_arguments = parser.parse_known_args()
        return host_node(options.rate, options.trace, node_arguments)
    options = parser.parse_args()
    if options.seconds < 1 or options.rate < 1:
        parser.error("--seconds and --rate must be at least 1")
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        leader, worker = create_cluster(Path(directory))
        nodes = {
            "leader": stack.enter_context(start_measured(leader, options.rate, options.trace)),
            "worker": stack.enter_context(start_measured(worker, 0, options.trace)),
        }
        nodes["leader"].sample()
        time.sleep(WARM_UP_S)
        print("without clients:")
        worker_ms, idle_stall_ms = measure_phase(nodes, options.seconds, {})
        print("with clients:")
        _, polled_stall_ms = measure_phase(nodes, options.seconds, POLLS)
    is_blocked = max(idle_stall_ms, polled_stall_ms) >= MAX_STALL_MS
    return int(worker_ms >= MAX_WORKER_MS_PER_RESULT or is_blocked)


if __name__ == "__main__":
    sys.exit(main())
