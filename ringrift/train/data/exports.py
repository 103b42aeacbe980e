"""Build missing sample cache files in parallel, using all cores of a training job.

One core replays a few thousand samples per second, and GPU self-play can produce more than that.
Self-play does not write the cache, because only training nodes need it and they also read remote
shards.
"""

import multiprocessing
import signal
import sys
from collections.abc import Callable, MutableSequence, Sequence
from contextlib import suppress
from functools import partial
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path

from ringrift.engine.config import Config
from ringrift.train.data.sample_cache import export_path, has_export, open_export
from ringrift.wire.job import Weights as LocalFile

_POLL_INTERVAL_S = 0.5
# A forked worker inherits PyTorch and the kernels. Loading them again would add seconds to every
# training job, but macOS's system libraries do not survive a fork.
_CONTEXT = (
    multiprocessing.get_context("fork")
    if sys.platform == "linux"
    else multiprocessing.get_context("spawn")
)


def export_missing(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    processes: int,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    max_bytes: int = sys.maxsize,
) -> None:
    """Build the missing cache files in `directory` with up to `processes` processes.

    This is only an optimization, and does nothing with fewer than two processes or missing files.
    `sample_cache.open_export` later handles any skipped shards and reports damaged ones.
    `progress(done, missing)` is called at least twice per second.

    The newest shards come first. A shard is skipped if the newer ones already fill `max_bytes`.
    """
    if processes < 2:
        return
    # Each missing shard, and the bytes that the newer, cached shards leave for new files.
    missing: list[tuple[LocalFile, int]] = []
    for shard in reversed(shards):
        if has_export(directory, config, shard):
            with suppress(FileNotFoundError):  # Another track's job has just pruned it.
                max_bytes -= export_path(directory, shard).stat().st_size
        elif max_bytes > 0:
            missing.append((shard, max_bytes))
    processes = min(processes, len(missing))
    if processes < 2:
        return
    done = _CONTEXT.RawArray("q", processes)
    written = _CONTEXT.RawArray("q", processes)
    workers = [
        _CONTEXT.Process(
            target=_export_shards,
            args=(directory, config, missing[index::processes], done, written, index),
            daemon=True,
        )
        for index in range(processes)
    ]
    for worker in workers:
        worker.start()
    running: list[BaseProcess] = [*workers]
    while running:
        wait([worker.sentinel for worker in running], _POLL_INTERVAL_S)
        running = [worker for worker in running if worker.is_alive()]
        progress(sum(done), len(missing))
        if stop():
            for worker in running:
                worker.terminate()


def _export_shards(
    directory: Path,
    config: Config,
    shards: Sequence[tuple[LocalFile, int]],
    done: MutableSequence[int],
    written: MutableSequence[int],
    index: int,
) -> None:
    """Build the cache file for each shard, and count it in `done[index]` and `written[index]`.

    On SIGTERM or parent exit, finish the current shard first to avoid leaving a partial file.
    """
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))
    parent = multiprocessing.parent_process()
    for shard, max_bytes in shards:
        if sum(written) >= max_bytes or signals or parent is None or not parent.is_alive():
            return
        # The error is raised again when the training window is loaded.
        with suppress(ValueError, OSError):
            export = open_export(directory, config, shard, partial(print, file=sys.stderr))
            written[index] += export.size
        done[index] += 1
