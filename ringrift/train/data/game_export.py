"""Write games as records or NPZ arrays (docs/guides/models.md), one game at a time."""

import zipfile
from collections.abc import Iterable
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from shutil import copyfileobj
from typing import Any, BinaryIO, Final

import msgspec
import numpy as np
import zstandard
from numpy.typing import DTypeLike, NDArray

from ringrift.engine.config import Config, EngineError
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.engine.state import SEAT, tables_for
from ringrift.engine.trace import RecordBuilder, new_start
from ringrift.train.data.export_steps import CompiledStepRecorder
from ringrift.train.data.replay import Replayer
from ringrift.train.data.shards import GameRecord, RecordError, ShardHeader, has_baseline
from ringrift.wire.files import ShardView

NPZ_FORMAT: Final = "ringrift-games"
NPZ_VERSION: Final = 1

Games = Iterable[tuple[ShardView, ShardHeader, GameRecord]]


def write_records(file: BinaryIO, games: Games) -> None:
    """Write one recorded game per line. Raises `RecordError` if a game cannot be replayed."""
    get_builder = cache(_create_builder)
    for shard, header, game in games:
        try:
            record = get_builder(header.config, header.swap).build(list(game.moves))
        except EngineError as error:
            raise RecordError(f"game {game.number} of run {header.run_id}: {error}") from error
        labels = {
            "id": f"{header.run_id}-{game.number}",
            "policy": "export",
            "run": header.run_id,
            "number": game.number,
            "models": game.models,
            "model": header.source,
            "opening_turns": game.opening_turns,
            "has_baseline": has_baseline(game),
            "node": shard.node,
            "stored_at": shard.at,
            "imported_from": shard.imported_from,
        }
        file.write(msgspec.json.encode(labels | record) + b"\n")


def _create_builder(config: str, swap: bool) -> RecordBuilder:
    return RecordBuilder(new_start(config, swap), CompiledStepRecorder)


def write_arrays(file: BinaryIO, games: Games, config: Config, scratch: Path) -> None:
    """Write games of one configuration as an NPZ file that loads without pickle.

    An array's length precedes its data, so the arrays are first spooled to the directory `scratch`.

    Raises:
        RecordError: A game cannot be replayed.
    """
    encoder = _GameEncoder(config)
    with ExitStack() as stack:
        spools: dict[str, _ArraySpool] = {}
        for name, (dtype, shape) in encoder.layout.items():
            spool_file = stack.enter_context((scratch / f"{name}.zst").open("w+b"))
            spools[name] = _ArraySpool(spool_file, dtype, shape)
        for name in _OFFSET_ARRAYS:
            spools[name].append([0])
        for shard, header, game in games:
            for name, values in encoder.encode(shard, header, game).items():
                if name in _OFFSET_ARRAYS:
                    values = spools[_OFFSET_ARRAYS[name]].rows + np.cumsum(values, dtype=np.int64)
                spools[name].append(values)
        scalars = {"format": NPZ_FORMAT, "version": NPZ_VERSION, "config": config.name}
        with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            for name, value in scalars.items():
                with archive.open(f"{name}.npy", "w") as member:
                    np.save(member, np.array(value), allow_pickle=False)
            for name, spool in spools.items():
                spool.copy_to(archive, f"{name}.npy")


_OFFSET_ARRAYS: Final = {
    "move_offsets": "moves",
    "decision_offsets": "step",
    "choice_offsets": "action",
}
"""Each array of offsets, and an array that it indexes."""


class _GameEncoder:
    """Converts a game to its rows of each array. `layout` has each array's dtype and row shape."""

    def __init__(self, config: Config) -> None:
        self._tables = tables = tables_for(config)
        self._replayer, self._scratch = Replayer(tables), new_scratch(tables)
        self._planes_shape = (tables.planes, tables.height, tables.width)
        self.layout: dict[str, tuple[DTypeLike, tuple[int, ...]]] = {
            "run": ("S32", ()),
            "number": (np.int64, ()),
            "model": ("S64", ()),
            "opening_turns": (np.int32, ()),
            "has_baseline": (np.bool_, ()),
            "node": ("S64", ()),
            "stored_at": (np.float64, ()),
            "imported": (np.bool_, ()),
            "swap": (np.bool_, ()),
            "winner": (np.int8, ()),
            "ranking": (np.int8, (config.players,)),
            "moves": (np.uint8, ()),
            "step": (np.int32, ()),
            "seat": (np.int8, ()),
            "planes": (np.float16, self._planes_shape),
            "full": (np.bool_, ()),
            "simulations": (np.int32, ()),
            "value": (np.float32, (config.players,)),
            "action": (np.int32, ()),
            "policy": (np.float16, ()),
            "visits": (np.int32, ()),
            **dict.fromkeys(_OFFSET_ARRAYS, (np.int64, ())),
        }

    def encode(self, shard: ShardView, header: ShardHeader, game: GameRecord) -> dict[str, Any]:
        """Return a game's rows. The offset arrays come first, and hold lengths instead."""
        rows, moves = game.rows, "\n".join(game.moves).encode()
        states = self._replayer.decisions(game, swap=header.swap).states
        planes = np.zeros((len(rows), *self._planes_shape), np.float32)
        for state, position in zip(states, planes, strict=True):
            write_planes(self._tables, state, position, self._scratch)
        return {
            "move_offsets": [len(moves)],
            "decision_offsets": [len(rows)],
            "choice_offsets": [len(row.actions) for row in rows],
            "run": [header.run_id],
            "number": [game.number],
            "model": [header.source],
            "opening_turns": [-1 if game.opening_turns is None else game.opening_turns],
            "has_baseline": [has_baseline(game)],
            "node": [shard.node.encode()],
            "stored_at": [shard.at],
            "imported": [shard.imported_from is not None],
            "swap": [header.swap],
            "winner": [game.winner],
            "ranking": [game.ranking],
            "moves": np.frombuffer(moves, np.uint8),
            "step": [row.step for row in rows],
            "seat": states[:, SEAT],
            "planes": planes,
            "full": [row.full for row in rows],
            "simulations": [row.simulations for row in rows],
            "value": [row.root_value for row in rows],
            "action": _concatenate([row.actions for row in rows]),
            "policy": _concatenate([row.policy for row in rows]),
            "visits": _concatenate([row.visits for row in rows]),
        }


def _concatenate(parts: list[NDArray[Any]]) -> NDArray[Any]:
    return np.concatenate(parts) if parts else np.zeros(0)


class _ArraySpool:
    """An array that grows along its first axis in a compressed temporary file."""

    def __init__(self, file: BinaryIO, dtype: DTypeLike, row_shape: tuple[int, ...]) -> None:
        self.rows = 0
        self._file, self._dtype, self._row_shape = file, np.dtype(dtype), row_shape
        self._writer = zstandard.ZstdCompressor(level=1).stream_writer(file, closefd=False)

    def append(self, rows: Any) -> None:
        array = np.asarray(rows, self._dtype).reshape(-1, *self._row_shape)
        self._writer.write(array.tobytes())
        self.rows += len(array)

    def copy_to(self, archive: zipfile.ZipFile, name: str) -> None:
        self._writer.flush(zstandard.FLUSH_FRAME)
        self._file.seek(0)
        shape = (self.rows, *self._row_shape)
        header = {"descr": self._dtype.str, "fortran_order": False, "shape": shape}
        with archive.open(name, "w", force_zip64=True) as member:
            np.lib.format.write_array_header_1_0(member, header)
            copyfileobj(zstandard.ZstdDecompressor().stream_reader(self._file), member)
