"""Measure how a backup's cost depends on its archive, and its speed on a slow link.

    python -m benchmarks.backup_cost

The store is a directory whose requests are counted and delayed like those to S3.
"""

import argparse
import tempfile
import time
import tracemalloc
from pathlib import Path

from ringrift.base.clock import ThreadRunner
from ringrift.node.data.backup.repository import Repository
from ringrift.node.services.backups import MAX_THREADS
from tests.support.node.data.backup_site import MeteredStore, Site

ARCHIVES = (20_000, 200_000)
NEEDED_FILES = 1_000
NEW_FILES = 100
DELAY_S = 0.1


def create_site(directory: Path, delay_s: float) -> tuple[Site, MeteredStore]:
    site = Site(directory)
    store = MeteredStore(site.open().store, delay_s)
    site.writer.open = lambda: Repository(store)
    site.writer.blocking = ThreadRunner(MAX_THREADS)
    for _ in range(NEEDED_FILES):
        site.play()
    return site, store


def measure_routine_run(directory: Path, archived: int) -> None:
    site, store = create_site(directory, 0.0)
    site.archive(archived)
    site.back_up()
    for _ in range(2):
        for _ in range(NEW_FILES):
            site.play()
        store.requests.clear()
        tracemalloc.start()
        site.back_up()
        peak_mb = tracemalloc.get_traced_memory()[1] / 1e6
        tracemalloc.stop()
    print(f"{archived:,} archived files: {len(store.requests)} requests, {peak_mb:.1f} MB")


def measure_speed(directory: Path) -> None:
    site, _ = create_site(directory, DELAY_S)
    began = time.perf_counter()
    rate = site.back_up().uploaded / (time.perf_counter() - began)
    print(f"{1000 * DELAY_S:.0f} ms per request: {rate:.0f} files/s")


def main() -> None:
    argparse.ArgumentParser(description=__doc__.splitlines()[0]).parse_args()
    with tempfile.TemporaryDirectory() as directory:
        measure_speed(Path(directory, "speed"))
        for archived in ARCHIVES:
            measure_routine_run(Path(directory, str(archived)), archived)


if __name__ == "__main__":
    main()
