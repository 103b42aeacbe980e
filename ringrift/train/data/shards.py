"""Read and write shards: files of finished games and their search results.

A shard is a sealed file (see `base.artifacts`) containing a header and a list of games. Moves use
canonical notation, so any engine can replay them. Seats are absolute. To keep old shards readable,
a new format version must add a decoder instead of changing an existing one.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from msgspec.structs import asdict
from numpy.typing import NDArray

from ringrift.base.arguments import convert_arguments
from ringrift.train.base.artifacts import (
    MAX_SEALED_BYTES,
    ArtifactError,
    SealError,
    read_artifact,
    seal,
    unseal,
    write_artifact,
)
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import VICTORY_TYPES, GameStats, ShardQuality


@dataclass(frozen=True, slots=True, eq=False)
class DecisionRow:
    """The search result for one decision with k >= 2 legal choices.

    `actions`, `policy` and `visits` are in engine order and may be empty for a cheap search.

    Attributes:
        step: Index of the chosen move in `GameRecord.moves`.
        full: Whether the decision used a full search.
        actions: int32[k], policy indices of the choices.
        policy: float16[k], the improved policy, which sums to 1.
        visits: int32[k], visit counts.
        root_value: float32[players], each absolute seat's utility in [0, 1] after search.
        raw_value: float32[players], the model's utilities before search.
        simulations: Number of search simulations.
        part: 0-based index of this choice within a move that is chosen in parts.
        model: Index into `GameRecord.models`.
        surprise: KL(policy || prior) in nats, or NaN if it was not recorded.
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
    """Decisions in columnar form. `choices` holds the length of each decision's policy."""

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
    """Decode columnar decisions. Raise ValueError if the columns are inconsistent."""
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
        raise ValueError("has choice counts that do not match its policy data.")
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


def pack_as[P: msgspec.Struct](kind: type[P], game: object) -> P:
    """Copy the fields of `game` into a `kind` struct, with the decisions in columnar form."""
    fields = {name: getattr(game, name) for name in kind.__struct_fields__}
    return kind(**fields | {"rows": pack_rows(fields["rows"])})


def check_rows(rows: Sequence[DecisionRow], *, steps: int, players: int, models: int) -> None:
    """Raise ValueError if decisions are inconsistent with the move, player or model count."""
    last = (-1, 0)
    for row in rows:
        if not last < (row.step, row.part) or not 0 <= row.step < steps or row.part < 0:
            raise ValueError(f"has a decision out of order at step {row.step}, part {row.part}.")
        last = (row.step, row.part)
        if not len(row.actions) == len(row.policy) == len(row.visits):
            raise ValueError(f"step {row.step}: actions, policy and visits differ in length.")
        if not len(row.root_value) == len(row.raw_value) == players:
            raise ValueError(f"step {row.step}: expected values for {players} seats.")
        if row.full and not len(row.actions):
            raise ValueError(f"step {row.step}: the full search has no policy.")
        if not 0 <= row.model < models:
            raise ValueError(
                f"step {row.step}: invalid model index {row.model} for {models} models."
            )


VERSION: Final = 2
_SUPPORTED_VERSIONS: Final = (VERSION,)


class RecordError(ValueError):
    """A shard cannot be read, written or replayed."""


@dataclass(frozen=True, slots=True, eq=False)
class GameRecord:
    """A finished game.

    Attributes:
        number: Index within its run, in order of completion.
        moves: All moves in canonical notation, including forced moves.
        winner: The winner's 0-based seat.
        ranking: Each seat's 1-based rank.
        rows: The recorded decisions. Moves by a baseline opponent have none.
        opened: Index of the game in start order, within the run that started it. A resumed game
            keeps the index from its original run.
        models: Players in order of first use: a model hash, "untrained" or a baseline name.
        opening_turns: Number of initial turns that were random or copied from another game, or None
            if unknown.
        victory: One of `VICTORY_TYPES`. Shards store only the totals, so it is None after reading.
    """

    number: int
    moves: tuple[str, ...]
    winner: int
    ranking: tuple[int, ...]
    rows: tuple[DecisionRow, ...]
    opened: int
    models: tuple[str, ...]
    opening_turns: int | None
    victory: str | None = None


