"""Build a support archive. Everything that is added to it is redacted."""

import io
import json
import re
import tarfile
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import BinaryIO

import msgspec

from ringrift.client import ClientError
from ringrift.settings.directory import PathError
from ringrift.settings.logs.records import format_line
from ringrift.settings.schema import SettingsError
from ringrift.wire.logs import LogLineView
from ringrift.wire.redaction import REDACTOR, LineRedactor
from ringrift.wire.text import escape_controls

MANIFEST = "manifest.json"


class CollectionError(Exception):
    """A file of the archive cannot be collected."""


COLLECTION_ERRORS = (CollectionError, ClientError, OSError, PathError, SettingsError)


class Manifest(msgspec.Struct, frozen=True):
    """The archive's table of contents. `missing` gives the reason for each absent file."""

    created_at: datetime
    files: tuple[str, ...]
    missing: dict[str, str]


class SupportArchive:
    """The files of a support archive, which are kept in memory until `write`."""

    def __init__(self, directory: str, created_at: datetime) -> None:
        self._directory = directory
        self._created_at = created_at
        self._files: dict[str, bytes] = {}
        self._missing: dict[str, str] = {}

    def add_json(self, name: str, read: Callable[[], object]) -> None:
        """Add the value that `read` returns, or record why it failed."""
        self._add(name, lambda: _format_json(read()))

    def add_log(self, name: str, read: Callable[[], Iterable[LogLineView]]) -> None:
        """Add log lines with times in UTC, or record why `read` failed."""
        self.add_text(name, lambda: (format_line(line, zone=UTC) for line in read()))

    def add_text(self, name: str, read: Callable[[], Iterable[str]]) -> None:
        """Add lines of text, or record why `read` failed."""
        redact = LineRedactor(REDACTOR).redact
        self._add(name, lambda: "".join(f"{escape_controls(redact(line))}\n" for line in read()))

    def skip(self, name: str, reason: str) -> None:
        """Record why a file is missing."""
        self._missing[name] = REDACTOR.redact(reason)

    def write(self, file: BinaryIO) -> Manifest:
        """Write the archive as a gzipped tar file and return its manifest."""
        manifest = Manifest(self._created_at, (MANIFEST, *self._files), self._missing)
        files = {MANIFEST: msgspec.json.format(msgspec.json.encode(manifest)), **self._files}
        with tarfile.open(fileobj=file, mode="w:gz") as archive:
            for name, content in files.items():
                member = tarfile.TarInfo(f"{self._directory}/{name}")
                member.size = len(content)
                member.mode = 0o600
                member.mtime = int(self._created_at.timestamp())
                archive.addfile(member, io.BytesIO(content))
        return manifest

    def _add(self, name: str, render: Callable[[], str]) -> None:
        try:
            self._files[name] = render().encode()
        except COLLECTION_ERRORS as error:
            self.skip(name, escape_controls(str(error)))


def sanitize_file_name(node: str) -> str:
    """Return a node ID as a file name. The ID comes from another machine."""
    return re.sub(r"[^A-Za-z0-9_.-]|^\.", "_", node)[:100]


def _format_json(value: object) -> str:
    return json.dumps(REDACTOR.redact_value(msgspec.to_builtins(value)), indent=2) + "\n"
