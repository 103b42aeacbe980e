"""Compare the displayed ratings of real models with independent matches against the nearest anchor.

    python -m benchmarks.experiments.rating_agreement DIR --config hex8_2p MODEL...
    python -m benchmarks.experiments.rating_agreement DIR --config hex8_2p --data NODE_DIR

The first form publishes model files or `builtin` in order, converted to the configuration if
necessary. The real controllers promote and rate them with real games, and only the self-play time
that pays for those games is simulated. The second form checks a node's champions whose files are
kept. Every match is saved in DIR, so an interrupted run continues.
"""

import argparse
import hashlib
import math
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import torch

from benchmarks.experiments.ratings import Run, Scenario
from benchmarks.experiments.saved_jobs import load_or_compute
from ringrift.base.config_names import count_players
from ringrift.cluster.pipeline.evaluation.matches import choose_match_simulations
from ringrift.cluster.state.work import EvaluationOutcome, EvaluationWork, Item
from ringrift.node.data.blobs import BlobStore
from ringrift.node.worker.kinds.base import BuildContext
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.registry.errors import ModelUnavailableError
from ringrift.registry.registry import ModelRegistry
from ringrift.stats.ladder import find_nearest_anchor, load_ladder
from ringrift.stats.rating import Match, head_to_head_difference
from ringrift.stats.scores import NORMAL_95, build_histogram
from ringrift.train.base.context import JobContext
from ringrift.train.games.evaluation import run_evaluation
from ringrift.train.training.transfer import run_transfer
from ringrift.wire.job import EvaluationDone, EvaluationJob, TransferJob, Weights
from ringrift.wire.views import ModelQuery, RatingView

RUN_ID = "0" * 32
SELFPLAY_JOB_S = 50.0

RatedModel = tuple[str, Weights, RatingView]


def play_once(directory: Path, job: EvaluationJob) -> EvaluationDone:
    """Play a match, or return its saved result."""
    path = directory / f"{hashlib.sha256(msgspec.json.encode(job)).hexdigest()}.json"
    context = JobContext(time.process_time, lambda line: None, lambda: False)
    return load_or_compute(path, EvaluationDone, lambda: run_evaluation(job, context).result)


class RealRun(Run):
    """A run whose models are files, and whose matches are played."""

    def __init__(self, config: str, directory: Path) -> None:
        super().__init__(Scenario(count_players(config), "small"), 0, config=config)
        self.directory = directory
        self.context = BuildContext(
            config=config,
            run_id=RUN_ID,
            blobs=BlobStore(directory / "blobs"),
            out_dir=directory,
            cache_root=directory,
            threads=1,
        )

    def add_model(self, weights: Weights, selfplay_s: float) -> None:
        """Publish a model, and play the matches that the following self-play time allows."""
        self.context.blobs.copy(Path(weights.path), weights.sha256)
        self.ledger.publish(int(weights.sha256, 16), config=self.config)
        for _ in range(round(selfplay_s / SELFPLAY_JOB_S)):
            self.record_selfplay(SELFPLAY_JOB_S)
            while self.play_next_match():
                pass

    def play_item(self, item: Item) -> EvaluationOutcome:
        assert isinstance(item.payload, EvaluationWork)
        job = EvaluationHandler().build_job(item.payload, self.context)
        return EvaluationOutcome.from_result(play_once(self.directory, job))


def obtain_weights(reference: str, config: str, directory: Path) -> Weights:
    """Return a copy of a model for `config`, which is named after its content."""
    model = ModelRegistry.locate().resolve(reference, config if reference == "builtin" else None)
    source = Weights(model.sha256, str(model.path))
    job = TransferJob(
        config=config,
        run_id=RUN_ID,
        source=source,
        source_config=model.config,
        out_dir=str(directory),
    )
    converted = run_transfer(job)
    return Weights(converted.sha256, converted.path)


def rate_files(run: RealRun, references: Sequence[str], selfplay_s: float) -> list[RatedModel]:
    for reference in references:
        run.add_model(obtain_weights(reference, run.config, run.directory), selfplay_s)
    return [
        (Path(reference).stem, run.context.resolve(model.sha256), model.rating)
        for reference, model in zip(references, run.view().models, strict=True)
    ]


def read_champions(data: Path, config: str) -> Iterator[RatedModel]:
    with ModelRegistry.locate(data) as registry:
        for model in registry.list_models(ModelQuery(config=config)).models:
            if model.config != config or not model.verdict or model.verdict.decision != "promoted":
                continue
            name = f"gen{model.generation}"
            try:
                path = registry.resolve(model.sha256).path
            except ModelUnavailableError:
                print(f"| {config} | {name} | its file is gone |")
                continue
            yield name, Weights(model.sha256, str(path)), model.rating


def compare(run: RealRun, weights: Weights, shown: RatingView, games: int) -> str:
    """Play the nearest anchor on fresh openings, and return the comparison as table cells."""
    if shown.elo is None or shown.margin is None:
        return "unrated"
    anchor = find_nearest_anchor(run.config, shown.elo)
    job = EvaluationJob(
        config=run.config,
        run_id=RUN_ID,
        candidate=weights,
        opponent=anchor,
        openings=games // run.scenario.players,
        simulations=choose_match_simulations(run.state, run.config, run.settings),
        seed=f"independent-{weights.sha256[:32]}",
    )
    result = play_once(run.directory, job)
    match = Match.from_histogram("model", anchor, build_histogram(result.blocks, result.rotations))
    lead = head_to_head_difference([match], "model", anchor)
    anchor_elo = load_ladder(run.config)[anchor].elo
    assert lead is not None and anchor_elo is not None
    measured = anchor_elo + lead.elo
    margin = NORMAL_95 * lead.standard_error
    allowed = math.hypot(shown.margin, margin)
    gap = shown.elo - measured
    return (
        f"{shown.elo:.0f} ± {shown.margin:.0f} | {anchor} | {measured:.0f} ± {margin:.0f} "
        f"| {gap:+.0f} | {allowed:.0f} | {'yes' if abs(gap) <= allowed else 'no'}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("directory", type=Path, help="where matches are saved")
    parser.add_argument("models", nargs="*", help="model files or builtin, oldest first")
    parser.add_argument("--config", required=True, help="the game configuration")
    parser.add_argument("--data", type=Path, help="a data directory of a node with default budgets")
    parser.add_argument("--selfplay-s", type=float, default=800, help="self-play time per model")
    parser.add_argument("--games", type=int, default=120, help="length of an independent match")
    options = parser.parse_intermixed_args()
    if bool(options.models) == (options.data is not None):
        parser.error("expected either models or --data")
    torch.set_num_threads(1)
    options.directory.mkdir(parents=True, exist_ok=True)
    run = RealRun(options.config, options.directory.resolve())
    print("| configuration | model | displayed | anchor | independent | gap | allowed | agrees |")
    print("| --- " * 8 + "|")
    if options.data is None:
        models = rate_files(run, options.models, options.selfplay_s)
    else:
        models = read_champions(options.data, options.config)
    for name, weights, shown in models:
        cells = compare(run, weights, shown, options.games)
        print(f"| {run.config} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
