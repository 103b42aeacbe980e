"""Check on `scout` that the rules for surplus compute do not weaken a model.

    python -m benchmarks.experiments.surplus --out DIR [--games 1500] [--openings 400]

Each variant trains the built-in `hex8_2p` model in one job on its own self-play, and differs from
the control in one rule. It then plays the control with 4 simulations. The real jobs run on one core
and are saved in DIR, so the same command resumes an interrupted run.
"""

import argparse
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from benchmarks.experiments.saved_jobs import Cluster, import_champion, play_selfplay
from ringrift.builtin import get_model_path
from ringrift.node.pipeline.cluster.scaling import MIN_WIDE_SIMULATIONS, WIDE_ROOT_MOVES
from ringrift.node.pipeline.training.training_jobs import schedule_training
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.training import learner

RINGRIFT = Path(sys.executable).with_name("ringrift")
CONFIG = "hex8_2p"
CONTROL = PipelineSettings(configs=(CONFIG,), max_reuse=4.0, window_start_rows=1_000_000)


class Variant(NamedTuple):
    settings: PipelineSettings = CONTROL
    rate_factor: float = 1.0
    average_fraction: float = 0.0


VARIANTS = {
    "longer weight average": Variant(average_fraction=learner.HALF_LIFE_JOB_FRACTION),
    "halved learning rate": Variant(rate_factor=0.5),
    "deeper search": Variant(replace(CONTROL, full_simulations=MIN_WIDE_SIMULATIONS)),
    "deeper and wider search": Variant(
        replace(CONTROL, full_simulations=MIN_WIDE_SIMULATIONS, full_considered=WIDE_ROOT_MOVES)
    ),
}


def train(variant: Variant, games: int, directory: Path) -> Path:
    """Return the file of a variant's model. Variants with the same search share their games."""
    settings = variant.settings
    cluster = Cluster(directory, seed=0)
    import_champion(cluster, get_model_path(CONFIG), CONFIG)
    play_selfplay(cluster, CONFIG, settings, games)
    (training,) = schedule_training(cluster.state, settings)
    rate = variant.rate_factor * training.payload.learning_rate
    with patch.object(learner, "HALF_LIFE_JOB_FRACTION", variant.average_fraction):
        cluster.run(
            replace(training, payload=replace(training.payload, learning_rate=rate)),
            label=f"average {variant.average_fraction}",
        )
    return cluster.blobs.path(next(cluster.state.models.newest_first(CONFIG)).sha256)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument("--games", type=int, default=1_500, help="self-play games per variant")
    parser.add_argument("--openings", type=int, default=400, help="of each match")
    options = parser.parse_args()
    retain_freed_memory()
    control = train(Variant(), options.games, options.out)
    for name, variant in VARIANTS.items():
        model = train(variant, options.games, options.out)
        print(f"{name}:", flush=True)
        subprocess.run(
            [
                *(RINGRIFT, "match", "--model", model, "--against", control, "--cores", "1"),
                *("--openings", str(options.openings), "--simulations", "4"),
                *("--seed", "surplus", "--out", options.out / "matches"),
            ],
            check=True,
        )


if __name__ == "__main__":
    main()
