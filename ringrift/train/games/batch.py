"""Play a batch of self-play games concurrently, each with an independent RNG.

With probability `full_fraction`, a decision gets a full search with root noise and becomes a policy
target. Otherwise it gets a cheap search without noise (KataGo's playout cap randomization). Early
moves are sampled from the improved policy for diversity. Later moves are the winners of sequential
halving, which with noise are also samples of an improved policy (Danihelka et al. 2022), or
optionally the best choices without noise. Some games start with random turns to reach positions
that the model would otherwise avoid. `focus.py` describes how search is concentrated on undecided
positions.

Random openings and move sampling are measured in turns, and search budgets apply per decision.

Unfinished games are saved to a *carry file* for a later run to resume. The file is deleted once it
has been read, so no game is resumed twice. A crash can lose unfinished games but not submitted
ones.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from msgspec.structs import asdict
from numpy.typing import NDArray

from ringrift.base.bounded import read_bounded
from ringrift.base.writing import fsync_path
from ringrift.engine.rng import Rng, randbelow, seed_rng, uniform
from ringrift.engine.state import (
    PART,
    REASON,
    REASON_NAMES,
    SEAT,
    TURN,
    Moves,
    Row,
    Tables,
    new_state,
)
from ringrift.train.base.artifacts import MAX_SEALED_BYTES, SealError, seal, unseal, write_file
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, Replayer, winning_seat
from ringrift.train.data.shards import (
    DecisionRow,
    GameRecord,
    PackedRows,
    check_rows,
    pack_as,
    unpack_rows,
)
from ringrift.train.games.focus import (
    DECIDED_BUDGET,
    DECIDED_FULL_FACTOR,
    NO_FOCUS,
    FocusSettings,
)
from ringrift.train.games.player import Player, Position, SearchPlayer, baseline
from ringrift.train.games.selfplay_openings import play_random_opening
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import SHA256_LENGTH

VERSION: Final = 1
_PLAYER_COUNT_INDEX: Final = -2  # index of the player count in a name such as "hex8_2p"
FIRST_TURN_SHARE: Final = 1 / 6
"""Fraction of random openings that last one turn. They teach the model the value of the first turns
that it does not choose. With the pipeline's branching, this is about 10% of all games."""


class CarryError(ValueError):
    """Unfinished games cannot be saved, read or resumed."""


class Opponent(msgspec.Struct, frozen=True, array_like=True):
    """A versioned baseline, or a model named by its hash, that plays one seat of a game."""

    seat: int
    name: str

    @property
    def is_model(self) -> bool:
        return len(self.name) == SHA256_LENGTH


@dataclass(frozen=True, slots=True, eq=False)
class UnfinishedGame:
    """A resumable game, saved at its last complete move.

    `seed` and `rng` are the initial and current RNG states. See `GameRecord` for the other fields.
    """

    opened: int
    moves: tuple[str, ...]
    rows: tuple[DecisionRow, ...]
    models: tuple[str, ...]
    opening_turns: int
    opponent: Opponent | None
    seed: int
    rng: int


class _PackedGame(msgspec.Struct, frozen=True, array_like=True):
    opened: int
    moves: tuple[str, ...]
    rows: PackedRows
    models: tuple[str, ...]
    opening_turns: int
    opponent: Opponent | None
    seed: int
    rng: int


class _Body(msgspec.Struct, frozen=True, array_like=True):
    config: str
    games: tuple[_PackedGame, ...]


def write_carry(path: Path, config: str, games: Sequence[UnfinishedGame]) -> None:
    """Atomically write unfinished games to `path`. Raise CarryError if the write fails."""
    body = _Body(config, tuple(pack_as(_PackedGame, game) for game in games))
    content = seal("carry", VERSION, msgspec.msgpack.encode(body))
    try:
        write_file(path, lambda out: out.write(content))
    except OSError as error:
        raise CarryError(
            f"Cannot save {len(games)} unfinished games to {path} ({error.strerror}). Free up "
            "space or choose another file."
        ) from error


