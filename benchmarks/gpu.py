"""What a graphics card, or the processor where there is none, brings for selfplay and fits.

Run `python benchmarks/gpu.py [--config hex8_2p] [--preset v3] [--device cuda]`; `--quick` takes a
minute on two cores and is rough. It prints tables for docs. Beside each figure
stands its peer, the bare network: called as it is, on data that lies on the device, at its best
batch; and the figure's share of that.

- selfplay: how many search processes share one evaluator process, as on a node; "own" has each
  judge by itself. Positions a second are counted. Games a second follow from decisions a second and
  the length of games that hardly search, by an untrained network.
- networks: positions judged a second as the evaluator process does it, transfers included, and the
  share of the card's peak in bfloat16, where that is known
- fits: rows a second, reading included

On a card nothing else should run meanwhile: seconds are those of the wall clock. On a processor
they are those that one core has worked, for games and their evaluator together.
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
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference.evaluator import (
    Evaluator,
    has_native_bfloat16,
    load_evaluator,
    resolve_device,
)
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.train.network import PRESETS, Network, initial_network
from ringrift.train.network.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.train.runner.precompile import UniformEvaluator
from ringrift.train.search.search import Budget
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import JobLine, Progress, SelfplayJob, ShardWritten, TrainingJob, Weights

ON_CARDS = tuple(name for name, fields in PRESETS.items() if not fields.get("outlook"))
PEAKS = {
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
"""TFLOP/s in bfloat16 without sparsity; the first name that fits counts."""
RUN = "0" * 32
BUDGETS = Budgets(full=Budget(32, 16), cheap=Budget(8, 8), full_fraction=0.25)
SHORT = Budget(2, 2)


@dataclass(frozen=True, slots=True)
class Extent:
    """How much is measured, and for how long each."""

    presets: tuple[str, ...]
    batches: tuple[int, ...]
    processes: tuple[int, ...]
    fit_batches: tuple[int, ...]
    seconds: float


def extent(device: str, only: str | None, *, quick: bool) -> Extent:
    """What is worth measuring on this device, of one network or of all."""
    if quick:
        batches = (64,) if device == "cpu" else (64, 1024)
        return Extent((only or played_with(device),), batches, (1, 2), batches, 2.0)
    presets = (only,) if only else ON_CARDS
    cores = max(2, os.cpu_count() or 1)
    counts = tuple(n for n in (1, 2, 4, 8, 12, 16, 24, 32, 48, 64) if n <= cores)
    if device == "cpu":
        return Extent(presets, (16, 64, 256), counts, (64, 256), 10.0)
    return Extent(presets, (64, 256, 512, 1024, 2048, 4096), counts, (256, 1024, 4096), 10.0)


def played_with(device: str) -> str:
    """The network whose selfplay is measured, unless another is asked for."""
    return "tiny" if device == "cpu" else "v3"


def row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def table(*names: str) -> None:
    print()
    row(*names)
    row(*["---"] * len(names))


def figure(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


# Selfplay. Its processes are forks, so this comes before anything here uses a card.


def played(
    config: Config, weights: Weights, place: Path | None, counts: NDArray[np.int64], seed: int
) -> None:
    """Play until killed; `counts` has the positions judged and the decisions made so far."""
    tables = tables_for(config)
    if place is None:
        evaluator = load_evaluator(config, Path(weights.path), seed=0)
        slots = job.MAX_FUSED_PARALLEL_GAMES if evaluator.is_fused else 32
    else:
        slots = job.MIN_SERVER_PARALLEL_GAMES
        evaluator = SharedEvaluator(place, Hello(config.name, slots // GROUPS, weights, 0))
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
def evaluator_process(device: str, directory: Path) -> Iterator[tuple[Path, psutil.Process]]:
    """As a node starts it for a card."""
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


def worked(processes: Iterable[psutil.Process]) -> float:
    """Seconds that cores have spent on these processes."""
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def rates(
    config: Config,
    weights: Weights,
    served: tuple[Path, psutil.Process] | None,
    processes: int,
    device: str,
    seconds: float,
) -> tuple[NDArray[np.float64], int]:
    """Positions and decisions a second of so many processes, and the memory of one."""
    place = None if served is None else served[0]
    shared = RawArray("q", 2 * processes)
    counts = np.frombuffer(shared, dtype=np.int64).reshape(processes, 2)
    context = get_context("fork")
    players = [
        context.Process(target=played, args=(config, weights, place, counts[i], i), daemon=True)
        for i in range(processes)
    ]
    for player in players:
        player.start()
    try:
        while (counts[:, 1] == 0).any():
            time.sleep(0.05)
            if not all(player.is_alive() for player in players):
                raise SystemExit("A game process has ended; see above.")
        seen = [psutil.Process(player.pid) for player in players]
        everybody = seen if served is None else [*seen, served[1]]

        def clock() -> float:
            return worked(everybody) if device == "cpu" else time.monotonic()

        before, start = counts.sum(0), clock()
        time.sleep(seconds)
        return (counts.sum(0) - before) / (clock() - start), seen[0].memory_info().rss
    finally:
        for player in players:
            player.kill()
            player.join()


def card_bytes() -> int | None:
    """Memory in use on the first card, None without one."""
    if shutil.which("nvidia-smi") is None:
        return None
    command = ["nvidia-smi", "--query-gpu=memory.used", "--format=csv,noheader,nounits", "-i", "0"]
    said = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return int(said) << 20 if said.strip().isdigit() else None


@dataclass(frozen=True, slots=True)
class Played:
    processes: int
    way: str
    positions: float
    decisions: float
    game_bytes: int
    evaluator_bytes: int | None
    card_bytes: int | None


def selfplay(
    config: Config, weights: Weights, device: str, sizes: Extent, directory: Path
) -> list[Played]:
    found: list[Played] = []
    for count in sizes.processes:
        before = card_bytes()
        with evaluator_process(device, directory) as served:
            (positions, decisions), size = rates(
                config, weights, served, count, device, sizes.seconds
            )
            used = None if before is None else (card_bytes() or 0) - before
            own = served[1].memory_info().rss
            found.append(Played(count, "shared", positions, decisions, size, own, used))
        (positions, decisions), size = rates(config, weights, None, count, device, sizes.seconds)
        found.append(Played(count, "own", positions, decisions, size, None, None))
    return found


# Networks.


def noise(network: Network, batch: int) -> torch.Tensor:
    a = network.architecture
    planes = np.random.default_rng(0).random((batch, a.planes, a.height, a.width)) < 0.2
    return torch.as_tensor(planes.astype(np.float32))


def each(start: Callable[[], Callable[[], object]], seconds: float, device: torch.device) -> float:
    """Seconds of one call, the next always started before the last is waited for."""
    clock = time.thread_time if device.type == "cpu" else time.perf_counter
    start()()
    best, begun = float("inf"), time.perf_counter()
    while time.perf_counter() - begun < seconds:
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


def bare(network: Network, sizes: Extent, device: torch.device) -> tuple[float, int]:
    """The most positions a second of the network alone, and the batch."""
    fast = has_native_bfloat16(device)
    plain = fold_batch_norm(network, torch.bfloat16 if fast else torch.float32)
    plain = (pack_weights(plain) if fast and device.type == "cpu" and can_pack() else plain).to(
        device
    )
    found: list[tuple[float, int]] = []
    with torch.inference_mode():
        for batch in sizes.batches:
            planes = noise(network, batch).to(device, next(plain.parameters()).dtype)
            planes = planes.contiguous(memory_format=torch.channels_last)

            def start(planes: torch.Tensor = planes) -> Callable[[], object]:
                outputs = plain(planes)
                return lambda: outputs

            found.append((batch / each(start, sizes.seconds / 4, device), batch))
    return max(found)


def flops(network: Network) -> int:
    """Floating-point operations of one position."""
    with torch.inference_mode(), FlopCounterMode(display=False) as counter:
        network(noise(network, 1))
    return counter.get_total_flops()


def peak(device: torch.device) -> float | None:
    """FLOP/s of this card in bfloat16."""
    name = torch.cuda.get_device_name(device) if device.type == "cuda" else ""
    return next((1e12 * tera for known, tera in PEAKS.items() if known in name), None)


def networks(config: Config, sizes: Extent, device: torch.device) -> dict[str, tuple[float, int]]:
    """Print what each judges; return what each reaches alone."""
    table("network", "batch", "positions/s", "bare network", "ratio", "of the bf16 peak")
    peers: dict[str, tuple[float, int]] = {}
    most = peak(device)
    for preset in sizes.presets:
        network = initial_network(config, 0, preset, scalars=0).eval()
        peers[preset] = best, at = bare(network, sizes, device)
        evaluator = Evaluator(network, device=device.type)  # pyright: ignore[reportArgumentType]
        actions, cost = tables_for(config).actions, flops(network)
        for batch in sizes.batches:
            planes = noise(network, batch)
            if device.type == "cuda":
                planes = planes.pin_memory()  # as the memory is that games share with the process
            # Some forty choices are legal at once.
            wanted = torch.arange(0, batch * actions, max(1, actions // 40))

            def start(
                planes: torch.Tensor = planes,
                wanted: torch.Tensor = wanted,
                evaluator: Evaluator = evaluator,
            ) -> Callable[[], object]:
                return evaluator.start([planes], wanted)

            speed = batch / each(start, sizes.seconds / 4, device)
            share = "unknown" if most is None else f"{speed * cost / most:.1%}"
            peer = f"{figure(best)} at {at}"
            row(preset, batch, figure(speed), peer, f"{speed / best:.0%}", share)
    return peers


# Fits.


def short_games(config: Config, directory: Path, games: int) -> tuple[list[Weights], float]:
    """Shards of games that hardly search, and the decisions of a game."""
    lines: list[JobLine] = []
    spec = SelfplayJob(
        config=config.name,
        run_id=RUN,
        games=games,
        out_dir=str(directory),
        parallel_games=games,
        full_simulations=SHORT.simulations,
        full_considered=SHORT.considered,
        full_fraction=1.0,
    )
    run_selfplay(
        spec, UniformEvaluator(tables_for(config)), JobContext(time.monotonic, lines.append, bool)
    )
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    decisions = sum(shard.decisions for shard in shards)
    return [Weights(shard.sha256, shard.path) for shard in shards], decisions / games


def fits(
    config: Config,
    sizes: Extent,
    shards: list[Weights],
    directory: Path,
    peers: dict[str, tuple[float, int]],
    device: torch.device,
) -> None:
    clock = time.process_time if device.type == "cpu" else time.monotonic
    table("fit of", "batch", "rows/s", "bare network, positions/s", "ratio")
    for preset in sizes.presets:
        for batch in sizes.fit_batches:
            said: list[Progress] = []
            begun: list[float] = []

            def report(line: Progress, said: list[Progress] = said, begun=begun) -> None:
                if line.unit == "rows" and line.rate:
                    begun.append(clock())
                    said.append(line)

            def stop(begun: list[float] = begun) -> bool:
                return bool(begun) and clock() - begun[0] > sizes.seconds

            spec = TrainingJob(
                config=config.name,
                run_id=RUN,
                out_dir=str(directory),
                shards=tuple(shards),
                new_rows=250_000,
                batch_size=batch,
                precision="auto",
                preset=preset,
            )
            train_model(spec, TrainingContext(report, stop, note=lambda _: None, clock=clock))
            speed, (best, at) = said[-1].rate or 0.0, peers[preset]
            row(preset, batch, figure(speed), f"{figure(best)} at {at}", f"{speed / best:.0%}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--config", default="hex8_2p")
    parser.add_argument("--preset", choices=ON_CARDS, help="only this network")
    parser.add_argument("--device", default="auto", choices=["auto", "cuda", "cpu"])
    parser.add_argument("--quick", action="store_true")
    given = parser.parse_args()
    config = Config.parse(given.config)
    torch.set_num_threads(1)
    # Asked in another process: forks of one that has used a card cannot use it.
    asked = "import sys; from ringrift.train.inference.evaluator import device_for; "
    asked += "print(device_for(sys.argv[1]).type)"
    kind = subprocess.run(
        [sys.executable, "-c", asked, given.device], check=True, stdout=subprocess.PIPE, text=True
    ).stdout.strip()
    preset = given.preset or played_with(kind)
    sizes = extent(kind, given.preset, quick=given.quick)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        shards, length = short_games(config, directory, 8 if given.quick else 200)
        network = initial_network(config, 0, preset, scalars=0)
        info = WeightsInfo(
            config=config.name, architecture=network.architecture, parent=None, run_id=RUN
        )
        file = save_weights(directory, network, info)
        weights = Weights(file.sha256, str(file.path))
        found = selfplay(config, weights, kind, sizes, directory)

        device = resolve_device(kind)  # pyright: ignore[reportArgumentType]
        what = torch.cuda.get_device_name() if kind == "cuda" else f"no card: {kind}"
        print(f"{what}; {os.cpu_count()} cores; {config.name}; torch {torch.__version__}")
        peers = networks(config, sizes, device)
        best, at = peers[preset]
        table(
            f"selfplay of {preset}, processes",
            "evaluator",
            "games/s",
            "positions/s",
            "bare network",
            "ratio",
            "MB a game process",
            "MB the evaluator process",
            "MB of the card",
        )
        for it in found:
            sizes_mb = [
                "" if size is None else f"{size / 1e6:,.0f}"
                for size in (it.game_bytes, it.evaluator_bytes, it.card_bytes)
            ]
            row(
                it.processes,
                it.way,
                figure(it.decisions / length),
                figure(it.positions),
                f"{figure(best)} at {at}",
                f"{it.positions / best:.0%}",
                *sizes_mb,
            )
        fits(config, sizes, shards, directory, peers, device)


if __name__ == "__main__":
    main()
