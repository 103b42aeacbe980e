"""Convert shards into training samples and load the training window.

Each shard is replayed once, and its samples are cached in a deterministic NPZ file (an *export*).
An export records its format, engine and shard, and a hash of its arrays. Stale or damaged exports
are logged and rebuilt.

Positions are stored as engine states and encoded per batch. This is an order of magnitude smaller
than input planes and keeps the cache independent of the encoding and symmetries. Seats are absolute
throughout.
"""

import json
import zipfile
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.jit import ENGINE_FOLDER, sources_digest
from ringrift.engine.state import (
    CELLS,
    COLLAPSED,
    ELIM,
    EMPTY,
    SEAT,
    STACK,
    TURN,
    Row,
    Tables,
    tables_for,
)
from ringrift.train.base.artifacts import write_file
from ringrift.train.data.replay import Decisions, Replayer
from ringrift.train.data.shards import GameRecord, RecordError, ShardHeader, read_shard
from ringrift.train.search.tree import WIN_SHARE
from ringrift.wire.job import Weights as LocalFile

# Horizon of the n-step value target, in turns per player.
HORIZON_TURNS = 2

# Fraction of the policy loss weight distributed in proportion to surprise, KL(policy || prior).
SURPRISE_SHARE = 0.5
# Each sample's surprise is clipped at this multiple of the mean surprise.
MAX_SURPRISE_RATIO = 8.0


def win_probabilities(utilities: NDArray[np.float32]) -> NDArray[np.float32]:
    """Convert utilities [..., players] in [0, 1] to win probabilities that sum to 1.

    With two players, a utility equals the win probability. With n >= 3 players, a utility u
    includes a rank term 0.2 r, where r = (n - E[rank]) / (n - 1). Assume that r is linear in the
    win probability p, equals 1 at p = 1 and sums to n/2 over the seats. Then
    u = 0.8 p + 0.2 (a + (1 - a) p) with a = (n/2 - 1) / (n - 1). A seat that is certain to finish
    last gets a negative p, which is clipped to 0.
    """
    players = utilities.shape[-1]
    base = (players / 2 - 1) / (players - 1)
    share = 1.0 if players == 2 else WIN_SHARE
    chances = (utilities - (1 - share) * base) / (share + (1 - share) * (1 - base))
    chances = np.clip(chances, 0, None)
    return (chances / chances.sum(axis=-1, keepdims=True)).astype(np.float32)


def n_step_value_targets(
    turns: NDArray[np.int64], chances: NDArray[np.float32], outcome: NDArray[np.float32]
) -> NDArray[np.float32]:
    """Return each decision's value target: the search value `HORIZON_TURNS` rounds later.

    Args:
        turns: [samples], non-decreasing turn numbers, counting all players' turns.
        chances: [samples, players], win probabilities after search, by absolute seat.
        outcome: [players], the target to use if the game ends within the horizon.
    """
    players = len(outcome)
    at = np.searchsorted(turns, turns + HORIZON_TURNS * players)
    return np.concatenate([chances, outcome[None]])[at]


