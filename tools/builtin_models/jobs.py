"""Run jobs in this process and cache their results, so that an interrupted command resumes."""

import fcntl
import hashlib
import time
from pathlib import Path

import msgspec

from ringrift.build import build_id
from ringrift.train.base.artifacts import write_file
from ringrift.train.base.context import JobContext
from ringrift.train.job import run_job
from ringrift.wire.job import Finished, JobLine, JobSpec, ShardWritten


class JobResult(msgspec.Struct, frozen=True):
    """A finished job, with the shards that it wrote, its CPU time and the build that ran it."""

    finished: Finished
    shards: tuple[ShardWritten, ...]
    cpu_seconds: float
    version: str


class JobCache:
    """The jobs that have finished in a work directory. Several processes can share it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory.resolve()
        self._results = self.directory / "jobs"
        self._results.mkdir(parents=True, exist_ok=True)

    def run(self, job: JobSpec) -> JobResult:
        """Return the job's result, running it unless this or another process already has."""
        path = self._results / f"{hashlib.sha256(msgspec.json.encode(job)).hexdigest()}.json"
        with path.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not path.exists():
                content = msgspec.json.encode(_run_timed(job))
                write_file(path, lambda out: out.write(content))
        return msgspec.json.decode(path.read_bytes(), type=JobResult)


def derive_run_id(*parts: str | int) -> str:
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:32]


def _run_timed(job: JobSpec) -> JobResult:
    shards: list[ShardWritten] = []

    def collect_shard(line: JobLine) -> None:
        if isinstance(line, ShardWritten):
            shards.append(line)

    started = time.process_time()
    finished = run_job(job, JobContext(time.process_time, collect_shard, lambda: False))
    return JobResult(finished, tuple(shards), time.process_time() - started, build_id())
