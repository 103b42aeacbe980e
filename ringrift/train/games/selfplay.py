"""Run a self-play job, write its games to shards and report progress.

A shard is written every `games_per_shard` games, or earlier if its games are large or slow.
When the job stops, the remaining finished games go into a final shard and unfinished games go into
the carry file. A later run can resume them, even with a different model. A reloadable job
changes its model without stopping, and starts a new shard when it does.
"""

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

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
from ringrift.train.games.cost_meter import CostMeter
from ringrift.train.games.focus import FocusSettings
from ringrift.train.games.sampler import GameSampler
from ringrift.train.games.warm_start import WarmStartGames
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.serving.client import ServerLostError
from ringrift.train.network.weights import WeightsError, load_weights
from ringrift.train.search.search import Budget, SearchEvaluator
from ringrift.wire.job import (
    ENDLESS_GAMES,
    GAMES_UNIT,
    MAX_SHARD_CHOICES,
    MAX_SHARD_S,
    UNTRAINED,
    Finished,
    ModelLoaded,
    SelfplayDone,
    SelfplayJob,
    ShardWritten,
    Weights,
)

_LOG = logging.getLogger(__name__)
FIRST_SHARD_S = 20.0
"""Time after which an ongoing job writes a partial shard. It doubles with each shard, so that the
first games arrive quickly but a long job does not flood the shard index."""
FIRSTUNTRAINED_SHARD_S = 10.0
"""The same before the first model exists, when a user is waiting to see that the node works."""


@dataclass(slots=True)
class ShardBuffer:
    """Buffer that collects finished games until they fill a shard."""

    per_shard: int
    _waiting: list[GameRecord] = field(default_factory=list[GameRecord])
    _choices: int = field(default=0, init=False)

    def add(self, game: GameRecord) -> list[GameRecord]:
        """Add a game. Return the buffered games if they fill a shard, otherwise an empty list."""
        self._waiting.append(game)
        self._choices += sum(len(row.actions) for row in game.rows)
        is_full = len(self._waiting) >= self.per_shard or self._choices >= MAX_SHARD_CHOICES
        return self.flush() if is_full else []

    def flush(self) -> list[GameRecord]:
        """Remove and return all buffered games."""
        games, self._waiting, self._choices = self._waiting, [], 0
        return games


@dataclass(slots=True)
class ShardTimer:
    """The deadline for writing the buffered games as a partial shard."""

    started_at: float
    interval_s: float = FIRST_SHARD_S

    def is_due(self, now: float) -> bool:
        return now - self.started_at >= self.interval_s

    def restart(self, now: float) -> None:
        """Start timing the next shard, with a longer interval."""
        self.started_at, self.interval_s = now, min(2 * self.interval_s, MAX_SHARD_S)


def run_selfplay(
    job: SelfplayJob,
    evaluator: SearchEvaluator,
    context: JobContext,
    load: Callable[[Weights], SearchEvaluator] | None = None,
) -> Finished:
    """Play the job's games, emitting a `ShardWritten` message for each shard.

    A game is determined by the run that started it, its start index, the job's settings and the
    evaluator. A reloadable job calls `load` for each new model.

    Raises:
        ValueError: The opponent is invalid, or a file cannot be written.
        ServerLostError: The inference server failed. Games are saved before this is raised.
        WeightsError: A new model is invalid. Games are saved first.
    """
    tables, games = (
        tables_for(Config.parse(job.config)),
        ENDLESS_GAMES if job.ongoing else job.games,
    )
    seed = job.seed or job.run_id
    meter = CostMeter(time.process_time, evaluator)
    if job.teacher is not None:
        warm_start = WarmStartGames(
            tables, job.teacher, _exploration_settings(job), run_id=seed, games=games
        )
        return _play_and_write(job, warm_start, context, meter, lambda: 0)
    batch = GameBatch(
        tables,
        evaluator,
        Budgets(
            full=Budget(job.full_simulations, job.full_considered, job.rule),
            cheap=Budget(job.cheap_simulations, job.cheap_considered, job.rule),
            full_fraction=job.full_fraction,
        ),
        _exploration_settings(job),
        run_id=seed,
        source=_model_name(job),
        games=games,
        slots=job.parallel_games,
        threads=job.threads,
        focus=FocusSettings(job.balanced_openings, job.branch_share, job.shorten_decided),
        opponent_model=_load_opponent(job),
    )
    for carried in () if job.carry is None else (job.carry, *job.adopt):
        # Once all slots are full, leave the remaining carry files for other jobs.
        if not job.ongoing or batch.carried < job.parallel_games:
            _resume_from_carry(Path(carried), job.config, batch)

    def switch_model(weights: Weights) -> None:
        assert load is not None
        loaded = load(weights)
        batch.replace_model(loaded, weights.sha256)
        meter.replace_evaluator(loaded)

    switch = switch_model if job.reloadable and load is not None else None
    return _play_and_write(job, batch, context, meter, lambda: _save_unfinished(job, batch), switch)


