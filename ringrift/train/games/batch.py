"""Plays many games of selfplay at once; each depends on its own generator and nothing else.

Of every decision a fair coin with `full_fraction` decides whether it is searched fully, with root
noise, as a target for the policy, or cheaply and without noise, only to move on (KataGo's playout
cap randomisation). In the first turns moves are sampled from the improved policy, so that games
differ; afterwards the choice that sequential halving ended with is played, which under noise is
itself a sample of an improved policy (Danihelka et al. 2022). Some games open with random turns
and show the network positions that it would not walk into by itself.

Openings and samples count turns, simulations count decisions; nothing counts steps.

Games that a run leaves unfinished go into one sealed file, the carry, and a later run plays them
on. The file is removed as soon as it is read, so that no game can go on twice. Whatever kills a run
in between costs unfinished games only, never one that was handed in.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from msgspec.structs import asdict
from numpy.typing import NDArray

from ringrift.bounded import read_bounded
from ringrift.engine.rng import Rng, randbelow, seed_rng, uniform
from ringrift.engine.state import PART, SEAT, TURN, Moves, Row, Tables, new_state
from ringrift.train.base.artifacts import (
    MAX_SEALED_BYTES,
    SealError,
    fsync_path,
    seal,
    unseal,
    write_file,
)
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, Replayer, play_random_turns, winning_seat
from ringrift.train.data.shards import (
    DecisionRow,
    GameRecord,
    PackedRows,
    check_rows,
    pack_as,
    unpack_rows,
)
from ringrift.train.games.player import Player, Position, baseline
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator
from ringrift.wire.decoding import msgpack_decoder

VERSION: Final = 1
_SEATS_AT: Final = -2  # the place of the number of seats in a config's name


class CarryError(ValueError):
    """Unfinished games that cannot be read or written: one sentence that names the file."""


class Opponent(msgspec.Struct, frozen=True, array_like=True):
    """The baseline, by name and version, that plays one seat of a game."""

    seat: int
    name: str


@dataclass(frozen=True, slots=True, eq=False)
class UnfinishedGame:
    """A game up to its last whole move, and what its future depends on.

    `seed` is what its generator began from, `rng` the state of the generator at that point; the
    other fields are those of `GameRecord`.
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
    """Replace the file at `path` by these games of `config`, whole or not at all.

    Raises CarryError when the disk does not take them.
    """
    body = _Body(config, tuple(pack_as(_PackedGame, game) for game in games))
    content = seal("carry", VERSION, msgspec.msgpack.encode(body))
    try:
        write_file(path, lambda out: out.write(content))
    except OSError as error:
        raise CarryError(
            f"{len(games)} unfinished games cannot be written to {path} ({error.strerror}); "
            "make room there, or choose another file."
        ) from error


def read_carry(path: Path, config: str) -> list[UnfinishedGame]:
    """The games in the file at `path`.

    Raises CarryError when it is damaged, of another config, or holds games that cannot be.
    """
    try:
        _, packed = unseal("carry", read_bounded(path, MAX_SEALED_BYTES), (VERSION,))
        body = msgpack_decoder(_Body).decode(packed)
        if body.config != config:
            raise CarryError(f"{path} holds unfinished games of {body.config}, not of {config}.")
        return [_unpack(game, int(config[_SEATS_AT])) for game in body.games]
    except OSError as error:
        raise CarryError(f"{path} cannot be read ({error.strerror}).") from error
    except SealError as error:
        raise CarryError(f"{path} {error}") from error
    except CarryError:
        raise
    except ValueError as error:
        raise CarryError(f"{path} holds a game that cannot be: {error}") from error


def remove_carry(path: Path) -> None:
    """Remove the file for good: also after a loss of power its games do not come back."""
    path.unlink()
    fsync_path(path.parent)


def _unpack(packed: _PackedGame, players: int) -> UnfinishedGame:
    rows = unpack_rows(packed.rows, players)
    check_rows(rows, steps=len(packed.moves), players=players, models=len(packed.models))
    fields: dict[str, Any] = {**asdict(packed), "rows": rows}
    return UnfinishedGame(**fields)


# What the rows of cheap searches hold instead of a policy.
_NO_ACTIONS = np.zeros(0, dtype=np.int32)
_NO_POLICY = np.zeros(0, dtype=np.float16)


