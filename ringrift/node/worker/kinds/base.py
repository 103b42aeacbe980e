"""The interface between the worker and a kind of work."""

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, NamedTuple

from ringrift.cluster.state.features import Features
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import Outcome, Payload
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.wire.job import JobSpec, Recipe, ShardWritten, Weights

DEFAULT_WINDOW_BYTES = 4 << 30
INVALID_RESULT = "job returned an invalid result"
"""The start of every such error. Other nodes recognize it, and suggest the matching repair."""


class JobError(ValueError):
    """A job cannot run on this node, or returned an invalid result."""


class OutputFile(NamedTuple):
    """A file written by a job."""

    path: str
    sha256: str
    bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildContext:
    """The local paths and resources that go into a job spec.

    Attributes:
        config: The game configuration.
        run_id: 32 hex digits that identify and seed the run.
        blobs: The store that holds the input files.
        out_dir: The job's output directory.
        cache_root: The parent of every configuration's `cache_dir`.
        threads: The number of compute threads.
        checkpoint: The hash of an earlier attempt's checkpoint. It may be missing from `blobs`.
        window_bytes: The limit on the samples that the job maps from the cache.
        features: The cluster's features.
        bfloat16: Whether the job may use bfloat16.
        recipe: What a trained model records about its settings.
    """

    config: str
    run_id: str
    blobs: BlobStore
    out_dir: Path
    cache_root: Path
    threads: int
    checkpoint: str | None = None
    window_bytes: int = DEFAULT_WINDOW_BYTES
    features: Features = field(default_factory=Features)
    bfloat16: bool = True
    recipe: Recipe | None = None

    @property
    def cache_dir(self) -> Path:
        """The directory for files that later jobs of this configuration can reuse."""
        return self.cache_root / self.config

    def resolve(self, sha256: str) -> Weights:
        """Return a reference to a local input file, or raise `JobError` if it is missing."""
        if not self.blobs.has(sha256):
            raise JobError(f"file {sha256} is not on this node")
        return Weights(sha256=sha256, path=str(self.blobs.path(sha256)))


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultContext:
    """The worker's own record of a finished job, used to check the job's result.

    Attributes:
        out_dir: The job's output directory.
        registered_games: The number of games in the job's registered shards.
        preempted: Whether the worker ended the job early and accepts a partial result.
    """

    out_dir: Path
    registered_games: int = 0
    preempted: bool = False


class WorkHandler[WorkT: Payload, JobT: JobSpec, ResultT](ABC):
    """The inputs, job spec, result validation and scheduling policy of one kind of work.

    The type parameters are the queued payload, the job spec and the job's result. Handlers are
    stateless. `build_job`, `count_useful_gpus`, `build_outcome` and `find_checkpoint` run in a
    thread and may block.

    Attributes:
        result_type: The type of result that the job must return.
        preemptible: Whether jobs are background work that takes one slot and gives it up to other
            kinds. Such work also stops before its timeout, and is the first to be declined under
            memory pressure.
        resumable: Whether a stopped job can submit a partial result, after which the item is
            requeued with the remaining work.
        multi_slot: Whether an item may need several slots, and so must be claimed alone.
        reserves_gpus: Whether a job's GPUs are closed to other jobs of this kind.
        unique_run_id: Whether every start gets a random run ID, even after an interruption.
    """

    result_type: type[ResultT]
    preemptible: ClassVar[bool] = False
    resumable: ClassVar[bool] = False
    multi_slot: ClassVar[bool] = False
    reserves_gpus: ClassVar[bool] = False
    unique_run_id: ClassVar[bool] = False

    @abstractmethod
    def list_inputs(self, work: WorkT, /) -> Sequence[str | None]:
        """Return the hashes of the files that the job reads. None entries are ignored."""

    @abstractmethod
    def build_job(self, work: WorkT, context: BuildContext, /) -> JobT:
        """Build the job spec. Raise `JobError` if the job cannot run on this node."""

    @abstractmethod
    def build_outcome(self, job: JobT, result: ResultT, context: ResultContext, /) -> Outcome:
        """Convert a result to the outcome to commit. Raise `JobError` if the result is invalid."""

    def validate_result(self, job: JobT, result: object, context: ResultContext) -> Outcome:
        """Check the type of a result, then pass it to `build_outcome`."""
        if not isinstance(result, self.result_type):
            actual = "no result" if result is None else type(result).__name__
            raise JobError(f"{INVALID_RESULT}: got {actual}, expected {self.result_type.__name__}")
        try:
            return self.build_outcome(job, result, context)
        except JobError as error:
            raise JobError(f"{INVALID_RESULT}: {error}") from error

    def accepts_partial_result(self, result: object, /) -> bool:
        """Return whether the result of a stopped job should be submitted."""
        return False

    def list_optional_inputs(self, work: WorkT, /) -> Collection[str | None]:
        """Return the inputs that the job can run without."""
        return ()

    def list_input_shards(self, work: WorkT, /) -> Sequence[str]:
        """Return the optional inputs to remove from the shard index if they are lost."""
        return ()

    def keep_shards(self, work: WorkT, shards: Sequence[ShardFacts], /) -> WorkT:
        """Return the work with only these of its input shards."""
        return work

    def drop_inputs(self, work: WorkT, failures: Mapping[str, BlobError], /) -> WorkT:
        """Remove inputs that could not be fetched. Raise `BlobError` if too few remain."""
        return work

    def list_outputs(self, result: ResultT, /) -> Sequence[OutputFile]:
        """Return the files to store and publish before the outcome is committed."""
        return ()

    def describe_shard(self, job: JobT, line: ShardWritten, /) -> ShardFacts:
        """Return the metadata to register for a shard, or raise `JobError` to reject it."""
        raise JobError(f"unexpected shard: a {type(job).__name__} does not produce games")

    def find_checkpoint(self, job: JobT, /) -> OutputFile | None:
        """Return the file from which another node can resume a stopped job, if there is one."""
        return None

    def count_useful_gpus(self, job: JobT, /) -> int:
        """Return how many GPUs would make the job faster."""
        return 0
