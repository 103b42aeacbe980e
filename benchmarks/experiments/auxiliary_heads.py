"""Compare validation losses of models trained with and without auxiliary heads.

    python -m benchmarks.experiments.auxiliary_heads --run DIR [--samples 100000] [--seeds 3]

Each model is trained from scratch on one core, on the same number of samples from the latest games
of a `ringrift learn` run. Prints the mean policy and value cross-entropy in nats, and each seed's
difference from the model without auxiliary heads.
"""

import argparse
import statistics
import tempfile
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from unittest.mock import patch

from ringrift.learn.journal import read_events
from ringrift.learn.progress import Progress, replay_events
from ringrift.node.data.blobs import BlobStore
from ringrift.train.base.process import limit_cpu_usage
from ringrift.wire.job import Head, TrainingJob, Weights

VARIANTS: tuple[tuple[Head, ...], ...] = (
    (),
    ("owner",),
    ("eliminations",),
    ("owner", "eliminations"),
)
WINDOW_SAMPLES = 100_000
VALIDATION_SAMPLES = 20_000


def load_progress(directory: Path) -> Progress:
    progress = replay_events(read_events((directory / "journal").read_bytes(), str(directory))[0])
    assert progress is not None
    return progress


def train_and_validate(
    directory: Path, heads: tuple[Head, ...], seed: int, samples: int
) -> tuple[float, float]:
    """Train a model with the given heads and return its policy and value validation losses."""
    from ringrift.train.training import trainer

    progress, blobs = load_progress(directory), BlobStore(directory / "blobs")
    with (
        tempfile.TemporaryDirectory() as out,
        patch.object(trainer, "_MAX_VALIDATION_SAMPLES", VALIDATION_SAMPLES),
    ):
        job = TrainingJob(
            config=progress.settings.config,
            run_id=f"{seed:032x}",
            out_dir=out,
            shards=tuple(Weights(shard, str(blobs.path(shard))) for shard in progress.shards),
            new_rows=samples // 4,
            window_rows=WINDOW_SAMPLES,
            export_dir=str(directory / "work" / "exports"),
            precision="auto",
            heads=heads,
        )
        result = trainer.train_model(job, trainer.TrainingContext(lambda _: None, lambda: False))
    assert result is not None and result.holdout_policy_loss and result.holdout_value_loss
    return result.holdout_policy_loss, result.holdout_value_loss


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare auxiliary heads on one run's games.")
    parser.add_argument("--run", type=Path, required=True)
    parser.add_argument("--samples", type=int, default=100_000)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--cores", type=int, default=2)
    options = parser.parse_args()
    seeds = range(1, options.seeds + 1)
    with ProcessPoolExecutor(
        options.cores, get_context("spawn"), initializer=limit_cpu_usage, initargs=(1,)
    ) as pool:
        pending = {
            heads: [
                pool.submit(train_and_validate, options.run, heads, seed, options.samples)
                for seed in seeds
            ]
            for heads in VARIANTS
        }
        baseline = [future.result() for future in pending[()]]
        for heads, futures in pending.items():
            losses = [future.result() for future in futures]
            cells = [" + ".join(heads) or "none"]
            for index, name in enumerate(("policy", "value")):
                mean = statistics.mean(loss[index] for loss in losses)
                deltas = [a[index] - b[index] for a, b in zip(losses, baseline, strict=True)]
                cells.append(f"{name} {mean:.4f} ({', '.join(f'{x:+.4f}' for x in deltas)})")
            print(" | ".join(cells), flush=True)


if __name__ == "__main__":
    main()
