"""Train a larger network on a `ringrift learn` run's games, and play it against that run's model.

    python -m benchmarks.experiments.larger_network --run DIR --out FOLDER [--generation N]
        [--preset v2]

The network starts from random weights and uses lookahead features. It is trained on one core, on
the training window of the chosen generation. The two models then play 400 games at equal
simulations. FOLDER receives the raw match, which `ringrift results verify` checks.
"""

import argparse
import subprocess
import sys
from pathlib import Path

import torch

from ringrift.learn.journal import read_events
from ringrift.learn.progress import replay_events
from ringrift.node.data.blobs import BlobStore
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.stats.schedule import window_rows
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import TrainingJob, Weights

RINGRIFT = Path(sys.executable).with_name("ringrift")
OPENINGS = 200


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--run", type=Path, required=True)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--generation", type=int, help="default: the newest")
    parser.add_argument("--preset", default="v2")
    parser.add_argument("--learning-rate", type=float, default=1e-3)
    parser.add_argument("--reuse", type=float, default=8.0)
    parser.add_argument("--simulations", type=int, default=16)
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()

    run = replay_events(read_events((options.run / "journal").read_bytes(), "journal")[0])
    assert run is not None
    small = run.candidates[(options.generation or 0) - 1].trained
    blobs, shards, samples = BlobStore(options.run / "blobs"), list[Weights](), 0
    for shard in run.shards.values():
        if (samples := samples + shard.full_rows) <= small.seen_rows:
            shards.append(Weights(shard.sha256, str(blobs.path(shard.sha256))))
    window, scratch = window_rows(small.seen_rows), options.out / "training"
    job = TrainingJob(
        run.settings.config, "0" * 32, str(scratch), tuple(shards), new_rows=window,
        window_rows=window, max_reuse=options.reuse, learning_rate=options.learning_rate,
        preset=options.preset, lookahead=True, checkpoint_dir=str(scratch),
    )  # fmt: skip
    context = TrainingContext(lambda line: print(line.done, "of", line.total, end="\r"), bool)
    large = train_model(job, context)
    assert large is not None
    print(f"\n{large.rows_drawn:,} samples in {large.seconds:.0f} s from a window of {window:,}")
    for name, done in (("small", small), ("large", large)):
        print(f"{name}: validation losses {done.holdout_policy_loss}, {done.holdout_value_loss}")
    against = options.run / "models" / f"{small.sha256}.safetensors"
    subprocess.run(
        [
            *(RINGRIFT, "match", "--model", large.path, "--against", against, "--out", options.out),
            *("--openings", str(OPENINGS), "--simulations", str(options.simulations)),
        ],
        check=True,
    )


if __name__ == "__main__":
    main()
