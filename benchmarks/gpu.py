"""Measure inference, self-play and training throughput on a GPU, or on the CPU if there is none.

    python -m benchmarks.gpu [--config hex8_2p] [--preset v3] [--device cuda] [--quick]

Prints three Markdown tables. The baseline in each is the raw forward pass, at its best batch size,
on data that is already on the device.

- Inference: positions/s including transfers, and utilization of the GPU's bfloat16 peak if known.
- Self-play: positions/s with a shared inference server and with in-process inference. Games/s is
  estimated from decisions/s and the length of untrained games with minimal search.
- Training: samples/s including data loading.

GPU results use wall-clock time, so the GPU should be otherwise idle. CPU results use the total CPU
time of the self-play processes and the server. `--quick` gives rough results in about a minute.
"""

import argparse
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.sharedctypes import RawArray
from pathlib import Path

import numpy as np
import psutil
import torch
from numpy.typing import NDArray
from torch.utils.flop_counter import FlopCounterMode

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train import job
from ringrift.train.base.context import JobContext
from ringrift.train.base.cuda import enable_tf32
from ringrift.train.base.header import has_lookahead
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.evaluator import Evaluator, load_evaluator, resolve_device
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.train.network import PRESETS, Network, initial_network
from ringrift.train.network.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.network.inputs import packed_size
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.train.runner.precompile import UniformEvaluator
from ringrift.train.search.search import Budget
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import JobLine, Progress, SelfplayJob, ShardWritten, TrainingJob, Weights
from ringrift.wire.presets import LOOKAHEAD_TRUNKS

GPU_PRESETS = tuple(name for name, fields in PRESETS.items() if not fields.get("outlook"))
PEAK_TFLOPS = {
    "H100 PCIe": 756,
    "H100 NVL": 835,
    "H100": 989,
    "H200": 989,
    "GH200": 989,
    "A100": 312,
    "L40S": 362,
    "RTX 4090": 165,
    "RTX 3090": 71,
}
"""Dense bfloat16 TFLOP/s by GPU name. The first match is used."""
RUN_ID = "0" * 32
BUDGETS = Budgets(full=Budget(32, 16), cheap=Budget(8, 8), full_fraction=0.25)
MINIMAL_BUDGET = Budget(2, 2)


@dataclass(frozen=True, slots=True)
class Sweep:
    """The presets and sizes to measure, and the duration of each measurement."""

    presets: tuple[str, ...]
    batches: tuple[int, ...]
    processes: tuple[int, ...]
    training_batches: tuple[int, ...]
    seconds: float


def plan_sweep(device: str, only: str | None, *, quick: bool) -> Sweep:
    """Choose sizes that suit the device, for the preset `only` or for all GPU presets."""
    if quick:
        batches = (64,) if device == "cpu" else (64, 1024)
        return Sweep((only or default_preset(device),), batches, (1, 2), batches, 2.0)
    presets = (only,) if only else GPU_PRESETS
    cores = max(2, os.cpu_count() or 1)
    counts = tuple(n for n in (1, 2, 4, 8, 12, 16, 24, 32, 48, 64) if n <= cores)
    if device == "cpu":
        return Sweep(presets, (16, 64, 256), counts, (64, 256), 10.0)
    return Sweep(presets, (64, 256, 512, 1024, 2048, 4096), counts, (256, 1024, 4096), 10.0)


def default_preset(device: str) -> str:
    """Return the default preset for the self-play measurement."""
    return "tiny" if device == "cpu" else "v3"


def build_network(config: Config, preset: str) -> Network:
    """Return an untrained network as a node would create it."""
    return initial_network(config, 0, preset, outlook=preset in LOOKAHEAD_TRUNKS)


def print_row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def print_header(*names: str) -> None:
    print()
    print_row(*names)
    print_row(*["---"] * len(names))


def format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


# Self-play forks its workers, so it must run before this process initializes CUDA.


