"""Runs the program as its `main` does, but in this process: another takes a second to start."""

import io
import os
import sys
import time
import warnings
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from ringrift.cli.main import main


class CommandResult(NamedTuple):
    """How a call ended, and what it said."""

    returncode: int
    stdout: str
    stderr: str


def ringrift(*arguments: str | Path) -> CommandResult:
    """Type `ringrift` with these arguments into a shell without a terminal."""
    streams = {"stdin": _stream(), "stdout": _stream(), "stderr": _stream()}
    with ExitStack() as stack:
        stack.callback(time.tzset)
        stack.enter_context(patch.dict(os.environ, {"COLUMNS": "100", "TZ": "UTC"}))
        stack.enter_context(patch.object(sys, "argv", ["ringrift", *map(str, arguments)]))
        for name, stream in streams.items():
            stack.enter_context(patch.object(sys, name, stream))
        time.tzset()
        # Its parser takes it for a mistake that under pytest it reads `sys.argv`.
        stack.enter_context(warnings.catch_warnings())
        warnings.filterwarnings("ignore", message="Cyclopts application invoked without tokens")
        code = _exit_code(main)
    out, err = (streams[name].detach().getvalue().decode() for name in ("stdout", "stderr"))
    return CommandResult(code, out, err)


def _stream() -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)


def _exit_code(program: Callable[[], None]) -> int:
    try:
        program()
    except SystemExit as end:
        return int(end.code or 0)
    return 0
