"""Data-parallel training that matches single-process training up to rounding.

Each rank divides its losses by the global batch counts, and `DistributedDataParallel` combines the
gradients. Batch normalization also uses global statistics. The number of ranks therefore affects
only the order of additions.
"""

import os
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any, cast

import torch
from torch import Tensor, nn

from ringrift.train.base.cuda import upload

# PyTorch's type stubs for this module are incomplete.
processes = cast(Any, torch.distributed)

_COLLECTIVE_TIMEOUT = timedelta(days=7)
"""Collectives effectively never time out: the job process stops all local ranks if one fails."""


@dataclass(frozen=True, slots=True)
class ProcessGroup:
    """This process's view of a data-parallel group.

    `parts` is the minimum number of micro-batches per step on each rank.
    """

    rank: int
    size: int
    device: torch.device
    folder: Path | None = None
    """A shared directory, if all ranks are on one machine."""
    parts: int = 1

    @property
    def is_main(self) -> bool:
        """Whether this process writes the results."""
        return self.rank == 0

    def all_reduce(self, tensors: Iterable[Tensor]) -> None:
        """Sum each tensor in place across ranks, using one collective call."""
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
        """Return whether `flag` is True on any rank."""
        if self.size == 1:
            return flag
        flags = upload(torch.tensor([float(flag)]), self.device)
        processes.all_reduce(flags)
        return bool(flags.item() > 0)

    def broadcast[T](self, value: T) -> T:
        """Return rank 0's `value` on every rank."""
        if self.size == 1:
            return value
        values = [value]
        processes.broadcast_object_list(values)
        return values[0]

    def barrier(self) -> None:
        """Wait until all ranks reach this call."""
        if self.size > 1:
            processes.barrier()


def single_process_group() -> ProcessGroup:
    """Return a group with one rank, which uses the GPU if available."""
    return ProcessGroup(0, 1, torch.device("cuda" if torch.cuda.is_available() else "cpu"))


@contextmanager
def torchrun_group() -> Generator[ProcessGroup]:
    """Join the group created by torchrun, using NCCL on GPUs and Gloo otherwise."""
    device = _select_device(int(os.environ["LOCAL_RANK"]))
    processes.init_process_group(_select_backend(device))
    yield ProcessGroup(processes.get_rank(), processes.get_world_size(), device)
    _destroy_group()


@contextmanager
def local_group(folder: Path, rank: int, size: int, parts: int = 1) -> Generator[ProcessGroup]:
    """Join a group of `size` local ranks with one GPU each, using `folder` for rendezvous."""
    device = _select_device(0)
    store = processes.FileStore(str(folder / "meeting"), size)
    store.set_timeout(_COLLECTIVE_TIMEOUT)
    processes.init_process_group(
        _select_backend(device),
        store=store,
        rank=rank,
        world_size=size,
        timeout=_COLLECTIVE_TIMEOUT,
    )
    yield ProcessGroup(rank, size, device, folder, parts)
    _destroy_group()


def _select_device(index: int) -> torch.device:
    if not torch.cuda.is_available():
        return torch.device("cpu")
    device = torch.device("cuda", index)
    torch.cuda.set_device(device)
    return device


def _select_backend(device: torch.device) -> str:
    return "nccl" if device.type == "cuda" else "gloo"


def _destroy_group() -> None:
    """Destroy the process group after a successful run.

    A failed rank exits without calling this, because the others may never reach the barrier.
    """
    # Without the barrier, the first rank to exit could break connections that are still in use.
    processes.barrier()
    processes.destroy_process_group()


class _SumAcrossRanks(torch.autograd.Function):
    """A differentiable all-reduce."""

    @staticmethod
    def forward(ctx: Any, values: Tensor) -> Tensor:
        total = values.clone()
        processes.all_reduce(total)
        return total

    @staticmethod
    def backward(ctx: Any, *grads: Tensor) -> Tensor:
        return _SumAcrossRanks.forward(ctx, grads[0].contiguous())


class GroupBatchNorm(nn.BatchNorm2d):
    """Batch normalization that computes training statistics across all ranks.

    Unlike `nn.SyncBatchNorm`, it also runs on CPUs and never waits for the GPU.
    """

    def forward(self, input: Tensor) -> Tensor:  # noqa: A002  # PyTorch's parameter name
        """Normalize an [N, C, H, W] input. In eval mode this matches `nn.BatchNorm2d`."""
        if not self.training:
            return super().forward(input)
        # Accumulate in at least float32, because bfloat16 sums lose too much precision.
        rows = input.to(torch.promote_types(input.dtype, torch.float32))
        variance, mean = (each.double() for each in torch.var_mean(rows, (0, 2, 3), correction=0))
        moments = torch.stack([torch.ones_like(mean), mean, variance + mean.square()])
        totals: Tensor = cast(Any, _SumAcrossRanks).apply(moments * (rows.numel() // len(mean)))
        count, mean = totals[0].detach(), totals[1] / totals[0]
        variance = (totals[2] / count - mean.square()).clamp(min=0)
        mean, variance, count = (each.to(rows.dtype) for each in (mean, variance, count))
        self._update_running_stats(mean.detach(), variance.detach() * count / (count - 1))
        scale = self.weight / torch.sqrt(variance + self.eps)
        centered = rows - mean[:, None, None]
        return (centered * scale[:, None, None] + self.bias[:, None, None]).to(input.dtype)

    def _update_running_stats(self, mean: Tensor, variance: Tensor) -> None:
        if self.running_mean is None or self.running_var is None:
            return
        if self.num_batches_tracked is not None:
            self.num_batches_tracked.add_(1)
        momentum = 0.1 if self.momentum is None else self.momentum
        self.running_mean.lerp_(mean, momentum)
        self.running_var.lerp_(variance, momentum)


def synchronize_batch_norms(network: nn.Module, group: ProcessGroup) -> None:
    """Convert the network's batch normalization layers to `GroupBatchNorm` in place."""
    if group.size == 1:
        return
    for module in network.modules():
        if type(module) is nn.BatchNorm2d:
            module.__class__ = GroupBatchNorm
