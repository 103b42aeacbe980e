"""Run a command in a pseudo-terminal and read its screen through a terminal emulator."""

import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import pyte

from tests.support.processes import open_process

TIMEOUT_S = 240.0


class Terminal:
    """The user's side of a terminal."""

    def __init__(
        self, descriptor: int, columns: int, lines: int, process: subprocess.Popen
    ) -> None:
        self.process = process
        self._descriptor = descriptor
        self._screen = pyte.Screen(columns, lines)
        self._stream = pyte.ByteStream(self._screen)

    @property
    def text(self) -> str:
        return "\n".join(self._screen.display)

    def type(self, keys: str) -> None:
        os.write(self._descriptor, keys.encode())

    def resize(self, columns: int, lines: int) -> None:
        """Resize and send SIGWINCH explicitly, because this is not the controlling terminal."""
        self._screen.resize(lines, columns)
        fcntl.ioctl(self._descriptor, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
        self.process.send_signal(signal.SIGWINCH)

    def hang_up(self) -> None:
        """Close the terminal, but keep its descriptor valid for the cleanup."""
        with Path(os.devnull).open("rb") as null:
            os.dup2(null.fileno(), self._descriptor)

    def wait_for_exit(self) -> int:
        """Read the remaining output, and return the exit code."""
        with suppress(OSError):
            while select.select([self._descriptor], [], [], TIMEOUT_S)[0]:
                if not (output := os.read(self._descriptor, 1 << 16)):
                    break
                self._stream.feed(output)
        return self.process.wait(TIMEOUT_S)

    def escape(self, until: str) -> None:
        """Press escape alone, because a key right after it would be read as alt+key."""
        self.type("\x1b")
        self.wait_for(until)

    def wait_for(self, pattern: str) -> re.Match[str]:
        """Read output until the screen matches a regular expression."""
        deadline = time.monotonic() + TIMEOUT_S
        while (found := re.search(pattern, self.text)) is None:
            assert time.monotonic() < deadline, f"no match for {pattern!r} in\n{self.text}"
            try:
                self.read_pending(1.0)
            except OSError as error:
                error.add_note(f"The program exited, showing:\n{self.text.rstrip()}")
                raise
        return found

    def read_pending(self, timeout_s: float = 0.0) -> None:
        """Read the available output. A program blocks if its terminal is never read."""
        while select.select([self._descriptor], [], [], timeout_s)[0]:
            self._stream.feed(os.read(self._descriptor, 1 << 16))
            timeout_s = 0.02


@contextmanager
def run_in_terminal(command: Sequence[str], columns: int, lines: int) -> Iterator[Terminal]:
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
    env = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    env |= {"TERM": "xterm-256color", "PYTHONUTF8": "1"}
    with open_process(command, stdin=slave, stdout=slave, stderr=slave, env=env) as process:
        os.close(slave)
        try:
            yield Terminal(master, columns, lines, process)
        finally:
            process.kill()
            os.close(master)
