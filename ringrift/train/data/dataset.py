"""Rows to learn from: the decisions of whole games with everything that is known of them.

A shard is replayed once and its rows are kept as an NPZ file, its export; a fit joins the newest of
them in memory. An export says which format, engine and shard it was made with and hashes its own
arrays; one that does not fit, or is damaged, is named in the log and made again. Equal shards give
equal bytes.

Positions are kept as engine rows and become planes batch by batch, which is an order of magnitude
smaller than planes and leaves the encoding and the symmetries out of what is stored. What all
decisions of a game share is kept once a game. Seats are absolute throughout.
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

# The value target looks this many turns of every seat ahead.
HORIZON_TURNS = 2

# This share of the weight of policy targets goes by surprise.
SURPRISE_SHARE = 0.5
# A surprise counts as at most this many times the mean one.
MAX_SURPRISE_RATIO = 8.0


def win_probabilities(utilities: NDArray[np.float32]) -> NDArray[np.float32]:
    """Chances to win [..., players], sum 1, that utilities in [0, 1] of all seats stand for.

    With two players they are the same. With n >= 3 a utility u also holds the expected rank, as
    .2 r with r = (n - E[rank]) / (n - 1); taking r for linear in the chance p, from 1 at p = 1 and
    n/2 summed over the seats, gives u = .8 p + .2 (a + (1 - a) p), a = (n/2 - 1) / (n - 1). A seat
    sure to be last has less than that line allows and counts as 0.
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
    """What each of a game's decisions learns from the search some turns later: [rows, players].

    `turns` [rows] counts the turns of all seats and never falls; `chances` [rows, players] of the
    absolute seats are those after search. The first decision at least `HORIZON_TURNS` turns of
    every seat later answers; where the game ended before, `outcome` [players] does.
    """
    players = len(outcome)
    at = np.searchsorted(turns, turns + HORIZON_TURNS * players)
    return np.concatenate([chances, outcome[None]])[at]


def surprise_weights(surprise: NDArray[np.float32]) -> NDArray[np.float32]:
    """[rows] how much each policy target weighs in the loss; 1 in the mean.

    Half of it is the same for all, half grows with KL(improved || prior), NaN where that is not
    known (KataGo draws rows more often by it; here the value head, whose targets say nothing more
    for it, would then see last turns before all else).
    """
    known = surprise[~np.isnan(surprise)]
    mean = known.mean() if len(known) else 0.0
    if mean <= 0:
        return np.ones_like(surprise)
    excess = np.minimum(surprise / mean, MAX_SURPRISE_RATIO)
    excess = np.where(np.isnan(excess), 1.0, excess / np.nanmean(excess))
    return (1 - SURPRISE_SHARE + SURPRISE_SHARE * excess).astype(np.float32)


def rank_shares(ranking: NDArray[np.int8]) -> NDArray[np.float32]:
    """[games, players] ranks from 1, equal ones tied -> [games, seat, rank - 1] shares, sum 1.

    m seats tied at rank r each hold 1/m of the ranks r ... r + m - 1.
    """
    players = ranking.shape[1]
    rank = ranking.astype(np.int64)
    tied: NDArray[np.int64] = (rank[:, :, None] == rank[:, None, :]).sum(axis=2)
    place = np.arange(1, players + 1, dtype=np.int64)
    held: NDArray[np.bool_] = (rank[:, :, None] <= place) & (place < (rank + tied)[:, :, None])
    return (held / tied[:, :, None]).astype(np.float32)


HOLDOUT_SHARE = 0.05


class DatasetError(ValueError):
    """A dataset that cannot be built or read: one sentence that names it."""


