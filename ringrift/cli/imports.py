"""`ringrift import`: add games and models from files to a running cluster."""

import os
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.json_result import json_result
from ringrift.cli.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    Profile,
    Target,
    fail,
    format_target_options,
    is_user_directory,
    open_client,
    resolve_directory,
)
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.cli.importer import Importer
    from ringrift.client import Client
    from ringrift.train.runner.importer import ImportedFile, ImportedModel, ImportedShard

MAX_SOURCE_CHARS = 200
PROGRESS_INTERVAL_S = 30.0
"""Time between progress lines for a directory when standard error is not a terminal."""


def import_files(
    *files: Annotated[
        Path, Parameter(help="Shards, models and optimizer states, or directories to search.")
    ],
    source: Annotated[
        str | None,
        Parameter(
            name="--from",
            help="Label for this import, as used by `games drop --import`. Default: the file's "
            "name or the directory's path.",
        ),
    ] = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Import games and models through a node on this machine."""
    from ringrift.train.runner.importer import order_for_import

    if not files:
        fail("Specify at least one shard, model or directory to import", 2)
    if source is not None and not _normalize_label(source):
        fail("--from is empty. Provide a label or omit the option", 2)
    directory = resolve_directory(profile, data)
    if is_user_directory(directory):
        fail(f"{directory} holds no node. Run the import on a machine with a running node", 2)
    with json_result(as_json) as result, open_client(Target(profile, directory)) as client:
        importer = _create_importer(
            client, directory, profile, format_target_options(profile, data)
        )
        batch = _Batch(files, directory)
        ordered, orphans = order_for_import(batch.validate())
        for state in orphans:
            batch.skip(
                state.path,
                f"{state.path} is the optimizer state of model {state.network[:12]}. "
                "Import the two files together.",
            )
        for found in ordered:
            batch.submit(importer, found, source)
        result.update(batch.finish())
    if batch.exit_code:
        raise SystemExit(batch.exit_code)


def _create_importer(client: "Client", directory: Path, profile: str, options: str) -> "Importer":
    from ringrift.cli.importer import Importer, fetch_state
    from ringrift.node.data.blobs import BlobStore
    from ringrift.node.lifecycle.recovery import RecoveryError
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError

    try:
        floor_bytes = load_settings(profile, os.environ).node.disk_floor_bytes
        state = fetch_state(client)
    except SettingsError as error:
        fail(str(error), 2)
    except (RecoveryError, OSError) as error:
        fail(f"Cannot load the node's state to check for duplicates: {error}", 1)
    if directory.stat().st_uid != os.geteuid():
        fail(f"The node in {directory} belongs to another user. Run the import as that user", 2)
    store = BlobStore(NodePaths(directory).blobs, shared=True)
    return Importer(client, state, store, floor_bytes, options)


def _normalize_label(text: str) -> str:
    """Normalize a source label to one line of printable text."""
    return " ".join(printable(text.encode(errors="replace").decode()).split())


@dataclass(frozen=True, slots=True)
class _Origin:
    """A file's default source label, and whether it was named on the command line."""

    source: str
    explicit: bool


class _Batch:
    """The files of one import command and their outcomes."""

    def __init__(self, arguments: Sequence[Path], node_directory: Path) -> None:
        self._origins: dict[Path, _Origin] = {}
        self._imported = self._skipped = self.exit_code = 0
        self._errors: list[str] = []
        for path in arguments:
            if os.access(path, os.F_OK) and path.is_dir():
                self._scan(path, node_directory.resolve())
            else:
                self._origins[path] = _Origin(
                    _normalize_label(path.name) or "unnamed file", explicit=True
                )

    def validate(self) -> "Iterator[ImportedFile]":
        """Yield each valid file once, and report invalid, unfinished and duplicate files."""
        from ringrift.train.runner.importer import (
            ImportFileError,
            UnfinishedWorkError,
            inspect_file,
        )

        seen: dict[str, Path] = {}
        next_report = time.monotonic() + PROGRESS_INTERVAL_S
        for number, path in enumerate(self._origins, start=1):
            progress = f"Checking file {number} of {len(self._origins)}"
            if sys.stderr.isatty():
                print(progress, end="\r", file=sys.stderr)
            elif not self._origins[path].explicit and time.monotonic() >= next_report:
                print(progress, file=sys.stderr)
                next_report = time.monotonic() + PROGRESS_INTERVAL_S
            try:
                found = inspect_file(path)
            except UnfinishedWorkError as error:
                self.skip(path, str(error))
            except ImportFileError as error:
                self._report_error(str(error))
            else:
                if seen.setdefault(found.sha256, path) == path:
                    yield found
                else:
                    self.skip(path, f"{path} is the same as {seen[found.sha256]}.")

    def submit(
        self, importer: "Importer", found: "ImportedShard | ImportedModel", source: str | None
    ) -> None:
        """Import a shard or a model and print the outcome."""
        from ringrift.cli.importer import DuplicateError, NotImportedError
        from ringrift.train.runner.importer import ImportedModel, ImportFileError, check_optimizer

        files = 1
        if isinstance(found, ImportedModel) and found.optimiser is not None:
            try:
                check_optimizer(found)
                files = 2
            except ImportFileError as error:
                self._report_error(f"{error} Importing the model without it.")
                found = replace(found, optimiser=None)
        label = _normalize_label(source or self._origins[found.path].source)[:MAX_SOURCE_CHARS]
        try:
            print(printable(f"{found.path}: {importer.add(found, label)}"))
            self._imported += files
        except DuplicateError as error:
            self.skip(found.path, f"{found.path}: {error}", files)
        except NotImportedError as error:
            self._report_error(f"{found.path}: {error}", error.code)

    def skip(self, path: Path, reason: str, files: int = 1) -> None:
        """Skip a valid file. Report an error if the file was named on the command line."""
        if self._origins[path].explicit:
            self._report_error(reason)
        else:
            print(printable(f"Skipped: {reason}"))
            self._skipped += files

    def finish(self) -> dict[str, object]:
        """Print the totals, and return them with the error messages."""
        skipped = f" Skipped {self._skipped}." if self._skipped else ""
        print(f"{self._imported} of {len(self._origins)} files imported.{skipped}")
        return {
            "files": len(self._origins),
            "imported": self._imported,
            "skipped": self._skipped,
            "errors": self._errors,
        }

    def _scan(self, directory: Path, node_directory: Path) -> None:
        from ringrift.node.runtime.directory import NodePaths
        from ringrift.train.runner.scan import find_artifacts

        def report_unreadable(error: OSError) -> None:
            self._report_error(f"{error.filename} cannot be read ({error.strerror}).")

        # Importing the node's own files would bring back models and games that it has removed.
        node = NodePaths(node_directory)
        own = {node.blobs.resolve(), node.work.resolve()}
        found = list(find_artifacts(directory, report_unreadable))
        foreign = [path for path in found if own.isdisjoint(path.parent.resolve().parents)]
        if not found:
            self._report_error(
                f"{directory} contains nothing to import: expected .shard, .safetensors or .state "
                "files, or the blobs of a data directory."
            )
        elif not foreign:
            self._report_error(f"{directory} contains only this node's own files.")
        origin = _Origin(
            _normalize_label(str(directory.resolve()))[-MAX_SOURCE_CHARS:], explicit=False
        )
        for path in foreign:
            self._origins.setdefault(path, origin)

    def _report_error(self, message: str, code: int = 2) -> None:
        ending = "" if message.endswith((".", "`")) else "."
        print(printable(message + ending), file=sys.stderr)
        self._errors.append(message + ending)
        self.exit_code = max(self.exit_code, code)
