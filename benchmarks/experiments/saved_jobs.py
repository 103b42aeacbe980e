"""Run real jobs in this process and save their results, so that an experiment can be resumed."""

import hashlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from ringrift import builtin
from ringrift.base.writing import atomic_write
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.features import Features
from ringrift.cluster.state.formats import NEWEST, encode
from ringrift.cluster.state.members import Abilities, Boot, Reach
from ringrift.cluster.state.results import Claimed, Refused, Result
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Outcome
from ringrift.node.data.blobs import BlobStore
from ringrift.node.worker.kinds import get_handler
from ringrift.node.worker.kinds.base import BuildContext, ResultContext
from ringrift.settings.schema import PipelineSettings
from ringrift.train.base.context import JobContext
from ringrift.train.base.header import read_architecture
from ringrift.train.job import run_job
from ringrift.wire.job import JobLine, ShardWritten, Weights
from ringrift.wire.raft import Entry
from ringrift.wire.work_kinds import WORK_KINDS

NODE = "benchmark"
GAMES_PER_JOB = 200


def load_or_compute(path: Path, kind: Any, compute: Callable[..., Any], *arguments: Any) -> Any:
    """Return the result of type `kind` that is saved in `path`, computing it first if necessary."""
    if not path.exists():
        content = msgspec.json.encode(compute(*arguments))
        with atomic_write(path) as file:
            file.write(content)
    return msgspec.json.decode(path.read_bytes(), type=kind)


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

    def run(self, work: c.Command) -> None:
        """Queue, claim and complete an item."""
        self.apply(work)
        claimed = self.apply(c.ClaimWork(node=NODE, boot=1, kinds=WORK_KINDS, slots=1))
        assert isinstance(claimed, Claimed)
        item = self.state.work.rows[claimed.items[0]]
        # The name covers the payload, so a changed plan never reuses the results of another.
        name = repr((self._seed, item.id, item.payload))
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
        checks = ResultContext(out_dir=context.out_dir, registered_games=games)
        outcome = handler.build_outcome(job, result, checks)
        for file in (*written, *handler.list_outputs(result)):
            self.blobs.add(Path(file.path), file.sha256, file.bytes)
        shards = tuple(handler.describe_shard(job, line) for line in written)
        return SavedJob(shards, outcome, time.process_time() - started)


def import_champion(cluster: Cluster, file: Path, config: str) -> None:
    """Make a model file the champion and self-play model of `config`."""
    content = file.read_bytes()
    model = hashlib.sha256(content).hexdigest()
    cluster.blobs.copy(file, model)
    cluster.apply(c.SetConfigMode(config=config, mode="active", by=NODE))
    cluster.apply(
        c.ImportNetwork(
            config=config,
            model=model,
            bytes=len(content),
            parent=None,
            state=None,
            source=NODE,
            architecture=read_architecture(file),
            by=NODE,
        )
    )
    cluster.apply(c.SetChampion(config=config, model=model, reason=NODE, by=NODE))
    for command in choose_selfplay_models(cluster.state):
        cluster.apply(command)


def play_selfplay(
    cluster: Cluster, config: str, settings: PipelineSettings, games: int, is_mature: bool = False
) -> None:
    """Play with the search of a young or a mature configuration."""
    item = build_selfplay_item(config, settings, deep=is_mature)
    for first in range(0, games, GAMES_PER_JOB):
        payload = replace(item.payload, games=min(GAMES_PER_JOB, games - first))
        cluster.run(replace(item, payload=payload))


class PlayedGames(NamedTuple):
    """Shards of self-play, their number of full-search samples, and the CPU time of playing."""

    shards: list[Weights]
    samples: int
    cpu_s: float


def play_builtin_games(
    config: str, games: int, directory: Path, *, is_mature: bool = False
) -> PlayedGames:
    """Play the built-in model's self-play games, or load them from `directory`."""
    cluster = Cluster(directory, seed=0)
    import_champion(cluster, builtin.get_model_path(config), config)
    settings = PipelineSettings(configs=(config,))
    play_selfplay(cluster, config, settings, games, is_mature)
    shards = [shard.facts for shard in cluster.state.shards.oldest_first(config)]
    files = [Weights(shard.sha256, str(cluster.blobs.path(shard.sha256))) for shard in shards]
    return PlayedGames(files, sum(shard.full_rows for shard in shards), cluster.cpu_s)