@dataclass(frozen=True, slots=True)
class Budgets:
    """The two searches of selfplay and the share of decisions that gets the full one."""

    full: Budget
    cheap: Budget
    full_fraction: float


@dataclass(frozen=True, slots=True)
class ExplorationSettings:
    """What makes games differ from each other; the defaults are those of `SelfplayJob`.

    A share `random_openings` of the games opens with 1 to `opening_turns` random turns of each
    seat. In the first `sampled_turns` turns of each seat moves are drawn from the improved policy
    of the choices that search went through, to the power 1 / `temperature`; 0 plays the winner of
    the search. In a share `opponent_share` of the games the baseline `opponent` plays one seat,
    whose decisions make no rows.
    """

    random_openings: float = 0.5
    opening_turns: int = 3
    sampled_turns: int = 2
    temperature: float = 1.0
    opponent: str | None = None
    opponent_share: float = 0.0

    def random_turns(self, players: int, rng: Rng) -> int:
        """With how many random turns, of all seats together, the next game opens."""
        if uniform(rng) >= self.random_openings:
            return 0
        return (1 + randbelow(rng, self.opening_turns)) * players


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
    part: int = 0  # choices made of the move that is being chosen
    # State of the generator, number of rows and of models when the choice of that move began.
    before: tuple[int, int, int] = (0, 0, 0)


