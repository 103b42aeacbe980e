"""Poll for a condition, from synchronous code or from a trio task."""

import time
from collections.abc import Callable

import trio

DEADLINE_S = 240.0
"""Long enough for a node to start on an overloaded machine. Only failing tests wait this long."""


def wait_until[T](
    check: Callable[[], T | None],
    describe: Callable[[], object] = lambda: "",
    *,
    timeout_s: float = DEADLINE_S,
    interval_s: float = 0.05,
) -> T:
    """Return the first true result of `check`. On timeout, fail with the result of `describe`."""
    deadline = time.monotonic() + timeout_s
    while not (result := check()):
        assert time.monotonic() < deadline, f"timed out after {timeout_s:g} s: {describe()}"
        time.sleep(interval_s)
    return result


async def sleep_until(
    check: Callable[[], object], *, timeout_s: float = DEADLINE_S, interval_s: float = 0.01
) -> None:
    """Sleep on trio's clock, which may be virtual, until `check` returns a true value."""
    with trio.fail_after(timeout_s):
        while not check():
            await trio.sleep(interval_s)
