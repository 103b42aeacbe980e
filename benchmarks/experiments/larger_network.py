"""Train grown copies of a built-in model on the same samples, and play them against a control.

    python -m benchmarks.experiments.larger_network --out DIR [--games 12500 40000] [--chart FILE]

The built-in `hex8_2p` model plays the games. A copy of each size then draws the same samples, with
a learning rate that falls to zero over the second half. The first size is the control. Each other
size plays it at equal simulations, and the best one also at equal time, which is measured without
batching as in `ringrift serve`. Everything runs on one core and is saved in DIR, so the same
command resumes an interrupted run. `--chart` needs `pip install matplotlib`.
"""

import argparse
import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import torch
from msgspec.structs import replace

from benchmarks.arena import Arena, format_win_rate
from benchmarks.experiments.saved_jobs import load_or_compute, play_builtin_games
from ringrift import Game, Model, builtin, load_model, read_shard
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.player.first_turn import is_first_turn
from ringrift.player.levels import Level
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.rating import Match, head_to_head_difference
from ringrift.stats.scores import Histogram
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_weights, save_weights
from ringrift.train.training.growth import copy_weights
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import TrainingDone, TrainingJob, Weights

CONFIG = Config.parse("hex8_2p")
BUILTIN = builtin.get_model_path(CONFIG.name)
JOBS = 8
LEARNING_RATE = 0.001
SIMULATIONS = 8
MATCH_GAMES = 4_000
EQUAL_TIME_SIMULATIONS = (256, 2_048)
"""The control's budgets in the equal-time matches."""
MATCH_PARTS = 20
"""Each part of a match is saved when it ends."""
TIMED_GAMES = 2
TIMING_ROUNDS = 3


class Lead(NamedTuple):
    """An Elo difference, and half the width of its 95% interval."""

    elo: float
    margin: float


class Result(NamedTuple):
    """A trained copy, its CPU time of training, and its lead over the built-in model."""

    size: str
    model: Path
    seconds: float
    lead: Lead


def grow(size: str, directory: Path) -> Weights:
    """Save a copy of the built-in model with a size such as `4x64`."""
    blocks, channels = map(int, size.split("x"))
    info, source = load_weights(BUILTIN, CONFIG)
    old = source.architecture
    network = initial_network(
        CONFIG,
        0,
        "scout",
        blocks=blocks,
        channels=channels,
        owner=old.owner,
        eliminations=old.eliminations,
        lookahead_version=old.lookahead_version,
    )
    copy_weights(source, network)
    file = save_weights(directory, network, replace(info, architecture=network.architecture))
    return Weights(file.sha256, str(file.path))


def choose_learning_rate(progress: float) -> float:
    return LEARNING_RATE * min(1.0, 2 * (1 - progress))


def train(
    parent: Weights,
    shards: Sequence[Weights],
    samples: int,
    reuse: float,
    directory: Path,
    cache: Path,
) -> list[TrainingDone]:
    """Train a model on `reuse` draws per sample, and return each job's result."""
    context = TrainingContext(lambda progress: None, lambda: False, clock=time.process_time)
    state = None
    results: list[TrainingDone] = []
    for number in range(JOBS):
        job = TrainingJob(
            config=CONFIG.name,
            run_id=f"{number:032x}",
            out_dir=str(directory),
            shards=tuple(shards),
            new_rows=samples // JOBS,
            max_reuse=reuse,
            window_rows=samples,
            parent=parent,
            parent_state=state,
            learning_rate=choose_learning_rate((number + 0.5) / JOBS),
            batch_size=PipelineSettings().batch_size,
            checkpoint_dir=str(directory),
            export_dir=str(cache),
        )
        saved = directory / f"job-{number}.json"
        result = load_or_compute(saved, TrainingDone, train_model, job, context)
        parent = Weights(result.sha256, result.path)
        state = Weights(result.state_sha256, result.state_path)
        results.append(result)
    return results


def list_decisions(shard: Weights) -> list[Game]:
    """Return the positions with a choice in the first games of a shard.

    The first turn is left out, because it has its own costly search, and matches start after it.
    """
    header, records = read_shard(shard.path)
    positions: list[Game] = []
    for record in records[:TIMED_GAMES]:
        game = Game.new(header.config, swap=header.swap)
        for move in record.moves:
            if game.count_legal() > 1 and not is_first_turn(game.tables, game.row):
                positions.append(game.copy())
            game.play(move)
    return positions


def measure_move_s(model: Model, positions: Sequence[Game], simulations: int) -> float:
    model.best_move(positions[0], simulations=simulations)
    started = time.process_time()
    for position in positions:
        model.best_move(position, simulations=simulations)
    return (time.process_time() - started) / len(positions)


def find_equal_budget(
    large: Path, small: Path, positions: Sequence[Game], simulations: int
) -> tuple[int, float]:
    """Return the budget at which `large` takes as long as `small`, and the measured time ratio."""
    models = load_model(large), load_model(small)

    def measure_ratio(budget: int) -> float:
        # The models alternate, because the speed of a shared machine changes within seconds.
        times = [
            [measure_move_s(m, [it], n) for m, n in zip(models, (budget, simulations), strict=True)]
            for it in positions
        ]
        large_s, small_s = map(sum, zip(*times, strict=True))
        return large_s / small_s

    budget = simulations // 2
    ratio = measure_ratio(budget)
    for _ in range(TIMING_ROUNDS):
        budget = max(1, round(budget / ratio))
        ratio = measure_ratio(budget)
    return budget, ratio


