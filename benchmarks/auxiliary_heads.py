"""What auxiliary heads are worth: fits from scratch on the games of one run, with and without them.

    .venv/bin/python benchmarks/auxiliary_heads.py --run DIR [--rows 100000] [--seeds 3]

Every fit draws as many rows from the same newest games, one core each. Told is how well it then
reads games that no fit learns from: cross entropy of the policy and of who wins, in nats, as means
over the seeds, and how far each seed differs from that without heads.
"""

import argparse
import statistics
import tempfile
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

from ringrift.learn.journal import read_events
from ringrift.learn.progress import Progress, replay_events
from ringrift.node.data.blobs import BlobStore
from ringrift.train.base.process import give_way
from ringrift.wire.job import Head, TrainingJob, Weights

VARIANTS: tuple[tuple[Head, ...], ...] = (
    (),
    ("owner",),
    ("eliminations",),
    ("owner", "eliminations"),
)
WINDOW_ROWS = 100_000
HOLDOUT_ROWS = 20_000


def run_of(directory: Path) -> Progress:
    found = replay_events(read_events((directory / "journal").read_bytes(), str(directory))[0])
    assert found is not None
    return found


def read_by(directory: Path, heads: tuple[Head, ...], seed: int, rows: int) -> tuple[float, float]:
    """Losses of policy and value of a network that was fitted to `rows` rows with these heads."""
    from ringrift.train.training import trainer

    trainer._HOLDOUT_ROWS = HOLDOUT_ROWS
    progress, blobs = run_of(directory), BlobStore(directory / "blobs")
    with tempfile.TemporaryDirectory() as out:
        job = TrainingJob(
            config=progress.settings.config,
            run_id=f"{seed:032x}",
            out_dir=out,
            shards=tuple(Weights(shard, str(blobs.path(shard))) for shard in progress.shards),
            new_rows=rows // 4,
            window_rows=WINDOW_ROWS,
            export_dir=str(directory / "work" / "exports"),
            precision="auto",
            heads=heads,
        )
        done = trainer.train_model(job, trainer.TrainingContext(lambda told: None, lambda: False))
    assert done is not None and done.holdout_policy_loss and done.holdout_value_loss
    return done.holdout_policy_loss, done.holdout_value_loss


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare auxiliary heads on one run's games.")
    parser.add_argument("--run", type=Path, required=True)
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--cores", type=int, default=2)
    options = parser.parse_args()
    seeds = range(1, options.seeds + 1)
    with ProcessPoolExecutor(
        options.cores, get_context("spawn"), initializer=give_way, initargs=(1,)
    ) as pool:
        pending = {
            heads: [pool.submit(read_by, options.run, heads, seed, options.rows) for seed in seeds]
            for heads in VARIANTS
        }
        plain = [each.result() for each in pending[()]]
        for heads, fits in pending.items():
            losses = [each.result() for each in fits]
            words = [" + ".join(heads) or "none"]
            for place, name in enumerate(("policy", "value")):
                mean = statistics.mean(loss[place] for loss in losses)
                apart = [a[place] - b[place] for a, b in zip(losses, plain, strict=True)]
                words.append(f"{name} {mean:.4f} ({', '.join(f'{x:+.4f}' for x in apart)})")
            print(" | ".join(words), flush=True)


if __name__ == "__main__":
    main()
