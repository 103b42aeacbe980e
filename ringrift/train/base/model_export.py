"""Add cluster metadata to a model file, and identify files with or without it.

A model's identity is the SHA-256 of the file that training wrote. An export differs from that file
only by one entry in the safetensors metadata, so removing the entry restores the original bytes.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO

import msgspec

from ringrift.base.bounded import MIB, open_bounded
from ringrift.engine.config import Config
from ringrift.train.base.artifacts import MAX_ARTIFACT_BYTES, write_artifact
from ringrift.train.base.header import (
    EXPORT_KEY,
    MAX_HEADER_BYTES,
    HeaderError,
    add_export_entry,
    read_header,
    remove_export_entry,
)
from ringrift.wire.decoding import convert
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.job import Recipe
from ringrift.wire.panels import Certificate
from ringrift.wire.views import RatingView

_HEAD_BYTES = 8 + MAX_HEADER_BYTES


class Ancestor(msgspec.Struct, frozen=True, omit_defaults=True):
    """A model in a lineage.

    Attributes:
        sha256: The ancestor's hash.
        generation: Its generation, or None if it is not in the cluster's registry.
        config: Its game configuration, if the lineage was transferred from there.
    """

    sha256: str
    generation: int | None
    config: str | None = None


class ExportMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata that `ringrift models export` adds to a model file.

    Attributes:
        sha256: The model's hash, which is that of the file without this metadata.
        config: The game configuration.
        generation: The model's sequence number within the configuration.
        status: The model's role at the time of the export, such as "champion".
        games_seen: The configuration's game count when it was trained; 0 if it was imported.
        lineage: Its ancestors, starting with its parent.
        rating: Its rating at the time of the export, or None if it was unrated.
        anchor: The baseline that fixes the rating scale.
        anchor_elo: The anchor's rating.
        certificate: The signed evidence for its promotion, or None if it is uncertified.
        endorsement: A voter's signature of that evidence under the cluster root, if there is one.
    """

    sha256: str
    config: str
    generation: int
    status: str
    games_seen: int
    lineage: tuple[Ancestor, ...]
    rating: RatingView | None
    anchor: str
    anchor_elo: float
    certificate: Certificate | None = None
    endorsement: Endorsement | None = None


class TrainingStage(msgspec.Struct, frozen=True, kw_only=True):
    """One stage of the training that a built-in model records.

    Attributes:
        config: The game configuration of the stage.
        parent: The hash of the model that it started from.
        result: The hash of the model that it produced, without these records.
        games: The number of self-play games.
        samples: The number of samples drawn for training.
        settings: The self-play and training settings.
        seed: The text from which its random seeds are derived, or empty for a node's run.
        cpu_seconds: The CPU time of its jobs, or its estimated share of a node's run.
        version: The ringrift builds that ran them.
    """

    config: str
    parent: str
    result: str
    games: int
    samples: int
    settings: dict[str, object]
    seed: str
    cpu_seconds: float
    version: str


@dataclass(frozen=True, slots=True)
class ModelFile:
    """A model file's absolute path and metadata. `sha256` excludes any export metadata."""

    path: Path
    sha256: str
    config: str
    parent: str | None
    export: ExportMetadata | None
    training: tuple[TrainingStage, ...] = ()
    recipe: Recipe | None = None


class _WeightsMetadata(msgspec.Struct, frozen=True):
    config: str
    parent: str | None = None
    training: tuple[TrainingStage, ...] = ()
    recipe: Recipe | None = None


def stream_export(chunks: Iterable[bytes], metadata: ExportMetadata) -> Iterator[bytes]:
    """Add export metadata to a model file that arrives in chunks. Raises `HeaderError`."""
    remaining, head = iter(chunks), bytearray()
    for chunk in remaining:
        head += chunk
        if len(head) >= _HEAD_BYTES:
            break
    yield add_export_entry(bytes(head), msgspec.json.encode(metadata).decode())
    yield from remaining


def inspect_model_file(path: Path) -> ModelFile:
    """Read a model file's metadata and compute its hash, without loading the weights.

    Raises:
        HeaderError: The file is not a ringrift model, or is an export that was modified.
        OSError: The file cannot be read.
    """
    digest = hashlib.sha256()
    with open_bounded(path, MAX_ARTIFACT_BYTES) as file:
        entries = _read_metadata(file)
        try:
            weights = convert(json.loads(entries["ringrift"]), _WeightsMetadata)
            config = Config.parse(weights.config)
            export = convert(json.loads(entries.get(EXPORT_KEY, "null")), ExportMetadata | None)
        except KeyError as error:
            raise HeaderError("no ringrift metadata") from error
        except (ValueError, RecursionError) as error:
            raise HeaderError(f"invalid metadata: {str(error).rstrip('.')}") from error
        for chunk in _read_original(file):
            digest.update(chunk)
    if export is not None and export.sha256 != digest.hexdigest():
        raise HeaderError(
            "it was damaged or modified after its export; export it again or, if you changed it "
            f"on purpose, remove its {EXPORT_KEY} metadata"
        )
    sha256 = digest.hexdigest()
    return ModelFile(
        path.resolve(),
        sha256,
        config.name,
        weights.parent,
        export,
        weights.training,
        weights.recipe,
    )


def restore_original(path: Path, directory: Path) -> Path:
    """Write an exported model's original file to `directory`. Return other files unchanged.

    Raises:
        HeaderError: The file is not a safetensors file, or is an export that was modified.
        OSError: A file cannot be read or written.
    """
    with open_bounded(path, MAX_ARTIFACT_BYTES) as file:
        if EXPORT_KEY not in _read_metadata(file):
            return path
        inspect_model_file(path)
        chunks = _read_original(file)
        return write_artifact(directory, "safetensors", lambda out: out.writelines(chunks)).path


def _read_metadata(file: BinaryIO) -> dict[str, str]:
    try:
        return convert(read_header(file).get("__metadata__", {}), dict[str, str])
    except msgspec.ValidationError as error:
        raise HeaderError("no ringrift metadata") from error


def _read_original(file: BinaryIO) -> Iterator[bytes]:
    file.seek(0)
    yield remove_export_entry(file.read(_HEAD_BYTES))
    yield from iter(partial(file.read, MIB), b"")
