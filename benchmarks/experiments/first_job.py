"""Play the first model trained after an import or transfer against its parent, on every board.

    python -m benchmarks.experiments.first_job --model FILE --out DIR [--configs hex8_2p ...]
        [--games N]

FILE is a `hex8_2p` model. It is imported as the champion of `hex8_2p` and transferred to the other
configurations. The real state machine, controllers and jobs then run with default settings on one
core until the first training job has finished. Each finished job is saved in DIR, so the same
command resumes an interrupted run, and a larger `--games` extends the matches.
"""

import argparse
import hashlib
import time
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.data.blobs import BlobStore
from ringrift.node.pipeline.cluster.scaling import count_selfplay_samples
from ringrift.node.pipeline.evaluation.matches import build_evaluation_item
from ringrift.node.pipeline.models.seeding import schedule_transfers
from ringrift.node.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.node.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.node.pipeline.training.training_jobs import schedule_training
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.features import Features
from ringrift.node.state.formats import NEWEST, encode
from ringrift.node.state.members import Abilities, Boot, Reach
from ringrift.node.state.results import Claimed, Refused, Result
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Item, Outcome
from ringrift.node.worker.kinds import get_handler
from ringrift.node.worker.kinds.base import BuildContext, ResultContext
from ringrift.train.base.context import JobContext
from ringrift.train.base.header import read_architecture
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.job import run_job
from ringrift.train.network.weights import WeightsError, load_weights
from ringrift.train.stats.scores import Histogram, confidence_interval
from ringrift.wire.job import JobLine, ShardWritten
from ringrift.wire.raft import Entry
from ringrift.wire.work_kinds import WORK_KINDS

SOURCE = "hex8_2p"
MATCH_GAMES = {SOURCE: 900, "square8_2p": 900, "square19_2p": 100, "hexagonal_2p": 100}
"""The default match lengths. Games on the large boards cost over ten times as much."""
CONFIGS = tuple(MATCH_GAMES)
NODE = "benchmark"
GAMES_PER_JOB = 16
"""Short self-play jobs let training start when it is due, as it does beside a running job."""
OPENINGS_PER_JOB = 25


class SavedJob(msgspec.Struct):
    """What a finished job reported."""

    shards: tuple[ShardFacts, ...]
    outcome: Outcome
    cpu_s: float


class Cluster:
    """A one-node cluster that runs each queued item immediately, or reuses its saved result."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.state = ClusterState()
        self.blobs = BlobStore(directory / "blobs")
        self.cpu_s = 0.0
        self._directory = directory
        self._seed = seed
        self.apply(c.OpenSession(owner=NODE, boot=1))
        abilities = Abilities(kinds=WORK_KINDS, slots=1, cores=1, memory_bytes=8 << 30, gpu=None)
        boot = Boot(
            boot=1, nonce="0" * 32, version="1", supports=NEWEST, abilities=abilities, reach=Reach()
        )
        self.apply(c.JoinMember(node=NODE, name=NODE, boot_record=boot))
        self.apply(c.RaiseFormat(format=NEWEST, by=NODE))

    def apply(self, command: c.Command) -> Result:
        index = self.state.index
        entry = Entry(index + 1, 1, index, min(index, 1), index, c.encode_command(command))
        result = self.state.apply(entry).result
        assert not isinstance(result, Refused), result
        return result

    def run(self, work: c.Command, label: str = "") -> None:
        """Queue, claim and complete an item. `label` distinguishes runs of the same payload."""
        self.apply(work)
        claimed = self.apply(c.ClaimWork(node=NODE, boot=1, kinds=WORK_KINDS, slots=1))
        assert isinstance(claimed, Claimed)
        item = self.state.work.rows[claimed.items[0]]
        # The name covers the payload, so a changed plan never reuses the results of another.
        name = repr((self._seed, item.id, item.payload)) + label
        run_id = hashlib.sha256(name.encode()).hexdigest()[:32]
        path = self._directory / f"{run_id}.msgpack"
        if not path.exists():
            partial = path.with_suffix(".partial")
            partial.write_bytes(encode(self._run_job(item, run_id)))
            partial.rename(path)
        saved = msgspec.msgpack.decode(path.read_bytes(), type=SavedJob)
        self.cpu_s += saved.cpu_s
        for shard in saved.shards:
            self.apply(c.RegisterShard(item=item.id, claim=claimed.claim, shard=shard))
        self.apply(c.CompleteWork(item=item.id, claim=claimed.claim, outcome=saved.outcome))

    def _run_job(self, item: Item, run_id: str) -> SavedJob:
        started = time.process_time()
        handler = get_handler(item)
        context = BuildContext(
            config=item.config,
            run_id=run_id,
            blobs=self.blobs,
            out_dir=self._directory / "out",
            cache_root=self._directory / "cache",
            threads=1,
            features=Features(NEWEST),
        )
        context.out_dir.mkdir(parents=True, exist_ok=True)
        context.cache_dir.mkdir(parents=True, exist_ok=True)
        job = handler.build_job(item.payload, context)
        lines: list[JobLine] = []
        result = run_job(job, JobContext(time.monotonic, lines.append, lambda: False)).result
        written = [line for line in lines if isinstance(line, ShardWritten)]
        games = sum(line.games for line in written)
        checks = ResultContext(
            out_dir=context.out_dir, features=Features(NEWEST), registered_games=games
        )
        outcome = handler.build_outcome(job, result, checks)
        for file in (*written, *handler.list_outputs(result)):
            self.blobs.add(Path(file.path), file.sha256, file.bytes)
        shards = tuple(handler.describe_shard(job, line) for line in written)
        return SavedJob(shards, outcome, time.process_time() - started)


def install_champion(cluster: Cluster, file: Path, config: str, settings: PipelineSettings) -> str:
    """Import the model, transfer it if necessary, and return the champion of `config`."""
    content = file.read_bytes()
    model = hashlib.sha256(content).hexdigest()
    cluster.blobs.copy(file, model)
    for name in dict.fromkeys((SOURCE, config)):
        cluster.apply(c.SetConfigMode(config=name, mode="active", by=NODE))
    cluster.apply(
        c.ImportNetwork(
            config=SOURCE,
            model=model,
            bytes=len(content),
            parent=None,
            state=None,
            source=NODE,
            architecture=read_architecture(file),
            by=NODE,
        )
    )
    cluster.apply(c.SetChampion(config=SOURCE, model=model, reason=NODE, by=NODE))
    if config != SOURCE:
        (transfer,) = schedule_transfers(cluster.state, settings)
        cluster.run(transfer)
        model = next(cluster.state.models.newest_first(config)).sha256
        cluster.apply(c.SetChampion(config=config, model=model, reason=NODE, by=NODE))
    for command in choose_selfplay_models(cluster.state):
        cluster.apply(command)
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
        parser.error(f"{options.model} cannot be transferred: expected a scout or scout64 model")
    retain_freed_memory()

    print("| Configuration | Training games | Match games | Score [95% interval] | CPU seconds |")
    print("| --- | --- | --- | --- | --- |")
    histograms = [measure(options, config) for config in dict.fromkeys(options.configs)]
    pooled = tuple(map(sum, zip(*histograms, strict=True)))
    print(f"| Pooled | | {format_score(pooled)} | |")


if __name__ == "__main__":
    main()
