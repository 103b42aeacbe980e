"""The source labels that group imported games, so that an import can be dropped again."""

import os
from http import HTTPStatus
from pathlib import Path
from typing import Final

from ringrift.client import Client, RefusedError
from ringrift.wire.actions import DropGames
from ringrift.wire.text import printable

MAX_LABEL_CHARS: Final = 200


def normalize_label(text: str) -> str:
    """Normalize a source label to one line of printable text."""
    return " ".join(printable(text.encode(errors="replace").decode()).split())


def label_directory(directory: Path) -> str:
    """Return the default label of a directory's files. The end of a long path is most specific."""
    return normalize_label(os.path.realpath(directory))[-MAX_LABEL_CHARS:]


def resolve_label(client: Client, text: str) -> str:
    """Return the label that `text` names: itself or, for a directory, the label of its import.

    The path of a file is not converted, because its label is shared by all files of that name.
    """
    if not (text.endswith("/") or os.path.isdir(text)):  # noqa: PTH112 - never raises
        return text
    for undo in (False, True):  # A label from `--from` takes precedence, even if it is dropped.
        try:
            client.act(DropGames(source=text, undo=undo, dry_run=True))
        except RefusedError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
        else:
            return text
    return label_directory(Path(text))
