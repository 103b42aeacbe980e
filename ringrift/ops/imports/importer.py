"""Copy validated files into a local node's blob store and register them with the cluster."""

import os
import tempfile
import time
from collections.abc import Collection, Generator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Final

from msgspec import UNSET

from ringrift.base.errors import UserError
from ringrift.base.format import format_size
from ringrift.client import Client, ClientError, RefusedError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.lifecycle import backup
from ringrift.node.lifecycle.recovery import RecoveryError
from ringrift.node.worker.workspace import read_shard_facts
from ringrift.ops.imports.deduplication import Deduplicator, ShardContents, UnverifiableError
from ringrift.settings.directory import NodePaths
from ringrift.settings.disk_space import get_free_disk_bytes
from ringrift.train.base.header import has_lookahead, read_lookahead_version
from ringrift.train.data.archive.batches import Batch
from ringrift.train.data.run_ids import derive_run_id
from ringrift.train.data.shards import RecordError, ShardHeader, read_shard, write_shard
from ringrift.train.data.value_check import find_value_contradiction
from ringrift.train.runner.importer import ImportedModel, ImportedShard
from ringrift.wire.actions import ActionReply, ImportGames, ImportNetwork, Shard
from ringrift.wire.decoding import convert

RETRYABLE: Final = 1
"""The exit code for a failure that repeating the import may fix."""


class NotImportedError(UserError):
    """A file was not imported."""


class DuplicateError(NotImportedError):
    """The cluster already has everything in the file."""


