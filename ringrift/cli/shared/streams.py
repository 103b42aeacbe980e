"""Guard the standard streams against echoed control characters and closed readers.

Commands and the argument parser print paths and values in many places, and a shell glob can expand
to any file name. Responses from nodes are filtered separately, by the client.
"""

import os
import re
import select
import stat
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn, TextIO, cast

from ringrift.wire.text import CONTROL_SEQUENCE, printable


class _FilteredStream:
    """A stream wrapper that filters only the given control sequences, so colors still work."""

    def __init__(self, stream: TextIO, unwanted: set[str]) -> None:
        self._stream = stream
        self._unwanted = unwanted

    def write(self, text: str) -> int:
        self._stream.write(CONTROL_SEQUENCE.sub(self._replace, text))
        return len(text)

    def _replace(self, match: re.Match[str]) -> str:
        return printable(match[0]) if match[0] in self._unwanted else match[0]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def filter_echoed_input() -> None:
    """Filter stdout and stderr if arguments, variables or the cwd contain control characters."""
    inputs = sys.argv[1:] + [
        f"{name}={value}"
        for name, value in os.environ.items()
        if name == "HOME" or name.startswith(("RINGRIFT_", "XDG_"))
    ]
    with suppress(OSError):  # the working directory may have been deleted
        inputs.append(os.path.realpath("."))
    unwanted = {found for text in inputs for found in CONTROL_SEQUENCE.findall(text)} - {"\n"}
    if unwanted:
        sys.stdout = cast(TextIO, _FilteredStream(sys.stdout, unwanted))
        sys.stderr = cast(TextIO, _FilteredStream(sys.stderr, unwanted))


def exit_when_output_closes() -> None:
    """Exit with code 0 once standard output is a pipe without a reader, as `tail -f` does.

    Otherwise `ringrift logs --follow | grep -m1 WORD` would run until its next line. Call this only
    in a command that has nothing to save.
    """
    with suppress(OSError):  # The output may have no descriptor.
        descriptor = sys.stdout.fileno()
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            threading.Thread(target=_wait_and_exit, args=(descriptor,), daemon=True).start()


def _wait_and_exit(descriptor: int) -> None:
    poller = select.poll()
    poller.register(descriptor, select.POLLERR | select.POLLHUP)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll()):
        os._exit(0)


def exit_without_cleanup(code: int) -> NoReturn:
    """Exit immediately. A normal exit can abort while a daemon thread is inside PyTorch."""
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def discard_output() -> None:
    """Send standard output nowhere, so that later writes do not raise another `BrokenPipeError`."""
    with Path(os.devnull).open("wb") as devnull:
        os.dup2(devnull.fileno(), sys.stdout.fileno())
