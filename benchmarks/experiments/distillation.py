"""Compare two ways for a grown model to teach the small one, at equal CPU time.

    python -m benchmarks.experiments.distillation --out DIR [--teacher-games 4000]

DIR is the directory of `larger_network`, whose missing jobs run first. Its control is the student,
and its 4 × 64 copy is the teacher. One copy of the student trains on new games of the teacher, as
in a cluster. Another spends the CPU time of those games and their training on the teacher's outputs
for stored positions. Each copy then plays the student.
"""

import argparse
import hashlib
import time
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

import torch

from benchmarks.experiments import larger_network
from benchmarks.experiments.larger_network import CONFIG, compare_sizes, run_match
from benchmarks.experiments.saved_jobs import load_or_compute, play_builtin_games, play_games
from ringrift.settings.schema import PipelineSettings
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.window import open_window
from ringrift.train.network.weights import load_weights, save_weights
from ringrift.train.training.imitation import relabel_batch
from ringrift.train.training.learner import Learner
from ringrift.train.training.loop import TrainingContext, TrainingLoop
from ringrift.wire.job import TrainingJob, Weights

SAMPLES_PER_ROUND = 20_000


def train_on_games(student: Path, teacher: Path, games: int, out: Path) -> tuple[Path, float]:
    """Return the student after training on the teacher's games, and the total CPU time."""
    played = play_games(teacher, CONFIG.name, games, out / "games", is_mature=True)
    parent = Weights(hashlib.sha256(student.read_bytes()).hexdigest(), str(student))
    reuse = PipelineSettings().max_reuse
    jobs = larger_network.train(parent, played.shards, played.samples, reuse, out, out / "samples")
    return Path(jobs[-1].path), played.cpu_s + sum(job.seconds for job in jobs)


def distill(
    student: Path, teacher: Path, shards: Sequence[Weights], seconds: float, out: Path
) -> str:
    """Train the student on the teacher's outputs for `seconds`, and return the new file's path."""
    context = TrainingContext(lambda progress: None, lambda: False)
    window = open_window(
        out / "samples",
        CONFIG,
        shards,
        window_rows=1 << 40,
        progress=lambda done, total: None,
        stop=context.stop,
        note=context.note,
    )
    assert window is not None
    info, network = load_weights(student, CONFIG)
    learner = Learner(network, context.team, "float32")
    relabel = partial(relabel_batch, load_weights(teacher, CONFIG)[1].eval(), CONFIG)
    started = time.process_time()
    while (fraction := (time.process_time() - started) / seconds) < 1:
        job = TrainingJob(
            config=CONFIG.name,
            run_id=f"{learner.rows:032x}",
            out_dir=str(out),
            shards=tuple(shards),
            new_rows=SAMPLES_PER_ROUND,
            learning_rate=larger_network.choose_learning_rate(fraction),
            batch_size=PipelineSettings().batch_size,
        )
        loop = TrainingLoop(job, learner, window, SAMPLES_PER_ROUND, context, relabel)
        with closing(loop.loader):
            loop.train()
    print(f"Distilled {learner.rows:,} samples", flush=True)
    return str(save_weights(out, learner.average, info).path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument("--games", type=int, default=40_000, help="the run of `larger_network`")
    parser.add_argument("--teacher-games", type=int, default=4_000, help="sets the CPU time")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    out = options.out.resolve()
    results, _ = compare_sizes(("2x32", "4x64"), options.games, PipelineSettings().max_reuse, out)
    student, teacher = (result.model for result in results)
    directory = out / f"taught-{options.games}-{options.teacher_games}"
    taught, seconds = train_on_games(student, teacher, options.teacher_games, directory)
    print(f"Each method has {seconds:.0f} CPU seconds", flush=True)
    shards = play_builtin_games(CONFIG.name, options.games, out / "games", is_mature=True).shards
    saved = directory / "distilled.json"
    distilled = Path(load_or_compute(saved, str, distill, student, teacher, shards, seconds, out))
    for label, model in (("games", taught), ("outputs", distilled)):
        play = partial(larger_network.play_at_equal_simulations, model, student)
        run_match(f"trained on its {label}", play, larger_network.MATCH_GAMES, directory)


if __name__ == "__main__":
    main()
