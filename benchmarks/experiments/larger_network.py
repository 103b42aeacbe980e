"""Train grown copies of a built-in model on the same samples, and play them against a control.

    python -m benchmarks.experiments.larger_network --out DIR [--games 12500 50000]

The built-in `hex8_2p` model plays the games. A copy of each size then draws the same samples, with
a learning rate that falls to zero over the second half. The first size is the control. Each other
size plays it at equal simulations, and the best one also at equal time, which is measured without
batching as in `ringrift serve`. Everything runs on one core and is saved in DIR, so the same
command resumes an interrupted run.
"""

import argparse
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import torch
from msgspec.structs import replace

from benchmarks.arena import Arena, format_win_rate
from benchmarks.experiments.saved_jobs import load_or_compute, play_builtin_games
from ringrift import Game, Model, builtin, load_model, read_shard
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.player.first_turn import is_first_turn
from ringrift.player.levels import Level
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_weights, save_weights
from ringrift.train.stats.rating import Match, head_to_head_difference
from ringrift.train.stats.scores import Histogram
from ringrift.train.training.growth import copy_weights
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import TrainingDone, TrainingJob, Weights

CONFIG = Config.parse("hex8_2p")
BUILTIN = builtin.get_model_path(CONFIG.name)
JOBS = 8
LEARNING_RATE = 0.001
SIMULATIONS = 8
MATCH_GAMES = 4_000
EQUAL_TIME_GAMES = {256: 1_000, 2_048: 400}
"""The length of the equal-time matches, by the simulations of the control."""
MATCH_PARTS = 20
"""Each part of a match is saved when it ends."""
TIMED_GAMES = 2
TIMING_ROUNDS = 3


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


def train(
    size: str, shards: Sequence[Weights], samples: int, reuse: float, directory: Path, cache: Path
) -> list[TrainingDone]:
    """Train a grown copy on `reuse` draws per sample, and return each job's result."""
    context = TrainingContext(lambda progress: None, lambda: False, clock=time.process_time)
    parent = grow(size, directory)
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
            learning_rate=LEARNING_RATE * min(1.0, 2 * (1 - (number + 0.5) / JOBS)),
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
) -> float:
    """Play or load a match, print its result, and return the first player's Elo lead."""
    name = label.replace(" ", "-")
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
    return lead.elo


def compare_sizes(
    sizes: Sequence[str], games: int, reuse: float, out: Path
) -> tuple[Path, Path, Weights]:
    """Train and play each size. Return the best model, the control and a shard of the games."""
    shards, samples = play_builtin_games(CONFIG.name, games, out / "games", is_mature=True)
    print(f"{games:,} games have {samples:,} samples", flush=True)
    models: list[Path] = []
    leads: dict[Path, float] = {}
    for size in sizes:
        directory = out / f"{games}-games" / size
        results = train(size, shards, samples, reuse, directory, out / "samples")
        last = results[-1]
        print(
            f"{size}: {sum(it.seconds for it in results):.0f} CPU seconds of training, "
            f"validation losses {last.holdout_policy_loss:.4f} and {last.holdout_value_loss:.4f}",
            flush=True,
        )
        model = Path(last.path)
        name, opponent = ("the control", models[0]) if models else ("built-in", BUILTIN)
        play = partial(play_at_equal_simulations, model, opponent)
        leads[model] = run_match(f"against {name}", play, MATCH_GAMES, directory)
        models.append(model)
    return max(models[1:], key=leads.__getitem__), models[0], shards[0]


def compare_at_equal_time(model: Path, control: Path, shard: Weights) -> None:
    print(f"{model.parent.name} at equal time", flush=True)
    positions = list_decisions(shard)
    for simulations, games in EQUAL_TIME_GAMES.items():
        saved = model.parent / f"budget-{simulations}.json"
        budget, ratio = load_or_compute(
            saved, tuple[int, float], find_equal_budget, model, control, positions, simulations
        )
        print(f"  {budget} simulations take {ratio:.2f} times as long as {simulations}", flush=True)
        play = partial(play_as_served, model, budget, control, simulations)
        run_match(f"{budget} against {simulations}", play, games, model.parent)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument(
        "--games", type=int, nargs="+", default=[12_500, 50_000], help="self-play games of each run"
    )
    parser.add_argument(
        "--sizes", nargs="+", default=["2x32", "4x32", "4x64"], help="blocks and channels"
    )
    parser.add_argument("--reuse", type=float, default=3.0, help="draws per sample")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    out = options.out.resolve()
    runs = [compare_sizes(options.sizes, games, options.reuse, out) for games in options.games]
    compare_at_equal_time(*runs[-1])


if __name__ == "__main__":
    main()
