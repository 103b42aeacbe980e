"""Convert games into training samples.

Positions are stored as engine states and encoded per batch. This is an order of magnitude smaller
than input planes and keeps the cache independent of the encoding and symmetries. Seats are absolute
throughout.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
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
from ringrift.train.data.replay import Decisions, Replayer
from ringrift.train.data.shards import GameRecord, RecordError, ShardHeader
from ringrift.train.search.tree import WIN_SHARE

# The part of a value target that comes from more than one round ahead.
TD_LAMBDA_PER_ROUND = 0.65
_DECISIONS_PER_TURN = 2.3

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


def compute_td_targets(
    chances: NDArray[np.float32], outcome: NDArray[np.float32]
) -> NDArray[np.float32]:
    """Return each decision's TD(lambda) value target (Sutton 1988).

    It averages the search values from that decision on, and then the outcome, with exponentially
    falling weights. The outcome alone is one noisy label for all of a game's samples.

    Args:
        chances: [samples, players], win probabilities after search, by absolute seat.
        outcome: [players], 1 for the winner and 0 for the others.
    """
    decay = TD_LAMBDA_PER_ROUND ** (1 / (len(outcome) * _DECISIONS_PER_TURN))
    targets = np.empty_like(chances)
    following = outcome
    for i in reversed(range(len(chances))):
        targets[i] = chances[i] + decay * (following - chances[i])
        following = targets[i]
    return targets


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
        later: float32[N, players], the result of `compute_td_targets`.
        surprise: float32[N], KL(policy || prior) in nats.
        simulations: int32[N], search simulations.
        starts: int64[G + 1], index of each game's first sample.
        owner: int8[G, cells], final owner as 1 + seat, or 0 if unowned.
        eliminations: float32[G, players], eliminated rings as a fraction of the threshold.
        ranking: int8[G, players], final ranks.
        turns: int32[G], final turn number.
        holdout: bool[G], whether the game is in the validation set.
        source: bytes[G], hash or name of the model that played the game.
        actions: int32[M], the policy index of each entry in `policy`. If None, batches take longer
            to build, because the legal choices have to be generated.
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
    actions: NDArray[np.int32] | None = None

    @property
    def rows(self) -> int:
        """The number of samples."""
        return len(self.states)

    @property
    def games(self) -> int:
        return len(self.holdout)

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
        actions=None if data.actions is None else data.actions[choice:],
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
    actions = [part.actions for part in parts if part.actions is not None]
    return Dataset(
        config=parts[0].config,
        actions=np.concatenate(actions) if len(actions) == len(parts) else None,
        offsets=_concatenate_offsets([part.offsets for part in parts], choices),
        starts=_concatenate_offsets([part.starts for part in parts], rows),
        **joined,
    )


def _concatenate_offsets(
    offset_arrays: Sequence[NDArray[np.int64]], firsts: NDArray[np.int64]
) -> NDArray[np.int64]:
    inner = [cut[:-1] + first for cut, first in zip(offset_arrays, firsts, strict=False)]
    return np.concatenate([*inner, firsts[-1:]]).astype(np.int64)


_POLICY_TOLERANCE = 0.05  # float16 has a relative error of up to 0.0005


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
        actions=np.concatenate([np.zeros(0, np.int32), *compress(decisions.actions, full)]),
        full=full,
        later=compute_td_targets(searched, outcome),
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
