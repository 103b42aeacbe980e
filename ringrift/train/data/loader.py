"""Build a training job's batches, optionally ahead of time in background threads.

Samples are decoded in chunks of consecutive steps. A batch depends only on the drawn samples, the
seed and its step, so a resumed job and every rank see the same data. The kernels release the GIL.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ringrift.train.data.batches import Batch, BatchBuilder
from ringrift.train.data.window import MappedWindow

CHUNK_SAMPLES: Final = 4_096
MAX_PREFETCH_BYTES: Final = 2 << 30
"""Limit on the inputs of the batches that are being built or waiting."""


@dataclass(frozen=True, slots=True)
class BatchPlan:
    """The samples of a training job, and the share of each batch that one rank builds.

    Attributes:
        samples: The drawn samples in training order.
        batch_size: Samples per step, across all ranks. The last step may have fewer.
        root_share: Weight of the TD(lambda) average in the value target.
        seed: Random seed for the symmetries.
    """

    samples: NDArray[np.int64]
    batch_size: int
    root_share: float
    seed: int
    rank: int = 0
    ranks: int = 1

    @property
    def steps(self) -> int:
        return -(-len(self.samples) // self.batch_size)

    def count_samples(self, step: int) -> int:
        """Return a step's number of samples across all ranks."""
        return min(self.batch_size, len(self.samples) - step * self.batch_size)


class BatchLoader:
    """The source of each step's micro-batches. Close it to stop its threads.

    Args:
        window: The window that the plan's samples belong to.
        plan: The samples and how they are divided.
        threads: Background threads. With 0, batches are built on request.
        prepare: Applied to each micro-batch in the thread that built it.
    """

    def __init__(
        self,
        window: MappedWindow,
        plan: BatchPlan,
        threads: int = 0,
        prepare: Callable[[Batch], Batch] = lambda batch: batch,
    ) -> None:
        self._window, self._plan, self._threads, self._prepare = window, plan, threads, prepare
        self._pool = ThreadPoolExecutor(threads, "loader") if threads else None
        self._prefetched: dict[tuple[int, int], Future[list[Batch]]] = {}
        self._steps_per_chunk = max(1, CHUNK_SAMPLES // plan.batch_size)
        self._chunks: dict[int, _Chunk] = {}
        self._lock = threading.Lock()

    def load(self, step: int, parts: int = 1) -> list[Batch]:
        """Return this rank's share of a step as `parts` micro-batches, or fewer if it is small."""
        with self._lock:
            current = step // self._steps_per_chunk
            self._chunks = {n: chunk for n, chunk in self._chunks.items() if n >= current}
        ready = self._prefetched.pop((step, parts), None)
        batches = self._build(step, parts) if ready is None else ready.result()
        if self._pool is not None:
            size = sum(batch.planes.nbytes for batch in batches)
            depth = max(1, min(2 * self._threads, MAX_PREFETCH_BYTES // size))
            wanted = [(n, parts) for n in range(step + 1, min(step + 1 + depth, self._plan.steps))]
            self._prefetched = {
                key: self._prefetched.get(key) or self._pool.submit(self._build, *key)
                for key in wanted
            }
        return batches

    def close(self) -> None:
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)

    def _build(self, step: int, parts: int) -> list[Batch]:
        plan, (number, offset) = self._plan, divmod(step, self._steps_per_chunk)
        size = self._steps_per_chunk * plan.batch_size
        with self._lock:
            chunk = self._chunks.setdefault(number, _Chunk())
        builder, rows = chunk.decode(self._window, plan.samples[number * size :][:size])
        rows = rows[offset * plan.batch_size :][: plan.batch_size]
        rng = np.random.default_rng((plan.seed, step))
        symmetry = rng.integers(builder.symmetries, size=len(rows))
        # All ranks need the same number of micro-batches, because they synchronize in each one.
        parts = max(1, min(parts, len(rows) // plan.ranks))
        return [
            self._prepare(builder.build(rows[part], plan.root_share, symmetry[part]))
            for part in np.array_split(np.arange(plan.rank, len(rows), plan.ranks), parts)
        ]


class _Chunk:
    """The samples of several steps, decoded by the first thread that needs them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._decoded: tuple[BatchBuilder, NDArray[np.int64]] | None = None

    def decode(
        self, window: MappedWindow, samples: NDArray[np.int64]
    ) -> tuple[BatchBuilder, NDArray[np.int64]]:
        with self._lock:
            if self._decoded is None:
                data, rows = window.gather(samples)
                self._decoded = BatchBuilder(data), rows
            return self._decoded
