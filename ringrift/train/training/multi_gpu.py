"""One fit on several graphics cards of this machine: a process for each, heard as one.

A job that was given several cards starts them (`train_on_gpus`), and each does what a job does, as one
rank of a team. They end with the job, however that ends. By hand, or over several machines, it is
`ringrift.train.together`.
"""

import os
import selectors
import signal
import socket
import subprocess
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Final

import msgspec

from ringrift.processes import PYTHON
from ringrift.train.base.context import JobContext
from ringrift.train.base.gpus import (
    OUT_OF_MEMORY_MESSAGE,
    VISIBLE_DEVICES_VARIABLE,
    GpuError,
    assigned_gpus,
    format_cuda_unavailable,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, Progress, TrainingJob

if TYPE_CHECKING:
    from ringrift.train.training.distributed import ProcessGroup

PROCESS_GROUP_VARIABLE: Final = "RINGRIFT_TEAM"
"""Tells a process that `train_on_gpus` starts its rank, how many there are, in how many parts each goes
through its rows of a step, and the folder they share."""
COMMAND: Final = (*PYTHON, "-m", "ringrift.train.job")
POLL_INTERVAL_S = 0.2

_decoder: msgspec.json.Decoder[JobLine] = json_decoder(JobLine)


def is_group_member() -> bool:
    """Whether `train_on_gpus` started this process."""
    return PROCESS_GROUP_VARIABLE in os.environ


def train_on_gpus(
    cards: Sequence[str], job: TrainingJob, world: JobContext, command: Sequence[str] = COMMAND
) -> Finished | Failed:
    """Have one process a card do a fit together; returns its last word when all are gone.

    The first that fails ends all, and its reason is that of the fit. Where the memory of a card was
    too small, they start again from the checkpoint and go through each step in twice as many parts.
    """
    parts = 1
    while True:
        end = _fit_on(cards, job, world, command, parts)
        if isinstance(end, Finished) or OUT_OF_MEMORY_MESSAGE not in end.reason:
            return end
        parts *= 2
        rows = max(1, job.batch_size // len(cards) // parts)
        print(f"The GPU's memory is too small: {rows} rows a card at a time.", file=sys.stderr)


def _fit_on(
    cards: Sequence[str], job: TrainingJob, world: JobContext, command: Sequence[str], parts: int
) -> Finished | Failed:
    Path(job.out_dir).mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix="team-", dir=job.out_dir) as folder, ExitStack() as ending:
        ranks: list[subprocess.Popen[bytes]] = []
        for rank, card in enumerate(cards):
            team = f"{rank} {len(cards)} {parts} {Path(folder).absolute()}"
            process = subprocess.Popen(
                command,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=os.environ
                | _on_loopback()
                | {VISIBLE_DEVICES_VARIABLE: card, PROCESS_GROUP_VARIABLE: team},
            )
            ending.enter_context(process)
            ending.callback(process.kill)
            ranks.append(process)
        for process in ranks:
            _give(process, msgspec.json.encode(job) + b"\n")
        for rank, said in _said(ranks, world):
            match said:
                case Failed():
                    return said
                case Finished() if rank == 0:
                    return said  # after all others: they have nothing more to do
                case Progress() | Heartbeat() if rank == 0:
                    world.emit(said)
                case int() if world.stopping() and said == -signal.SIGTERM:
                    break  # it was still starting, and the others wait for it
                case int() if said or rank == 0:
                    how = f"signal {-said}" if said < 0 else f"exit code {said}"
                    return Failed(
                        f"training of {job.config} failed: the process on card {cards[rank]} "
                        f"ended without a result ({how})"
                    )
                case _:
                    pass
    return Finished(result=None, partial=True)


def _on_loopback() -> dict[str, str]:
    """Has the libraries by which processes add up their gradients listen to this machine only."""
    name = next(name for _, name in socket.if_nameindex() if name.startswith("lo"))
    return {"GLOO_SOCKET_IFNAME": name, "NCCL_SOCKET_IFNAME": f"={name}"}


def _give(process: subprocess.Popen[bytes], data: bytes) -> None:
    assert process.stdin is not None
    rest = memoryview(data)
    with suppress(BrokenPipeError):  # its exit status says more
        while rest:
            rest = rest[os.write(process.stdin.fileno(), rest) :]


def _said(
    ranks: Sequence[subprocess.Popen[bytes]], world: JobContext
) -> Iterator[tuple[int, object]]:
    """Each line of each process with its rank, and in the end the process's exit status."""
    told = False
    with selectors.DefaultSelector() as ears:
        for rank, process in enumerate(ranks):
            assert process.stdout is not None
            ears.register(process.stdout, selectors.EVENT_READ, rank)
        while ears.get_map():
            if world.stopping() and not told:
                told = True
                for process in ranks:
                    process.terminate()
            ready: list[int] = [key.data for key, _ in ears.select(POLL_INTERVAL_S)]
            if not ready:
                continue
            # Where one was killed the others fail for want of it: it is heard first.
            rank = min(ready, key=lambda each: (ranks[each].poll() or 0) >= 0)
            out = ranks[rank].stdout
            assert out is not None
            if line := out.readline():
                with suppress(msgspec.DecodeError):  # cut short when it was killed
                    yield rank, _decoder.decode(line)
            else:
                ears.unregister(out)
                yield rank, ranks[rank].wait()


@contextmanager
def open_process_group() -> "Generator[ProcessGroup]":
    """The team in which `train_on_gpus` started this process, or one of this process alone.

    Raises CardError where it was given a card and cannot use it: a fit that was to have one would
    take days without.
    """
    from ringrift.train.base.cuda import is_gpu_usable
    from ringrift.train.training.distributed import local_group, single_process_group

    if (cards := assigned_gpus()) and not is_gpu_usable():
        raise GpuError(format_cuda_unavailable(cards[0]))
    if not is_group_member():
        yield single_process_group()
        return
    rank, size, parts, folder = os.environ[PROCESS_GROUP_VARIABLE].split(" ", 3)
    with local_group(Path(folder), int(rank), int(size), int(parts)) as together:
        yield together