class ShardHeader(msgspec.Struct, frozen=True, kw_only=True):
    """Metadata shared by all games in a shard.

    Attributes:
        config: Name of the game configuration.
        run_id: ID of the self-play run that finished the games.
        first_game: Number of the first game. Games are numbered consecutively.
        games: Number of games.
        source: SHA-256 of the run's model, or "untrained".
        full_simulations: Simulations per full search.
        full_considered: Root moves considered in a full search.
        cheap_simulations: Simulations per cheap search.
        cheap_considered: Root moves considered in a cheap search.
        full_fraction: Probability that a decision uses a full search.
        swap: Whether the pie rule was enabled.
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
    """The path, hash, size and content counts of a written shard."""

    path: Path
    sha256: str
    bytes: int
    games: int
    decisions: int
    full_rows: int
    steps: int


class PackedGame(msgspec.Struct, frozen=True, array_like=True):
    """A `GameRecord` in its stored form."""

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
    games: tuple[PackedGame, ...]


class _RawGamesBody(msgspec.Struct, frozen=True, array_like=True):
    header: msgspec.Raw
    games: tuple[msgspec.Raw, ...]


class _MetricsOnlyBody(msgspec.Struct, frozen=True, array_like=True):
    header: msgspec.Raw
    games: msgspec.Raw
    quality: ShardQuality | None = None
    stats: GameStats | None = None


class _MovesOnlyGame(msgspec.Struct, frozen=True, array_like=True):
    number: int
    opened: int
    opening_turns: int | None
    moves: tuple[str, ...]


class _MovesOnlyBody(msgspec.Struct, frozen=True, array_like=True):
    header: msgspec.Raw
    games: tuple[_MovesOnlyGame, ...]


def measure_quality(games: Sequence[GameRecord]) -> ShardQuality:
    """Measure the mean simulations, policy entropy and number of repeated decisions."""
    searched = (row for game in games for row in game.rows if row.full and row.simulations)
    full = [row for row in searched if len(row.policy) > 1]
    if not full:
        return ShardQuality(None, None, _count_repeated_decisions(games))
    choices = np.array([len(row.policy) for row in full])
    starts = np.cumsum(choices) - choices
    policy = np.concatenate([row.policy for row in full]).astype(np.float64)
    sums = np.maximum(np.add.reduceat(policy, starts), 1e-9)
    spread = np.add.reduceat(policy * np.log(np.maximum(policy, 1e-9)), starts)
    # Entropy of policy / sums: float16 policies do not sum to exactly 1.
    entropy = (np.log(sums) - spread / sums) / np.log(choices)
    return ShardQuality(
        simulations=round(float(np.mean([row.simulations for row in full])), 2),
        entropy=round(float(np.clip(entropy, 0, 1).mean()), 4),
        repeated=_count_repeated_decisions(games),
    )


def _count_repeated_decisions(games: Sequence[GameRecord]) -> int:
    # In sorted order, the earlier game that shares the longest move prefix is the previous game.
    count, last = 0, tuple[str, ...]()
    for game in sorted(games, key=lambda game: game.moves):
        pairs = zip(game.moves, last, strict=False)
        shared = next(
            (at for at, (a, b) in enumerate(pairs) if a != b), min(len(game.moves), len(last))
        )
        if last:
            # The first part of the first differing move still starts from a shared position.
            count += sum((row.step, row.part) <= (shared, 0) for row in game.rows)
        last = game.moves
    return count


def summarize_games(games: Sequence[GameRecord]) -> GameStats | None:
    """Count wins by seat and victories by type, or return None if a victory type is unknown."""
    victories = Counter(game.victory for game in games)
    if None in victories:
        return None
    wins = Counter(game.winner for game in games if _is_standard_selfplay(game))
    return GameStats(
        seat_wins=tuple(wins[seat] for seat in range(len(games[0].ranking))),
        victories=tuple(victories[name] for name in VICTORY_TYPES),
        moves=sum(not move.startswith("no_") for game in games for move in game.moves),
    )


def _is_standard_selfplay(game: GameRecord) -> bool:
    return game.opening_turns == 0 and not has_baseline(game)


def has_baseline(game: GameRecord) -> bool:
    """Return whether one of the game's players recorded no decisions, as a baseline does not."""
    return len({row.model for row in game.rows}) != len(game.models)


def write_shard(directory: Path, header: ShardHeader, games: Sequence[GameRecord]) -> ShardFile:
    """Atomically write games to `<sha256>.shard`. The output is deterministic.

    Args:
        directory: Output directory, created if necessary.
        header: Metadata for the games.
        games: The games, numbered consecutively from `header.first_game`.

    Returns:
        A description of the written file.

    Raises:
        RecordError: The games are malformed or do not match the header, or the write failed.
    """
    _check_games(header, games)
    packed = [pack_as(PackedGame, game) for game in games]
    return write_packed_shard(
        directory, header, packed, measure_quality(games), summarize_games(games)
    )