@dataclass(frozen=True, slots=True, eq=False)
class Dataset:
    """N decisions of G whole games, oldest first, in the order of play.

    Per decision: `states` int16[N, state_size]; `policy` float16[M] cut by `offsets` int64[N+1],
    the improved policy of each choice in the engine's order, for rows that are `full` bool[N] and
    none else; `later` float32[N, players], the chances to win that search gave a few turns later
    (`n_step_value_targets`); `surprise` float32[N], KL(policy || prior) in nats; `simulations`
    int32[N].

    Per game: `starts` int64[G+1], its first row; `owner` int8[G, cells], who holds each cell in the
    end (0 nobody, 1 + seat); `eliminations` float32[G, players], rings eliminated in the end /
    threshold; `ranking` int8[G, players]; `turns` int32[G], the turn it ended in; `holdout`
    bool[G], games that no fit may learn from; `source` bytes[G], who played: the sha256 of weights,
    or a name.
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
        """Decisions."""
        return len(self.states)

    @property
    def games(self) -> int:
        return len(self.holdout)

    @property
    def full_rows(self) -> int:
        """Decisions with a policy target."""
        return int(self.full.sum())

    def seats_to_move(self, rows: NDArray[np.int64]) -> NDArray[np.int64]:
        """The seat to act at each of `rows`."""
        return self.states[rows, SEAT].astype(np.int64)

    def turn_numbers(self, rows: NDArray[np.int64]) -> NDArray[np.int64]:
        """The turn of the game at each of `rows`, from 1, each seat's turns counted."""
        return self.states[rows, TURN].astype(np.int64)

    @property
    def game(self) -> NDArray[np.int64]:
        """[N] the game that a decision is of."""
        return np.repeat(np.arange(self.games), np.diff(self.starts))

    @property
    def held_out(self) -> NDArray[np.bool_]:
        """[N] whether no fit may learn from the row."""
        return self.holdout[self.game]


ROW_FIELDS = ("states", "full", "later", "surprise", "simulations")
GAME_FIELDS = ("owner", "eliminations", "ranking", "turns", "holdout", "source")
FIELDS = (*ROW_FIELDS, "offsets", "policy", "starts", *GAME_FIELDS)


def is_validation_game(run_id: str, number: int) -> bool:
    """Whether a game is kept from learning: the same answer in every fit, for 1 game in 20."""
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
    """One dataset of several of the same config, in the order given; at least one."""
    rows = np.cumsum([0] + [part.rows for part in parts])
    choices = np.cumsum([0] + [len(part.policy) for part in parts])
    joined: dict[str, Any] = {
        name: np.concatenate([getattr(part, name) for part in parts])
        for name in (*ROW_FIELDS, *GAME_FIELDS, "policy")
    }
    return Dataset(
        config=parts[0].config,
        offsets=_joined_cuts([part.offsets for part in parts], choices),
        starts=_joined_cuts([part.starts for part in parts], rows),
        **joined,
    )


def _joined_cuts(cuts: Sequence[NDArray[np.int64]], firsts: NDArray[np.int64]) -> NDArray[np.int64]:
    inner = [cut[:-1] + first for cut, first in zip(cuts, firsts, strict=False)]
    return np.concatenate([*inner, firsts[-1:]]).astype(np.int64)


VERSION = 4
_POLICY_TOLERANCE = 0.05  # a float16 is off by up to .0005 of itself


_UNREADABLE = (OSError, ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error)


def export_path(directory: Path, shard: LocalFile) -> Path:
    return directory / f"{shard.sha256}.rows.npz"


def load_or_export(
    directory: Path, config: Config, shard: LocalFile, note: Callable[[str], None]
) -> tuple[Dataset, str]:
    """The rows of a shard and the sha256 of their arrays, from its export or made now.

    An export that is damaged or of another version is named in a `note` and replaced. Raises
    RecordError on a damaged shard, DatasetError on one of another config.
    """
    path = export_path(directory, shard)
    if path.exists():
        try:
            return read_export(path, config, shard.sha256)
        except DatasetError as error:
            note(f"{error} It is exported anew.")
    header, games = read_shard(Path(shard.path), shard.sha256)
    if header.config != config.name:
        raise DatasetError(f"{shard.path} holds games of {header.config}, not {config.name}.")
    rows = build_dataset(config, header, games)
    digest = _digest(rows)
    about = json.dumps(_stamp(config, shard.sha256) | {"rows": rows.rows, "sha256": digest})
    arrays = {name: getattr(rows, name) for name in FIELDS}
    write_file(path, lambda out: np.savez_compressed(out, about=np.array(about), **arrays))
    return rows, digest


def has_export(directory: Path, config: Config, shard: LocalFile) -> bool:
    """Whether a shard's rows lie there in this version's form; they may still be damaged."""
    path = export_path(directory, shard)
    try:
        with path.open("rb") as file, np.load(file, allow_pickle=False) as arrays:
            about = cast(dict[str, Any], json.loads(str(arrays["about"])))
    except _UNREADABLE:
        return False
    return _stamp(config, shard.sha256).items() <= about.items()