def run_worker(
    config: Config, weights: Weights, socket_path: Path | None, counts: NDArray[np.int64], seed: int
) -> None:
    """Play until killed, writing the evaluation and decision totals to `counts`."""
    tables = tables_for(config)
    if socket_path is None:
        evaluator = load_evaluator(config, Path(weights.path), seed=0)
        slots = job.MAX_FUSED_PARALLEL_GAMES if evaluator.is_fused else 32
    else:
        slots = job.MIN_SERVER_PARALLEL_GAMES
        evaluator = SharedEvaluator(
            socket_path,
            Hello(config.name, slots // GROUPS, weights, 0, has_lookahead(Path(weights.path))),
        )
    run = f"{seed:032x}"
    play = GameBatch(
        tables,
        evaluator,
        BUDGETS,
        ExplorationSettings(),
        run_id=run,
        source="",
        games=10**6,
        slots=slots,
    )
    while True:
        play.step()
        counts[:] = play.evaluations, play.decisions


@contextmanager
def start_inference_server(device: str, directory: Path) -> Iterator[tuple[Path, psutil.Process]]:
    """Start an inference server as a node would, and yield its socket path and process."""
    path = directory / "evaluator.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen(128)
        command = [
            sys.executable,
            "-m",
            "ringrift.train.inference.serving",
            device,
            str(listener.fileno()),
        ]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
    try:
        yield path, psutil.Process(process.pid)
    finally:
        assert process.stdin is not None
        process.stdin.close()
        process.wait()
        path.unlink()


def total_cpu_seconds(processes: Iterable[psutil.Process]) -> float:
    """Return the total CPU time of the processes."""
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def measure_workers(
    config: Config,
    weights: Weights,
    server: tuple[Path, psutil.Process] | None,
    processes: int,
    device: str,
    seconds: float,
) -> tuple[NDArray[np.float64], int]:
    """Return the combined positions/s and decisions/s, and the RSS of one worker in bytes."""
    socket_path = None if server is None else server[0]
    shared = RawArray("q", 2 * processes)
    counts = np.frombuffer(shared, dtype=np.int64).reshape(processes, 2)
    context = get_context("fork")
    players = [
        context.Process(
            target=run_worker, args=(config, weights, socket_path, counts[i], i), daemon=True
        )
        for i in range(processes)
    ]
    for player in players:
        player.start()
    try:
        while (counts[:, 1] == 0).any():
            time.sleep(0.05)
            if not all(player.is_alive() for player in players):
                raise SystemExit("A self-play process exited unexpectedly; see its output above.")
        workers = [psutil.Process(player.pid) for player in players]
        measured = workers if server is None else [*workers, server[1]]

        def clock() -> float:
            return total_cpu_seconds(measured) if device == "cpu" else time.monotonic()

        before, start = counts.sum(0), clock()
        time.sleep(seconds)
        return (counts.sum(0) - before) / (clock() - start), workers[0].memory_info().rss
    finally:
        for player in players:
            player.kill()
            player.join()


def read_gpu_memory() -> int | None:
    """Return the bytes in use on the first GPU, or None if there is no GPU."""
    if shutil.which("nvidia-smi") is None:
        return None
    command = ["nvidia-smi", "--query-gpu=memory.used", "--format=csv,noheader,nounits", "-i", "0"]
    output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return int(output) << 20 if output.strip().isdigit() else None


@dataclass(frozen=True, slots=True)
class SelfplayResult:
    processes: int
    mode: str
    positions: float
    decisions: float
    worker_bytes: int
    server_bytes: int | None
    gpu_bytes: int | None


def benchmark_selfplay(
    config: Config, weights: Weights, device: str, sizes: Sweep, directory: Path
) -> list[SelfplayResult]:
    results: list[SelfplayResult] = []
    for count in sizes.processes:
        before = read_gpu_memory()
        with start_inference_server(device, directory) as server:
            (positions, decisions), size = measure_workers(
                config, weights, server, count, device, sizes.seconds
            )
            used = None if before is None else (read_gpu_memory() or 0) - before
            server_rss = server[1].memory_info().rss
            results.append(
                SelfplayResult(count, "server", positions, decisions, size, server_rss, used)
            )
        (positions, decisions), size = measure_workers(
            config, weights, None, count, device, sizes.seconds
        )
        results.append(SelfplayResult(count, "in-process", positions, decisions, size, None, None))
    return results


# Inference.


def random_planes(network: Network, batch: int) -> torch.Tensor:
    a = network.architecture
    shape = (a.planes, a.height, a.width)
    if network.outlook is not None:
        shape = (packed_size(tables_for(network.outlook.config)),)
    planes = np.random.default_rng(0).random((batch, *shape)) < 0.2
    return torch.as_tensor(planes.astype(np.float32))


def time_pipelined(
    start: Callable[[], Callable[[], object]], seconds: float, device: torch.device
) -> float:
    """Return the best seconds per call, starting each call before awaiting the previous one."""
    clock = time.thread_time if device.type == "cpu" else time.perf_counter
    start()()
    best, started = float("inf"), time.perf_counter()
    while time.perf_counter() - started < seconds:
        since, runs = clock(), 1
        last = start()
        while clock() - since < seconds / 5:
            following = start()
            last()
            last, runs = following, runs + 1
        last()
        if device.type == "cuda":
            torch.cuda.synchronize()
        best = min(best, (clock() - since) / runs)
    return best


def measure_baseline(network: Network, sizes: Sweep, device: torch.device) -> tuple[float, int]:
    """Return the best positions/s of the raw forward pass, and the batch size that reached it."""
    fast = has_native_bfloat16(device)
    folded = fold_batch_norm(network, torch.bfloat16 if fast else torch.float32)
    folded = (pack_weights(folded) if fast and device.type == "cpu" and can_pack() else folded).to(
        device
    )
    results: list[tuple[float, int]] = []
    with torch.inference_mode():
        for batch in sizes.batches:
            planes = random_planes(network, batch).to(device, next(folded.parameters()).dtype)
            if planes.dim() == 4:
                planes = planes.contiguous(memory_format=torch.channels_last)

            def start(planes: torch.Tensor = planes) -> Callable[[], object]:
                outputs = folded(planes)
                return lambda: outputs

            results.append((batch / time_pipelined(start, sizes.seconds / 4, device), batch))
    return max(results)


def count_flops(network: Network) -> int:
    """Return the floating-point operations per position."""
    with torch.inference_mode(), FlopCounterMode(display=False) as counter:
        network(random_planes(network, 1))
    return counter.get_total_flops()


def find_peak_flops(device: torch.device) -> float | None:
    """Return the GPU's peak bfloat16 FLOP/s, or None if unknown."""
    name = torch.cuda.get_device_name(device) if device.type == "cuda" else ""
    return next((1e12 * tera for known, tera in PEAK_TFLOPS.items() if known in name), None)


def benchmark_inference(
    config: Config, sizes: Sweep, device: torch.device
) -> dict[str, tuple[float, int]]:
    """Print inference throughput and return the baseline for each preset."""
    print_header(
        "inference preset", "batch", "positions/s", "baseline", "ratio", "bf16 utilization"
    )
    baselines: dict[str, tuple[float, int]] = {}
    peak_flops = find_peak_flops(device)
    for preset in sizes.presets:
        network = build_network(config, preset).eval()
        baselines[preset] = best, best_batch = measure_baseline(network, sizes, device)
        evaluator = Evaluator(network, device=device.type)  # pyright: ignore[reportArgumentType]
        actions, cost = tables_for(config).actions, count_flops(network)
        for batch in sizes.batches:
            planes = random_planes(network, batch)
            if device.type == "cuda":
                planes = planes.pin_memory()  # the server's shared memory is pinned too
            # A typical position has about 40 legal moves.
            wanted = torch.arange(0, batch * actions, max(1, actions // 40))

            def start(
                planes: torch.Tensor = planes,
                wanted: torch.Tensor = wanted,
                evaluator: Evaluator = evaluator,
            ) -> Callable[[], object]:
                return evaluator.start([planes], wanted)

            speed = batch / time_pipelined(start, sizes.seconds / 4, device)
            share = "unknown" if peak_flops is None else f"{speed * cost / peak_flops:.1%}"
            baseline = f"{format_number(best)} at {best_batch}"
            print_row(preset, batch, format_number(speed), baseline, f"{speed / best:.0%}", share)
    return baselines


# Training.


def generate_shards(config: Config, directory: Path, games: int) -> tuple[list[Weights], float]:
    """Play games with minimal search. Return their shards and the mean decisions per game."""
    lines: list[JobLine] = []
    spec = SelfplayJob(
        config=config.name,
        run_id=RUN_ID,
        games=games,
        out_dir=str(directory),
        parallel_games=games,
        full_simulations=MINIMAL_BUDGET.simulations,
        full_considered=MINIMAL_BUDGET.considered,
        full_fraction=1.0,
    )
    run_selfplay(
        spec, UniformEvaluator(tables_for(config)), JobContext(time.monotonic, lines.append, bool)
    )
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    decisions = sum(shard.decisions for shard in shards)
    return [Weights(shard.sha256, shard.path) for shard in shards], decisions / games


def benchmark_training(
    config: Config,
    sizes: Sweep,
    shards: list[Weights],
    directory: Path,
    baselines: dict[str, tuple[float, int]],
    device: torch.device,
) -> None:
    clock = time.process_time if device.type == "cpu" else time.monotonic
    print_header("training preset", "batch", "samples/s", "baseline, positions/s", "ratio")
    for preset in sizes.presets:
        for batch in sizes.training_batches:
            reports: list[Progress] = []
            report_times: list[float] = []

            def report(
                line: Progress, reports: list[Progress] = reports, report_times=report_times
            ) -> None:
                if line.unit == "rows" and line.rate:
                    report_times.append(clock())
                    reports.append(line)

            def stop(report_times: list[float] = report_times) -> bool:
                return bool(report_times) and clock() - report_times[0] > sizes.seconds

            spec = TrainingJob(
                config=config.name,
                run_id=RUN_ID,
                out_dir=str(directory),
                shards=tuple(shards),
                new_rows=250_000,
                batch_size=batch,
                precision="auto",
                preset=preset,
                lookahead=preset in LOOKAHEAD_TRUNKS,
                threads=1 if device.type == "cpu" else max(1, (os.cpu_count() or 1) // 4),
            )
            train_model(spec, TrainingContext(report, stop, note=lambda _: None, clock=clock))
            speed, (best, best_batch) = reports[-1].rate or 0.0, baselines[preset]
            print_row(
                preset,
                batch,
                format_number(speed),
                f"{format_number(best)} at {best_batch}",
                f"{speed / best:.0%}",
            )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--config", default="hex8_2p")
    parser.add_argument("--preset", choices=GPU_PRESETS, help="measure only this preset")
    parser.add_argument("--device", default="auto", choices=["auto", "cuda", "cpu"])
    parser.add_argument("--quick", action="store_true")
    options = parser.parse_args()
    config = Config.parse(options.config)
    torch.set_num_threads(1)
    enable_tf32()
    # Detect the device in a subprocess, because CUDA cannot be used after a fork.
    script = "import sys; from ringrift.train.inference.evaluator import resolve_device; "
    script += "print(resolve_device(sys.argv[1]).type)"
    kind = subprocess.run(
        [sys.executable, "-c", script, options.device],
        check=True,
        stdout=subprocess.PIPE,
        text=True,
    ).stdout.strip()
    preset = options.preset or default_preset(kind)
    sizes = plan_sweep(kind, options.preset, quick=options.quick)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        shards, length = generate_shards(config, directory, 8 if options.quick else 200)
        network = build_network(config, preset)
        info = WeightsInfo(
            config=config.name, architecture=network.architecture, parent=None, run_id=RUN_ID
        )
        file = save_weights(directory, network, info)
        weights = Weights(file.sha256, str(file.path))
        results = benchmark_selfplay(config, weights, kind, sizes, directory)

        device = resolve_device(kind)  # pyright: ignore[reportArgumentType]
        device_name = torch.cuda.get_device_name() if kind == "cuda" else f"no GPU: {kind}"
        print(f"{device_name}; {os.cpu_count()} cores; {config.name}; torch {torch.__version__}")
        baselines = benchmark_inference(config, sizes, device)
        best, best_batch = baselines[preset]
        print_header(
            f"self-play processes ({preset})",
            "inference",
            "games/s",
            "positions/s",
            "baseline",
            "ratio",
            "worker MB",
            "server MB",
            "GPU MB",
        )
        for result in results:
            sizes_mb = [
                "" if size is None else f"{size / 1e6:,.0f}"
                for size in (result.worker_bytes, result.server_bytes, result.gpu_bytes)
            ]
            print_row(
                result.processes,
                result.mode,
                format_number(result.decisions / length),
                format_number(result.positions),
                f"{format_number(best)} at {best_batch}",
                f"{result.positions / best:.0%}",
                *sizes_mb,
            )
        benchmark_training(config, sizes, shards, directory, baselines, device)


if __name__ == "__main__":
    main()
