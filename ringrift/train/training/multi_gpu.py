"""Run one training job on several local GPUs, with one process (rank) per GPU.

The job process starts the ranks and forwards their output, so the node sees a single job. The ranks
exit with the job process. To train manually or across machines, use `ringrift.train.together`.
"""

import os
import selectors
import signal
import subprocess
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Final

import msgspec

from ringrift.base.processes import PYTHON
from ringrift.train.base.context import JobContext
from ringrift.train.base.gpus import (
    PROCESS_GROUP_VARIABLE,
    GpuUnavailableError,
    assigned_gpus,
    build_rank_environment,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, Progress, TrainingJob

if TYPE_CHECKING:
    from ringrift.train.training.distributed import ProcessGroup

COMMAND: Final = (*PYTHON, "-m", "ringrift.train.job")
POLL_INTERVAL_S = 0.2

_decoder: msgspec.json.Decoder[JobLine] = json_decoder(JobLine)


def is_group_member() -> bool:
    """Return whether `train_on_gpus` started this process."""
    return PROCESS_GROUP_VARIABLE in os.environ


def train_on_gpus(
    gpus: Sequence[str], job: TrainingJob, context: JobContext, command: Sequence[str] = COMMAND
) -> Finished | Failed:
    """Train with one process for each GPU in `gpus`, and return once all have exited.

    The first failure stops all ranks and becomes the job's result. After an out-of-memory error,
    training restarts from the checkpoint with twice as many micro-batches per step.
    """
    micro_batches = 1
    while True:
        outcome = _run_ranks(gpus, job, context, command, micro_batches)
        if isinstance(outcome, Finished) or outcome.code != "gpu_out_of_memory":
            return outcome
        micro_batches *= 2
        rows = max(1, job.batch_size // len(gpus) // micro_batches)
        print(f"GPU out of memory; retrying with micro-batches of {rows} per GPU.", file=sys.stderr)


def _run_ranks(
    gpus: Sequence[str],
    job: TrainingJob,
    context: JobContext,
    command: Sequence[str],
    micro_batches: int,
) -> Finished | Failed:
    Path(job.out_dir).mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix="team-", dir=job.out_dir) as folder, ExitStack() as stack:
        ranks: list[subprocess.Popen[bytes]] = []
        for rank in range(len(gpus)):
            process = subprocess.Popen(
                command,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=os.environ | build_rank_environment(gpus, rank, Path(folder), micro_batches),
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            ranks.append(process)
        for process in ranks:
            _write_stdin(process, msgspec.json.encode(job) + b"\n")
        for rank, message in _read_messages(ranks, context):
            match message:
                case Failed():
                    return message
                case Finished() if rank == 0:
                    return message  # rank 0 finishes last
                case Progress() | Heartbeat() if rank == 0:
                    context.emit(message)
                case int() if context.stopping() and message == -signal.SIGTERM:
                    break  # the rank stopped during startup, and the others would wait for it
                case int() if message or rank == 0:
                    cause = f"signal {-message}" if message < 0 else f"exit code {message}"
                    return Failed(
                        f"training of {job.config} failed: the process on GPU {gpus[rank]} exited "
                        f"without a result ({cause})"
                    )
                case _:
                    pass
    return Finished(result=None, partial=True)


def _write_stdin(process: subprocess.Popen[bytes], data: bytes) -> None:
    assert process.stdin is not None
    rest = memoryview(data)
    with suppress(BrokenPipeError):  # the exit status reports the failure
        while rest:
            rest = rest[os.write(process.stdin.fileno(), rest) :]


def _read_messages(
    ranks: Sequence[subprocess.Popen[bytes]], context: JobContext
) -> Iterator[tuple[int, object]]:
    """Yield (rank, message) for each line of output, and (rank, exit status) on each exit."""
    terminated = False
    with selectors.DefaultSelector() as selector:
        for rank, process in enumerate(ranks):
            assert process.stdout is not None
            selector.register(process.stdout, selectors.EVENT_READ, rank)
        while selector.get_map():
            if context.stopping() and not terminated:
                terminated = True
                for process in ranks:
                    process.terminate()
            ready: list[int] = [key.data for key, _ in selector.select(POLL_INTERVAL_S)]
            if not ready:
                continue
            # Read from a killed rank first, because its exit causes the other ranks to fail.
            rank = min(ready, key=lambda each: (ranks[each].poll() or 0) >= 0)
            out = ranks[rank].stdout
            assert out is not None
            if line := out.readline():
                with suppress(msgspec.DecodeError):  # a killed rank may leave a partial line
                    yield rank, _decoder.decode(line)
            else:
                selector.unregister(out)
                yield rank, ranks[rank].wait()


@contextmanager
def open_process_group() -> Generator[ProcessGroup]:
    """Join the process group created by `train_on_gpus`, or yield a single-process group.

    Raises:
        GpuUnavailableError: The assigned GPU is unusable. Falling back to the CPU could take days.
    """
    from ringrift.train.base.cuda import is_gpu_usable
    from ringrift.train.training.distributed import local_group, single_process_group

    if (gpus := assigned_gpus()) and not is_gpu_usable():
        raise GpuUnavailableError(gpus[0])
    if not is_group_member():
        yield single_process_group()
        return
    rank, size, micro_batches, folder = os.environ[PROCESS_GROUP_VARIABLE].split(" ", 3)
    with local_group(Path(folder), int(rank), int(size), int(micro_batches)) as group:
        yield group
