"""Train `hex8_2p` from random weights on a real node, and measure its strength against CPU time.

    python -m benchmarks.experiments.cpu_budget --out DIR [--cpu-seconds 2400] [--chart FILE]

The node uses the `laptop` profile, on loopback. The CPU time covers every process that the node
starts, and is divided equally among the jobs that are running. Whenever that time doubles, the
self-play model is exported to DIR. Each export then plays `heuristic-3` at level 7. Each DIR is an
independent run, and the same command resumes it. `--chart` needs `pip install matplotlib`.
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
import torch

from benchmarks.arena import Arena, format_win_rate
from benchmarks.experiments.saved_jobs import load_or_compute
from ringrift.base.writing import atomic_write
from ringrift.builtin import get_model_path
from ringrift.client import Client, ClientError, node_socket_path
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.ops.learn.cpu_time import read_job_cpu_s
from ringrift.player.levels import get_level
from ringrift.stats.scores import Histogram, confidence_interval
from ringrift.train.games.player import baseline
from ringrift.wire.views import StatusView

CONFIG = Config.parse("hex8_2p")
OPPONENT = "heuristic-3"
LEVEL = 7
FIRST_EXPORT_S = 75
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
POLL_INTERVAL_S = 5.0
VARIABLES = {
    "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
    "RINGRIFT_DISCOVERY_MDNS": "false",
    "RINGRIFT_DISCOVERY_TAILSCALE": "false",
}


class Progress(msgspec.Struct):
    """What a run has used and reached so far."""

    cpu_s: dict[str, float] = {}
    games: int = 0
    games_at_export: dict[int, int] = {}

    @property
    def total_cpu_s(self) -> float:
        return sum(self.cpu_s.values())

    def charge(self, kinds: list[str], cpu_s: float) -> None:
        for kind in kinds:
            self.cpu_s[kind] = self.cpu_s.get(kind, 0.0) + cpu_s / len(kinds)


def await_status(client: Client, node: subprocess.Popen[bytes]) -> StatusView:
    while node.poll() is None:
        time.sleep(POLL_INTERVAL_S)
        with suppress(ClientError):
            if (status := client.status(watch=False)).configs:
                return status
    sys.exit(f"The node exited with code {node.returncode}. See node.log in the run's directory.")


def list_export_times(budget_s: int) -> list[int]:
    """Return the budget and its halvings, in ascending order."""
    halvings = (budget_s >> shift for shift in range(1, budget_s.bit_length()))
    return sorted([budget_s, *(time_s for time_s in halvings if time_s >= FIRST_EXPORT_S)])


def get_export_path(directory: Path, time_s: int) -> Path:
    return directory / f"{time_s}s.safetensors"


def build_environment(options: argparse.Namespace) -> dict[str, str]:
    environment = os.environ | VARIABLES | {"RINGRIFT_WORKER_SLOTS": str(options.slots)}
    if options.emulate:
        paths = (str(Path(__file__).with_name("emulated_host")), environment.get("PYTHONPATH"))
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        environment["EMULATED_CORES"] = str(options.slots)
    return environment


def train(options: argparse.Namespace, progress: Progress, saved: Path) -> None:
    """Run the node until the last export, saving the progress after each poll."""
    data = options.out / "data"
    command = (*RINGRIFT, "node", "--profile", "laptop", "--data", data)
    with (
        (options.out / "node.log").open("a") as log,
        subprocess.Popen(
            (*command, "--port-offset", str(options.port_offset)),
            env=build_environment(options),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as node,
        Client(node_socket_path(data)) as client,
    ):
        try:
            counted = Counter[int]()
            for time_s in list_export_times(options.cpu_seconds):
                export = get_export_path(options.out, time_s)
                while not export.exists():
                    status = await_status(client, node)
                    running = [item.kind for item in status.work if item.state == "claimed"]
                    used_s = max(0.0, read_job_cpu_s(status.pid) - counted[status.pid])
                    counted[status.pid] += used_s
                    progress.charge(running or ["other"], used_s)
                    progress.games = status.configs[0].games
                    progress.games_at_export[time_s] = progress.games
                    with atomic_write(saved) as file:
                        file.write(msgspec.json.encode(progress))
                    if progress.total_cpu_s >= time_s and (model := status.configs[0].generator):
                        arguments = ("models", "export", model, export, "--data", data)
                        subprocess.run((*RINGRIFT, *arguments), check=True)
        finally:
            node.send_signal(signal.SIGINT)


def evaluate(label: str, model: Path, options: argparse.Namespace) -> Histogram:
    """Play a model against the opponent, or load that match, and print its result."""
    arena = Arena(CONFIG, tables_for(CONFIG))
    players = arena.create_player(get_level(LEVEL), model), baseline(OPPONENT, arena.tables)
    saved = options.out / f"match-{model.stem}-{options.games}.json"
    histogram = load_or_compute(saved, Histogram, arena.play, *players, options.games, 1)
    print(f"{label}: {format_win_rate(histogram)}", flush=True)
    return histogram


def draw_chart(results: dict[int, Histogram], builtin: Histogram, path: Path) -> None:
    from matplotlib import pyplot
    from matplotlib.ticker import PercentFormatter

    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "ringrift"})
    figure, axes = pyplot.subplots(figsize=(7, 3.4), layout="constrained")
    minutes = [time_s / 60 for time_s in results]
    scores, lows, highs = zip(*map(confidence_interval, results.values()), strict=True)
    axes.plot(minutes, scores, marker="o", label="Trained from random weights")
    axes.fill_between(minutes, lows, highs, alpha=0.2, label="95% interval")
    axes.axhline(confidence_interval(builtin)[0], color="gray", ls="--", label="Built-in model")
    axes.set(xscale="log", xlabel="CPU minutes", ylim=(0, 1), ylabel=f"Win rate against {OPPONENT}")
    axes.set_xticks(minutes, [f"{each:g}" for each in minutes])
    axes.minorticks_off()
    axes.yaxis.set_major_formatter(PercentFormatter(1))
    axes.grid(alpha=0.3)
    axes.legend(loc="lower right")
    figure.savefig(path, metadata={"Date": None})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="the run's directory")
    parser.add_argument("--cpu-seconds", type=int, default=2400, help="the budget for jobs")
    parser.add_argument("--slots", type=int, default=1, help="the number of concurrent jobs")
    parser.add_argument(
        "--emulate", action="store_true", help="share one core among all slots (Linux)"
    )
    parser.add_argument("--games", type=int, default=100, help="the length of each match")
    parser.add_argument("--chart", type=Path, help="draw the results in this SVG file")
    parser.add_argument("--port-offset", type=int, default=700)
    options = parser.parse_args()
    options.out = options.out.resolve()
    options.out.mkdir(parents=True, exist_ok=True)
    saved = options.out / "progress.json"
    progress = msgspec.json.decode(saved.read_bytes() if saved.exists() else b"{}", type=Progress)
    if not get_export_path(options.out, options.cpu_seconds).exists():
        train(options, progress, saved)
    shares = (f"{kind} {used / progress.total_cpu_s:.1%}" for kind, used in progress.cpu_s.items())
    print(f"{progress.games:,} games in {progress.total_cpu_s:,.0f} CPU s: {', '.join(shares)}")
    torch.set_num_threads(1)
    results = {
        time_s: evaluate(f"{time_s} s", get_export_path(options.out, time_s), options)
        for time_s in list_export_times(options.cpu_seconds)
    }
    builtin = evaluate("built-in", get_model_path(CONFIG.name), options)
    if options.chart:
        draw_chart(results, builtin, options.chart)


if __name__ == "__main__":
    main()
