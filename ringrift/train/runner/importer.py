"""Identify and validate files for import: shards, model weights and optimizer state."""

import hashlib
import json
import os
import re
import shlex
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np

from ringrift.base.bounded import MIB, open_bounded, too_large_error
from ringrift.engine.config import Config, EngineError
from ringrift.train.base.artifacts import MAX_ARTIFACT_BYTES, MAX_SEALED_BYTES, hash_in_name
from ringrift.train.base.header import HeaderError, read_header
from ringrift.train.data.archive.entries import open_decompressed
from ringrift.train.data.shards import RecordError, ShardHeader, read_shard
from ringrift.train.onnx.signature import explain_onnx_limits, is_onnx_name
from ringrift.wire.archive import is_archive_run


class ImportFileError(ValueError):
    """A file cannot be imported. The message names the file."""


class UnfinishedWorkError(ImportFileError):
    """A file holds unfinished games or a training checkpoint."""


@dataclass(frozen=True, slots=True)
class ImportedShard:
    """A validated shard and its modification time. An archive shard has no search results."""

    path: Path
    sha256: str
    written_ms: int
    is_archive: bool = False


@dataclass(frozen=True, slots=True)
class ImportedOptimizer:
    """Optimizer state. `network` is the hash of the model that it belongs to."""

    path: Path
    sha256: str
    network: str


@dataclass(frozen=True, slots=True)
class ImportedModel:
    """A validated model. `parent` is the hash of the model that it was trained from."""

    path: Path
    sha256: str
    written_ms: int
    config: str
    parent: str | None
    optimiser: ImportedOptimizer | None = None


ImportedFile = ImportedShard | ImportedModel | ImportedOptimizer


def inspect_file(path: Path) -> ImportedFile:
    """Detect a file's type, validate it by replay or inference, and return its metadata.

    Optimizer state can only be checked together with its model; see `check_optimizer`.

    Raises:
        ImportFileError: The file cannot be imported.
    """
    if is_onnx_name(path.name):
        raise ImportFileError(explain_onnx_limits(path))
    try:
        with open_bounded(path, MAX_ARTIFACT_BYTES) as file:
            magic, status = file.read(8), path.stat()
            if magic == b"RRCARRY\n":
                raise UnfinishedWorkError(
                    f"{path} holds unfinished games. To finish them, repeat the selfplay command "
                    f"with `--out {shlex.quote(str(path.parent))}`, then import the shards."
                )
            header = None if magic == b"RRSHARD\n" else read_header(file)
            if header is None and status.st_size > MAX_SEALED_BYTES:
                raise too_large_error(MAX_SEALED_BYTES)
            file.seek(0)
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise ImportFileError(f"{path} cannot be read ({error.strerror}).") from error
    except HeaderError as error:
        raise _unrecognized_file_error(path, str(error)) from error
    written_ms = max(0, int(1000 * status.st_mtime))
    if header is None:
        run_id = _validate_shard(path, sha256).run_id
        return ImportedShard(path, sha256, written_ms, is_archive_run(run_id))
    if hash_in_name(path) not in (None, sha256):  # safetensors files have no checksum of their own
        raise ImportFileError(
            f"{path} is damaged: its contents do not match the hash in its name. Use another "
            "copy, or rename the file if you changed it on purpose."
        )
    if "facts" in header:
        return _inspect_optimizer(path, sha256)
    return _inspect_model(path, sha256, written_ms, header)


def decompress_artifact(path: Path, scratch: Path) -> Path:
    """Return a gzip file's content as a file below `scratch`, and any other file unchanged.

    Raises:
        SourceError: The file cannot be read or is too large, or `scratch` is full.
    """
    with open_decompressed(path) as (content, file):
        if content is file:
            return path
        # The name may hold the hash of the content, and the time orders the shards.
        plain = Path(tempfile.mkdtemp(dir=scratch), path.name.removesuffix(".gz") or path.name)
        with plain.open("wb") as out:
            while chunk := content.read(MIB):
                out.write(chunk)
                if out.tell() > MAX_ARTIFACT_BYTES:
                    raise too_large_error(MAX_ARTIFACT_BYTES)
        status = path.stat()
        os.utime(plain, ns=(status.st_atime_ns, status.st_mtime_ns))
    return plain