def surprise_weights(surprise: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return a policy loss weight for each sample, with a mean of 1.

    Half of the weight is uniform and half is proportional to `surprise`, KL(improved || prior),
    which is NaN if unknown. KataGo uses surprise for sampling instead. Here that would flood the
    value head with endgame positions whose value targets are no more informative.
    """
    known = surprise[~np.isnan(surprise)]
    mean = known.mean() if len(known) else 0.0
    if mean <= 0:
        return np.ones_like(surprise)
    excess = np.minimum(surprise / mean, MAX_SURPRISE_RATIO)
    excess = np.where(np.isnan(excess), 1.0, excess / np.nanmean(excess))
    return (1 - SURPRISE_SHARE + SURPRISE_SHARE * excess).astype(np.float32)


def rank_shares(ranking: NDArray[np.int8]) -> NDArray[np.float32]:
    """Convert 1-based ranks [games, players] to distributions [games, seat, rank - 1].

    If m seats tie at rank r, each gets probability 1/m for ranks r to r + m - 1.
    """
    players = ranking.shape[1]
    rank = ranking.astype(np.int64)
    tied: NDArray[np.int64] = (rank[:, :, None] == rank[:, None, :]).sum(axis=2)
    place = np.arange(1, players + 1, dtype=np.int64)
    held: NDArray[np.bool_] = (rank[:, :, None] <= place) & (place < (rank + tied)[:, :, None])
    return (held / tied[:, :, None]).astype(np.float32)


HOLDOUT_SHARE = 0.05


class DatasetError(ValueError):
    """A dataset cannot be built or read."""


@dataclass(frozen=True, slots=True, eq=False)
class Dataset:
    """N samples from G complete games, in chronological order.

    Attributes:
        config: Name of the game configuration.
        states: int16[N, state_size], engine states.
        offsets: int64[N + 1], boundaries of each sample's entries in `policy`.
        policy: float16[M], improved policies in engine order, for full-search samples only.
        full: bool[N], whether the sample comes from a full search.
        later: float32[N, players], the result of `n_step_value_targets`.
        surprise: float32[N], KL(policy || prior) in nats.
        simulations: int32[N], search simulations.
        starts: int64[G + 1], index of each game's first sample.
        owner: int8[G, cells], final owner as 1 + seat, or 0 if unowned.
        eliminations: float32[G, players], eliminated rings as a fraction of the threshold.
        ranking: int8[G, players], final ranks.
        turns: int32[G], final turn number.
        holdout: bool[G], whether the game is in the validation set.
        source: bytes[G], hash or name of the model that played the game.
    """

    config: str
    states: NDArray[np.int16]
    offsets: NDArray[np.int64]
    policy: NDArray[np.float16]
    full: NDArray[np.bool_]
    later: NDArray[np.float32]
    surprise: NDArray[np.float32]
    simulations: NDArray[np.int32]
    starts: NDArray[np.int64]
    owner: NDArray[np.int8]
    eliminations: NDArray[np.float32]
    ranking: NDArray[np.int8]
    turns: NDArray[np.int32]
    holdout: NDArray[np.bool_]
    source: NDArray[np.bytes_]

    @property
    def rows(self) -> int:
        """The number of samples."""
        return len(self.states)

    @property
    def games(self) -> int:
        return len(self.holdout)

    @property
    def full_rows(self) -> int:
        """The number of samples with a policy target."""
        return int(self.full.sum())

    def seats_to_move(self, rows: NDArray[np.int64]) -> NDArray[np.int64]:
        """Return the seat to move in each of the given samples."""
        return self.states[rows, SEAT].astype(np.int64)

    def turn_numbers(self, rows: NDArray[np.int64]) -> NDArray[np.int64]:
        """Return the 1-based turn number of each given sample, counting all players' turns."""
        return self.states[rows, TURN].astype(np.int64)

    @property
    def game(self) -> NDArray[np.int64]:
        """The game index of each sample."""
        return np.repeat(np.arange(self.games), np.diff(self.starts))

    @property
    def held_out(self) -> NDArray[np.bool_]:
        """A mask of the validation samples."""
        return self.holdout[self.game]


ROW_FIELDS = ("states", "full", "later", "surprise", "simulations")
GAME_FIELDS = ("owner", "eliminations", "ranking", "turns", "holdout", "source")
FIELDS = (*ROW_FIELDS, "offsets", "policy", "starts", *GAME_FIELDS)


def is_validation_game(run_id: str, number: int) -> bool:
    """Return whether a game is in the validation set, a deterministic 5% of all games."""
    digest = sha256(f"{run_id} {number}".encode()).digest()
    return int.from_bytes(digest[:8], "little") < HOLDOUT_SHARE * 2**64


def take_newest_games(data: Dataset, games: int) -> Dataset:
    first = data.games - games
    row = int(data.starts[first])
    choice = data.offsets[row]
    fields: dict[str, Any] = {name: getattr(data, name)[row:] for name in ROW_FIELDS}
    fields |= {name: getattr(data, name)[first:] for name in GAME_FIELDS}
    return Dataset(
        config=data.config,
        offsets=data.offsets[row:] - choice,
        policy=data.policy[choice:],
        starts=data.starts[first:] - row,
        **fields,
    )


def concatenate_datasets(parts: Sequence[Dataset]) -> Dataset:
    """Concatenate one or more datasets of the same game configuration."""
    rows = np.cumsum([0] + [part.rows for part in parts])
    choices = np.cumsum([0] + [len(part.policy) for part in parts])
    joined: dict[str, Any] = {
        name: np.concatenate([getattr(part, name) for part in parts])
        for name in (*ROW_FIELDS, *GAME_FIELDS, "policy")
    }
    return Dataset(
        config=parts[0].config,
        offsets=_concatenate_offsets([part.offsets for part in parts], choices),
        starts=_concatenate_offsets([part.starts for part in parts], rows),
        **joined,
    )


def _concatenate_offsets(
    offset_arrays: Sequence[NDArray[np.int64]], firsts: NDArray[np.int64]
) -> NDArray[np.int64]:
    inner = [cut[:-1] + first for cut, first in zip(offset_arrays, firsts, strict=False)]
    return np.concatenate([*inner, firsts[-1:]]).astype(np.int64)


VERSION = 4
_POLICY_TOLERANCE = 0.05  # float16 has a relative error of up to 0.0005


_UNREADABLE = (OSError, ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error)


def export_path(directory: Path, shard: LocalFile) -> Path:
    return directory / f"{shard.sha256}.rows.npz"


def load_or_export(
    directory: Path, config: Config, shard: LocalFile, note: Callable[[str], None]
) -> tuple[Dataset, str]:
    """Return a shard's samples and their SHA-256, building the cache file if necessary.

    A damaged or stale cache file is reported through `note` and replaced.

    Raises:
        RecordError: The shard is damaged.
        DatasetError: The shard is for another game configuration.
    """
    path = export_path(directory, shard)
    if path.exists():
        try:
            return read_export(path, config, shard.sha256)
        except DatasetError as error:
            note(f"{error} Rebuilding it.")
    header, games = read_shard(Path(shard.path), shard.sha256)
    if header.config != config.name:
        raise DatasetError(f"{shard.path} contains {header.config} games, expected {config.name}.")
    rows = build_dataset(config, header, games)
    digest = _digest(rows)
    metadata = json.dumps(_cache_key(config, shard.sha256) | {"rows": rows.rows, "sha256": digest})
    arrays = {name: getattr(rows, name) for name in FIELDS}
    write_file(path, lambda out: np.savez_compressed(out, about=np.array(metadata), **arrays))
    return rows, digest


def has_export(directory: Path, config: Config, shard: LocalFile) -> bool:
    """Return whether a shard has an up-to-date cache file, without verifying its arrays."""
    path = export_path(directory, shard)
    try:
        with path.open("rb") as file, np.load(file, allow_pickle=False) as arrays:
            metadata = cast(dict[str, Any], json.loads(str(arrays["about"])))
    except _UNREADABLE:
        return False
    return _cache_key(config, shard.sha256).items() <= metadata.items()


def read_export(path: Path, config: Config, shard_sha256: str) -> tuple[Dataset, str]:
    """Return cached samples and their SHA-256. Raise DatasetError if stale or damaged."""
    try:
        with path.open("rb") as file, np.load(file, allow_pickle=False) as arrays:
            metadata = cast(dict[str, Any], json.loads(str(arrays["about"])))
            fields = {name: arrays[name] for name in FIELDS}
    except _UNREADABLE as error:
        raise DatasetError(f"{path} is not a readable sample cache ({error}).") from error
    for name, expected in _cache_key(config, shard_sha256).items():
        if metadata.get(name) != expected:
            raise DatasetError(f"{path} has {name} {metadata.get(name)}, expected {expected}.")
    rows = Dataset(config=config.name, **fields)
    if _digest(rows) != metadata.get("sha256"):
        raise DatasetError(f"{path} is damaged: checksum mismatch.")
    return rows, metadata["sha256"]


def build_dataset(config: Config, header: ShardHeader, games: Sequence[GameRecord]) -> Dataset:
    """Replay games and extract one training sample per searched decision.

    Args:
        config: The game configuration.
        header: The shard header, from `read_shard`.
        games: One or more games from that shard.

    Returns:
        The samples in order of play.

    Raises:
        RecordError: A game's moves, outcome or policies do not match its replay.
    """
    replayer = Replayer(tables_for(config))
    parts = [
        _extract_samples(
            tables_for(config), header, game, replayer.decisions(game, swap=header.swap)
        )
        for game in games
    ]
    return concatenate_datasets(parts)


def _cache_key(config: Config, shard_sha256: str) -> dict[str, Any]:
    # The state layout depends on the engine's source, so any change to it invalidates the cache.
    engine = sources_digest(ENGINE_FOLDER)
    return {"version": VERSION, "config": config.name, "shard": shard_sha256, "engine": engine}


def _digest(rows: Dataset) -> str:
    digest = sha256()
    for name in FIELDS:
        array = cast(NDArray[Any], getattr(rows, name))
        digest.update(f"{name} {array.dtype.str} {array.shape}\n".encode())
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


def _extract_samples(
    tables: Tables, header: ShardHeader, game: GameRecord, decisions: Decisions
) -> Dataset:
    players, count = tables.players, len(game.rows)
    states, final = decisions.states, decisions.final
    full = np.array([row.full for row in game.rows], dtype=np.bool_)
    values = np.array([row.root_value for row in game.rows], dtype=np.float32)
    searched = win_probabilities(values.reshape(count, players))
    outcome = (np.arange(players) == game.winner).astype(np.float32)
    policies = [_policy_target(game, decisions, i) for i in range(count)]
    sizes = [len(policy) for policy in policies]
    return Dataset(
        config=header.config,
        states=states,
        offsets=np.concatenate([[0], np.cumsum(sizes)]).astype(np.int64),
        policy=np.concatenate([np.zeros(0, np.float16), *policies]),
        full=full,
        later=n_step_value_targets(states[:, TURN].astype(np.int64), searched, outcome),
        surprise=np.array([row.surprise for row in game.rows], dtype=np.float32),
        simulations=np.array([row.simulations for row in game.rows], dtype=np.int32),
        starts=np.array([0, count], dtype=np.int64),
        owner=_cell_owners(tables, final)[None],
        eliminations=(final[None, ELIM : ELIM + players] / tables.threshold).astype(np.float32),
        ranking=np.array([game.ranking], dtype=np.int8),
        turns=np.array([final[TURN]], dtype=np.int32),
        holdout=np.array([is_validation_game(header.run_id, game.number)]),
        source=np.array([header.source.encode()], dtype="S64"),
    )


def _policy_target(game: GameRecord, decisions: Decisions, i: int) -> NDArray[np.float16]:
    """Validate and return a decision's policy target, which is empty for a cheap search."""
    row = game.rows[i]
    if not row.full:
        return np.zeros(0, np.float16)
    if len(row.policy) != len(decisions.actions[i]):
        raise RecordError(
            f"game {game.number} step {row.step}: the policy has {len(row.policy)} choices, but "
            f"{len(decisions.actions[i])} are legal."
        )
    total = float(row.policy.astype(np.float64).sum())
    if not abs(total - 1) < _POLICY_TOLERANCE:
        raise RecordError(f"game {game.number} step {row.step}: policy sums to {total:.3f}, not 1.")
    return row.policy.astype(np.float16)


def _cell_owners(tables: Tables, final: Row) -> NDArray[np.int8]:
    """Return 1 + seat for each territory or stack cell, and 0 for empty cells and markers."""
    content = final[CELLS : CELLS + tables.cells].astype(np.int64)
    owner = np.where(content >= STACK, content - STACK, content - COLLAPSED) + 1
    return np.where((content == EMPTY) | (content < COLLAPSED), 0, owner).astype(np.int8)


CAPACITY_FACTOR = 1.25
"""Spare buffer capacity, in case older games are longer than the newest ones."""
MIN_EXPECTED_FULL_SHARE = 0.2
"""Lower bound on the share of full-search samples that is assumed when allocating buffers."""


@dataclass(frozen=True, slots=True)
class TrainingWindow:
    """A dataset and a deterministic hash that identifies its games."""

    dataset: Dataset
    sha256: str


def load_training_window(
    directory: Path,
    config: Config,
    shards: Sequence[LocalFile],
    *,
    window_rows: int,
    most_bytes: int = 4 << 30,
    progress: Callable[[int, int], None],
    stop: Callable[[], bool],
    note: Callable[[str], None],
) -> TrainingWindow | None:
    """Load the newest complete games that fit the window, and always at least one.

    Args:
        directory: The sample cache directory.
        config: The game configuration.
        shards: Available shards, oldest first.
        window_rows: Maximum number of full-search samples.
        most_bytes: Memory limit. Reaching it truncates the window and logs a message.
        progress: Called with (full-search samples loaded, `window_rows`) after each shard.
        stop: Polled before each shard.
        note: Logs a message.

    Returns:
        The window, or None if `stop` returned True.

    Raises:
        RecordError: A shard is damaged.
        DatasetError: A shard is for another configuration, or there are no full-search samples.
    """
    window: _WindowBuffer | None = None
    name = sha256(config.name.encode())
    rows = size = 0
    for shard in reversed(shards):
        if stop():
            return None
        shard_data, digest = load_or_export(directory, config, shard, note)
        games = _count_games_that_fit(shard_data, window_rows - rows, at_least=0 if window else 1)
        size += shard_data.states.nbytes + shard_data.policy.nbytes
        if window and size > most_bytes:
            note(f"Training window truncated to {rows} full-search samples to fit in memory.")
            break
        if games:
            part = take_newest_games(shard_data, games)
            window = window or _WindowBuffer(part, window_rows)
            window.prepend(part)
            name.update(f"\n{digest} {games}".encode())
            rows += part.full_rows
        progress(min(rows, window_rows), window_rows)
        if games < shard_data.games:
            break
    if window is None or not rows:
        raise DatasetError("The shards contain no full-search samples. Play more games.")
    return TrainingWindow(window.dataset(), name.hexdigest())


class _WindowBuffer:
    """Preallocated arrays for about `rows` full-search samples, filled from newest to oldest.

    The OS commits only the pages that are written, so this needs half the peak memory of
    concatenating at the end.
    """

    def __init__(self, template: Dataset, rows: int) -> None:
        # Imported games may have few policy targets or none, which would inflate the estimate.
        full_rows = max(1, template.full_rows, MIN_EXPECTED_FULL_SHARE * template.rows)
        scale = 1 + CAPACITY_FACTOR * rows / full_rows
        self._config = template.config
        self._arrays: dict[str, NDArray[Any]] = {}
        self._begin: dict[str, int] = {}
        for name in (*ROW_FIELDS, *GAME_FIELDS, "policy"):
            array: NDArray[Any] = getattr(template, name)
            self._begin[name] = int(scale * len(array))
            self._arrays[name] = np.empty((self._begin[name], *array.shape[1:]), array.dtype)
        self._sizes: dict[str, list[NDArray[np.int64]]] = {"offsets": [], "starts": []}

    def prepend(self, part: Dataset) -> None:
        """Copy `part` in front of the existing samples."""
        for name in self._arrays:
            taken: NDArray[Any] = getattr(part, name)
            if len(taken) > self._begin[name]:
                self._grow(name, len(taken))
            end = self._begin[name]
            self._begin[name] = end - len(taken)
            self._arrays[name][end - len(taken) : end] = taken
        self._sizes["offsets"].append(np.diff(part.offsets))
        self._sizes["starts"].append(np.diff(part.starts))

    def _grow(self, name: str, min_extra: int) -> None:
        """Reallocate an array with more free space at the front."""
        old, begin = self._arrays[name], self._begin[name]
        more = max(min_extra, len(old) // 2)
        larger = np.empty((more + len(old), *old.shape[1:]), old.dtype)
        larger[more + begin :] = old[begin:]
        self._arrays[name], self._begin[name] = larger, more + begin

    def dataset(self) -> Dataset:
        """Return the samples added so far."""
        fields: dict[str, Any] = {
            name: array[self._begin[name] :] for name, array in self._arrays.items()
        }
        for name, sizes in self._sizes.items():
            fields[name] = np.concatenate([[0], *sizes[::-1]]).cumsum().astype(np.int64)
        return Dataset(config=self._config, **fields)


def prune_exports(directory: Path, shards: Sequence[LocalFile]) -> None:
    """Delete the cache files in `directory` that do not belong to `shards`."""
    kept = {export_path(directory, shard) for shard in shards}
    for path in directory.glob("*.rows.npz"):
        if path not in kept:
            path.unlink(missing_ok=True)


def _count_games_that_fit(data: Dataset, capacity: int, at_least: int) -> int:
    """Count the newest games that together have at most `capacity` full-search samples.

    The result is no smaller than `at_least`, provided that the dataset has that many games.
    """
    before = np.concatenate([[0], np.cumsum(data.full)])
    full = np.diff(before[data.starts])
    within = int((np.cumsum(full[::-1]) <= capacity).sum())
    return max(within, min(at_least, data.games))
