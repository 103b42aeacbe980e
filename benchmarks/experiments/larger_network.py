"""Train `scout`, `scout64` and `v2` on the same games, and play the larger ones against `scout`.

    python -m benchmarks.experiments.larger_network --out DIR [--games 20000] [--reuse 2]

The built-in `hex8_2p` model plays the games with default settings. Each network starts from random
weights, uses lookahead features, and draws the same samples in six jobs. The matches use the search
of `Model.best_move`, at equal simulations and at equal time. Time is measured without batching, as
in `ringrift play`. Everything runs on one core and is saved in DIR, so the same command resumes an
interrupted run.
"""

import argparse
import time
from collections.abc import Sequence
from pathlib import Path

import torch

from benchmarks.arena import Arena, format_win_rate
from benchmarks.experiments.saved_jobs import load_or_compute, play_builtin_games
from ringrift import Game, Model, load_model, read_shard
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.node.pipeline.cluster.scaling import get_width_factor
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.player.levels import Level
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.stats.rating import Match, head_to_head_difference
from ringrift.train.stats.scores import Histogram
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import Preset, TrainingDone, TrainingJob, Weights

CONFIG = Config.parse("hex8_2p")
PRESETS: tuple[Preset, ...] = ("scout", "scout64", "v2")
JOBS = 6
MATCH_GAMES = {32: 600, 512: 200}
"""The length of the matches, by the simulations of `scout`."""
TIMED_GAMES = 6
TIMING_ROUNDS = 3


def train(preset: Preset, shards: Sequence[Weights], samples: int, out: Path) -> TrainingDone:
    """Train a preset on `samples` draws, and return its last job's result."""
    settings = PipelineSettings()
    directory = out / preset
    context = TrainingContext(lambda progress: None, lambda: False, clock=time.process_time)
    result = None
    for number in range(JOBS):
        job = TrainingJob(
            config=CONFIG.name,
            run_id=f"{number:032x}",
            out_dir=str(directory),
            shards=tuple(shards),
            new_rows=samples // JOBS,
            max_reuse=1.0,
            window_rows=samples,
            parent=result and Weights(result.sha256, result.path),
            parent_state=result and Weights(result.state_sha256, result.state_path),
            learning_rate=settings.learning_rate * get_width_factor(preset),
            batch_size=settings.batch_size,
            preset=preset,
            lookahead=True,
            checkpoint_dir=str(directory),
            export_dir=str(out / "samples"),
        )
        saved = directory / f"job-{number}.json"
        result = load_or_compute(saved, TrainingDone, train_model, job, context)
    assert result is not None
    return result


def list_decisions(shard: Weights) -> list[Game]:
    """Return the positions with a choice in the first games of a shard."""
    header, records = read_shard(shard.path)
    positions: list[Game] = []
    for record in records[:TIMED_GAMES]:
        game = Game.new(header.config, swap=header.swap)
        for move in record.moves:
            if game.count_legal() > 1:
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
    large: str, small: str, positions: Sequence[Game], simulations: int
) -> tuple[int, float]:
    """Return the budget at which `large` takes as long as `small`, and the measured time ratio."""
    model = load_model(large)
    target_s = measure_move_s(load_model(small), positions, simulations)
    budget = simulations // 4
    ratio = measure_move_s(model, positions, budget) / target_s
    for _ in range(TIMING_ROUNDS):
        budget = max(1, round(budget / ratio))
        ratio = measure_move_s(model, positions, budget) / target_s
    return budget, ratio


def play(large: str, budget: int, small: str, simulations: int) -> Histogram:
    arena = Arena(CONFIG, tables_for(CONFIG))
    lone = arena.create_player(Level(budget, 0.0), Path(large))
    others = arena.create_player(Level(simulations, 0.0), Path(small))
    return arena.play(lone, others, MATCH_GAMES[simulations], seed=simulations)


def format_result(histogram: Histogram) -> str:
    match = Match.from_histogram("large", "small", histogram)
    lead = head_to_head_difference([match], "large", "small")
    assert lead is not None
    return f"{lead.elo:+.0f} [{lead.low:.0f}, {lead.high:.0f}] Elo, {format_win_rate(histogram)}"


def compare(large: str, small: str, positions: Sequence[Game], directory: Path) -> None:
    """Print the results of `large` against `small`, at equal simulations and at equal time."""
    for simulations in MATCH_GAMES:
        saved = directory / f"budget-{simulations}.json"
        equal, ratio = load_or_compute(
            saved, tuple[int, float], find_equal_budget, large, small, positions, simulations
        )
        for budget, label in ((simulations, "equal simulations"), (equal, f"time × {ratio:.2f}")):
            saved = directory / f"match-{budget}-{simulations}.json"
            histogram = load_or_compute(saved, Histogram, play, large, budget, small, simulations)
            result = format_result(histogram)
            print(f"  {budget} against {simulations} ({label}): {result}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument("--games", type=int, default=20_000, help="self-play games")
    parser.add_argument("--reuse", type=float, default=2.0, help="draws per sample")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    out = options.out.resolve()
    shards, samples = play_builtin_games(CONFIG.name, options.games, out / "games")
    print(f"{options.games:,} games have {samples:,} samples", flush=True)
    positions = list_decisions(shards[0])
    models: dict[str, str] = {}
    for preset in PRESETS:
        result = train(preset, shards, int(options.reuse * samples), out)
        models[preset] = result.path
        print(
            f"{preset}: {1e6 * result.seconds / result.rows_drawn:.0f} CPU µs per sample, "
            f"validation losses {result.holdout_policy_loss:.3f} and "
            f"{result.holdout_value_loss:.3f}",
            flush=True,
        )
        if preset != "scout":
            compare(result.path, models["scout"], positions, out / preset)


if __name__ == "__main__":
    main()
