"""Several processes that train one network as one would: the same sums, each over its own rows.

Gradients are added over the processes rather than averaged, because each process divides its losses
by the counts of the whole batch; batch norm takes its statistics from the whole batch too. So the
number of processes changes nothing but the order of additions.
"""

import os
from collections.abc import Generator, Iterable, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.distributed.nn import functional

# The stubs of torch leave most of these modules unknown.
processes = cast(Any, torch.distributed)
differentiable = cast(Any, functional)

_PATIENCE = timedelta(days=7)
"""How long processes of one machine wait for each other: who fails ends them all."""


@dataclass(frozen=True, slots=True)
class ProcessGroup:
    """This process among `size` that train together, on its `device`.

    Each goes through its rows of a step in so many `parts`, or more.
    """

    rank: int
    size: int
    device: torch.device
    folder: Path | None = None
    """Where all can read and write, if they are on one machine."""
    parts: int = 1

    @property
    def is_main(self) -> bool:
        """Whether this process writes the results."""
        return self.rank == 0

    def all_reduce(self, tensors: Iterable[Tensor]) -> None:
        """Replace each tensor by its sum over the team, in one message."""
        if self.size == 1:
            return
        parts = list(tensors)
        flat = torch.cat([part.flatten() for part in parts])
        processes.all_reduce(flat)
        start = 0
        for part in parts:
            part.copy_(flat[start : start + part.numel()].view_as(part))
            start += part.numel()

    def any(self, flag: bool) -> bool:
        """Whether any process says so."""
        if self.size == 1:
            return flag
        said = torch.tensor([float(flag)], device=self.device)
        processes.all_reduce(said)
        return bool(said.item() > 0)

    def barrier(self) -> None:
        """Return when the whole team is here."""
        if self.size > 1:
            processes.barrier()

    def share_arrays(self, given: Mapping[str, NDArray[Any]] | None) -> dict[str, NDArray[Any]]:
        """The arrays that the leader has `given`, for all to read; they are in memory once."""
        assert self.folder is not None
        for name, array in (given or {}).items():
            np.save(self.folder / name, array)
        self.barrier()
        files = self.folder.glob("*.npy")
        return {file.stem: np.asarray(np.load(file, mmap_mode="r")) for file in files}


def single_process_group() -> ProcessGroup:
    """A team of one, on the GPU where there is one."""
    return ProcessGroup(0, 1, torch.device("cuda" if torch.cuda.is_available() else "cpu"))


@contextmanager
def torchrun_group() -> Generator[ProcessGroup]:
    """The team that torchrun started this process in; NCCL between GPUs, gloo otherwise."""
    device = _device(int(os.environ["LOCAL_RANK"]))
    processes.init_process_group(_backend(device))
    yield ProcessGroup(processes.get_rank(), processes.get_world_size(), device)
    _part()


@contextmanager
def local_group(folder: Path, rank: int, size: int, parts: int = 1) -> Generator[ProcessGroup]:
    """The team of `size` processes on this machine that meet in a folder, each with one GPU."""
    device = _device(0)
    store = processes.FileStore(str(folder / "meeting"), size)
    store.set_timeout(_PATIENCE)
    processes.init_process_group(
        _backend(device), store=store, rank=rank, world_size=size, timeout=_PATIENCE
    )
    yield ProcessGroup(rank, size, device, folder, parts)
    _part()


def _device(card: int) -> torch.device:
    if not torch.cuda.is_available():
        return torch.device("cpu")
    device = torch.device("cuda", card)
    torch.cuda.set_device(device)
    return device


def _backend(device: torch.device) -> str:
    return "nccl" if device.type == "cuda" else "gloo"


def _part() -> None:
    """Take down the connections of a team that is done.

    One that failed does without: the others may never come to that, and its process ends.
    """
    # Who ends first would tear the others' connections down in the midst of their last words.
    processes.barrier()
    processes.destroy_process_group()


class GroupBatchNorm(nn.BatchNorm2d):
    """Batch norm whose statistics in training are those of all processes' rows together."""

    def forward(self, input: Tensor) -> Tensor:  # noqa: A002  # the name torch gives it
        """Normalise [rows, channels, height, width]; outside training, as `nn.BatchNorm2d`."""
        if not self.training:
            return super().forward(input)
        count = torch.tensor(float(input.numel() // input.shape[1]), device=input.device)
        processes.all_reduce(count)
        # Sums of bfloat16 would have its few digits.
        rows = input.to(torch.promote_types(input.dtype, torch.float32))
        mean = cast(Tensor, differentiable.all_reduce(rows.sum((0, 2, 3)))) / count
        apart = rows - mean[:, None, None]
        variance = cast(Tensor, differentiable.all_reduce(apart.square().sum((0, 2, 3)))) / count
        self._remember(mean.detach(), variance.detach() * count / (count - 1))
        scale = self.weight / torch.sqrt(variance + self.eps)
        return (apart * scale[:, None, None] + self.bias[:, None, None]).to(input.dtype)

    def _remember(self, mean: Tensor, variance: Tensor) -> None:
        if self.running_mean is None or self.running_var is None:
            return
        if self.num_batches_tracked is not None:
            self.num_batches_tracked.add_(1)
        momentum = 0.1 if self.momentum is None else self.momentum
        self.running_mean.lerp_(mean, momentum)
        self.running_var.lerp_(variance, momentum)


def synchronize_batch_norms(network: nn.Module, team: ProcessGroup) -> None:
    """Let every batch norm of `network` take its statistics from the whole team."""
    if team.size == 1:
        return
    for module in network.modules():
        if type(module) is nn.BatchNorm2d:
            module.__class__ = GroupBatchNorm
