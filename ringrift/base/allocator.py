"""Return a process's freed memory to the operating system.

glibc gives each thread its own heap, called an arena, and keeps the pages that are freed in it. A
node runs scans, database queries and rating fits on a pool of threads, so its resident memory can
grow well beyond its live data. These functions have no effect with other C libraries.
"""

import ctypes

from ringrift.base.clock import BlockingRunner, Clock

RELEASE_INTERVAL_S = 30.0
_M_ARENA_MAX = -8  # From <malloc.h>.
_LIBC = ctypes.CDLL(None)


def use_single_arena() -> None:
    """Make all threads share one heap. Call this before starting threads.

    Python threads mostly allocate while they hold the GIL, which limits contention for the heap.
    """
    if mallopt := getattr(_LIBC, "mallopt", None):
        mallopt(_M_ARENA_MAX, 1)


def release_free_memory() -> None:
    """Return the heap's unused pages to the operating system. This takes a few milliseconds."""
    if malloc_trim := getattr(_LIBC, "malloc_trim", None):
        malloc_trim(ctypes.c_size_t(0))


async def release_free_memory_periodically(clock: Clock, blocking: BlockingRunner) -> None:
    """Release unused pages at a fixed interval, until cancelled."""
    while True:
        await clock.sleep(RELEASE_INTERVAL_S)
        await blocking(release_free_memory)