class Importer:
    """Imports files one at a time, leaving at least `floor_bytes` free on the node's disk.

    `options` are the command-line options that select this node in suggested commands.
    """

    def __init__(self, client: Client, directory: Path, floor_bytes: int, options: str) -> None:
        self.client = client
        self.directory = directory
        self.options = options
        self._floor_bytes = floor_bytes
        state = self._state = self.fetch_current_state()
        if directory.stat().st_uid != os.geteuid():
            raise UserError(
                f"The node in {directory} belongs to another user. Run the import as that user"
            )
        self.store = BlobStore(NodePaths(directory).blobs, shared=True)
        registered = (row.facts for row in state.shards.rows.values())
        self._deduplicator = Deduplicator(
            registered, state.shards.was_retired, self._read_stored_shard
        )

    def fetch_current_state(self) -> ClusterState:
        """Return the node's state, including this import so far. Raises NotImportedError."""
        try:
            with tempfile.NamedTemporaryFile() as file:
                file.writelines(self.client.snapshot())
                file.flush()
                return backup.load(Path(file.name)).state
        except (ClientError, RecoveryError, OSError) as error:
            message = f"Cannot load the node's state to check for duplicates: {error}"
            raise NotImportedError(message, RETRYABLE) from error

    def add(self, found: ImportedShard | ImportedModel, source: str) -> str:
        """Import a shard, or a model with its optimizer state, and describe the result.

        Raises:
            NotImportedError: The file was rejected, or the request failed.
        """
        with self._translate_errors():
            if isinstance(found, ImportedShard):
                return self._add_games(found, source)
            return self._add_model(found, source)

    def add_batch(self, batch: Batch, source: str) -> Shard:
        """Write and register an archive shard whose games are known to be new.

        Raises:
            NotImportedError: The shard was rejected, or the request failed.
        """
        with self._translate_errors(), tempfile.TemporaryDirectory() as scratch:
            header, file = batch.write(Path(scratch))
            shard = Shard(
                sha256=file.sha256,
                config=header.config,
                run_id=header.run_id,
                first_game=header.first_game,
                games=file.games,
                decisions=file.decisions,
                full_rows=file.full_rows,
                steps=file.steps,
                source=header.source,
            )
            with self._stage({file.sha256: file.path}):
                self.client.act(ImportGames(shard, time.time_ns() // 1_000_000, source))
        return shard

    def explain_missing_configs(self, missing: Collection[str]) -> str:
        """Return the error for games whose configurations the cluster does not have."""
        wanted = ",".join(sorted({*missing, *self._state.configs.rows}))
        return (
            f"The cluster does not train {', '.join(sorted(missing))}. To import those games, run "
            f"`ringrift config set pipeline.configs={wanted}{self.options}` and repeat the import."
        )

    def list_labels(self) -> set[str]:
        """Return the source labels of all imported games."""
        return {row.imported_from for row in self._state.shards.rows.values() if row.imported_from}

    def list_dropped_labels(self) -> set[str]:
        """Return the source labels of imported games that are currently dropped."""
        dropped = (row for row in self._state.shards.rows.values() if row.dropped)
        return {row.imported_from for row in dropped if row.imported_from}

    @contextmanager
    def _translate_errors(self) -> Generator[None]:
        try:
            yield
        except (RecordError, UnverifiableError) as error:
            raise NotImportedError(str(error)) from error
        except BlobError as error:
            message = "The file changed while it was being read. Import it again."
            raise NotImportedError(message, RETRYABLE) from error
        except OSError as error:
            message = f"Cannot copy the file to the node ({error}). Fix this and import it again."
            raise NotImportedError(message, RETRYABLE) from error
        except ClientError as error:
            raise NotImportedError(
                str(error), RETRYABLE if _may_be_applied(error) else None
            ) from error

    def _add_model(self, model: ImportedModel, source: str) -> str:
        files = {model.sha256: model.path}
        state = None
        if model.optimiser is not None:
            state = model.optimiser.sha256
            files[state] = model.optimiser.path
        if (known := self._state.models.rows.get(model.sha256)) is not None:
            if state is not None and self._state.models.find_by_optimizer_state(state) is None:
                del files[state]
            return self._repair(files, f"this model as generation {known.generation}")
        lookahead = has_lookahead(model.path) or UNSET
        version = 2 if read_lookahead_version(model.path) == 2 else UNSET
        with self._stage(files):
            reply = self.client.act(
                ImportNetwork(
                    model.config, model.sha256, source, model.parent, state, lookahead, version
                )
            )
        return _format_import_result(reply, f"model {model.sha256[:12]}", source)

    def _add_games(self, found: ImportedShard, source: str) -> str:
        path = found.path
        sha256 = found.sha256
        if (known := self._state.shards.rows.get(sha256)) is not None and not known.dropped:
            return self._repair({sha256: path}, "these games")
        header, games = read_shard(path, sha256)
        if contradiction := find_value_contradiction(path):
            raise NotImportedError(f"The shard is faulty: {contradiction}.")
        selected = self._deduplicator.select(header, games)
        if known is not None or selected is None:
            raise self._build_duplicate_error(header)
        with tempfile.TemporaryDirectory() as scratch:
            if selected[0] != header:
                rewritten = write_shard(Path(scratch), *selected)
                path = rewritten.path
                sha256 = rewritten.sha256
            with self._stage({sha256: path}):
                facts = read_shard_facts(self.store.path(sha256))
                shard = convert(facts, Shard, from_attributes=True)
                reply = self.client.act(ImportGames(shard, found.written_ms, source))
        self._deduplicator.add(facts)
        result = _format_import_result(reply, f"run {facts.run_id}", source)
        if facts.run_id != header.run_id:
            result += f"; its original run ID {header.run_id[:12]} belongs to different games"
        if facts.games < header.games:
            result += f"; skipped {header.games - facts.games} that the cluster already has"
        return result

    def _build_duplicate_error(self, header: ShardHeader) -> NotImportedError:
        dropped = {row.facts.run_id for row in self._state.shards.dropped(header.config)}
        for run_id in (derive_run_id(header), header.run_id):
            if run_id in dropped:
                return NotImportedError(
                    f"The cluster already has these games, but run {run_id[:12]} was dropped. To "
                    f"use it again, run `ringrift games undrop --run {run_id}{self.options}`."
                )
        return DuplicateError("The cluster already has these games.")

    def _repair(self, files: dict[str, Path], contents: str) -> str:
        """Restore missing or corrupt local files. Raises DuplicateError if all are intact."""
        with self._stage(files) as copied:
            if not copied:
                raise DuplicateError(f"The cluster already has {contents}.")
        return "already registered; copied to this node, which had no intact copy"

    @contextmanager
    def _stage(self, files: dict[str, Path]) -> Generator[list[str]]:
        """Copy files into the store, and remove the new ones if the import definitely fails."""
        new = self.store.scrub(files)
        try:
            for sha256 in new:
                self._check_space(files[sha256].stat().st_size)
                self.store.copy(files[sha256], sha256)
            yield new
        except Exception as error:
            if new and not _may_be_applied(error):
                self._remove_unregistered(new)
            raise

    def _remove_unregistered(self, hashes: list[str]) -> None:
        # A concurrent import may have registered the same files in the meantime.
        state = self.fetch_current_state()
        self.store.remove(
            sha256
            for sha256 in hashes
            if sha256 not in state.shards.rows
            and sha256 not in state.models.rows
            and state.models.find_by_optimizer_state(sha256) is None
        )

    def _check_space(self, size: int) -> None:
        free = get_free_disk_bytes(self.store.directory)
        if free - size < self._floor_bytes:
            raise NotImportedError(
                f"The node's disk has {format_size(free, precise=True)} free and must keep "
                f"{format_size(self._floor_bytes, precise=True)} free. "
                "Free some space and import it again.",
                RETRYABLE,
            )

    def _read_stored_shard(self, sha256: str) -> ShardContents | None:
        try:
            return read_shard(self.store.path(sha256), sha256)
        except RecordError:
            return None


def _may_be_applied(error: Exception) -> bool:
    if isinstance(error, RefusedError):
        return error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return isinstance(error, ClientError)


def _format_import_result(reply: ActionReply, identity: str, source: str) -> str:
    return f"{reply.text} (log #{reply.index}), {identity}, source {source!r}"
