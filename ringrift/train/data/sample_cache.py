"""Cache each shard's training samples in a file that supports random access (an *export*).

A shard is replayed once. Training jobs then memory-map its export and decode only the samples that
they draw, so they do not have to load the training window.

An export consists of the header's length and CRC-32, the MessagePack header, the boundaries of the
records, and the records (`kernels/records.py`). Records are grouped by `SampleKind` and otherwise
in order of play. The header and each record have their own checksum. Stale or damaged exports are
logged and rebuilt.
"""

import re
import struct
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import IntEnum
from functools import cache
from hashlib import sha256
from itertools import compress
from pathlib import Path
from typing import Any, Final, cast

import msgspec
import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import ENGINE_FOLDER, sources_digest
from ringrift.engine.config import Config
from ringrift.engine.state import empty_row, tables_for
from ringrift.train.base.artifacts import write_file
from ringrift.train.data.dataset import FIELDS, Dataset, DatasetError, build_dataset
from ringrift.train.data.kernels.records import (
    SampleArrays,
    Words,
    decode_records,
    encode_records,
    max_encoded_words,
)
from ringrift.train.data.shards import read_shard
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import Weights as LocalFile

VERSION: Final = 6
SUFFIX: Final = ".samples"
_EXPORT_NAME: Final = re.compile(r"[0-9a-f]{64}\.(samples|rows\.npz)")
_PREFIX: Final = struct.Struct("<II")
_ALIGNMENT: Final = 8
_SAMPLE_FIELDS: Final = ("states", "full", "later", "surprise", "simulations")
_GAME_FIELDS: Final = ("owner", "eliminations", "ranking", "turns", "holdout")


class SampleKind(IntEnum):
    """Training samples with and without a policy target, and samples from validation games."""

    FULL = 0
    CHEAP = 1
    VALIDATION = 2


class ExportHeader(msgspec.Struct, frozen=True, gc=False):
    """An export's cache key and a summary of its samples.

    Attributes:
        engine: Digest of the engine's source, which determines the layout of a position.
        digest: SHA-256 of the samples.
        source: Hash or name of the model that played the games.
        full, cheap, holdout: Per game, its sample counts and whether it is a validation game.
        max_choices: The largest number of legal choices in a policy target.
        simulations: Total simulations of the full and of the cheap searches.
        words: Total size of the records.
    """

    version: int
    config: str
    shard: str
    engine: str
    digest: str
    source: str
    full: list[int]
    cheap: list[int]
    holdout: list[bool]
    max_choices: int
    simulations: tuple[int, int]
    words: int

    def count_samples(self, first_game: int = 0) -> tuple[int, int, int]:
        """Return the number of samples of each `SampleKind`, starting at a game."""
        full, cheap = sum(self.full[first_game:]), sum(self.cheap[first_game:])
        is_validation = self.holdout[first_game:]
        validation_full = sum(compress(self.full[first_game:], is_validation))
        validation_cheap = sum(compress(self.cheap[first_game:], is_validation))
        return full - validation_full, cheap - validation_cheap, validation_full + validation_cheap


@cache
def _build_template(config: Config) -> NDArray[np.void]:
    """Return one sample's fixed-size part with default values. `row` is its index in the shard."""
    t = tables_for(config)
    layout = [
        ("row", np.int32),
        ("turns", np.int32),
        ("simulations", np.int32),
        ("surprise", np.float32),
        ("later", np.float32, (t.players,)),
        ("eliminations", np.float32, (t.players,)),
        ("states", np.int16, (t.state_size,)),
        ("owner", np.int8, (t.cells,)),
        ("ranking", np.int8, (t.players,)),
        ("full", np.bool_),
        ("holdout", np.bool_),
    ]
    template = np.zeros(1, np.dtype(layout, align=True))
    template["states"] = empty_row(t)
    return template