def read_carry(path: Path, config: str) -> list[UnfinishedGame]:
    """Read the unfinished games in a carry file.

    Raises:
        CarryError: The file is damaged, is for another configuration or has an invalid game.
    """
    try:
        _, packed = unseal("carry", read_bounded(path, MAX_SEALED_BYTES), (VERSION,))
        body = msgpack_decoder(_Body).decode(packed)
        if body.config != config:
            raise CarryError(f"{path} contains unfinished {body.config} games, expected {config}.")
        return [_unpack_game(game, int(config[_PLAYER_COUNT_INDEX])) for game in body.games]
    except OSError as error:
        raise CarryError(f"{path} cannot be read ({error.strerror}).") from error
    except SealError as error:
        raise CarryError(f"{path} {error}") from error
    except CarryError:
        raise
    except ValueError as error:
        raise CarryError(f"{path} contains an invalid game: {error}") from error


def remove_carry(path: Path) -> None:
    """Durably delete a carry file, so that a power failure cannot restore its games."""
    path.unlink()
    fsync_path(path.parent)


def _unpack_game(packed: _PackedGame, players: int) -> UnfinishedGame:
    rows = unpack_rows(packed.rows, players)
    check_rows(rows, steps=len(packed.moves), players=players, models=len(packed.models))
    fields: dict[str, Any] = {**asdict(packed), "rows": rows}
    return UnfinishedGame(**fields)


# Shared empty arrays for cheap searches, which store no policy.
_NO_ACTIONS = np.zeros(0, dtype=np.int32)
_NO_POLICY = np.zeros(0, dtype=np.float16)


@dataclass(frozen=True, slots=True)
class Budgets:
    """Full and cheap search budgets, and the fraction of decisions that use a full search."""

    full: Budget
    cheap: Budget
    full_fraction: float


@dataclass(frozen=True, slots=True)
class ExplorationSettings:
    """Settings that diversify self-play games. The defaults match `SelfplayJob`.

    Attributes:
        random_openings: Fraction of games that start with random turns.
        opening_turns: Maximum number of random turns per player. The total can be any number up to
            this limit, so every seat can be the first to search.
        sampled_turns: Number of initial turns per player in which moves are sampled from the
            improved policy, restricted to visited choices.
        temperature: Sampling temperature. At 0, the search's best choice is played.
        opponent: Baseline, or the hash of a model, that plays one seat in some games. Its moves
            produce no samples.
        opponent_share: Fraction of games that include `opponent`.
        greedy: After the sampled turns, root noise affects only which choices are searched, so
            that game outcomes reflect the model's best play.
    """

    random_openings: float = 0.5
    opening_turns: int = 3
    sampled_turns: int = 2
    temperature: float = 1.0
    opponent: str | None = None
    opponent_share: float = 0.0
    greedy: bool = False

    def random_turns(self, players: int, rng: Rng) -> int:
        """Draw the total number of random opening turns for a new game."""
        if uniform(rng) >= self.random_openings:
            return 0
        if uniform(rng) < FIRST_TURN_SHARE:
            return 1
        return 2 + randbelow(rng, self.opening_turns * players - 1)


@dataclass(slots=True)
class _Game:
    opened: int
    seed: int
    rng: Rng
    state: Row
    moves: list[int]
    opening_turns: int
    opponent: Opponent | None
    rows: list[DecisionRow] = field(default_factory=list[DecisionRow])
    models: list[str] = field(default_factory=list[str])
    full: bool = False
    is_branch: bool = False
    part: int = 0  # choices made so far within the current move
    # RNG state, decision count and model count at the start of the current move.
    before: tuple[int, int, int] = (0, 0, 0)