def read_export(path: Path, config: Config, shard_sha256: str) -> tuple[Dataset, str]:
    """Rows and their sha256 from a file; raises DatasetError, which names it, on any misfit."""
    try:
        with path.open("rb") as file, np.load(file, allow_pickle=False) as arrays:
            about = cast(dict[str, Any], json.loads(str(arrays["about"])))
            fields = {name: arrays[name] for name in FIELDS}
    except _UNREADABLE as error:
        raise DatasetError(f"{path} is not a readable export ({error}).") from error
    for name, wanted in _stamp(config, shard_sha256).items():
        if about.get(name) != wanted:
            raise DatasetError(f"{path} has {name} {about.get(name)}, not {wanted}.")
    rows = Dataset(config=config.name, **fields)
    if _digest(rows) != about.get("sha256"):
        raise DatasetError(f"{path} is damaged: its arrays do not hash to what it says.")
    return rows, about["sha256"]


def build_dataset(config: Config, header: ShardHeader, games: Sequence[GameRecord]) -> Dataset:
    """Replay games to their decisions; raises RecordError when one does not fit its own moves."""
    replayer = Replayer(tables_for(config))
    parts = [
        _game_rows(tables_for(config), header, game, replayer.decisions(game, swap=header.swap))
        for game in games
    ]
    return concatenate_datasets(parts)


def _stamp(config: Config, shard_sha256: str) -> dict[str, Any]:
    # States mean what the engine's sources say: an export of other sources is none of ours.
    engine = sources_digest(ENGINE_FOLDER)
    return {"version": VERSION, "config": config.name, "shard": shard_sha256, "engine": engine}


def _digest(rows: Dataset) -> str:
    digest = sha256()
    for name in FIELDS:
        array = cast(NDArray[Any], getattr(rows, name))
        digest.update(f"{name} {array.dtype.str} {array.shape}\n".encode())
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


def _game_rows(
    tables: Tables, header: ShardHeader, game: GameRecord, decisions: Decisions
) -> Dataset:
    players, count = tables.players, len(game.rows)
    states, final = decisions.states, decisions.final
    full = np.array([row.full for row in game.rows], dtype=np.bool_)
    values = np.array([row.root_value for row in game.rows], dtype=np.float32)
    searched = win_probabilities(values.reshape(count, players))
    outcome = (np.arange(players) == game.winner).astype(np.float32)
    policies = [_policy(game, decisions, i) for i in range(count)]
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
        owner=_owners(tables, final)[None],
        eliminations=(final[None, ELIM : ELIM + players] / tables.threshold).astype(np.float32),
        ranking=np.array([game.ranking], dtype=np.int8),
        turns=np.array([final[TURN]], dtype=np.int32),
        holdout=np.array([is_validation_game(header.run_id, game.number)]),
        source=np.array([header.source.encode()], dtype="S64"),
    )


def _policy(game: GameRecord, decisions: Decisions, i: int) -> NDArray[np.float16]:
    """The recorded policy of a full row, checked; empty for a cheap one."""
    row = game.rows[i]
    if not row.full:
        return np.zeros(0, np.float16)
    if len(row.policy) != len(decisions.actions[i]):
        raise RecordError(
            f"game {game.number} step {row.step}: policy of {len(row.policy)} choices, "
            f"but {len(decisions.actions[i])} are legal."
        )
    total = float(row.policy.astype(np.float64).sum())
    if not abs(total - 1) < _POLICY_TOLERANCE:
        raise RecordError(f"game {game.number} step {row.step}: policy sums to {total:.3f}, not 1.")
    return row.policy.astype(np.float16)


def _owners(tables: Tables, final: Row) -> NDArray[np.int8]:
    """[cells] 0 nobody, 1 + the seat whose territory or stack a cell is; markers own nothing."""
    content = final[CELLS : CELLS + tables.cells].astype(np.int64)
    owner = np.where(content >= STACK, content - STACK, content - COLLAPSED) + 1
    return np.where((content == EMPTY) | (content < COLLAPSED), 0, owner).astype(np.int8)


CAPACITY_FACTOR = 1.25
"""Games of a window may be so much longer than its newest ones before an array has to be moved."""


