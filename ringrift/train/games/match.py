"""Plays matches between two players, in blocks of one opening.

A block, one opening played with the lone player in every seat against copies of the other, is the
sample; its games share the opening, so they are not independent. With more than two seats a pair
has two kinds of match: the candidate alone against champions, and the champion alone against
candidates.

Players are noiseless, so openings carry the variety of a match: random full turns from a seeded
generator, no two alike under the symmetries of the board, and none that a judge thinks decided.
The k-th opening of a seed is the same however many are asked for.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count as numbers
from itertools import islice
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash, new_scratch, position_hash
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng, randbelow, seed_rng
from ringrift.engine.state import SEAT, Moves, Row, Tables, new_state, tables_for
from ringrift.train.base.context import JobContext, ProgressReporter, derive_seed
from ringrift.train.data.replay import Referee, play_random_turns, winning_seat
from ringrift.train.games.player import NetworkPlayer, Player, Position, baseline, match_player
from ringrift.train.inference.evaluator import Device, load_evaluator
from ringrift.train.search.search import SearchEvaluator
from ringrift.train.search.tree import WIN_SHARE
from ringrift.train.stats.promotion import SequentialTest, find_stopping_point
from ringrift.train.stats.rating import Histogram, Score, build_histogram, check_diversity
from ringrift.wire.job import EvaluationDone, EvaluationJob, Finished, Weights

ValueFunction = Callable[[Sequence[Row]], NDArray[np.float32]]
"""Utilities [B, players] of decisions, relative to their movers."""

MAX_OPENING_IMBALANCE = 0.3
"""How far from even any seat's utility may lie, by the judge, for an opening to be kept."""

_MOST_TURNS = 3
_ATTEMPTS_PER_OPENING = 50
# Attempts are judged in groups that depend on nothing but their numbers: a network's answers differ
# in the last bits with the size of the batch, and so might which openings are kept.
_JUDGED_AT_ONCE = 64
# Positions judged in one batch: more gain nothing on a processor, and cost memory.
_MOST_SLOTS = 128
# Games played side by side between two questions whether a test has ended: fewer leave the network
# with small batches, more are played in vain beyond the end.
_GAMES_AT_ONCE = 64


@dataclass(frozen=True, slots=True)
class Opening:
    """A decision at the start of a turn; positions alike under symmetry share the key."""

    start: Row
    key: int


def make_value_function(tables: Tables, evaluator: SearchEvaluator) -> ValueFunction:
    """The judgement of a network (the champion's), without search."""

    scratch = new_scratch(tables)

    def judge(states: Sequence[Row]) -> NDArray[np.float32]:
        shape = (len(states), tables.planes, tables.height, tables.width)
        planes = np.zeros(shape, dtype=np.float32)
        write_batch(tables, np.stack(states), planes, scratch)
        return evaluator.evaluate(planes)[1]

    return judge


def even_utility(players: int) -> float:
    """The utility of every seat when nobody is ahead: half, or .8 / n + .2 / 2 from 3 seats on."""
    return 0.5 if players == 2 else WIN_SHARE / players + (1 - WIN_SHARE) / 2


def random_openings(
    tables: Tables, seed: int, count: int, *, first: int = 0, judge: ValueFunction | None = None
) -> list[Opening]:
    """Openings `first` to `first + count - 1` of `seed`: 1-3 random full turns per seat.

    `judge` None keeps all. Raises ValueError when so many cannot be found.
    """
    limit = (first + count) * _ATTEMPTS_PER_OPENING
    found = list(islice(_openings(tables, seed, judge, limit), first + count))
    if len(found) < first + count:
        kept = "distinct ones" if judge is None else "distinct and even ones"
        raise ValueError(
            f"openings is {first + count}; only {len(found)} {kept} were found in {limit} attempts."
        )
    return found[first:]


def _openings(
    tables: Tables, seed: int, judge: ValueFunction | None, limit: int
) -> Iterator[Opening]:
    referee = Referee(tables)
    symmetries, spare = (
        symmetries_for(Config(get_board_name(tables), tables.players)),
        new_state(tables),
    )
    seen: set[int] = set()
    for begin in numbers(0, _JUDGED_AT_ONCE):
        if begin >= limit:
            return
        fresh: list[Opening] = []
        for attempt in range(begin, begin + _JUDGED_AT_ONCE):
            rng, start = seed_rng(derive_seed(seed, "opening", attempt)), new_state(tables)
            turns = (1 + randbelow(rng, _MOST_TURNS)) * tables.players
            if len(play_random_turns(referee, start, turns, rng)[0]) == 0:
                continue  # the game ended within them
            key = int(canonical_hash(tables, symmetries, start, spare))
            if key not in seen:
                seen.add(key)
                fresh.append(Opening(start, key))
        yield from fresh if judge is None or not fresh else _even(fresh, judge, tables.players)


