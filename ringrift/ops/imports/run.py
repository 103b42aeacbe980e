"""One run of `ringrift import`: find the files, import each by its format and report the result."""

import os
import shlex
import sqlite3
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ringrift import builtin
from ringrift.base.errors import UserError
from ringrift.base.format import join_names, plural
from ringrift.base.signals import defer_interrupts
from ringrift.base.versions import explain_unreadable
from ringrift.ops import Reporter
from ringrift.ops.imports.counts import GameCounts
from ringrift.ops.imports.destination import ClusterDestination, DryRunDestination
from ringrift.ops.imports.games import GameImporter
from ringrift.ops.imports.importer import RETRYABLE, DuplicateError, Importer, NotImportedError
from ringrift.ops.imports.index import INDEX_NAME, ImportIndex
from ringrift.ops.imports.labels import MAX_LABEL_CHARS, label_directory, normalize_label
from ringrift.registry.errors import ModelReferenceError
from ringrift.registry.references import parse_reference
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.paths import REPLACED_PREFIX
from ringrift.train.base.header import HeaderError
from ringrift.train.base.model_export import restore_original
from ringrift.train.data.archive.errors import SourceError, UnrelatedFileError
from ringrift.train.data.archive.sources import Format, detect_format
from ringrift.train.data.shards import RecordError
from ringrift.train.runner.importer import (
    ImportedFile,
    ImportedModel,
    ImportedShard,
    ImportFileError,
    UnfinishedWorkError,
    check_optimizer,
    decompress_artifact,
    inspect_file,
    order_for_import,
)
from ringrift.train.runner.scan import find_artifacts, find_other_files
from ringrift.wire.text import printable

MAX_NAMED_FILES: Final = 10
"""Ignored files that are listed in the text output. `--json` lists them all."""
INTERRUPTED: Final = 130


def _find_builtin_model(argument: Path) -> Path | None:
    """Return the built-in model that an argument names, unless a file has that name."""
    try:
        reference = parse_reference(str(argument))
    except ModelReferenceError:
        return None
    if reference.kind != "builtin" or os.path.lexists(argument):
        return None
    return builtin.get_model_path(reference.config or builtin.DEFAULT_CONFIG)


@dataclass(frozen=True, slots=True)
class _Origin:
    """A file's source label, and whether it was named on the command line."""

    source: str
    explicit: bool


