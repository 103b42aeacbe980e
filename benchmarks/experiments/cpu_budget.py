"""Train `hex8_2p` on a real node within a CPU budget, and play the result against a reference.

    python -m benchmarks.experiments.cpu_budget --against FILE --out DIR [--cpu-seconds 5100]
    python -m benchmarks.experiments.cpu_budget --against FILE --out DIR --import --generations 5

The node uses the `laptop` profile with one slot, on loopback. It starts from random weights, or
with `--import` from FILE. Each DIR is an independent run, and the same command
resumes it. The CPU time covers every process that the node starts, and is attributed to the kind of
job that is running. The final self-play model plays FILE from fresh balanced openings.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import msgspec
import psutil

from ringrift.base.writing import atomic_write
from ringrift.client import Client, ClientError, node_socket_path
from ringrift.wire.views import StatusView

CONFIG = "hex8_2p"
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
POLL_INTERVAL_S = 2.0
VARIABLES = {
    "RINGRIFT_WORKER_SLOTS": "1",
    "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
    "RINGRIFT_DISCOVERY_MDNS": "false",
    "RINGRIFT_DISCOVERY_TAILSCALE": "false",
}


class Progress(msgspec.Struct):
    """What a run has used and reached so far."""

    cpu_s: dict[str, float] = {}
    games: int = 0
    generation: int = 0
    imported_generation: int = 0
    model: str | None = None

    @property
    def total_cpu_s(self) -> float:
        return sum(self.cpu_s.values())


def read_job_cpu_s(node_pid: int) -> float:
    """Return the CPU time of the node's descendants, including those that have exited."""
    node = psutil.Process(node_pid)
    total = sum(node.cpu_times()[2:4])
    for process in node.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


def await_status(client: Client, node: subprocess.Popen[bytes]) -> StatusView:
    while node.poll() is None:
        time.sleep(POLL_INTERVAL_S)
        with suppress(ClientError):
            if (status := client.status(watch=False)).configs:
                return status
    sys.exit(f"The node exited with code {node.returncode}. See node.log in the run's directory.")


def is_finished(progress: Progress, options: argparse.Namespace) -> bool:
    if options.generations is None:
        return progress.total_cpu_s >= options.cpu_seconds
    return progress.generation >= progress.imported_generation + options.generations


def train(options: argparse.Namespace, progress: Progress, saved: Path) -> None:
    """Run the node until the budget is used, saving the progress after each poll."""
    data = options.out / "data"
    command = (*RINGRIFT, "node", "--profile", "laptop", "--data", data)
    with (
        (options.out / "node.log").open("a") as log,
        subprocess.Popen(
            (*command, "--port-offset", str(options.port_offset)),
            env=os.environ | VARIABLES,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as node,
        Client(node_socket_path(data)) as client,
    ):
        try:
            await_status(client, node)
            if options.imports and not progress.imported_generation:
                subprocess.run((*RINGRIFT, "import", options.against, "--data", data), check=True)
                progress.imported_generation = await_status(client, node).configs[0].generation
            counted = Counter[int]()
            while not is_finished(progress, options):
                status = await_status(client, node)
                kind = next((item.kind for item in status.work if item.state == "claimed"), "other")
                used_s = max(0.0, read_job_cpu_s(status.pid) - counted[status.pid])
                counted[status.pid] += used_s
                progress.cpu_s[kind] = progress.cpu_s.get(kind, 0.0) + used_s
                progress.games = status.configs[0].games
                progress.generation = status.configs[0].generation
                progress.model = status.configs[0].generator
                with atomic_write(saved) as file:
                    file.write(msgspec.json.encode(progress))
        finally:
            node.send_signal(signal.SIGINT)


def print_match(options: argparse.Namespace, progress: Progress) -> None:
    assert progress.model is not None
    arguments = {
        "--data": options.out / "data",
        "--model": progress.model,
        "--against": options.against,
        "--judge": options.against,
        "--openings": options.games // 2,
        "--simulations": options.simulations,
        "--seed": f"fresh-{progress.model[:32]}",
        "--out": options.out,
        "--cores": 1,
    }
    flags = (f"{name}={value}" for name, value in arguments.items())
    subprocess.run((*RINGRIFT, "match", *flags), check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--against", type=Path, required=True, help=f"a {CONFIG} model file")
    parser.add_argument("--out", type=Path, required=True, help="the run's directory")
    parser.add_argument("--cpu-seconds", type=float, default=5100, help="the budget for jobs")
    parser.add_argument(
        "--generations", type=int, help="stop after this many training jobs instead"
    )
    parser.add_argument("--import", dest="imports", action="store_true", help="start from FILE")
    parser.add_argument("--games", type=int, default=800, help="the length of the match")
    parser.add_argument("--simulations", type=int, default=8, help="per move in the match")
    parser.add_argument("--port-offset", type=int, default=700)
    options = parser.parse_args()
    options.out = options.out.resolve()
    options.out.mkdir(parents=True, exist_ok=True)
    saved = options.out / "progress.json"
    progress = msgspec.json.decode(saved.read_bytes() if saved.exists() else b"{}", type=Progress)
    if not is_finished(progress, options):
        train(options, progress, saved)
    shares = (f"{kind} {used / progress.total_cpu_s:.1%}" for kind, used in progress.cpu_s.items())
    print(
        f"{progress.games:,} games and generation {progress.generation} after "
        f"{progress.total_cpu_s:,.0f} CPU seconds: {', '.join(shares)}",
        flush=True,
    )
    print_match(options, progress)


if __name__ == "__main__":
    main()
