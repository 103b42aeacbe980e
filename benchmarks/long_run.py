"""Record the resources of a cluster's nodes during a long run, and chart them with its Elo.

    python -m benchmarks.long_run record PID NAME.jsonl    # on each machine, after each start
    ringrift models list --curve > curve.csv
    pip install matplotlib
    python -m benchmarks.long_run chart curve.csv NAME.jsonl... --out chart.svg

PID is the process of `ringrift node`. The recording ends with it, and continues in the same file.
The chart's time axis is the CPU time of all nodes and their jobs, so it omits any pauses.
"""

import argparse
import csv
import subprocess
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import numpy as np
import psutil

if TYPE_CHECKING:
    from matplotlib.axes import Axes

INTERVAL_S = 30.0
NODE_MODULE = "ringrift.node"
BOARD_COLORS = {"hex8": "C0", "square8": "C1", "square19": "C2", "hexagonal": "C3"}
PLAYER_STYLES = {"2p": "-", "3p": "--", "4p": ":"}


class Usage(msgspec.Struct):
    """One reading of a machine.

    Attributes:
        t: Unix time.
        cpu_s: CPU time of the node and its jobs since the file's first reading.
        pss, fds: Proportional set size and open files of the node and its jobs.
        disk: Bytes in the data directory.
        node_rss, node_fds: Resident size and open files of the node's own process, unless it is
            restarting.
    """

    t: float
    cpu_s: float = 0.0
    pss: int = 0
    fds: int = 0
    disk: int = 0
    node_rss: int | None = None
    node_fds: int | None = None


def read_usage(path: Path) -> list[Usage]:
    return msgspec.json.Decoder(Usage).decode_lines(path.read_bytes())


def measure(sentinel: psutil.Process) -> Usage:
    """Read a node's process tree. A parent's CPU time includes that of its finished children."""
    arguments = sentinel.cmdline()
    data = arguments[arguments.index("--data") + 1]
    # du reports a failure if a job deletes a file meanwhile, but still prints the total.
    size = subprocess.run(["du", "-sb", data], capture_output=True, check=False).stdout
    usage = Usage(time.time(), disk=int(size.split()[0]))
    for process in [sentinel, *sentinel.children(recursive=True)]:
        with suppress(psutil.NoSuchProcess):
            usage.cpu_s += sum(process.cpu_times()[:4])
            usage.pss += process.memory_full_info().pss
            usage.fds += process.num_fds()
            if NODE_MODULE in process.cmdline():
                usage.node_rss = process.memory_info().rss
                usage.node_fds = process.num_fds()
    return usage


def record(pid: int, path: Path) -> None:
    sentinel = psutil.Process(pid)
    earlier = read_usage(path) if path.exists() else []
    total_s = earlier[-1].cpu_s if earlier else 0.0
    previous_s = 0.0
    with suppress(psutil.NoSuchProcess), path.open("ab", buffering=0) as file:
        while True:
            time.sleep(INTERVAL_S)
            usage = measure(sentinel)
            # The tree loses the time of a process that ends without its parent waiting for it.
            total_s += max(0.0, usage.cpu_s - previous_s)
            previous_s = usage.cpu_s
            usage.cpu_s = total_s
            file.write(msgspec.json.encode(usage) + b"\n")


def count_cpu_hours(nodes: dict[str, list[Usage]], times: list[float]) -> np.ndarray:
    """Return the CPU hours that all nodes had used at each Unix time."""
    seconds = [
        np.interp(times, [it.t for it in readings], [it.cpu_s for it in readings])
        for readings in nodes.values()
    ]
    return np.sum(seconds, axis=0) / 3600


def draw_elo(axes: Axes, curve: Path, nodes: dict[str, list[Usage]]) -> None:
    """Draw each champion's lead over the built-in model, from the time that it was trained."""
    champions = defaultdict(list)
    with curve.open(newline="") as file:
        for row in csv.DictReader(file):
            if row["promoted"] == "True":
                gain = float(row["elo"]) - float(row["builtin_elo"])
                champions[row["config"]].append((float(row["at"]), gain))
    end = max(readings[-1].t for readings in nodes.values())
    for config, points in champions.items():
        times, gains = zip(*points, (end, points[-1][1]), strict=True)
        board, players = config.split("_")
        hours = count_cpu_hours(nodes, list(times))
        style = BOARD_COLORS[board] + PLAYER_STYLES[players]
        axes.step(hours, gains, style, where="post", label=config)
    axes.set_ylabel("Champion's Elo over built-in")
    axes.legend(ncols=4, fontsize="x-small", loc="lower center", bbox_to_anchor=(0.5, 1))


def draw_chart(curve: Path, paths: list[Path], out: Path) -> None:
    from matplotlib.figure import Figure

    nodes = {path.stem: read_usage(path) for path in paths}
    figure = Figure(figsize=(7, 8), layout="constrained")
    elo, memory, disk, files = figure.subplots(4, sharex=True, height_ratios=(2, 1, 1, 1))
    draw_elo(elo, curve, nodes)
    for number, (name, readings) in enumerate(nodes.items()):
        hours = count_cpu_hours(nodes, [it.t for it in readings])
        for axes, field, unit, is_total in (
            (memory, "node_rss", 1e6, False),
            (memory, "pss", 1e6, True),
            (disk, "disk", 1e9, False),
            (files, "node_fds", 1, False),
            (files, "fds", 1, True),
        ):
            values = np.array([getattr(it, field) for it in readings], float) / unit
            label = f"{name} with its jobs" if is_total else name
            alpha = 0.35 if is_total else 1
            axes.plot(hours, values, f"C{number}", linewidth=0.8, alpha=alpha, label=label)
    for axes, label in ((memory, "Memory (MB)"), (disk, "Disk (GB)"), (files, "Open files")):
        axes.set_ylabel(label)
        axes.set_ylim(bottom=0)
    files.set_xlabel("CPU hours")
    figure.legend(handles=files.lines, ncols=4, fontsize="x-small", loc="outside lower center")
    figure.savefig(out)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    recorder = commands.add_parser("record")
    recorder.add_argument("pid", type=int)
    recorder.add_argument("file", type=Path)
    chart = commands.add_parser("chart")
    chart.add_argument("curve", type=Path)
    chart.add_argument("files", type=Path, nargs="+")
    chart.add_argument("--out", type=Path, required=True)
    options = parser.parse_args()
    if options.command == "record":
        record(options.pid, options.file)
    else:
        draw_chart(options.curve, options.files, options.out)


if __name__ == "__main__":
    main()