class _GameSource(Protocol):
    """A source of finished games, with cumulative decision and evaluation counts."""

    @property
    def decisions(self) -> int: ...
    @property
    def evaluations(self) -> int: ...
    @property
    def is_finished(self) -> bool: ...
    def step(self) -> list[GameRecord]: ...


def _play_and_write(
    job: SelfplayJob,
    batch: _GameSource,
    context: JobContext,
    meter: CostMeter,
    save_unfinished: Callable[[], int],
    switch_model: Callable[[Weights], None] | None = None,
) -> Finished:
    """Play games and write them to shards until the job completes or is stopped.

    `save_unfinished` is called at the end and returns the number of unfinished games it saved.
    """
    started = context.clock()
    buffer = ShardBuffer(job.games_per_shard)
    reporter = ProgressReporter(context, unit=GAMES_UNIT, total=job.games)
    sampler = GameSampler(job, tables_for(Config.parse(job.config)), context.clock, time.time)
    done, decisions = 0, 0
    timer = ShardTimer(started, FIRST_SHARD_S if job.weights else FIRSTUNTRAINED_SHARD_S)
    failure = None
    if switch_model is not None and job.weights is not None:
        context.emit(ModelLoaded(job.weights.sha256))
    while not (complete := batch.is_finished or done >= job.games) and not context.stopping():
        try:
            weights = context.requested_model()
            if switch_model is not None and weights not in (None, job.weights):
                assert weights is not None
                if shard := buffer.flush():
                    context.emit(meter.charge(_write_shard(job, shard)))
                    timer.restart(context.clock())
                switch_model(weights)
                job = replace(job, weights=weights)
                context.emit(ModelLoaded(weights.sha256))
            finished = batch.step()
        except (ServerLostError, WeightsError) as error:
            failure = error
            break
        for game in finished:
            done += 1
            decisions += len(game.rows)
            sampler.offer(game)
            shard = buffer.add(game)
            if shard:
                context.emit(meter.charge(_write_shard(job, shard)))
                timer.restart(context.clock())
        if job.ongoing and timer.is_due(context.clock()) and (shard := buffer.flush()):
            context.emit(meter.charge(_write_shard(job, shard)))
            timer.restart(context.clock())
        counters = {"decisions": batch.decisions, "evaluations": batch.evaluations}
        reporter.report(done, counters, {"decisions": batch.decisions})
    rest = buffer.flush()
    if rest:
        context.emit(meter.charge(_write_shard(job, rest)))
    carried = save_unfinished()
    if failure is not None:
        raise failure
    result = SelfplayDone(
        games=done, decisions=decisions, seconds=context.clock() - started, carried=carried
    )
    return Finished(result=result, partial=not complete)


def _resume_from_carry(path: Path, config: str, batch: GameBatch) -> None:
    try:
        # Claim the file with an atomic rename so that only one run resumes its games.
        claimed = path.replace(path.with_name(path.name + ".taken"))
    except FileNotFoundError:
        return
    try:
        batch.resume_games(read_carry(claimed, config))
    except CarryError as error:
        damaged = claimed.replace(path.with_name(path.name + ".damaged"))
        _LOG.warning("Cannot resume unfinished games; moved them to %s: %s", damaged, error)
        return
    remove_carry(claimed)


def _save_unfinished(job: SelfplayJob, batch: GameBatch) -> int:
    """Write unfinished games to the carry file and return how many were saved."""
    if job.carry is None:
        return 0
    games = batch.unfinished()
    if games:
        try:
            write_carry(Path(job.carry), job.config, games)
        except CarryError as error:
            if not job.ongoing:
                raise
            # The finished games are already submitted, so losing unfinished games is not fatal.
            _LOG.warning("%s", error)
            return 0
    return len(games)


def _model_name(job: SelfplayJob) -> str:
    return UNTRAINED if job.weights is None else job.weights.sha256


def _load_opponent(job: SelfplayJob) -> SearchEvaluator | None:
    """Load a model opponent. It runs on the CPU, because it searches one position at a time."""
    if not isinstance(job.opponent, Weights):
        return None
    _, network = load_weights(
        Path(job.opponent.path), Config.parse(job.config), job.opponent.sha256
    )
    return Evaluator(network, "auto", "cpu")


def _exploration_settings(job: SelfplayJob) -> ExplorationSettings:
    if (job.opponent is None) != (job.opponent_share == 0):
        raise ValueError(
            f"opponent and a positive opponent_share must be set together, got "
            f"{job.opponent_name!r} and {job.opponent_share:g}."
        )
    return ExplorationSettings(
        random_openings=job.random_openings,
        opening_turns=job.opening_turns,
        sampled_turns=job.sampled_turns,
        temperature=job.temperature,
        opponent=job.opponent_name,
        opponent_share=job.opponent_share,
        greedy=job.greedy,
    )


def _write_shard(job: SelfplayJob, games: list[GameRecord]) -> ShardWritten:
    header = ShardHeader(
        config=job.config,
        run_id=job.run_id,
        first_game=games[0].number,
        games=len(games),
        source=_model_name(job),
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
