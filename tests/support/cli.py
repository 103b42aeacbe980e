"""Run the CLI in the test process, which avoids a second of interpreter startup per command."""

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
    """A command's exit code and output."""

    returncode: int
    stdout: str
    stderr: str


def ringrift(*arguments: str | Path) -> CommandResult:
    """Run `ringrift` with no terminal, and without searching the developer's network."""
    search = "ringrift.ops.cluster_search._Search"
    with patch.multiple(search, browse_mdns=_skip, query_tailnet=_skip):
        return run_main(*arguments)


def run_main(*arguments: str | Path) -> CommandResult:
    """Run the CLI of any release with these arguments and no terminal."""
    streams = {"stdin": _make_stream(), "stdout": _make_stream(), "stderr": _make_stream()}
    with ExitStack() as stack:
        stack.callback(time.tzset)
        stack.enter_context(patch.dict(os.environ, {"COLUMNS": "100", "TZ": "UTC"}))
        stack.enter_context(patch.object(sys, "argv", ["ringrift", *map(str, arguments)]))
        for name, stream in streams.items():
            stack.enter_context(patch.object(sys, name, stream))
        time.tzset()
        # Cyclopts warns if it reads `sys.argv` under pytest.
        stack.enter_context(warnings.catch_warnings())
        warnings.filterwarnings("ignore", message="Cyclopts application invoked without tokens")
        code = _run_for_exit_code(main)
    out, err = (streams[name].detach().getvalue().decode() for name in ("stdout", "stderr"))
    return CommandResult(code, out, err)


async def _skip(*_: object) -> None:
    pass


def _make_stream() -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)


def _run_for_exit_code(program: Callable[[], None]) -> int:
    try:
        program()
    except SystemExit as end:
        return int(end.code or 0)
    return 0