class ImportRun:
    """The files of one import command and their outcomes.

    Args:
        importer: The connection to the node, or None for a dry run.
        source: The label for all files, or None for the default labels.
        reporter: Receives the outcome of each file, and the totals.
    """

    def __init__(self, importer: Importer | None, source: str | None, reporter: Reporter) -> None:
        self._importer = importer
        self._source = normalize_label(source or "")[:MAX_LABEL_CHARS]
        self._origins: dict[Path, _Origin] = {}
        self._game_files: dict[Path, Format | None] = {}  # None is an archive shard.
        self._ignored: dict[Path, None] = {}
        self._earlier_labels = set[str]() if importer is None else importer.list_labels()
        self._restored: dict[Path, Path] = {}
        self._archive_shards: dict[Path, Path] = {}
        self._counts: list[GameCounts] = []
        self._reporter = reporter
        self._imported = self._skipped = self.exit_code = 0
        self._errors: list[str] = []

    def execute(self, arguments: Sequence[Path]) -> dict[str, object]:
        """Import the given files and directories, and return the result for `--json`."""
        for path in arguments:
            if os.access(path, os.F_OK) and path.is_dir():
                self._scan(path)
            elif (packaged := _find_builtin_model(path)) is not None:
                self._origins[packaged] = _Origin(self._source or builtin.NAME, explicit=True)
            else:
                label = self._source or normalize_label(path.name)[:MAX_LABEL_CHARS]
                self._origins[path] = _Origin(label or "unnamed file", explicit=True)
        with tempfile.TemporaryDirectory() as scratch:
            ordered, orphans = order_for_import(self._validate(Path(scratch)))
            for state in orphans:
                given = self._restored.get(state.path, state.path)
                self._skip(
                    given,
                    f"{given} is the optimizer state of model {state.network[:12]}. "
                    "Import the two files together.",
                )
            for found in ordered:
                self._submit(found)
            if self._game_files:
                self._import_game_files()
        return self._finish()

    def _scan(self, directory: Path) -> None:
        def report_unreadable(error: OSError) -> None:
            if not isinstance(error, FileNotFoundError):  # A running node deletes job directories.
                self._report_error(f"{error.filename} cannot be read ({error.strerror}).")

        found = list(find_artifacts(directory, report_unreadable))
        others: list[Path] = []
        for path in find_other_files(directory, lambda _: None):
            if _may_hold_games(path):
                others.append(path)
            elif not _is_side_file(path):
                self._ignored[path] = None
        # Importing the node's own files would bring back models and games that it has removed.
        own = set[Path]()
        if self._importer is not None:
            node = NodePaths(self._importer.directory.resolve())
            # A join or a restore archives the previous node's files there.
            is_archive = directory.resolve().name.startswith(REPLACED_PREFIX)
            own = set[Path]() if is_archive else {node.blobs.resolve(), node.work.resolve()}
        foreign = [path for path in found if own.isdisjoint(path.parent.resolve().parents)]
        if not found and not others:
            self._report_error(
                f"{directory} contains nothing to import: expected .shard, .safetensors or .state "
                "files, SQLite or JSONL files of games, or the blobs of a data directory."
            )
        elif not foreign and not others:
            self._report_error(f"{directory} contains only this node's own files.")
        label = self._source or label_directory(directory)
        for path in (*foreign, *others):
            self._origins.setdefault(path, _Origin(label, explicit=False))

    def _validate(self, scratch: Path) -> Iterator[ImportedFile]:
        """Yield each valid shard and model once, and set the files of recorded games aside."""
        seen: dict[str, Path] = {}
        for number, path in enumerate(self._origins, start=1):
            self._reporter.progress(f"Checking file {number} of {len(self._origins)}")
            try:
                if (file_format := detect_format(path)) is not None:
                    self._game_files[path] = file_format
                    continue
                found = inspect_file(self._restore_original(path, scratch))
            except UnfinishedWorkError as error:
                self._skip(path, self._use_given_names(str(error)))
            except (ImportFileError, SourceError) as error:
                if self._origins[path].explicit or os.path.lexists(path):
                    self._report_error(self._use_given_names(str(error)))
                else:
                    self._skip(path, f"{path} was deleted during the import.")
            else:
                if seen.setdefault(found.sha256, path) != path:
                    self._report_skipped(f"{path} is the same as {seen[found.sha256]}.")
                elif isinstance(found, ImportedShard) and found.is_archive:
                    self._game_files[path] = None
                    self._archive_shards[path] = found.path
                else:
                    yield found

    def _restore_original(self, path: Path, scratch: Path) -> Path:
        """Return a file without gzip compression and without a model's export metadata."""
        try:
            original = decompress_artifact(path, scratch)
            with original.open("rb") as file:
                if file.read(9)[4:] == b"\0\0\0\0{":  # a safetensors file
                    original = restore_original(original, scratch)
        except (HeaderError, OSError) as error:
            message = f"{path} is not a usable ringrift model ({error})."
            raise ImportFileError(explain_unreadable(path, error, message)) from error
        self._restored.setdefault(original, path)
        return original

    def _use_given_names(self, message: str) -> str:
        for original, given in self._restored.items():
            message = message.replace(str(original), str(given))
        return message

    def _submit(self, found: ImportedShard | ImportedModel) -> None:
        """Import a shard or a model and report the outcome."""
        path = self._restored.get(found.path, found.path)
        files = 1
        if isinstance(found, ImportedModel) and found.optimiser is not None:
            try:
                check_optimizer(found)
                files = 2
            except ImportFileError as error:
                self._report_error(f"{error} Importing the model without it.")
                found = replace(found, optimiser=None)
        try:
            if self._importer is None:
                outcome = "valid shard" if isinstance(found, ImportedShard) else "valid model"
            else:
                outcome = self._importer.add(found, self._origins[path].source)
            self._report(f"{path}: {outcome}")
            self._imported += files
        except DuplicateError as error:
            self._report_skipped(f"{path}: {error}", files)
        except NotImportedError as error:
            self._report_error(f"{path}: {error}", error.exit_code)

    def _import_game_files(self) -> None:
        index_path = None if self._importer is None else self._importer.directory / INDEX_NAME
        try:
            with closing(ImportIndex(index_path)) as index:
                self._stream_games(index)
        except NotImportedError as error:
            self._report_error(str(error), error.exit_code)
            self._report("The import stopped early. Run the same command again to resume.")
        except sqlite3.Error as error:
            if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
                message = "Another import is running on this node. Wait for it to finish."
            else:
                message = (
                    f"Cannot use {index_path or 'a temporary index'} ({error}). Check the free "
                    "disk space. The index is safe to delete."
                )
            self._report_error(message, RETRYABLE)

    def _stream_games(self, index: ImportIndex) -> None:
        if self._importer is None:
            destination = DryRunDestination(index)
        else:
            destination = ClusterDestination(index, self._importer, self._reporter)
        with (
            defer_interrupts() as stop,
            closing(GameImporter(destination, self._reporter, stop)) as games,
        ):
            for path, file_format in self._game_files.items():
                if not stop.is_set():
                    self._import_game_file(games, path, file_format)
            games.flush()
        if stop.is_set():
            resume = "" if self._importer is None else " Run the same command again to resume."
            self._report_error(f"Interrupted.{resume}", INTERRUPTED)

    def _import_game_file(
        self, games: GameImporter, path: Path, file_format: Format | None
    ) -> None:
        source = self._origins[path].source
        counts = GameCounts()
        self._counts.append(counts)
        try:
            if file_format is None:
                games.add_shard(self._archive_shards[path], source, counts)
            else:
                games.add_file(path, file_format, source, counts)
        except UnrelatedFileError as error:
            self._skip(path, str(error))
        except (SourceError, RecordError) as error:
            self._report_error(str(error))
        else:
            self._report(f"{path}: {counts.format_summary()}")
            self._imported += bool(counts.imported)
            self._skipped += not counts.imported

    def _finish(self) -> dict[str, object]:
        """Report the totals, and return them with the error messages."""
        games = GameCounts()
        dry_run = self._importer is None
        for counts in self._counts:
            games.add(counts)
        if games.read:
            self._reporter.info(f"\n{games.format_report(dry_run=dry_run)}\n")
        if self._importer is not None and games.missing_configs:
            self._report_error(self._importer.explain_missing_configs(games.missing_configs))
        elif self._game_files and not (self.exit_code or self._imported or games.duplicate):
            self._report_error("None of the files holds a game that can be imported.")
        if self._importer is not None:
            self._report_labels(self._importer, games)
        ignored = [printable(str(path)) for path in self._ignored if path not in self._origins]
        if ignored:
            names = join_names(ignored, MAX_NAMED_FILES)
            self._reporter.info(
                f"Ignored {plural(len(ignored), 'file')} of an unknown format: {names}"
            )
        skipped = f" Skipped {self._skipped}." if self._skipped else ""
        verb = "would be imported" if dry_run else "imported"
        self._reporter.info(f"{self._imported} of {len(self._origins)} files {verb}.{skipped}")
        return {
            "files": len(self._origins),
            "imported": self._imported,
            "skipped": self._skipped,
            "ignored": ignored,
            "errors": self._errors,
            "dry_run": dry_run,
            "games": games.to_json(),
        }

    def _report_labels(self, importer: Importer, games: GameCounts) -> None:
        labels = {self._origins[path].source for path in self._game_files}
        if games.imported:
            label = repr(min(labels)) if len(labels) == 1 else "each file's name or directory"
            self._reporter.info(f"Source label for `ringrift games drop --import`: {label}")
            for shared in sorted(labels & self._earlier_labels):
                self._reporter.info(
                    f"An earlier import has the same label, so dropping {shared!r} drops its games "
                    "too. To keep imports apart, label them with --from."
                )
        for label in sorted(labels & importer.list_dropped_labels()):
            self._reporter.info(
                "Dropped games count as duplicates. To train on them again, run "
                f"`ringrift games undrop --import {shlex.quote(label)}{importer.options}`."
            )

    def _skip(self, path: Path, reason: str) -> None:
        """Skip a valid file. Report an error if the file was named on the command line."""
        if self._origins[path].explicit:
            self._report_error(reason)
        else:
            self._report_skipped(reason)

    def _report_skipped(self, reason: str, files: int = 1) -> None:
        self._report(f"Skipped: {reason}")
        self._skipped += files

    def _report(self, message: str) -> None:
        self._reporter.info(printable(message))

    def _report_error(self, message: str, code: int = UserError.exit_code) -> None:
        ending = "" if message.endswith((".", "`")) else "."
        self._reporter.note(printable(message + ending))
        self._errors.append((message + ending).encode(errors="replace").decode())
        self.exit_code = max(self.exit_code, code)


def _is_side_file(path: Path) -> bool:
    """Return whether SQLite reads a file together with the database that it is named after."""
    database, _, suffix = str(path).rpartition("-")
    return suffix in ("wal", "shm", "journal") and os.path.lexists(database)


def _may_hold_games(path: Path) -> bool:
    try:
        return detect_format(path) is not None
    except SourceError:
        return True  # Validation reports the error.