@dataclass(frozen=True, slots=True)
class TrainingWindow:
    """A dataset and the sha256 that names its games: equal for equal games of equal shards."""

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
    """Whole games of `shards` (oldest first) with the newest `window_rows` full-search rows.

    At least one game, and at most `most_bytes` in all, which a `note` says where it cuts the
    window. Exports lie in `directory`; `progress(full rows, window_rows)` is called after each
    shard, `stop()` before it; None when it says so. Raises RecordError on a damaged shard,
    DatasetError when one is of another config or there is nothing to learn from.
    """
    window: _Window | None = None
    name = sha256(config.name.encode())
    rows = size = 0
    for shard in reversed(shards):
        if stop():
            return None
        whole, digest = load_or_export(directory, config, shard, note)
        games = _fitting(whole, window_rows - rows, at_least=0 if window else 1)
        size += whole.states.nbytes + whole.policy.nbytes
        if window and size > most_bytes:
            note(f"The window is cut at {rows} full-search rows: more do not fit in memory.")
            break
        if games:
            part = take_newest_games(whole, games)
            window = window or _Window(part, window_rows)
            window.put_before(part)
            name.update(f"\n{digest} {games}".encode())
            rows += part.full_rows
        progress(min(rows, window_rows), window_rows)
        if games < whole.games:
            break
    if window is None or not rows:
        raise DatasetError("shards hold no full-search decision to learn from; play more games.")
    return TrainingWindow(window.dataset(), name.hexdigest())


class _Window:
    """Parts of a dataset, each put before those that came earlier: the newest games come first.

    Its arrays have room for about `rows` full-search rows from the start, and are filled from the
    back. The system gives memory only for what is written, so no part is ever there twice, as it is
    when they are joined at the end.
    """

    def __init__(self, like: Dataset, rows: int) -> None:
        times = 1 + CAPACITY_FACTOR * rows / max(1, like.full_rows)
        self._config = like.config
        self._arrays: dict[str, NDArray[Any]] = {}
        self._begin: dict[str, int] = {}
        for name in (*ROW_FIELDS, *GAME_FIELDS, "policy"):
            array: NDArray[Any] = getattr(like, name)
            self._begin[name] = int(times * len(array))
            self._arrays[name] = np.empty((self._begin[name], *array.shape[1:]), array.dtype)
        self._sizes: dict[str, list[NDArray[np.int64]]] = {"offsets": [], "starts": []}

    def put_before(self, part: Dataset) -> None:
        """Copy a part to where there is room, just before the others."""
        for name in self._arrays:
            taken: NDArray[Any] = getattr(part, name)
            if len(taken) > self._begin[name]:
                self._make_room(name, len(taken))
            end = self._begin[name]
            self._begin[name] = end - len(taken)
            self._arrays[name][end - len(taken) : end] = taken
        self._sizes["offsets"].append(np.diff(part.offsets))
        self._sizes["starts"].append(np.diff(part.starts))

    def _make_room(self, name: str, least: int) -> None:
        """Move an array to the end of a larger one: games were longer than the first ones."""
        old, begin = self._arrays[name], self._begin[name]
        more = max(least, len(old) // 2)
        larger = np.empty((more + len(old), *old.shape[1:]), old.dtype)
        larger[more + begin :] = old[begin:]
        self._arrays[name], self._begin[name] = larger, more + begin

    def dataset(self) -> Dataset:
        """All that was put there."""
        fields: dict[str, Any] = {
            name: array[self._begin[name] :] for name, array in self._arrays.items()
        }
        for name, sizes in self._sizes.items():
            fields[name] = np.concatenate([[0], *sizes[::-1]]).cumsum().astype(np.int64)
        return Dataset(config=self._config, **fields)


def prune_exports(directory: Path, shards: Sequence[LocalFile]) -> None:
    """Delete the exports in `directory` of all shards but these; another fit makes them anew."""
    kept = {export_path(directory, shard) for shard in shards}
    for path in directory.glob("*.rows.npz"):
        if path not in kept:
            path.unlink(missing_ok=True)


def _fitting(data: Dataset, room: int, at_least: int) -> int:
    """How many of the newest games have at most `room` full rows, but not fewer than one wants."""
    before = np.concatenate([[0], np.cumsum(data.full)])
    full = np.diff(before[data.starts])
    within = int((np.cumsum(full[::-1]) <= room).sum())
    return max(within, min(at_least, data.games))
