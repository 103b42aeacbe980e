"""Support `--json` in commands that print messages while they work."""

import sys
from collections.abc import Generator
from contextlib import contextmanager, redirect_stdout

from ringrift.cli.shared.target import print_json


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
