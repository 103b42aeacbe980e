"""`BlockingRunner`s that use no thread, so that tests stay deterministic in virtual time."""

from collections.abc import Callable

import trio


async def run_inline[T](function: Callable[[], T]) -> T:
    """Call `function` without letting any other task run."""
    return function()


async def run_after_checkpoint[T](function: Callable[[], T]) -> T:
    """Let other tasks run first, as waiting for a thread would."""
    await trio.lowlevel.checkpoint()
    return function()