class GameBatch:
    """A self-play run of `games` games, with up to `slots` in progress at a time.

    Games are numbered from 0 in order of completion. Resumed games start first and count towards
    `games`. Every game is either completed or returned by `unfinished`, which avoids a bias towards
    short games. A game is determined by `run_id`, its start index, the settings and the evaluator,
    even if it is saved and resumed. With branching, it also depends on the order in which earlier
    games finished. `source` identifies the model in game records.
    """

    def __init__(
        self,
        tables: Tables,
        evaluator: SearchEvaluator,
        budgets: Budgets,
        variety: ExplorationSettings,
        *,
        run_id: str,
        source: str,
        games: int,
        slots: int,
        threads: int = 1,
        focus: FocusSettings = NO_FOCUS,
        opponent_model: SearchEvaluator | None = None,
    ) -> None:
        """Set up a search with `threads` threads. Raise ValueError for an unknown opponent.

        `opponent_model` is required if the opponent is a model. It searches with the full budget.
        """
        self._tables = tables
        self._budgets = budgets
        self._exploration = variety
        self._focus = focus
        self._branches: deque[list[int]] = deque()
        self._run_id = run_id
        self._source = source
        self._to_start = games
        self._opened = 0
        self._finished = 0
        self._referee = Referee(tables)
        self._opponents: dict[str, Player] = {}
        if variety.opponent is not None:
            self._opponents[variety.opponent] = (
                baseline(variety.opponent, tables)
                if opponent_model is None
                else SearchPlayer(tables, opponent_model, budgets.full, slots=1)
            )
        self._carried: deque[_Game] = deque()
        self._create_search = partial(
            Search,
            tables,
            slots=min(slots, games),
            simulations=max(budgets.full.simulations, budgets.cheap.simulations),
            symmetric=True,
            threads=threads,
        )
        self._search = self._create_search(evaluator)
        self._running: list[_Game | None] = [None] * self._search.slots
        self.decisions = 0

    @property
    def evaluations(self) -> int:
        """The number of positions evaluated so far."""
        return self._search.evaluations

    @property
    def carried(self) -> int:
        """The number of resumed games that are waiting for a slot."""
        return len(self._carried)

    @property
    def is_finished(self) -> bool:
        """Whether all games are complete."""
        return self._to_start == 0 and all(game is None for game in self._running)

    def step(self) -> list[GameRecord]:
        """Advance all games by one inference batch, and return those that finished."""
        finished: list[GameRecord] = []
        for slot, game in enumerate(self._running):
            if game is None:
                self._fill_slot(slot, finished)
        for slot in self._search.step():
            game = self._running[slot]
            assert game is not None
            decision = self._search.result(slot)
            if self._should_replace_opening(game, decision):
                again = self._open_game(game.opened, game.seed, game.rng, game.opening_turns)
                self._run_game(slot, again, finished)
            elif self._apply_decision(game, decision):
                self._begin_search(slot, game)
            else:
                finished.append(self._build_record(game))
                self._running[slot] = None
                if step := self._focus.choose_branch_step(game.rows, game.rng):
                    self._branches.append(game.moves[:step])
        return finished

    def replace_model(self, evaluator: SearchEvaluator, source: str) -> None:
        """Continue all games with another model, restarting the searches in progress."""
        evaluations, self._source = self._search.evaluations, source
        self._search = self._create_search(evaluator)
        self._search.evaluations = evaluations
        for slot, game in enumerate(self._running):
            if game is not None:
                self._begin_search(slot, game)

    def resume_games(self, games: Sequence[UnfinishedGame]) -> None:
        """Queue saved games ahead of new ones.

        Raises:
            CarryError: A game is invalid. In that case no games are queued.
        """
        replayer = Replayer(self._tables)
        self._carried.extend([self._restore_game(replayer, game) for game in games])

    def unfinished(self) -> list[UnfinishedGame]:
        """Return a snapshot of each unfinished game at its last complete move.

        Searches in progress are not saved. The games remain in this batch, so call this only after
        the final `step`.
        """
        running = [game for game in self._running if game is not None]
        return [self._snapshot_game(game) for game in (*running, *self._carried)]

    def _fill_slot(self, slot: int, finished: list[GameRecord]) -> None:
        while self._to_start > 0 and self._running[slot] is None:
            self._to_start -= 1
            game = self._carried.popleft() if self._carried else self._start_game()
            self._run_game(slot, game, finished)

    def _run_game(self, slot: int, game: _Game, finished: list[GameRecord]) -> None:
        """Put a game in a slot, or add it to `finished` if it ended during its opening."""
        if winning_seat(game.state) < 0:
            self._running[slot] = game
            self._begin_search(slot, game)
        else:
            self._running[slot] = None
            finished.append(self._build_record(game))

    def _start_game(self) -> _Game:
        opened, self._opened = self._opened, self._opened + 1
        seed = derive_seed(self._run_id, opened)
        if self._branches:
            return self._open_branch(opened, seed, self._branches.popleft())
        rng = seed_rng(seed)
        return self._open_game(
            opened, seed, rng, self._exploration.random_turns(self._tables.players, rng)
        )

    def _open_game(self, opened: int, seed: int, rng: Rng, turns: int) -> _Game:
        """Start a game with `turns` random turns."""
        opponent = self._draw_opponent(rng)
        state, choices, moves = play_random_opening(self._referee, turns, rng)
        game = _Game(opened, seed, rng, state, moves, turns, opponent)
        self._play_opponent_moves(game, choices)
        return game

    def _open_branch(self, opened: int, seed: int, moves: list[int]) -> _Game:
        """Start a game from the position after `moves`."""
        _, state = self._referee.format_moves(new_state(self._tables), moves)
        choices, _ = self._referee.apply_forced_moves(state)
        rng, turns = seed_rng(seed), int(state[TURN])
        game = _Game(
            opened, seed, rng, state, moves, turns, self._draw_opponent(rng), is_branch=True
        )
        self._play_opponent_moves(game, choices)
        return game

    def _draw_opponent(self, rng: Rng) -> Opponent | None:
        variety = self._exploration
        if variety.opponent is None or uniform(rng) >= variety.opponent_share:
            return None
        return Opponent(randbelow(rng, self._tables.players), variety.opponent)

    def _should_replace_opening(self, game: _Game, decision: Decision) -> bool:
        # One-turn openings are always kept: filtering them by the model's own estimate would hide
        # the first turns that it misjudges.
        is_replaceable = game.opening_turns > 1 and not game.is_branch
        return (
            is_replaceable
            and not game.rows
            and self._focus.rejects_opening(decision.root_value, game.rng)
        )

    def _begin_search(self, slot: int, game: _Game) -> None:
        if game.part == 0:
            game.before = (int(game.rng[0]), len(game.rows), len(game.models))
        full_fraction, cheap = self._budgets.full_fraction, self._budgets.cheap
        if self._focus.is_decided(game.rows):
            full_fraction, cheap = full_fraction * DECIDED_FULL_FACTOR, DECIDED_BUDGET
        # Root noise makes a branch diverge from its parent game.
        game.full = uniform(game.rng) < full_fraction or (game.is_branch and not game.rows)
        budget = self._budgets.full if game.full else cheap
        noise = game.rng if game.full else None
        self._search.begin(slot, game.state, budget, noise, salt=game.seed)

    def _apply_decision(self, game: _Game, decision: Decision) -> bool:
        """Record a search result and play a move. Return whether the game continues."""
        self.decisions += 1
        game.rows.append(
            _build_decision_row(game, _register_model(game.models, self._source), decision)
        )
        chosen = self._select_choice(game, decision)
        choices, played = self._referee.play(game.state, int(decision.moves[chosen]))
        game.moves.extend(played)
        game.part = game.part + 1 if game.state[PART] != 0 else 0
        return self._play_opponent_moves(game, choices)

    def _select_choice(self, game: _Game, decision: Decision) -> int:
        """Return the index of the choice to play."""
        exploration, visits = self._exploration, decision.visits
        sampled = exploration.sampled_turns * self._tables.players
        # Root noise is what makes a branch diverge from its parent game.
        starts_branch = game.is_branch and len(game.rows) == 1
        if exploration.temperature > 0 and game.state[TURN] <= sampled:
            weights = np.where(visits > 0, decision.policy, 0.0)
            if weights.any():  # all weights are 0 if every visited choice is a proven loss
                return _sample_choice(weights, exploration.temperature, game.rng)
        elif exploration.greedy and game.full and not starts_branch:
            # The value of a choice that sequential halving dropped early is unreliable.
            # On such short arrays, `argmax` is several times as fast as `max` and `any`.
            min_visits = max(1, int(visits[visits.argmax()]) // 2)
            weights = decision.policy * (visits >= min_visits)
            best = int(weights.argmax())
            if weights[best] > 0:
                return best
        return decision.winner

    def _play_opponent_moves(self, game: _Game, choices: Moves) -> bool:
        """Play the opponent's moves, if any. Return whether the game continues."""
        if game.opponent is None:
            return len(choices) > 0
        player = self._opponents[game.opponent.name]
        while len(choices) > 0 and game.state[SEAT] == game.opponent.seat:
            legal = self._referee.legal_moves(game.state)
            [move] = player.choose([Position(game.state, legal, game.rng)])
            _register_model(game.models, game.opponent.name)
            choices, played = self._referee.play(game.state, move)
            game.moves.extend(played)
        return len(choices) > 0

    def _build_record(self, game: _Game) -> GameRecord:
        texts, final = self._referee.format_moves(new_state(self._tables), game.moves)
        if not np.array_equal(final, game.state):
            raise AssertionError(f"game {game.opened} does not replay to its own final position.")
        number, self._finished = self._finished, self._finished + 1
        return GameRecord(
            number=number,
            moves=texts,
            winner=winning_seat(final),
            ranking=self._referee.ranking(final),
            rows=tuple(game.rows),
            opened=game.opened,
            models=tuple(game.models),
            opening_turns=game.opening_turns,
            victory=REASON_NAMES[int(final[REASON])],
        )

    def _snapshot_game(self, game: _Game) -> UnfinishedGame:
        rng, rows, models = game.before
        return UnfinishedGame(
            opened=game.opened,
            moves=self._referee.format_moves(new_state(self._tables), game.moves)[0],
            rows=tuple(game.rows[:rows]),
            models=tuple(game.models[:models]),
            opening_turns=game.opening_turns,
            opponent=game.opponent,
            seed=game.seed,
            rng=rng,
        )

    def _restore_game(self, replayer: Replayer, carried: UnfinishedGame) -> _Game:
        opponent = carried.opponent
        if opponent is not None and opponent.is_model and opponent.name not in self._opponents:
            opponent = None  # Only the earlier job had that model, so self-play takes its seat.
        try:
            state, moves = replayer.position(carried.moves)
            if opponent is not None and opponent.name not in self._opponents:
                self._opponents[opponent.name] = baseline(opponent.name, self._tables)
        except ValueError as error:
            raise CarryError(f"game {carried.opened}: {error}") from error
        choices, forced = self._referee.apply_forced_moves(state)
        if len(choices) == 0 or forced:
            raise CarryError(f"game {carried.opened} was not saved at a decision.")
        if opponent is not None and state[SEAT] == opponent.seat:
            raise CarryError(f"game {carried.opened} was saved during the opponent's turn.")
        return _Game(
            opened=carried.opened,
            seed=carried.seed,
            rng=seed_rng(carried.rng),
            state=state,
            moves=moves,
            opening_turns=carried.opening_turns,
            opponent=opponent,
            rows=list(carried.rows),
            models=list(carried.models),
            before=(carried.rng, len(carried.rows), len(carried.models)),
        )


def _register_model(models: list[str], name: str) -> int:
    if name not in models:
        models.append(name)
    return models.index(name)


def _sample_choice(policy: NDArray[np.float64], temperature: float, rng: Rng) -> int:
    # Normalize by the maximum so that low temperatures do not underflow.
    weights: NDArray[np.float64] = np.power(policy / policy.max(), 1 / temperature)
    sums = np.cumsum(weights)
    at = int(np.searchsorted(sums, uniform(rng) * float(sums[-1]), side="right"))
    return min(at, len(policy) - 1)


def _build_decision_row(game: _Game, model: int, decision: Decision) -> DecisionRow:
    # Cheap searches are not policy targets, so their policies are not stored.
    full = game.full
    return DecisionRow(
        step=len(game.moves),
        full=full,
        actions=decision.actions if full else _NO_ACTIONS,
        policy=decision.policy.astype(np.float16) if full else _NO_POLICY,
        visits=decision.visits if full else _NO_ACTIONS,
        root_value=decision.root_value.astype(np.float32),
        raw_value=decision.raw_value.astype(np.float32),
        simulations=decision.simulations,
        part=game.part,
        model=model,
        surprise=decision.surprise,
    )
