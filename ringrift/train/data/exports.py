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
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from multiprocessing.sharedctypes import RawArray
from pathlib import Path

from ringrift.engine.config import Config
from ringrift.train.data.sample_cache import has_export, open_export
from ringrift.wire.job import Weights as LocalFile

_POLL_INTERVAL_S = 0.5


def export_missing(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    processes: int,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
) -> None:
    """Build the missing cache files in `directory` with up to `processes` processes.

    This is only an optimization, and does nothing with fewer than two processes or missing files.
    `sample_cache.open_export` later handles any skipped shards and reports damaged ones.
    `progress(done, missing)` is called at least twice per second.
    """
    if processes < 2:
        return
    missing = [shard for shard in shards if not has_export(directory, config, shard)]
    processes = min(processes, len(missing))
    if processes < 2:
        return
    done = RawArray("q", processes)
    workers = [
        multiprocessing.Process(
            target=_export_shards,
            args=(directory, config, missing[index::processes], done, index),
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
    shards: Sequence[LocalFile],
    done: MutableSequence[int],
    index: int,
) -> None:
    """Build the cache file for each shard, incrementing `done[index]` after each shard.

    On SIGTERM or parent exit, finish the current shard first to avoid leaving a partial file.
    """
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))
    parent = multiprocessing.parent_process()
    for shard in shards:
        if signals or parent is None or not parent.is_alive():
            return
        # The error is raised again when the training window is loaded.
        with suppress(ValueError, OSError):
            open_export(directory, config, shard, lambda message: print(message, file=sys.stderr))
        done[index] += 1
