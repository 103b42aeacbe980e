"""Start and inspect processes in tests, without hanging or racing with their exit."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psutil


@contextmanager
def open_process(*args: Any, **options: Any) -> Iterator[subprocess.Popen[Any]]:
    """Like `with Popen(...)`, but kill the process if the block fails instead of waiting for it."""
    with subprocess.Popen(*args, **options) as process:
        try:
            yield process
        except BaseException:
            process.kill()
            raise


def read_command_line(process: psutil.Process) -> str:
    """Return the process's command line, or an empty string if it has exited."""
    try:
        return " ".join(process.cmdline())
    except psutil.NoSuchProcess:
        return ""
