"""Shards: files of finished games with everything that training and replay need.

Inside the seal (`artifacts`) is a header followed by one value a game. Moves are canonical texts,
so that any engine can replay them to the exact positions; seats are absolute. A later version adds
a decoder and never changes an old one, so that games stay readable.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec
import numpy as np
from msgspec.structs import asdict
from numpy.typing import NDArray

from ringrift.train.base.artifacts import (
    ArtifactError,
    SealError,
    read_artifact,
    seal,
    unseal,
    write_artifact,
)
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import ShardQuality


@dataclass(frozen=True, slots=True, eq=False)
class DecisionRow:
    """One decision (>= 2 legal choices) that search made.

    `step` indexes the record's moves: the chosen one, or that of which a part was chosen; `part`
    counts the choices of that step from 0, so it is 0 where a move is chosen whole. Per choice in
    the engine's order: its policy index `actions` int32[k], the improved policy `policy` float16[k]
    (sum 1) and `visits` int32[k]; cheap decisions may leave these three empty. `root_value` and
    `raw_value` float32[players] are the utility in [0, 1] of each absolute seat after search and by
    the bare network. `model` says which of the game's models searched. `surprise` is
    KL(policy || the network's prior) in nats, NaN where nobody noted it.
    """

    step: int
    full: bool
    actions: NDArray[np.int32]
    policy: NDArray[np.float16]
    visits: NDArray[np.int32]
    root_value: NDArray[np.float32]
    raw_value: NDArray[np.float32]
    simulations: int
    part: int = 0
    model: int = 0
    surprise: float = math.nan


class PackedRows(msgspec.Struct, frozen=True, array_like=True):
    """Rows by columns: the numbers of all rows one after the other, `choices` of them per row."""

    steps: bytes
    parts: bytes
    models: bytes
    full: bytes
    simulations: bytes
    choices: bytes
    actions: bytes
    policy: bytes
    visits: bytes
    root_values: bytes
    raw_values: bytes
    surprises: bytes


def pack_rows(rows: Sequence[DecisionRow]) -> PackedRows:
    return PackedRows(
        steps=np.array([row.step for row in rows], dtype="<i4").tobytes(),
        parts=np.array([row.part for row in rows], dtype="<i4").tobytes(),
        models=np.array([row.model for row in rows], dtype="<i4").tobytes(),
        full=np.array([row.full for row in rows], dtype="u1").tobytes(),
        simulations=np.array([row.simulations for row in rows], dtype="<i4").tobytes(),
        choices=np.array([len(row.actions) for row in rows], dtype="<i4").tobytes(),
        actions=b"".join(row.actions.astype("<i4").tobytes() for row in rows),
        policy=b"".join(row.policy.astype("<f2").tobytes() for row in rows),
        visits=b"".join(row.visits.astype("<i4").tobytes() for row in rows),
        root_values=b"".join(row.root_value.astype("<f4").tobytes() for row in rows),
        raw_values=b"".join(row.raw_value.astype("<f4").tobytes() for row in rows),
        surprises=np.array([row.surprise for row in rows], dtype="<f4").tobytes(),
    )


def unpack_rows(packed: PackedRows, players: int) -> tuple[DecisionRow, ...]:
    """The rows of `packed`; raises ValueError when the columns do not fit each other."""
    columns = (packed.steps, packed.parts, packed.models, packed.simulations, packed.choices)
    steps, parts, models, simulations, choices = (np.frombuffer(c, "<i4") for c in columns)
    full, surprises = np.frombuffer(packed.full, "u1"), np.frombuffer(packed.surprises, "<f4")
    if len({*map(len, (steps, parts, models, simulations, choices, full, surprises))}) > 1:
        raise ValueError("has columns of unequal length.")
    root_values = np.frombuffer(packed.root_values, "<f4").reshape(len(steps), players)
    raw_values = np.frombuffer(packed.raw_values, "<f4").reshape(len(steps), players)
    actions = np.frombuffer(packed.actions, "<i4")
    policy = np.frombuffer(packed.policy, "<f2")
    visits = np.frombuffer(packed.visits, "<i4")
    if np.any(choices < 0) or not (
        len(actions) == len(policy) == len(visits) == int(choices.sum(dtype=np.int64))
    ):
        raise ValueError("has choices that do not add up.")
    ends: list[int] = np.cumsum(choices).tolist()
    starts = [0, *ends]
    return tuple(
        DecisionRow(
            step=int(steps[i]),
            full=bool(full[i]),
            actions=actions[starts[i] : end],
            policy=policy[starts[i] : end],
            visits=visits[starts[i] : end],
            root_value=root_values[i],
            raw_value=raw_values[i],
            simulations=int(simulations[i]),
            part=int(parts[i]),
            model=int(models[i]),
            surprise=float(surprises[i]),
        )
        for i, end in enumerate(ends)
    )


P = TypeVar("P", bound=msgspec.Struct)


def pack_as(kind: type[P], game: object) -> P:
    """The struct of that kind, whose fields `game` has too, with its rows by columns."""
    fields = {name: getattr(game, name) for name in kind.__struct_fields__}
    return kind(**fields | {"rows": pack_rows(fields["rows"])})


def check_rows(rows: Sequence[DecisionRow], *, steps: int, players: int, models: int) -> None:
    """Raise ValueError unless `rows` are those of a game of so many steps, seats and models."""
    last = (-1, 0)
    for row in rows:
        if not last < (row.step, row.part) or not 0 <= row.step < steps or row.part < 0:
            raise ValueError(f"has a decision at step {row.step}, part {row.part}, out of order.")
        last = (row.step, row.part)
        if not len(row.actions) == len(row.policy) == len(row.visits):
            raise ValueError(f"step {row.step}: choices of unequal number.")
        if not len(row.root_value) == len(row.raw_value) == players:
            raise ValueError(f"step {row.step}: values for the wrong seats.")
        if row.full and not len(row.actions):
            raise ValueError(f"step {row.step}: a full search without policy.")
        if not 0 <= row.model < models:
            raise ValueError(f"step {row.step}: model {row.model} of {models}.")


VERSION: Final = 2
_READABLE: Final = (VERSION,)


class RecordError(ValueError):
    """A shard that cannot be read or written: one sentence that names it."""


@dataclass(frozen=True, slots=True, eq=False)
class GameRecord:
    """A finished game: all moves incl. forced ones, outcome, decisions.

    `number` counts the games of its run in the order in which they finished, `opened` those of the
    run that opened it (an earlier one, if the game was carried over) in the order of their start.
    `winner` is the 0-based seat, `ranking[seat]` its rank from 1. `models` chose its moves, in
    order of first use: sha256 of weights, "untrained", or a baseline's name; a baseline has no
    rows. The first `opening_turns` turns were random; None when that is not known.
    """

    number: int
    moves: tuple[str, ...]
    winner: int
    ranking: tuple[int, ...]
    rows: tuple[DecisionRow, ...]
    opened: int
    models: tuple[str, ...]
    opening_turns: int | None


class ShardHeader(msgspec.Struct, frozen=True, kw_only=True):
    """What all games of a shard have in common.

    They are games (`run_id`, `first_game` … `first_game + games - 1`) of `config`; `source` is the
    sha256 of the weights of the run that finished them, or "untrained". The rest is the search
    budget of that run. `swap` says whether the pie rule was on.
    """

    config: str
    run_id: str
    first_game: int
    games: int
    source: str
    full_simulations: int
    full_considered: int
    cheap_simulations: int
    cheap_considered: int
    full_fraction: float
    swap: bool = False


@dataclass(frozen=True, slots=True)
class ShardFile:
    """A written shard and what it holds."""

    path: Path
    sha256: str
    bytes: int
    games: int
    decisions: int
    full_rows: int
    steps: int


class _PackedGame(msgspec.Struct, frozen=True, array_like=True):
    number: int
    opened: int
    opening_turns: int | None
    moves: tuple[str, ...]
    models: tuple[str, ...]
    winner: int
    ranking: tuple[int, ...]
    rows: PackedRows


class _Body(msgspec.Struct, frozen=True, array_like=True):
    header: ShardHeader
    games: tuple[_PackedGame, ...]
    quality: ShardQuality | None = None


class _Measured(msgspec.Struct, frozen=True, array_like=True):
    header: msgspec.Raw
    games: msgspec.Raw
    quality: ShardQuality | None = None


def measure_quality(games: Sequence[GameRecord]) -> ShardQuality:
    """Measure what finished games are worth to those who learn from them."""
    searched = (row for game in games for row in game.rows if row.full and row.simulations)
    full = [row for row in searched if len(row.policy) > 1]
    if not full:
        return ShardQuality(None, None, _repeated(games))
    choices = np.array([len(row.policy) for row in full])
    starts = np.cumsum(choices) - choices
    policy = np.concatenate([row.policy for row in full]).astype(np.float64)
    sums = np.maximum(np.add.reduceat(policy, starts), 1e-9)
    spread = np.add.reduceat(policy * np.log(np.maximum(policy, 1e-9)), starts)
    # -sum of p log p with p = policy / sum, which half precision leaves a little beside 1.
    entropy = (np.log(sums) - spread / sums) / np.log(choices)
    return ShardQuality(
        simulations=round(float(np.mean([row.simulations for row in full])), 2),
        entropy=round(float(np.clip(entropy, 0, 1).mean()), 4),
        repeated=_repeated(games),
    )


def _repeated(games: Sequence[GameRecord]) -> int:
    # In this order, what a game shares with any before it, it shares with the last one.
    count, last = 0, tuple[str, ...]()
    for game in sorted(games, key=lambda game: game.moves):
        pairs = zip(game.moves, last, strict=False)
        shared = next(
            (at for at, (a, b) in enumerate(pairs) if a != b), min(len(game.moves), len(last))
        )
        if last:
            # Of a move that is chosen in parts, the first part stands where the move does.
            count += sum((row.step, row.part) <= (shared, 0) for row in game.rows)
        last = game.moves
    return count


def write_shard(directory: Path, header: ShardHeader, games: Sequence[GameRecord]) -> ShardFile:
    """Write finished games as `<sha256>.shard`; equal games give equal bytes.

    Raises RecordError if the games are not the ones the header names or not well formed, and when
    the disk does not take them; then no part of the shard is left.
    """
    _check_games(header, games)
    body = _Body(
        header, tuple(pack_as(_PackedGame, game) for game in games), measure_quality(games)
    )
    content = seal("shard", VERSION, msgspec.msgpack.encode(body))
    try:
        file = write_artifact(directory, "shard", lambda out: out.write(content))
    except OSError as error:
        raise RecordError(
            f"a shard cannot be written to {directory} ({error.strerror}); "
            "make room there, or choose another directory."
        ) from error
    return ShardFile(
        file.path,
        file.sha256,
        file.bytes,
        games=len(games),
        decisions=sum(len(game.rows) for game in games),
        full_rows=sum(row.full for game in games for row in game.rows),
        steps=sum(len(game.moves) for game in games),
    )


def read_shard(path: Path, sha256: str | None = None) -> tuple[ShardHeader, list[GameRecord]]:
    """Header and games of a shard, which must hash to `sha256` where that is given.

    Raises RecordError, one sentence, on any damage; memory is bounded by 1 GiB of unpacked body.
    """
    try:
        _, packed = unseal("shard", read_artifact(path, sha256), _READABLE)
    except ArtifactError as error:
        raise RecordError(str(error)) from error
    except SealError as error:
        raise RecordError(f"shard {path} {error}") from error
    try:
        body = msgpack_decoder(_Body).decode(packed)
        header, games = body.header, [_unpack(game) for game in body.games]
        _check_games(header, games)
    except ValueError as error:
        raise RecordError(f"shard {path} cannot be used: {error}") from error
    return header, games


def read_quality(path: Path) -> ShardQuality | None:
    """What was measured of a shard's games when they were packed; the games are left packed.

    None of older shards, and of a file that is none: whoever reads the games will say so.
    """
    try:
        _, packed = unseal("shard", read_artifact(path), _READABLE)
        return msgpack_decoder(_Measured).decode(packed).quality
    except ValueError:
        return None


def _check_games(header: ShardHeader, games: Sequence[GameRecord]) -> None:
    if not games or len(games) != header.games:
        raise RecordError(f"it holds {len(games)} games, its header says {header.games}.")
    for offset, game in enumerate(games):
        if game.number != header.first_game + offset:
            raise RecordError(f"it has game {game.number} instead of {header.first_game + offset}.")
        _check(game)


def _check(game: GameRecord) -> None:
    players = len(game.ranking)
    if not 0 <= game.winner < players:
        raise RecordError(f"game {game.number} has winner {game.winner} of {players} seats.")
    if game.opened < 0 or (game.opening_turns or 0) < 0:
        raise RecordError(f"game {game.number} has a start number or opening below 0.")
    try:
        check_rows(game.rows, steps=len(game.moves), players=players, models=len(game.models))
    except ValueError as error:
        raise RecordError(f"game {game.number} {error}") from error


def _unpack(packed: _PackedGame) -> GameRecord:
    try:
        rows = unpack_rows(packed.rows, len(packed.ranking))
    except ValueError as error:
        raise RecordError(f"game {packed.number} {error}") from error
    fields: dict[str, Any] = {**asdict(packed), "rows": rows}
    return GameRecord(**fields)
