"""Measure each preset's inference and training on a GPU, or on the CPU if there is none.

    python -m benchmarks.gpu [--config hex8_2p] [--preset v3] [--device cuda] [--quick]

Prints two Markdown tables. The baseline in each is the raw forward pass, at its best batch size,
on data that is already on the device. `ringrift doctor gpu` measures self-play.

- Inference: positions/s including transfers, and utilization of the GPU's bfloat16 peak if known.
- Training: samples/s including data loading.

GPU results use wall-clock time, so the GPU should be otherwise idle. CPU results use CPU time.
`--quick` gives rough results in about a minute.
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from torch.utils.flop_counter import FlopCounterMode

from ringrift.base.limits import detect_usable_cores
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.stats.schedule import training_core_count
from ringrift.train.base.context import JobContext
from ringrift.train.base.cuda import enable_tf32
from ringrift.train.check.throughput import NEWEST_LOOKAHEAD, build_gpu_network
from ringrift.train.cpu.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.evaluator import Evaluator, resolve_device
from ringrift.train.network import PRESETS, Network
from ringrift.train.network.inputs import packed_size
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
MINIMAL_BUDGET = Budget(2, 2)


@dataclass(frozen=True, slots=True)
class Sweep:
    """The presets and sizes to measure, and the duration of each measurement."""

    presets: tuple[str, ...]
    batches: tuple[int, ...]
    training_batches: tuple[int, ...]
    seconds: float


def plan_sweep(device: str, only: str | None, *, quick: bool) -> Sweep:
    """Choose sizes that suit the device, for the preset `only` or for all GPU presets."""
    if quick:
        batches = (64,) if device == "cpu" else (64, 1024)
        return Sweep((only or default_preset(device),), batches, batches, 2.0)
    presets = (only,) if only else GPU_PRESETS
    if device == "cpu":
        return Sweep(presets, (16, 64, 256), (64, 256), 10.0)
    return Sweep(presets, (64, 256, 512, 1024, 2048, 4096), (256, 1024, 4096), 10.0)


def default_preset(device: str) -> str:
    """Return the preset of a quick run."""
    return "tiny" if device == "cpu" else "v3"


def print_row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def print_header(*names: str) -> None:
    print()
    print_row(*names)
    print_row(*["---"] * len(names))


def format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


# Inference.


def random_planes(network: Network, batch: int) -> torch.Tensor:
    a = network.architecture
    shape = (a.planes, a.height, a.width)
    if network.lookahead is not None:
        shape = (packed_size(tables_for(network.lookahead.config)),)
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
        network = build_gpu_network(config, preset).eval()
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


def generate_shards(config: Config, directory: Path, games: int) -> list[Weights]:
    """Play games with minimal search, and return their shards."""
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
    return [Weights(line.sha256, line.path) for line in lines if isinstance(line, ShardWritten)]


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
                lookahead_version=NEWEST_LOOKAHEAD,
                threads=1 if device.type == "cpu" else training_core_count(detect_usable_cores()),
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
    device = resolve_device(options.device)
    sizes = plan_sweep(device.type, options.preset, quick=options.quick)
    name = torch.cuda.get_device_name() if device.type == "cuda" else "no GPU"
    print(f"{name}; {detect_usable_cores()} cores; {config.name}; torch {torch.__version__}")
    baselines = benchmark_inference(config, sizes, device)
    with tempfile.TemporaryDirectory() as directory:
        shards = generate_shards(config, Path(directory), 8 if options.quick else 200)
        benchmark_training(config, sizes, shards, Path(directory), baselines, device)


if __name__ == "__main__":
    main()
