"""Small self-play jobs for tests."""

from collections import Counter
from pathlib import Path
from typing import Any

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.data.shards import GameRecord, read_shard
from ringrift.train.games.batch import Budgets
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.search.search import Budget, SearchEvaluator
from ringrift.wire.job import Finished, JobLine, SelfplayJob, ShardWritten
from tests.support.train.search import HashEvaluator

RUN = "0123456789abcdef" * 2
SMALL = Budgets(full=Budget(6, 4), cheap=Budget(2, 2), full_fraction=0.5)


def make_job(out: Path, **fields: Any) -> SelfplayJob:
    """Return a job of five games, three at a time, with the `SMALL` budgets."""
    defaults: dict[str, Any] = {
        "config": "hex8_2p",
        "run_id": RUN,
        "games": 5,
        "out_dir": str(out),
        "parallel_games": 3,
        "games_per_shard": 2,
        "full_simulations": SMALL.full.simulations,
        "full_considered": SMALL.full.considered,
        "cheap_simulations": SMALL.cheap.simulations,
        "cheap_considered": SMALL.cheap.considered,
        "full_fraction": SMALL.full_fraction,
    }
    return SelfplayJob(**(defaults | fields))


def run_selfplay_job(
    spec: SelfplayJob, steps: float = float("inf"), evaluator: SearchEvaluator | None = None
) -> tuple[Finished, list[JobLine]]:
    """Run a job for at most `steps` steps, and return its result and output lines."""
    lines: list[JobLine] = []
    polls, seconds = iter(range(10**9)), iter(range(10**9))
    context = JobContext(lambda: next(seconds) * 0.3, lines.append, lambda: next(polls) >= steps)
    tables = tables_for(Config.parse(spec.config))
    return run_selfplay(spec, evaluator or HashEvaluator(tables), context), lines


def read_games(lines: list[JobLine]) -> list[GameRecord]:
    """Read the games from all shards reported in `lines`."""
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    return [game for s in shards for game in read_shard(Path(s.path), s.sha256)[1]]


def comparable_fields(game: GameRecord) -> tuple[object, ...]:
    """Return a game's contents, except its number and models, as comparable values."""
    rows = [
        (r.step, r.part, r.full, r.simulations, *(a.tolist() for a in (r.actions, r.visits)))
        for r in game.rows
    ]
    values = [(r.policy.tolist(), r.root_value.tolist(), r.raw_value.tolist()) for r in game.rows]
    return game.opened, game.opening_turns, game.moves, game.winner, game.ranking, rows, values


def count_game_lengths(games: list[GameRecord]) -> Counter[int]:
    """Count games by their number of moves."""
    return Counter(len(game.moves) for game in games)


def make_quick_job(out: Path, **fields) -> SelfplayJob:
    """Return a three-game job that is fast even with a real model."""
    defaults = {
        "config": "hex8_2p",
        "run_id": RUN,
        "games": 3,
        "out_dir": str(out),
        "parallel_games": 3,
        "full_simulations": 4,
        "full_considered": 2,
        "cheap_simulations": 2,
        "cheap_considered": 2,
    }
    return SelfplayJob(**(defaults | fields))
