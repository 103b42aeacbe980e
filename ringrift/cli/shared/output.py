"""Print results, messages and progress. Only results go to standard output."""

import shutil
import sys
import time
from collections.abc import Generator
from contextlib import contextmanager, redirect_stdout
from typing import Final, Self

from ringrift.cli.shared.streams import discard_output
from ringrift.wire.text import printable, printable_lines

TERMINAL_INTERVAL_S: Final = 0.2
"""Time between progress updates on a terminal. Faster updates cannot be read."""
LOG_INTERVAL_S: Final = 10.0
"""Time between progress lines in redirected output, where each one is kept."""


def print_json(value: object) -> None:
    """Print a value, which may contain structs, as one line of JSON."""
    import json

    import msgspec

    try:
        print(msgspec.json.encode(value).decode())
    except UnicodeEncodeError:  # A file name or command line is not valid UTF-8.
        print(json.dumps(msgspec.to_builtins(value)))


@contextmanager
def json_result(as_json: bool) -> Generator[dict[str, object]]:
    """Yield a dictionary for the command's result.

    With `as_json`, printed text goes to standard error, and the dictionary is printed to standard
    output at the end. Nothing is printed there if the command fails.
    """
    result: dict[str, object] = {}
    if not as_json:
        yield result
        return
    with redirect_stdout(sys.stderr):
        yield result
    print_json(result)


def print_note(message: str) -> None:
    """Print on standard error, in one write because other threads may also print."""
    print(f"{printable_lines(message)}\n", end="", file=sys.stderr, flush=True)


def warn(message: str) -> None:
    """Print a warning on standard error."""
    print_note(f"Warning: {message}")


class Console:
    """The `Reporter` of a command. As a context manager, it erases its progress line at the end."""

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty()
        self._progress_at = time.monotonic() + (0 if self._is_terminal else LOG_INTERVAL_S)
        self._shows_progress = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._erase_progress()

    def info(self, message: str) -> None:
        self._erase_progress()
        try:
            print(printable_lines(message), flush=True)
        except BrokenPipeError:  # `| head` must not abort an import or a restore halfway.
            discard_output()

    def note(self, message: str) -> None:
        self._erase_progress()
        print_note(message)

    def warn(self, message: str) -> None:
        self._erase_progress()
        warn(message)

    def progress(self, message: str) -> None:
        now = time.monotonic()
        if now < self._progress_at:
            return
        self._progress_at = now + (TERMINAL_INTERVAL_S if self._is_terminal else LOG_INTERVAL_S)
        if self._is_terminal:
            width = shutil.get_terminal_size().columns - 1
            print(f"\r{printable(message)[:width]}\x1b[K", end="", file=sys.stderr, flush=True)
            self._shows_progress = True
        else:
            print_note(printable(message))

    def ask(self, question: str) -> str:
        self._erase_progress()
        # The question must be visible even if standard output is redirected.
        print(question, end="", file=sys.stderr, flush=True)
        return sys.stdin.readline().strip()

    def _erase_progress(self) -> None:
        if self._shows_progress:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
            self._shows_progress = False
