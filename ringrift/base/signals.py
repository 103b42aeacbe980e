"""Handle SIGINT and SIGTERM for the duration of a block. Use these only in the main thread."""

import signal
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager


@contextmanager
def handle_interrupts(handler: Callable[[], None]) -> Generator[None]:
    """Call `handler` for each SIGINT or SIGTERM."""

    def handle(*_: object) -> None:
        handler()

    numbers = (signal.SIGINT, signal.SIGTERM)
    previous = {number: signal.signal(number, handle) for number in numbers}
    try:
        yield
    finally:
        for number, each in previous.items():
            signal.signal(number, each)


@contextmanager
def defer_interrupts() -> Generator[threading.Event]:
    """Set the yielded event on the first signal. A second signal raises `KeyboardInterrupt`."""
    requested = threading.Event()

    def request_stop() -> None:
        if requested.is_set():
            raise KeyboardInterrupt
        requested.set()

    with handle_interrupts(request_stop):
        yield requested