def _even(openings: list[Opening], judge: ValueFunction, players: int) -> list[Opening]:
    edges = np.abs(judge([opening.start for opening in openings]) - even_utility(players))
    kept = edges.max(axis=1) <= MAX_OPENING_IMBALANCE
    return [opening for opening, even in zip(openings, kept.tolist(), strict=True) if even]


@dataclass(frozen=True, slots=True)
class Match:
    """`blocks[i]`: games won by the lone player from opening `first_opening + i`, one a rotation.

    `openings[i]` is that opening's hash under symmetry, `finals[i]` the hashes of the final
    positions of its games, by the lone player's seat. `early`: a test watched it and could end it,
    so that its score is further from even than the truth.
    """

    blocks: tuple[int, ...]
    openings: tuple[int, ...]
    finals: tuple[tuple[int, ...], ...]
    first_opening: int = 0
    early: bool = False

    @property
    def rotations(self) -> int:
        """Games in a block."""
        return len(self.finals[0])

    @property
    def histogram(self) -> Histogram:
        return build_histogram(self.blocks, self.rotations)

    @property
    def distinct_openings(self) -> int:
        return len(set(self.openings))

    @property
    def distinct_games(self) -> int:
        """Different final positions."""
        return len({final for block in self.finals for final in block})

    @property
    def score(self) -> Score:
        return Score(self.histogram, self.distinct_openings, self.distinct_games)

    @property
    def invalid(self) -> str | None:
        """Why the match says nothing, if too many of its games are alike."""
        return check_diversity(self.score)

    def truncate(self, blocks: int) -> "Match":
        return replace(
            self,
            blocks=self.blocks[:blocks],
            openings=self.openings[:blocks],
            finals=self.finals[:blocks],
        )


def merge_matches(parts: Sequence[Match]) -> Match:
    """One match of consecutive parts. Raises ValueError when there are none or one is missing."""
    if not parts:
        raise ValueError("a match must have at least one part.")
    due = parts[0].first_opening
    for part in parts:
        if part.first_opening != due:
            raise ValueError(f"a part begins at opening {part.first_opening}; {due} is the next.")
        due += len(part.blocks)
    return Match(
        tuple(wins for part in parts for wins in part.blocks),
        tuple(key for part in parts for key in part.openings),
        tuple(block for part in parts for block in part.finals),
        parts[0].first_opening,
        any(part.early for part in parts),
    )


@dataclass(slots=True)
class _Game:
    opening: int
    seat: int  # of the lone player; the other plays all others
    state: Row
    legal: Moves
    rng: Rng


def play_match(
    tables: Tables,
    lone: Player,
    others: Player,
    *,
    seed: int,
    openings: int,
    first_opening: int = 0,
    judge: ValueFunction | None = None,
    stopping: Callable[[], bool],
    progress: Callable[[int, int], None],
) -> Match | None:
    """Play every opening with `lone` in every seat; None when asked to stop before the end.

    All games run side by side: each round, a player decides all positions in which it is to move.
    `progress` is called with (games finished, decisions made) after every round. A block depends on
    the players, the seed, the judge and the number of its opening only: a match played in parts is
    the match played at once. Raises ValueError when there are too few openings.
    """
    referee = Referee(tables)
    starts = random_openings(tables, seed, openings, first=first_opening, judge=judge)
    wins = [0] * openings
    finals = [[0] * tables.players for _ in starts]
    running: list[_Game] = []
    for i, opening in enumerate(starts):
        for seat in range(tables.players):
            state = opening.start.copy()
            legal, _ = referee.apply_forced_moves(state)
            rng = seed_rng(derive_seed(seed, "game", first_opening + i, seat))
            running.append(_Game(i, seat, state, legal, rng))
    total = len(running)
    decisions = 0
    while running:
        if stopping():
            return None
        decisions += len(running)
        _play_round(referee, running, lone, others)
        for game in running:
            if len(game.legal) == 0:
                wins[game.opening] += winning_seat(game.state) == game.seat
                finals[game.opening][game.seat] = int(position_hash(tables, game.state))
        running = [game for game in running if len(game.legal) > 0]
        progress(total - len(running), decisions)
    return Match(
        tuple(wins),
        tuple(opening.key for opening in starts),
        tuple(map(tuple, finals)),
        first_opening,
    )


def _play_round(referee: Referee, games: list[_Game], lone: Player, others: Player) -> None:
    own = [game for game in games if game.state[SEAT] == game.seat]
    rest = [game for game in games if game.state[SEAT] != game.seat]
    for player, due in ((lone, own), (others, rest)):
        positions = [
            Position(game.state, referee.legal_moves(game.state), game.rng) for game in due
        ]
        moves = player.choose(positions)
        for game, move in zip(due, moves, strict=True):
            game.legal, _ = referee.play(game.state, move)