def _as_words(rows: NDArray[np.void]) -> Words:
    return rows.view(np.uint16).reshape(len(rows), rows.itemsize // 2)


class SampleBuffer:
    """Arrays into which `count` samples with up to `max_choices` legal choices are decoded."""

    def __init__(self, config: Config, count: int, max_choices: int) -> None:
        self.config = config
        self.rows = np.empty(count, _build_template(config).dtype)
        self.arrays = SampleArrays(
            _as_words(self.rows),
            np.zeros(count + 1, np.int64),
            np.empty(count * max_choices, np.int32),
            np.empty(count * max_choices, np.uint16),
        )

    def to_dataset(self, starts: NDArray[np.int64] | None = None, source: str = "") -> Dataset:
        """Return the samples. Without `starts`, each sample counts as a separate game."""
        games = self.rows if starts is None else self.rows[starts[:-1].clip(max=len(self.rows) - 1)]
        fields: dict[str, Any] = {name: self.rows[name] for name in _SAMPLE_FIELDS}
        fields |= {name: games[name] for name in _GAME_FIELDS}
        offsets = self.arrays.offsets
        return Dataset(
            config=self.config.name,
            offsets=offsets,
            policy=self.arrays.policy[: offsets[-1]].view(np.float16),
            actions=self.arrays.actions[: offsets[-1]],
            starts=np.arange(len(self.rows) + 1) if starts is None else starts,
            source=np.broadcast_to(np.array(source.encode(), "S64"), len(games)),
            **fields,
        )


class ExportFile:
    """A memory-mapped export. It stays readable if the file is deleted."""

    def __init__(self, path: Path, config: Config, shard_sha256: str) -> None:
        """Map the file and check its header. Raise DatasetError if it is stale or damaged."""
        self.path, self._config = path, config
        try:
            content = _map_file(path)
            self.header, start = _parse_header(content)
        except (OSError, RuntimeError, ValueError, struct.error) as error:
            raise DatasetError(f"{path} is not a readable sample cache ({error}).") from error
        for name, expected in _build_cache_key(config, shard_sha256).items():
            if (actual := getattr(self.header, name)) != expected:
                raise DatasetError(f"{path} has {name} {actual}, expected {expected}.")
        self.size, self.samples = len(content), sum(self.header.full) + sum(self.header.cheap)
        records_at = start + 8 * (self.samples + 1)
        if self.size != records_at + 2 * self.header.words:
            raise DatasetError(f"{path} is damaged: it has the wrong size.")
        self._bounds = content[start:records_at].view(np.int64)
        self._words = content[records_at:].view(np.uint16)
        self._template = _build_template(config).view(np.uint16)

    def decode(self, records: NDArray[np.int64], out: SampleBuffer, first: int) -> None:
        """Decode records into `out` from sample `first` on. Raise DatasetError if damaged."""
        if not decode_records(
            self._words, self._bounds, records, self._template, out.arrays, first
        ):
            raise DatasetError(f"{self.path} is damaged: checksum mismatch.")

    def read(self) -> Dataset:
        """Return all samples in order of play. Raise DatasetError if the file is damaged."""
        header, records = self.header, np.arange(self.samples)
        buffer = SampleBuffer(self._config, self.samples, header.max_choices)
        self.decode(records, buffer, 0)
        self.decode(np.argsort(buffer.rows["row"]), buffer, 0)
        starts = np.cumsum([0, *np.add(header.full, header.cheap, dtype=np.int64)])
        return buffer.to_dataset(starts, header.source)


def _map_file(path: Path) -> NDArray[np.uint8]:
    # Python's `mmap` would hold a file descriptor for each of up to 1,500 files.
    mapped = torch.from_file(str(path), shared=False, size=path.stat().st_size, dtype=torch.uint8)
    return cast("NDArray[np.uint8]", mapped.numpy())


def _parse_header(content: NDArray[np.uint8]) -> tuple[ExportHeader, int]:
    """Return the header and the offset of the data that follows it."""
    length, checksum = _PREFIX.unpack_from(content.data)
    end = _PREFIX.size + length
    if zlib.crc32(content[_PREFIX.size : end].data) != checksum:
        raise ValueError("invalid header")
    header = msgpack_decoder(ExportHeader).decode(content[_PREFIX.size : end].tobytes())
    return header, end + -end % _ALIGNMENT


def classify_samples(data: Dataset) -> NDArray[np.int64]:
    """Return each sample's `SampleKind`."""
    return np.where(
        data.held_out, SampleKind.VALIDATION, np.where(data.full, SampleKind.FULL, SampleKind.CHEAP)
    )


def encode_export(data: Dataset, shard_sha256: str, source: str) -> bytes:
    """Return the content of the export for a shard's samples."""
    assert data.actions is not None
    config, game = Config.parse(data.config), data.game
    template = _build_template(config)
    rows = np.zeros(data.rows, template.dtype)
    rows["row"] = np.arange(data.rows)
    for name in _SAMPLE_FIELDS:
        rows[name] = getattr(data, name)
    for name in _GAME_FIELDS:
        rows[name] = getattr(data, name)[game]
    arrays = SampleArrays(_as_words(rows), data.offsets, data.actions, data.policy.view(np.uint16))
    words = np.empty(max_encoded_words(arrays), np.uint16)
    bounds = np.zeros(data.rows + 1, np.int64)
    order = np.argsort(classify_samples(data), kind="stable")
    encode_records(arrays, order, template.view(np.uint16), words, bounds)
    header = msgspec.msgpack.encode(
        ExportHeader(
            **_build_cache_key(config, shard_sha256),
            digest=_compute_digest(data),
            source=source,
            full=np.bincount(game[data.full], minlength=data.games).tolist(),
            cheap=np.bincount(game[~data.full], minlength=data.games).tolist(),
            holdout=data.holdout.tolist(),
            max_choices=int(np.diff(data.offsets).max(initial=0)),
            simulations=(
                int(data.simulations[data.full].sum()),
                int(data.simulations[~data.full].sum()),
            ),
            words=int(bounds[-1]),
        )
    )
    head = _PREFIX.pack(len(header), zlib.crc32(header)) + header
    head += bytes(-len(head) % _ALIGNMENT)
    return head + bounds.tobytes() + words[: bounds[-1]].tobytes()


def export_path(directory: Path, shard: LocalFile) -> Path:
    return directory / _format_export_name(shard)


def _format_export_name(shard: LocalFile) -> str:
    return f"{shard.sha256}{SUFFIX}"


def export_shard(directory: Path, config: Config, shard: LocalFile) -> ExportFile:
    """Replay a shard, and write and open its export.

    Raises:
        RecordError: The shard is damaged.
        DatasetError: The shard is for another game configuration.
    """
    header, games = read_shard(Path(shard.path), shard.sha256)
    if header.config != config.name:
        raise DatasetError(f"{shard.path} contains {header.config} games, expected {config.name}.")
    played = [game for game in games if game.rows] or games
    content = encode_export(build_dataset(config, header, played), shard.sha256, header.source)
    path = export_path(directory, shard)
    write_file(path, lambda out: out.write(content))
    return ExportFile(path, config, shard.sha256)


def open_export(
    directory: Path, config: Config, shard: LocalFile, note: Callable[[str], None]
) -> ExportFile:
    """Open a shard's export, building it if necessary. Its records are checked when decoded.

    A damaged or stale export is reported through `note`. See `export_shard` for the exceptions.
    """
    path = export_path(directory, shard)
    try:
        return ExportFile(path, config, shard.sha256)
    except DatasetError as error:
        if not isinstance(error.__cause__, FileNotFoundError):
            note(f"{error} Rebuilding it.")
    return export_shard(directory, config, shard)


def load_or_export(
    directory: Path, config: Config, shard: LocalFile, note: Callable[[str], None]
) -> tuple[Dataset, str]:
    """Return all of a shard's samples and their SHA-256. See `open_export`."""
    export = open_export(directory, config, shard, note)
    try:
        return export.read(), export.header.digest
    except DatasetError as error:
        note(f"{error} Rebuilding it.")
    export = export_shard(directory, config, shard)
    return export.read(), export.header.digest


def has_export(directory: Path, config: Config, shard: LocalFile) -> bool:
    """Return whether a shard has an up-to-date export, without verifying its records."""
    with suppress(DatasetError):
        ExportFile(export_path(directory, shard), config, shard.sha256)
        return True
    return False


def prune_exports(directory: Path, shards: Sequence[LocalFile]) -> None:
    """Delete the exports in `directory` that do not belong to `shards`."""
    kept = {_format_export_name(shard) for shard in shards}
    for path in directory.iterdir() if directory.is_dir() else ():
        if path.name not in kept and _EXPORT_NAME.fullmatch(path.name):
            path.unlink(missing_ok=True)


def _build_cache_key(config: Config, shard_sha256: str) -> dict[str, Any]:
    engine = sources_digest(ENGINE_FOLDER)
    return {"version": VERSION, "config": config.name, "shard": shard_sha256, "engine": engine}


def _compute_digest(data: Dataset) -> str:
    digest = sha256()
    for name in FIELDS:
        array = cast(NDArray[Any], getattr(data, name))
        digest.update(f"{name} {array.dtype.str} {array.shape}\n".encode())
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()
