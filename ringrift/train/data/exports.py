"""Replays the shards of a fit that have no export yet, on all cores that the fit was given.

One core replays some thousands of rows a second, and a machine with graphics cards may play more.
Exports are made here and not where games are played: shards also come from other machines, and who
trains nothing needs no rows.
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
from ringrift.train.data.dataset import has_export, load_or_export
from ringrift.wire.job import Weights as LocalFile

_LOOK_S = 0.5


def export_missing(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    processes: int,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
) -> None:
    """Make the exports that `directory` lacks, in so many processes; with one, or for one, nothing.

    What they leave out, because a shard is damaged or `stop()` said so, is for whoever reads the
    rows next: `dataset.exported` makes an export, too, and raises what is wrong with a shard.
    `progress(done, missing)` is called at least twice a second.
    """
    missing = [shard for shard in shards if not has_export(directory, config, shard)]
    processes = min(processes, len(missing))
    if processes < 2:
        return
    done = RawArray("q", processes)
    helpers = [
        multiprocessing.Process(
            target=_export,
            args=(directory, config, missing[place::processes], done, place),
            daemon=True,
        )
        for place in range(processes)
    ]
    for helper in helpers:
        helper.start()
    running: list[BaseProcess] = [*helpers]
    while running:
        wait([helper.sentinel for helper in running], _LOOK_S)
        running = [helper for helper in running if helper.is_alive()]
        progress(sum(done), len(missing))
        if stop():
            for helper in running:
                helper.terminate()


def _export(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    done: MutableSequence[int],
    place: int,
) -> None:
    """Work through a share of the shards, and count those done in its place.

    After SIGTERM, or without a parent, it ends the one that it has begun: a process that is killed
    would leave half a file.
    """
    asked: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _frame: asked.append(number))
    parent = multiprocessing.parent_process()
    for shard in shards:
        if asked or parent is None or not parent.is_alive():
            return
        # Who reads the rows next is told what is wrong.
        with suppress(ValueError, OSError):
            load_or_export(
                directory, config, shard, lambda sentence: print(sentence, file=sys.stderr)
            )
        done[place] += 1
