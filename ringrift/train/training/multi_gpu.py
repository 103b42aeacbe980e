"""One fit on several graphics cards of this machine: a process for each, heard as one.

A job that was given several cards starts them (`fit_on`), and each does what a job does, as one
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
from ringrift.train.base.context import World
from ringrift.train.base.gpus import TOO_SMALL, VISIBLE, CardError, own_cards, without_cuda
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, Progress, TrainingJob

if TYPE_CHECKING:
    from ringrift.train.training.distributed import Team

TEAM: Final = "RINGRIFT_TEAM"
"""Tells a process that `fit_on` starts its rank, how many there are, in how many parts each goes
through its rows of a step, and the folder they share."""
COMMAND: Final = (*PYTHON, "-m", "ringrift.train.job")
LOOK_S = 0.2

_decoder: msgspec.json.Decoder[JobLine] = json_decoder(JobLine)


def in_team() -> bool:
    """Whether `fit_on` started this process."""
    return TEAM in os.environ


def fit_on(
    cards: Sequence[str], job: TrainingJob, world: World, command: Sequence[str] = COMMAND
) -> Finished | Failed:
    """Have one process a card do a fit together; returns its last word when all are gone.

    The first that fails ends all, and its reason is that of the fit. Where the memory of a card was
    too small, they start again from the checkpoint and go through each step in twice as many parts.
    """
    parts = 1
    while True:
        end = _fit_on(cards, job, world, command, parts)
        if isinstance(end, Finished) or TOO_SMALL not in end.reason:
            return end
        parts *= 2
        rows = max(1, job.batch_size // len(cards) // parts)
        print(f"The GPU's memory is too small: {rows} rows a card at a time.", file=sys.stderr)


def _fit_on(
    cards: Sequence[str], job: TrainingJob, world: World, command: Sequence[str], parts: int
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
                env=os.environ | _on_loopback() | {VISIBLE: card, TEAM: team},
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


def _said(ranks: Sequence[subprocess.Popen[bytes]], world: World) -> Iterator[tuple[int, object]]:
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
            ready: list[int] = [key.data for key, _ in ears.select(LOOK_S)]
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
def own_team() -> "Generator[Team]":
    """The team in which `fit_on` started this process, or one of this process alone.

    Raises CardError where it was given a card and cannot use it: a fit that was to have one would
    take days without.
    """
    from ringrift.train.base.cuda import can_compute
    from ringrift.train.training.distributed import alone, team_at

    if (cards := own_cards()) and not can_compute():
        raise CardError(without_cuda(cards[0]))
    if not in_team():
        yield alone()
        return
    rank, size, parts, folder = os.environ[TEAM].split(" ", 3)
    with team_at(Path(folder), int(rank), int(size), int(parts)) as together:
        yield together