def play_at_equal_simulations(model: Path, opponent: Path, games: int, seed: int) -> Histogram:
    arena = Arena(CONFIG, tables_for(CONFIG))
    players = (arena.create_match_player(SIMULATIONS, path) for path in (model, opponent))
    return arena.play(*players, games, seed, concurrent_games=128)


def play_as_served(
    model: Path, budget: int, opponent: Path, simulations: int, games: int, seed: int
) -> Histogram:
    arena = Arena(CONFIG, tables_for(CONFIG))
    lone = arena.create_player(Level(budget, 0.0), model)
    others = arena.create_player(Level(simulations, 0.0), opponent)
    return arena.play(lone, others, games, seed)


def run_match(
    label: str, play: Callable[[int, int], Histogram], games: int, directory: Path
) -> Lead:
    """Play or load a match, print its result, and return the first player's lead."""
    name = f"{label.replace(' ', '-')}-{games}"
    parts = [
        load_or_compute(
            directory / f"{name}-{seed}.json", Histogram, play, games // MATCH_PARTS, seed
        )
        for seed in range(MATCH_PARTS)
    ]
    histogram = tuple(map(sum, zip(*parts, strict=True)))
    lead = head_to_head_difference([Match.from_histogram("a", "b", histogram)], "a", "b")
    assert lead is not None
    elo = f"{lead.elo:+.0f} [{lead.low:.0f}, {lead.high:.0f}] Elo"
    print(f"  {label}: {elo}, {format_win_rate(histogram)}", flush=True)
    return Lead(lead.elo, (lead.high - lead.low) / 2)


def compare_sizes(
    sizes: Sequence[str], games: int, reuse: float, out: Path
) -> tuple[list[Result], Weights]:
    """Train and play each size. Return the results, the control's first, and a shard."""
    shards, samples, _ = play_builtin_games(CONFIG.name, games, out / "games", is_mature=True)
    print(f"{games:,} games have {samples:,} samples", flush=True)
    results: list[Result] = []
    for size in sizes:
        directory = out / f"{games}-games" / size
        jobs = train(grow(size, directory), shards, samples, reuse, directory, out / "samples")
        seconds = sum(job.seconds for job in jobs)
        last = jobs[-1]
        print(
            f"{size}: {seconds:.0f} CPU seconds of training, "
            f"validation losses {last.holdout_policy_loss:.4f} and {last.holdout_value_loss:.4f}",
            flush=True,
        )
        model = Path(last.path)
        name, opponent = ("the control", results[0].model) if results else ("built-in", BUILTIN)
        play = partial(play_at_equal_simulations, model, opponent)
        lead = run_match(f"against {name}", play, MATCH_GAMES, directory)
        if results:
            control = results[0].lead
            lead = Lead(control.elo + lead.elo, math.hypot(control.margin, lead.margin))
        results.append(Result(size, model, seconds, lead))
    return results, shards[0]


def compare_at_equal_time(
    model: Path, control: Path, shard: Weights, lengths: Sequence[int]
) -> None:
    print(f"{model.parent.name} at equal time", flush=True)
    positions = list_decisions(shard)
    for simulations, games in zip(EQUAL_TIME_SIMULATIONS, lengths, strict=True):
        if not games:
            continue
        saved = model.parent / f"budget-{simulations}.json"
        budget, ratio = load_or_compute(
            saved, tuple[int, float], find_equal_budget, model, control, positions, simulations
        )
        print(f"  {budget} simulations take {ratio:.2f} times as long as {simulations}", flush=True)
        play = partial(play_as_served, model, budget, control, simulations)
        run_match(f"{budget} against {simulations}", play, games, model.parent)


def draw_chart(results: Sequence[Result], path: Path) -> None:
    from matplotlib import pyplot

    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "ringrift"})
    figure, axes = pyplot.subplots(figsize=(7, 3.4), layout="constrained")
    for size in dict.fromkeys(it.size for it in results):
        points = [(it.seconds / 60, *it.lead) for it in results if it.size == size]
        minutes, elos, margins = zip((0, 0, 0), *points, strict=True)
        axes.errorbar(minutes, elos, margins, marker="o", capsize=3, label=size.replace("x", " × "))
    axes.set(xlabel="CPU minutes of training", ylabel="Elo against the built-in model")
    axes.grid(alpha=0.3)
    axes.legend(title="Blocks × channels", loc="lower right")
    figure.savefig(path, metadata={"Date": None})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument(
        "--games", type=int, nargs="+", default=[12_500, 40_000], help="self-play games of each run"
    )
    parser.add_argument(
        "--sizes", nargs="+", default=["2x32", "4x32", "4x64"], help="blocks and channels"
    )
    parser.add_argument("--reuse", type=float, default=3.0, help="draws per sample")
    parser.add_argument(
        "--timed-games",
        type=int,
        nargs=2,
        default=[1_000, 400],
        help="games in the time of 256 and of 2,048 simulations; 0 skips a match",
    )
    parser.add_argument("--chart", type=Path, help="draw the results in this SVG file")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    out = options.out.resolve()
    runs = [compare_sizes(options.sizes, games, options.reuse, out) for games in options.games]
    if options.chart:
        draw_chart([result for results, _ in runs for result in results], options.chart)
    (control, *grown), shard = runs[-1]
    best = max(grown, key=lambda result: result.lead.elo)
    compare_at_equal_time(best.model, control.model, shard, options.timed_games)


if __name__ == "__main__":
    main()
