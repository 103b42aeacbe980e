"""Plays a selfplay job's games, cuts them into shards and reports how far it is.

Every `games_per_shard` games that have finished make a shard. A run that is asked to stop writes
the finished rest as one shard more, and its unfinished games into the job's carry file, with which
a later run, also one with another network, goes on.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext, ProgressReporter
from ringrift.train.data.shards import GameRecord, ShardHeader, write_shard
from ringrift.train.games.batch import (
    Budgets,
    CarryError,
    ExplorationSettings,
    GameBatch,
    read_carry,
    remove_carry,
    write_carry,
)
from ringrift.train.games.warm_start import WarmStartGames
from ringrift.train.inference.serving.client import ServerLostError
from ringrift.train.search.search import Budget, SearchEvaluator
from ringrift.wire.job import ENDLESS_GAMES, Finished, SelfplayDone, SelfplayJob, ShardWritten

_LOG = logging.getLogger(__name__)
_UNTRAINED = "untrained"


@dataclass(slots=True)
class ShardBuffer:
    """Keeps finished games until those of a whole shard are there."""

    per_shard: int
    _waiting: list[GameRecord] = field(default_factory=list[GameRecord])

    def add(self, game: GameRecord) -> list[GameRecord]:
        """The games of the shard that `game` completes; empty if none."""
        self._waiting.append(game)
        return self.flush() if len(self._waiting) >= self.per_shard else []

    def flush(self) -> list[GameRecord]:
        """All games still kept, which are consecutive; it keeps none of them any more."""
        games, self._waiting = self._waiting, []
        return games


def run_selfplay(job: SelfplayJob, evaluator: SearchEvaluator, world: JobContext) -> Finished:
    """Play the games of `job` and write them as shards, each reported by a `ShardWritten` line.

    A game depends on the run that opened it and its number there, on the job's switches and on the
    evaluator. Raises ValueError, one sentence, when the job's opponent is none or a file cannot be
    written, and EvaluatorLostError after it has handed in what there was without its evaluator.
    """
    tables, games = (
        tables_for(Config.parse(job.config)),
        ENDLESS_GAMES if job.ongoing else job.games,
    )
    seed = job.seed or job.run_id
    if job.teacher is not None:
        lessons = WarmStartGames(tables, job.teacher, _variety(job), run_id=seed, games=games)
        return _play(job, lessons, world, lambda: 0)
    play = GameBatch(
        tables,
        evaluator,
        Budgets(
            full=Budget(job.full_simulations, job.full_considered),
            cheap=Budget(job.cheap_simulations, job.cheap_considered),
            full_fraction=job.full_fraction,
        ),
        _variety(job),
        run_id=seed,
        source=_source(job),
        games=games,
        slots=job.parallel_games,
        threads=job.threads,
    )
    for carried in () if job.carry is None else (job.carry, *job.adopt):
        # Others may take up what this one has no place for.
        if not job.ongoing or play.carried < job.parallel_games:
            _take_up(Path(carried), job.config, play)
    return _play(job, play, world, lambda: _hand_on(job, play))


class _Plays(Protocol):
    """What finishes games; counts are of what was decided, and judged by a network, so far."""

    @property
    def decisions(self) -> int: ...
    @property
    def evaluations(self) -> int: ...
    @property
    def is_finished(self) -> bool: ...
    def step(self) -> list[GameRecord]: ...


def _play(
    job: SelfplayJob, play: _Plays, world: JobContext, hand_on: Callable[[], int]
) -> Finished:
    """Write games as they finish; `hand_on` keeps the others in the end, and counts them."""
    started = world.clock()
    cutter = ShardBuffer(job.games_per_shard)
    pace = ProgressReporter(world, unit="games", total=job.games)
    done, decisions = 0, 0
    lost = None
    while not (over := play.is_finished or done >= job.games) and not world.stopping():
        try:
            finished = play.step()
        except ServerLostError as error:
            lost = error
            break
        for game in finished:
            done += 1
            decisions += len(game.rows)
            shard = cutter.add(game)
            if shard:
                world.emit(_write(job, shard))
        pace.report(done, {"decisions": play.decisions, "evaluations": play.evaluations})
    rest = cutter.flush()
    if rest:
        world.emit(_write(job, rest))
    carried = hand_on()
    if lost is not None:
        raise lost
    result = SelfplayDone(
        games=done, decisions=decisions, seconds=world.clock() - started, carried=carried
    )
    return Finished(result=result, partial=not over)


def _take_up(path: Path, config: str, play: GameBatch) -> None:
    try:
        # Whoever renames it has it, so that no two runs play the same games on.
        taken = path.replace(path.with_name(path.name + ".taken"))
    except FileNotFoundError:
        return
    try:
        play.resume_games(read_carry(taken, config))
    except CarryError as error:
        aside = taken.replace(path.with_name(path.name + ".damaged"))
        _LOG.warning("Unfinished games are set aside as %s: %s", aside, error)
        return
    remove_carry(taken)


def _hand_on(job: SelfplayJob, play: GameBatch) -> int:
    # How many unfinished games the carry file now holds.
    if job.carry is None:
        return 0
    games = play.unfinished()
    if games:
        try:
            write_carry(Path(job.carry), job.config, games)
        except CarryError as error:
            if not job.ongoing:
                raise
            # All that was asked for is handed in; what was begun beyond it may be lost.
            _LOG.warning("%s", error)
            return 0
    return len(games)


def _source(job: SelfplayJob) -> str:
    return _UNTRAINED if job.weights is None else job.weights.sha256


def _variety(job: SelfplayJob) -> ExplorationSettings:
    if (job.opponent is None) != (job.opponent_share == 0):
        raise ValueError(
            f"opponent is {job.opponent!r} and opponent_share {job.opponent_share:g}; "
            "give a baseline and a share above 0, or neither."
        )
    return ExplorationSettings(
        random_openings=job.random_openings,
        opening_turns=job.opening_turns,
        sampled_turns=job.sampled_turns,
        temperature=job.temperature,
        opponent=job.opponent,
        opponent_share=job.opponent_share,
    )


def _write(job: SelfplayJob, games: list[GameRecord]) -> ShardWritten:
    header = ShardHeader(
        config=job.config,
        run_id=job.run_id,
        first_game=games[0].number,
        games=len(games),
        source=_source(job),
        full_simulations=job.full_simulations,
        full_considered=job.full_considered,
        cheap_simulations=job.cheap_simulations,
        cheap_considered=job.cheap_considered,
        full_fraction=job.full_fraction,
    )
    shard = write_shard(Path(job.out_dir), header, games)
    return ShardWritten(
        path=str(shard.path),
        sha256=shard.sha256,
        bytes=shard.bytes,
        run_id=job.run_id,
        first_game=header.first_game,
        games=shard.games,
        decisions=shard.decisions,
        full_rows=shard.full_rows,
        steps=shard.steps,
    )