def check_optimizer(model: ImportedModel) -> None:
    """Raise ImportFileError if training cannot resume from the model's optimizer state."""
    from ringrift.train.network.weights import (
        CheckpointError,
        WeightsError,
        load_state,
        load_weights,
    )
    from ringrift.train.training.validation import ModelCheckError, check_optimizer_state

    if (state := model.optimiser) is None:
        return
    config = Config.parse(model.config)
    try:
        tensors, metadata = load_state(state.path, state.sha256)
        if metadata.config != model.config or not 0 <= metadata.rows <= 2**53:
            raise ModelCheckError(f"it reports {metadata.rows} samples of {metadata.config!r}")
        check_optimizer_state(tensors, load_weights(model.path, config, model.sha256)[1], config)
    except (CheckpointError, WeightsError) as error:
        raise ImportFileError(str(error)) from error
    except ModelCheckError as error:
        raise ImportFileError(f"{state.path} is not usable optimizer state: {error}.") from error


def _unrecognized_file_error(path: Path, reason: str) -> ImportFileError:
    return ImportFileError(
        f"{path} is not a ringrift shard, model or optimizer state ({reason}), nor a SQLite or "
        "JSONL file of games."
    )


def _validate_shard(path: Path, sha256: str) -> ShardHeader:
    """Validate a shard by building its training samples, and return its header.

    A single invalid sample would make every training job fail.
    """
    try:
        header, games = read_shard(path, sha256)
    except RecordError as error:
        raise ImportFileError(str(error)) from error

    from ringrift.train.data.dataset import build_dataset  # loads the compiled rules

    try:
        with np.errstate(all="ignore"):
            samples = build_dataset(Config.parse(header.config), header, games)
    except (ValueError, OverflowError) as error:
        raise ImportFileError(f"{path} has games that cannot be replayed: {error}") from error
    # Surprise is a KL divergence: NaN if unknown, and negative only through rounding.
    bad_surprise = np.isinf(samples.surprise) | (samples.surprise < -1)
    if not np.isfinite(samples.later).all() or (samples.policy < 0).any() or bad_surprise.any():
        raise ImportFileError(
            f"{path} has training targets that are negative or not finite. The model that played "
            "these games may have diverged."
        )
    return header


def _inspect_optimizer(path: Path, sha256: str) -> ImportedOptimizer:
    from ringrift.train.network.weights import CheckpointError, load_checkpoint, load_state

    try:
        return ImportedOptimizer(path, sha256, load_state(path, sha256)[1].weights)
    except CheckpointError as error:
        try:
            load_checkpoint(path)
        except CheckpointError:
            raise ImportFileError(str(error)) from error
        raise UnfinishedWorkError(
            f"{path} is a training checkpoint. Import the model that the job produced instead."
        ) from error


def _inspect_model(
    path: Path, sha256: str, written_ms: int, header: dict[str, Any]
) -> ImportedModel:
    try:
        config = Config.parse(json.loads(header["__metadata__"]["ringrift"])["config"])
    except EngineError as error:
        raise ImportFileError(f"{path} is a model for another game: {error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise _unrecognized_file_error(path, "no ringrift metadata") from error

    from ringrift.train.network.weights import WeightsError
    from ringrift.train.training.validation import load_validated_model  # loads PyTorch

    try:
        info, _ = load_validated_model(path, config, sha256)
    except WeightsError as error:
        raise ImportFileError(str(error)) from error
    if info.parent is not None and not re.fullmatch("[0-9a-f]{64}", info.parent):
        raise ImportFileError(f"{path} is damaged: its parent is not a SHA-256 hash.")
    return ImportedModel(path, sha256, written_ms, config.name, info.parent)


def order_for_import(
    found: Iterable[ImportedFile],
) -> tuple[list[ImportedShard | ImportedModel], list[ImportedOptimizer]]:
    """Return the files in import order, and any optimizer states that lack a model.

    Models come first so that training on the imported games can start from them. Parents precede
    their children, and each model is paired with its optimizer state. Shards follow, oldest first.
    """
    files = tuple(found)
    optimizers = {file.network: file for file in files if isinstance(file, ImportedOptimizer)}
    shards = sorted(
        (file for file in files if isinstance(file, ImportedShard)),
        key=lambda file: file.written_ms,
    )
    models = [
        replace(network, optimiser=optimizers.pop(network.sha256, None))
        for network in _sort_parents_first(
            file for file in files if isinstance(file, ImportedModel)
        )
    ]
    return [*models, *shards], list(optimizers.values())


def _sort_parents_first(models: Iterable[ImportedModel]) -> list[ImportedModel]:
    """Sort models by age, but with parents first, since copying can reset timestamps."""
    waiting = {entry.sha256: entry for entry in sorted(models, key=lambda entry: entry.written_ms)}
    order: list[ImportedModel] = []
    while waiting:
        lineage = [next(iter(waiting.values()))]
        while (parent := waiting.get(lineage[-1].parent or "")) is not None:
            lineage.append(parent)
        order += [waiting.pop(network.sha256) for network in reversed(lineage)]
    return order