def write_packed_shard(
    directory: Path,
    header: ShardHeader,
    games: Sequence[PackedGame],
    quality: ShardQuality | None = None,
    stats: GameStats | None = None,
) -> ShardFile:
    """Write games that are already packed, without validating them. See `write_shard`."""
    # Omitting absent statistics keeps the hashes of shards that are converted again unchanged.
    body = (header, games, quality) if stats is None else (header, games, quality, stats)
    content = seal("shard", VERSION, msgspec.msgpack.encode(body))
    try:
        file = write_artifact(directory, "shard", lambda out: out.write(content))
    except OSError as error:
        raise RecordError(
            f"Cannot write a shard to {directory} ({error.strerror}). Free up space or choose "
            "another directory."
        ) from error
    return ShardFile(
        file.path,
        file.sha256,
        file.bytes,
        games=len(games),
        decisions=sum(len(game.rows.full) for game in games),
        full_rows=sum(game.rows.full.count(1) for game in games),
        steps=sum(len(game.moves) for game in games),
    )


@convert_arguments
def read_shard(path: Path, sha256: str | None = None) -> tuple[ShardHeader, list[GameRecord]]:
    """Read and validate a shard, decompressing at most 1 GiB.

    This checks the file's structure. Use `Replayer` to check that the moves are legal.

    Args:
        path: The shard file.
        sha256: Expected hash of the file, if known.

    Returns:
        The header and the games, ordered by game number.

    Raises:
        RecordError: The file is unreadable, damaged or has an unsupported format version.
    """
    try:
        _, packed = unseal(
            "shard", read_artifact(path, sha256, MAX_SEALED_BYTES), _SUPPORTED_VERSIONS
        )
    except ArtifactError as error:
        raise RecordError(str(error)) from error
    except SealError as error:
        raise RecordError(f"shard {path} {error}") from error
    try:
        body = msgpack_decoder(_Body).decode(packed)
        header, games = body.header, [_unpack_game(game) for game in body.games]
        _check_games(header, games)
    except ValueError as error:
        raise RecordError(f"shard {path} is invalid: {error}") from error
    return header, games


def read_game_sample(path: Path, limit: int) -> list[GameRecord]:
    """Decode up to `limit` evenly spaced games, or none if the shard is invalid."""
    try:
        _, packed = unseal(
            "shard", read_artifact(path, None, MAX_SEALED_BYTES), _SUPPORTED_VERSIONS
        )
        games = msgpack_decoder(_RawGamesBody).decode(packed).games
        sample = games[:: max(1, math.ceil(len(games) / limit))]
        return [_unpack_game(msgpack_decoder(PackedGame).decode(game)) for game in sample]
    except ValueError:
        return []


def read_metrics(path: Path) -> tuple[ShardQuality | None, GameStats | None]:
    """Return a shard's stored quality metrics and game statistics without decoding its games.

    Each is None if the shard predates it or is invalid; `read_shard` reports the error.
    """
    try:
        _, packed = unseal(
            "shard", read_artifact(path, None, MAX_SEALED_BYTES), _SUPPORTED_VERSIONS
        )
        body = msgpack_decoder(_MetricsOnlyBody).decode(packed)
    except ValueError:
        return None, None
    return body.quality, body.stats


def read_moves(path: Path, sha256: str) -> list[tuple[str, ...]]:
    """Return the moves of each game in a shard, without decoding its decisions.

    Raises:
        RecordError: The file is unreadable or damaged.
    """
    try:
        _, packed = unseal(
            "shard", read_artifact(path, sha256, MAX_SEALED_BYTES), _SUPPORTED_VERSIONS
        )
        return [game.moves for game in msgpack_decoder(_MovesOnlyBody).decode(packed).games]
    except ValueError as error:
        raise RecordError(f"Cannot read shard {path}: {error}") from error


def _check_games(header: ShardHeader, games: Sequence[GameRecord]) -> None:
    if not games or len(games) != header.games:
        raise RecordError(f"found {len(games)} games, but the header declares {header.games}.")
    for offset, game in enumerate(games):
        if game.number != header.first_game + offset:
            raise RecordError(
                f"expected game {header.first_game + offset}, got game {game.number}."
            )
        _check_game(game)


def _check_game(game: GameRecord) -> None:
    players = len(game.ranking)
    if not 0 <= game.winner < players:
        raise RecordError(
            f"game {game.number} has invalid winner {game.winner} for {players} seats."
        )
    if game.opened < 0 or (game.opening_turns or 0) < 0:
        raise RecordError(f"game {game.number} has a negative start index or opening length.")
    try:
        check_rows(game.rows, steps=len(game.moves), players=players, models=len(game.models))
    except ValueError as error:
        raise RecordError(f"game {game.number} {error}") from error


def _unpack_game(packed: PackedGame) -> GameRecord:
    try:
        rows = unpack_rows(packed.rows, len(packed.ranking))
    except ValueError as error:
        raise RecordError(f"game {packed.number} {error}") from error
    fields: dict[str, Any] = {**asdict(packed), "rows": rows}
    return GameRecord(**fields)
