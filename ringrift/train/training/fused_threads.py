"""Run the fused CPU kernels on several threads, each with one micro-batch of a step.

The kernels release the GIL. The threads share the weights, but each normalizes its own micro-batch.
With shared batch norm statistics, they would spend much of a step waiting for each other.
"""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import torch
from torch import Tensor

from ringrift.train.cpu.flat_state import FlatState
from ringrift.train.cpu.fused_training import AllReduce, Doubles, FusedTraining
from ringrift.train.data.batches import Batch
from ringrift.train.network import Network
from ringrift.train.training.fused_losses import compute_fused_losses


class FusedThreads:
    """The losses and gradients of a step, computed by `threads` instances of `FusedTraining`.

    Args:
        network: The network. With several threads, it must have a sparse stem.
        state: The result of `flatten_state` for the network.
        threads: The number of micro-batches that run concurrently.
        all_reduce: Shares the batch norm statistics with other ranks. It requires one thread.
    """

    def __init__(
        self, network: Network, state: FlatState, threads: int, all_reduce: AllReduce | None
    ) -> None:
        assert threads == 1 or all_reduce is None
        # The running statistics average many steps, so those of the first thread are enough.
        others = [
            FlatState(state.parameters, state.buffers.clone(), state.counters.clone())
            for _ in range(threads - 1)
        ]
        self._states = [state, *others]
        self._workers = [FusedTraining(network, own, all_reduce) for own in self._states]
        self._grads = [torch.zeros_like(state.parameters) for _ in others]
        self._pool = ThreadPoolExecutor(max(1, len(others)), "training")

    def run(self, batches: Sequence[Batch], factors: Doubles, grad: Tensor | None) -> Doubles:
        """Return the summed losses, and add the gradient of `factors @ losses` to `grad`."""
        size = len(self._workers)
        groups = (batches[start : start + size] for start in range(0, len(batches), size))
        return np.sum([self._run_together(group, factors, grad) for group in groups], axis=0)

    def release_buffers(self) -> None:
        """Free the activations until the next `run`."""
        for worker in self._workers:
            worker.release_buffers()

    def _run_together(
        self, batches: Sequence[Batch], factors: Doubles, grad: Tensor | None
    ) -> Doubles:
        grads = self._grads[: len(batches) - 1]
        for own, state in zip(grads, self._states[1:], strict=False):
            own.numpy().fill(0)
            state.buffers.numpy()[...] = self._states[0].buffers.numpy()
        futures = [
            self._pool.submit(
                self._compute, rank, batches[rank], factors, None if grad is None else own
            )
            for rank, own in enumerate(grads, start=1)
        ]
        results = [self._compute(0, batches[0], factors, grad)]
        results += [future.result() for future in futures]
        if grad is not None:
            for own in grads:
                np.add(grad.numpy(), own.numpy(), out=grad.numpy())
        return np.sum(results, axis=0)

    def _compute(self, rank: int, batch: Batch, factors: Doubles, grad: Tensor | None) -> Doubles:
        worker = self._workers[rank]
        sums = compute_fused_losses(worker, batch, factors)
        if grad is not None:
            worker.backward(grad)
        return sums
