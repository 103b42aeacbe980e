"""Play the first model trained after an import or transfer against its parent, on every board.

    python -m benchmarks.experiments.first_job --model FILE --out DIR [--configs hex8_2p ...]
        [--games N]

FILE is a `hex8_2p` model. It is imported as the champion of `hex8_2p` and transferred to the other
configurations. The real state machine, controllers and jobs then run with default settings on one
core until the first training job has finished. Each finished job is saved in DIR, so the same
command resumes an interrupted run, and a larger `--games` extends the matches.
"""

import argparse
from pathlib import Path

from msgspec.structs import replace

from benchmarks.experiments.saved_jobs import NODE, Cluster, appoint_champion, import_champion
from ringrift.engine.config import Config
from ringrift.node.pipeline.cluster.scaling import count_selfplay_samples
from ringrift.node.pipeline.evaluation.matches import build_evaluation_item
from ringrift.node.pipeline.models.seeding import schedule_transfers
from ringrift.node.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.node.pipeline.training.training_jobs import schedule_training
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.work import EvaluationWork
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.network.weights import WeightsError, load_weights
from ringrift.train.stats.scores import Histogram, confidence_interval

SOURCE = "hex8_2p"
MATCH_GAMES = {SOURCE: 900, "square8_2p": 900, "square19_2p": 100, "hexagonal_2p": 100}
"""The default match lengths. Games on the large boards cost over ten times as much."""
CONFIGS = tuple(MATCH_GAMES)
GAMES_PER_JOB = 16
"""Short self-play jobs let training start when it is due, as it does beside a running job."""
OPENINGS_PER_JOB = 25


def install_champion(cluster: Cluster, file: Path, config: str, settings: PipelineSettings) -> str:
    """Import the model, transfer it if necessary, and return the champion of `config`."""
    model = import_champion(cluster, file, SOURCE)
    if config != SOURCE:
        cluster.apply(c.SetConfigMode(config=config, mode="active", by=NODE))
        (transfer,) = schedule_transfers(cluster.state, settings)
        cluster.run(transfer)
        model = next(cluster.state.models.newest_first(config)).sha256
        appoint_champion(cluster, model, config)
    return model


def train_first_model(cluster: Cluster, config: str, settings: PipelineSettings) -> str:
    """Play games until the training trigger queues a job, run it, and return its model."""
    while not (due := schedule_training(cluster.state, settings)):
        samples, _ = count_selfplay_samples(cluster.state, config, settings)
        work = build_selfplay_item(config, settings, samples=samples)
        cluster.run(replace(work, payload=replace(work.payload, games=GAMES_PER_JOB)))
    cluster.run(due[0])
    return next(cluster.state.models.newest_first(config)).sha256


def measure(options: argparse.Namespace, config: str) -> Histogram:
    """Return the first trained model's match against its parent, and print its table row."""
    settings = PipelineSettings(configs=(config,))
    cluster = Cluster(options.out / f"{config}-{options.seed}", options.seed)
    parent = install_champion(cluster, options.model, config, settings)
    model = train_first_model(cluster, config, settings)
    openings = (options.games or MATCH_GAMES[config]) // 2
    for first in range(0, openings, OPENINGS_PER_JOB):
        count = min(OPENINGS_PER_JOB, openings - first)
        work = EvaluationWork(model, parent, count, options.simulations, first_opening=first)
        cluster.run(build_evaluation_item(config, work, settings, settings.timeout_factor))
    trained = cluster.state.models.rows[model]
    histogram = trained.matches[parent].histogram
    origin = "import" if config == SOURCE else "transfer"
    print(
        f"| `{config}` ({origin}) | {trained.games_seen:,} | {format_score(histogram)} "
        f"| {cluster.cpu_s:,.0f} |",
        flush=True,
    )
    return histogram


def format_score(histogram: Histogram) -> str:
    score, low, high = confidence_interval(histogram)
    return f"{2 * sum(histogram):,} | {score:.1%} [{100 * low:.1f}, {100 * high:.1f}]"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--model", type=Path, required=True, help=f"a {SOURCE} scout model")
    parser.add_argument("--out", type=Path, required=True, help="directory for the saved jobs")
    parser.add_argument("--configs", nargs="+", choices=CONFIGS, default=CONFIGS)
    parser.add_argument("--games", type=int, help="match games per configuration (100 or 900)")
    parser.add_argument("--simulations", type=int, default=4, help="per move in the matches")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    is_too_short = options.games is not None and options.games < 2
    if is_too_short or not 2 <= options.simulations <= 4096:
        parser.error("expected --games of at least 2, and --simulations from 2 to 4096")
    try:
        info, _ = load_weights(options.model, Config.parse(SOURCE))
    except (OSError, WeightsError) as error:
        parser.error(str(error))
    if not info.architecture.outlook:
        parser.error(f"{options.model} cannot be transferred: expected a scout preset")
    retain_freed_memory()

    print("| Configuration | Training games | Match games | Score [95% interval] | CPU seconds |")
    print("| --- | --- | --- | --- | --- |")
    histograms = [measure(options, config) for config in dict.fromkeys(options.configs)]
    pooled = tuple(map(sum, zip(*histograms, strict=True)))
    print(f"| Pooled | | {format_score(pooled)} | |")


if __name__ == "__main__":
    main()
