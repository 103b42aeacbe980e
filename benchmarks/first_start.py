"""Measure how long a new node with an empty kernel cache takes to its first games and champion.

    git worktree add ../baseline REVISION
    python -m benchmarks.first_start . ../baseline

Each checkout runs `ringrift up --profile laptop` in turn, on loopback and in a temporary directory.
The wall time is meaningful only on an idle machine. The CPU time covers the node and its jobs.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import psutil

from ringrift.client import Client, ClientError, node_socket_path

MAIN = "from ringrift.cli.main import main; main()"
POLL_INTERVAL_S = 1.0
TIMEOUT_S = 1800.0
MILESTONES = {"games": "first games", "generation": "first model", "champion": "first champion"}
"""The status fields that are awaited."""


def list_reached(client: Client, fields: Iterable[str]) -> list[str]:
    """Return the status fields that are set. None are while the node starts."""
    with suppress(ClientError):
        configs = client.status(watch=False).configs
        return [field for field in fields if any(getattr(each, field) for each in configs)]
    return []


def update_cpu_times(root: int, seconds: dict[int, float]) -> None:
    """Record the CPU time of each process under `root`. Exited processes keep their last value."""
    parent = psutil.Process(root)
    for process in (parent, *parent.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            seconds[process.pid] = sum(process.cpu_times()[:2])


def await_milestones(checkout: Path, node: subprocess.Popen[bytes], data: Path) -> None:
    started, pending, cpu_s = time.monotonic(), dict(MILESTONES), dict[int, float]()
    with Client(node_socket_path(data)) as client:
        while pending:
            time.sleep(POLL_INTERVAL_S)
            if node.poll() is not None or time.monotonic() - started > TIMEOUT_S:
                sys.exit(f"{checkout}: no {', '.join(pending.values())}. Rerun with --verbose.")
            update_cpu_times(node.pid, cpu_s)
            for field in list_reached(client, pending):
                print(
                    f"{checkout}: {pending.pop(field)} after {time.monotonic() - started:.0f} s, "
                    f"{sum(cpu_s.values()):.0f} CPU seconds",
                    flush=True,
                )


def measure(checkout: Path, port_offset: int, verbose: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory, "data")
        variables = {
            "PYTHONPATH": str(checkout),
            "NUMBA_CACHE_DIR": str(Path(directory, "kernels")),
            "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
            "RINGRIFT_DISCOVERY_MDNS": "false",
            "RINGRIFT_DISCOVERY_TAILSCALE": "false",
        }
        options = ["--profile", "laptop", "--data", data, "--port-offset", str(port_offset)]
        with subprocess.Popen(
            [sys.executable, "-c", MAIN, "up", *options],
            cwd=checkout,
            env=os.environ | variables | {"TERM": "dumb"},
            stdin=subprocess.DEVNULL,
            stdout=None if verbose else subprocess.DEVNULL,
        ) as node:
            try:
                await_milestones(checkout, node, data)
            finally:
                node.send_signal(signal.SIGINT)


def main() -> None:
    parser = argparse.ArgumentParser(description="Time the first start of a node.")
    parser.add_argument("checkouts", nargs="+", type=Path)
    parser.add_argument("--port-offset", type=int, default=700)
    parser.add_argument("--verbose", action="store_true", help="print the node's progress")
    options = parser.parse_args()
    for checkout in options.checkouts:
        measure(checkout.resolve(), options.port_offset, options.verbose)


if __name__ == "__main__":
    main()