class GameBatch:
    """Plays `games` games, up to `slots` at once; a finished game's slot is refilled at once.

    Games are numbered from 0 as they finish. Those taken up from earlier runs come first and count
    among `games`; the others are opened here. A game that was opened is played to its end or handed
    out by `unfinished`, so that long games are as likely to be kept as short ones. It depends on
    (`run_id`, number of its opening), the budgets and the evaluator, however often it is carried
    over. `source` names the evaluator in records.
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
    ) -> None:
        """`threads` walk the trees; raises ValueError for an opponent that is no baseline."""
        self._tables = tables
        self._budgets = budgets
        self._variety = variety
        self._run_id = run_id
        self._source = source
        self._to_start = games
        self._opened = 0
        self._finished = 0
        self._referee = Referee(tables)
        self._baselines: dict[str, Player] = {}
        if variety.opponent is not None:
            self._baselines[variety.opponent] = baseline(variety.opponent, tables)
        self._carried: deque[_Game] = deque()
        most = max(budgets.full.simulations, budgets.cheap.simulations)
        self._search = Search(
            tables,
            evaluator,
            slots=min(slots, games),
            simulations=most,
            symmetric=True,
            threads=threads,
        )
        self._running: list[_Game | None] = [None] * self._search.slots
        self.decisions = 0

    @property
    def evaluations(self) -> int:
        """Positions the evaluator has judged so far."""
        return self._search.evaluations

    @property
    def carried(self) -> int:
        """Games taken up that have no slot yet."""
        return len(self._carried)

    @property
    def is_finished(self) -> bool:
        """Whether every game has been handed out."""
        return self._to_start == 0 and all(game is None for game in self._running)

    def step(self) -> list[GameRecord]:
        """One evaluator call for all running games; returns the games it finished."""
        finished: list[GameRecord] = []
        for slot, game in enumerate(self._running):
            if game is None:
                self._fill(slot, finished)
        for slot in self._search.step():
            game = self._running[slot]
            assert game is not None
            if self._decide(game, self._search.result(slot)):
                self._begin_search(slot, game)
            else:
                finished.append(self._record(game))
                self._running[slot] = None
        return finished

    def resume_games(self, games: Sequence[UnfinishedGame]) -> None:
        """Play these games on before any is opened.

        Raises CarryError, and takes up none, when one does not follow the rules.
        """
        replayer = Replayer(self._tables)
        self._carried.extend([self._revived(replayer, game) for game in games])

    def unfinished(self) -> list[UnfinishedGame]:
        """Every game that is not over, as of its last whole move; searches under way are not kept.

        They stay here too: take them when no further step follows.
        """
        running = [game for game in self._running if game is not None]
        return [self._unfinished(game) for game in (*running, *self._carried)]

    def _fill(self, slot: int, finished: list[GameRecord]) -> None:
        while self._to_start > 0:
            self._to_start -= 1
            game = self._carried.popleft() if self._carried else self._open()
            if winning_seat(game.state) < 0:
                self._running[slot] = game
                self._begin_search(slot, game)
                return
            finished.append(self._record(game))

    def _open(self) -> _Game:
        variety, players = self._variety, self._tables.players
        seed = derive_seed(self._run_id, self._opened)
        rng = seed_rng(seed)
        state = new_state(self._tables)
        turns = variety.random_turns(players, rng)
        opponent = None
        if variety.opponent is not None and uniform(rng) < variety.opponent_share:
            opponent = Opponent(randbelow(rng, players), variety.opponent)
        choices, moves = play_random_turns(self._referee, state, turns, rng)
        game = _Game(self._opened, seed, rng, state, moves, turns, opponent)
        self._opened += 1
        self._let_opponent_play(game, choices)
        return game

    def _begin_search(self, slot: int, game: _Game) -> None:
        if game.part == 0:
            game.before = (int(game.rng[0]), len(game.rows), len(game.models))
        game.full = uniform(game.rng) < self._budgets.full_fraction
        budget = self._budgets.full if game.full else self._budgets.cheap
        noise = game.rng if game.full else None
        self._search.begin(slot, game.state, budget, noise, salt=game.seed)

    def _decide(self, game: _Game, found: Decision) -> bool:
        # Plays what was found; whether the game goes on.
        self.decisions += 1
        game.rows.append(_row(game, _index(game.models, self._source), found))
        chosen = found.winner
        variety = self._variety
        sampled = variety.sampled_turns * self._tables.players
        if variety.temperature > 0 and game.state[TURN] <= sampled:
            searched = np.where(found.visits > 0, found.policy, 0.0)
            if searched.any():  # else all that was searched is proven lost, and all else not known
                chosen = _sample(searched, variety.temperature, game.rng)
        choices, played = self._referee.play(game.state, int(found.moves[chosen]))
        game.moves.extend(played)
        game.part = game.part + 1 if game.state[PART] != 0 else 0
        return self._let_opponent_play(game, choices)

    def _let_opponent_play(self, game: _Game, choices: Moves) -> bool:
        # Until a seat that is searched is to act; whether the game goes on.
        if game.opponent is None:
            return len(choices) > 0
        player = self._baselines[game.opponent.name]
        while len(choices) > 0 and game.state[SEAT] == game.opponent.seat:
            legal = self._referee.legal_moves(game.state)
            [move] = player.choose([Position(game.state, legal, game.rng)])
            _index(game.models, game.opponent.name)
            choices, played = self._referee.play(game.state, move)
            game.moves.extend(played)
        return len(choices) > 0

    def _record(self, game: _Game) -> GameRecord:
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
        )

    def _unfinished(self, game: _Game) -> UnfinishedGame:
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

    def _revived(self, replayer: Replayer, carried: UnfinishedGame) -> _Game:
        opponent = carried.opponent
        try:
            state, moves = replayer.position(carried.moves)
            if opponent is not None and opponent.name not in self._baselines:
                self._baselines[opponent.name] = baseline(opponent.name, self._tables)
        except ValueError as error:
            raise CarryError(f"game {carried.opened}: {error}") from error
        choices, forced = self._referee.apply_forced_moves(state)
        if len(choices) == 0 or forced:
            raise CarryError(f"game {carried.opened} does not stand at a decision.")
        if opponent is not None and state[SEAT] == opponent.seat:
            raise CarryError(f"game {carried.opened} waits for the opponent, who never waits.")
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


def _index(models: list[str], name: str) -> int:
    if name not in models:
        models.append(name)
    return models.index(name)


def _sample(policy: NDArray[np.float64], temperature: float, rng: Rng) -> int:
    # Relative to the largest, so that low temperatures leave something to draw from.
    weights: NDArray[np.float64] = np.power(policy / policy.max(), 1 / temperature)
    sums = np.cumsum(weights)
    at = int(np.searchsorted(sums, uniform(rng) * float(sums[-1]), side="right"))
    return min(at, len(policy) - 1)


def _row(game: _Game, model: int, found: Decision) -> DecisionRow:
    # Cheap searches are no targets for the policy: theirs is not kept.
    full = game.full
    return DecisionRow(
        step=len(game.moves),
        full=full,
        actions=found.actions if full else _NO_ACTIONS,
        policy=found.policy.astype(np.float16) if full else _NO_POLICY,
        visits=found.visits if full else _NO_ACTIONS,
        root_value=found.root_value.astype(np.float32),
        raw_value=found.raw_value.astype(np.float32),
        simulations=found.simulations,
        part=game.part,
        model=model,
        surprise=found.surprise,
    )
