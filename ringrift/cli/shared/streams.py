"""Keep control characters in arguments from being echoed to the terminal.

Commands and the argument parser print paths and values in many places, and a shell glob can expand
to any file name. Responses from nodes are filtered separately, by the client.
"""

import os
import re
import sys
from contextlib import suppress
from typing import Any, TextIO, cast

from ringrift.wire.text import CONTROL_SEQUENCE, printable


class _FilteredStream:
    """A stream wrapper that filters only the given control sequences, so colours still work."""

    def __init__(self, stream: TextIO, unwanted: set[str]) -> None:
        self._stream, self._unwanted = stream, unwanted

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