EvaluatorLoader = Callable[[Weights, int], SearchEvaluator]
"""A network by its weights, for so many positions at once."""


def run_evaluation(
    job: EvaluationJob, world: JobContext, networks: EvaluatorLoader | None = None
) -> Finished:
    """Play the match; partial and without result when asked to stop before its end.

    Without `networks` this process judges their positions.

    Raises ValueError with one sentence when weights or names do not fit, or openings are too few.
    """
    started = world.clock()
    arena = _Arena(job, world, networks or (lambda who, _: _loaded(job, who, "auto")))
    if job.error is None:
        match, verdict = arena.part(0, job.openings), None
    else:
        match, verdict = _until_shown(arena, job.openings, SequentialTest(error=job.error))
    if match is None:
        return Finished(result=None, partial=True)
    done = EvaluationDone(
        opponent=job.opponent if isinstance(job.opponent, str) else job.opponent.sha256,
        blocks=match.blocks,
        rotations=match.rotations,
        distinct_openings=match.distinct_openings,
        distinct_games=match.distinct_games,
        seconds=world.clock() - started,
        reverse=job.reverse,
        first_opening=job.first_opening,
        openings=tuple(f"{key:016x}" for key in match.openings),
        finals=tuple(tuple(f"{final:016x}" for final in block) for block in match.finals),
        early=match.early,
        verdict=verdict,
    )
    return Finished(result=done)


class _Arena:
    """Plays parts of the match of one job, and reports how far it is."""

    def __init__(self, job: EvaluationJob, world: JobContext, networks: EvaluatorLoader) -> None:
        self.tables = tables_for(Config.parse(job.config))
        self._job, self._world, self._judged_by = job, world, networks
        self._networks: list[NetworkPlayer] = []
        candidate = self._network(job.candidate)
        opponent = (
            baseline(job.opponent, self.tables)
            if isinstance(job.opponent, str)
            else self._network(job.opponent)
        )
        self._lone: Player = opponent if job.reverse else candidate
        self._others: Player = candidate if job.reverse else opponent
        # On the processor, by itself: all who play pieces of a match are to keep the same openings.
        self._judge = (
            None
            if job.judge is None
            else make_value_function(self.tables, _loaded(job, job.judge, "cpu"))
        )
        self._pace = ProgressReporter(world, unit="games", total=job.openings * self.tables.players)
        self._games = self._decisions = 0

    def part(self, first: int, openings: int) -> Match | None:
        """Openings `first` to `first + openings - 1` of the job; None when asked to stop."""
        games = decisions = 0

        def progress(done: int, made: int) -> None:
            nonlocal games, decisions
            games, decisions = done, made
            counters = {
                "decisions": self._decisions + decisions,
                "evaluations": sum(player.evaluations for player in self._networks),
            }
            self._pace.report(self._games + games, counters)

        match = play_match(
            self.tables,
            self._lone,
            self._others,
            seed=derive_seed(self._job.seed or self._job.run_id, "match"),
            openings=openings,
            first_opening=self._job.first_opening + first,
            judge=self._judge,
            stopping=self._world.stopping,
            progress=progress,
        )
        self._games += games
        self._decisions += decisions
        return match

    def _network(self, who: Weights) -> NetworkPlayer:
        slots = min(self._job.openings * self.tables.players, _MOST_SLOTS)
        evaluator = self._judged_by(who, slots)
        player = match_player(self.tables, evaluator, self._job.simulations, slots=slots)
        self._networks.append(player)
        return player


def _loaded(job: EvaluationJob, who: Weights, device: Device) -> SearchEvaluator:
    config, place = Config.parse(job.config), Path(who.path)
    return load_evaluator(config, place, seed=0, sha256=who.sha256, device=device)


def _until_shown(arena: _Arena, most: int, test: SequentialTest) -> tuple[Match | None, str]:
    """Play on until the test has ended or `most` openings are played: (match, how it stands)."""
    seats = arena.tables.players
    most = min(most, test.max_blocks(seats))
    parts: list[Match] = []
    played, verdict = 0, "continue"
    while verdict == "continue" and played < most:
        part = arena.part(played, min(max(1, _GAMES_AT_ONCE // seats), most - played))
        if part is None:
            return None, verdict
        parts.append(part)
        played += len(part.blocks)
        counted, seen = find_stopping_point(merge_matches(parts).blocks, seats, test)
        verdict = seen.verdict
        if verdict != "continue":
            return replace(merge_matches(parts).truncate(counted), early=True), verdict
    return replace(merge_matches(parts), early=True), verdict
