"""Measure the time and memory that `ringrift import` needs for archives of the old service.

    python -m benchmarks.import_speed [--games 10000 100000] [--format sqlite] [--directory DIR]

For each size, writes random hex8_2p games in the old format (about 115 KB each) and imports them
into a new node that runs no jobs. Files in --directory are kept and reused. Memory is the peak sum
of the resident sizes of the import, the node and all their children. The baseline only reads
the same file and parses it with Python's json module.

The targets are linear time, flat memory under 500 MB and at least 100 games per second.
"""

import argparse
import json
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from contextlib import closing, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import psutil

from ringrift.client import Client, ClientError
from tests.support.train.legacy_games import play_games, write_database, write_jsonl

PROFILE = """
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[worker]
kinds = []
[pipeline]
configs = ["hex8_2p"]
"""
RINGRIFT = str(Path(sys.executable).with_name("ringrift"))
START_TIMEOUT_S = 120.0
SAMPLE_INTERVAL_S = 0.5
BASELINE_GAMES = 1_000


class Measurement(NamedTuple):
    """The cost of one import. The first CPU and memory figures exclude the node."""

    seconds: float
    cpu_s: float
    node_cpu_s: float
    peak_bytes: int
    total_peak_bytes: int
    imported: int


@contextmanager
def run_node(directory: Path, port_offset: int) -> Generator[psutil.Process]:
    """Start a node in `directory` and yield its sentinel process."""
    (directory / "import.toml").write_text(PROFILE)
    command = [
        *(sys.executable, "-m", "ringrift.node.lifecycle.sentinel"),
        *("--profile", str(directory / "import.toml"), "--data", str(directory / "d")),
        *("--port-offset", str(port_offset)),
    ]
    with (directory / "output.log").open("wb") as log:
        node = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while count_games(directory) is None:
            if node.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"The node did not start:\n{Path(log.name).read_text()}")
            time.sleep(0.2)
        yield psutil.Process(node.pid)
    finally:
        node.terminate()
        node.wait()


def count_games(directory: Path) -> int | None:
    """Return the node's number of games, or None if it is not ready."""
    with suppress(ClientError, IndexError), Client(directory / "d" / "node.sock") as client:
        return client.status().configs[0].games
    return None


def sample_tree(root: psutil.Process) -> tuple[int, float]:
    """Return the resident bytes and CPU seconds of a process and its children."""
    size, cpu_s = 0, 0.0
    with suppress(psutil.Error):
        for process in (root, *root.children(recursive=True)):
            size += process.memory_info().rss
            cpu_s += sum(process.cpu_times()[:4])
    return size, cpu_s


def measure_import(source: Path, directory: Path, node: psutil.Process) -> Measurement:
    command = [RINGRIFT, "import", str(source), "--json", "--data", str(directory / "d")]
    started_at, node_cpu_s = time.monotonic(), sample_tree(node)[1]
    peak, total_peak, cpu_s = 0, 0, 0.0
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        tree = psutil.Process(process.pid)
        while process.poll() is None:
            size, used_s = sample_tree(tree)
            peak, cpu_s = max(peak, size), max(cpu_s, used_s)
            total_peak = max(total_peak, size + sample_tree(node)[0])
            with suppress(subprocess.TimeoutExpired):
                process.wait(SAMPLE_INTERVAL_S)
        output, _ = process.communicate()
    if process.returncode:
        raise SystemExit(f"The import failed with exit code {process.returncode}: {output}")
    seconds, node_cpu_s = time.monotonic() - started_at, sample_tree(node)[1] - node_cpu_s
    imported = json.loads(output)["games"]["imported"]
    return Measurement(seconds, cpu_s, node_cpu_s, peak, total_peak, imported)


def measure_baseline_s(source: Path) -> float:
    """Return the CPU seconds per game needed to read and parse the first games of a file."""
    started_at = time.process_time()
    if source.suffix == ".jsonl":
        with source.open() as file:
            games = sum(bool(json.loads(line)) for line in islice(file, BASELINE_GAMES))
    else:
        with closing(sqlite3.connect(source)) as connection:
            ids = connection.execute("SELECT game_id FROM games LIMIT ?", (BASELINE_GAMES,))
            games = 0
            for row in ids.fetchall():
                query = "SELECT move_json FROM game_moves WHERE game_id = ? ORDER BY move_number"
                games += bool([json.loads(text) for (text,) in connection.execute(query, row)])
    return (time.process_time() - started_at) / games


def generate(directory: Path, games: int, file_format: str) -> Path:
    path = directory / f"hex8_2p-{games}.{file_format}"
    if not path.exists():
        print(f"Writing {games:,} games to {path}", file=sys.stderr)
        draft = path.with_suffix(".partial")
        draft.unlink(missing_ok=True)
        write = write_database if file_format == "sqlite" else write_jsonl
        write(draft, play_games("hex8_2p", games, seed=games)).replace(path)
    return path


def report(source: Path, games: int, port_offset: int) -> None:
    with tempfile.TemporaryDirectory() as scratch, run_node(Path(scratch), port_offset) as node:
        first = measure_import(source, Path(scratch), node)
        second = measure_import(source, Path(scratch), node)
        stored = count_games(Path(scratch))
    if (first.imported, second.imported, stored) != (games, 0, games):
        raise SystemExit(f"Expected {games} games, found {stored}: {first}, then {second}")
    print(
        f"{games:,} games, {source.stat().st_size / 1e9:.1f} GB: {first.seconds:.1f} s, "
        f"{games / first.seconds:.0f} games/s\n"
        f"  CPU: {first.cpu_s:.1f} s import ({games / first.cpu_s:.0f} games per CPU second), "
        f"{first.node_cpu_s:.1f} s node; {first.cpu_s / games / measure_baseline_s(source):.1f} "
        "times the baseline\n"
        f"  Peak memory: {first.peak_bytes / 1e6:.0f} MB import, "
        f"{first.total_peak_bytes / 1e6:.0f} MB with the node\n"
        f"  Repeated import: {second.seconds:.1f} s",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--games", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--format", choices=["sqlite", "jsonl"], default="sqlite")
    parser.add_argument("--directory", type=Path, help="where to keep the generated files")
    parser.add_argument("--port-offset", type=int, default=1700)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        directory = arguments.directory or Path(scratch)
        directory.mkdir(parents=True, exist_ok=True)
        for games in arguments.games:
            report(generate(directory, games, arguments.format), games, arguments.port_offset)


if __name__ == "__main__":
    main()
