"""Handle signals for the duration of a block. Only the main thread can install a handler."""

import signal
import sys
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


@contextmanager
def exit_on_termination() -> Generator[None]:
    """Raise `SystemExit` for the signals that would otherwise end the process without cleanup."""
    is_main = threading.current_thread() is threading.main_thread()
    candidates = (signal.SIGTERM, signal.SIGHUP) if is_main else ()
    numbers = [number for number in candidates if signal.getsignal(number) is signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)
