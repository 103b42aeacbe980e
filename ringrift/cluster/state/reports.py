"""Check what a node reports or requests against the requested work and physical limits.

A worker runs these checks before it proposes, and `apply` runs them from format 15. The limits
exclude only values that no job can produce. They decide what `apply` does, so changing one requires
a new state format.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, cast

import msgspec
from msgspec import UNSET

from ringrift.base.config_names import count_players
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import BUILTIN_OPPONENT
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.shards import ShardFacts, Totals
from ringrift.cluster.state.work import (
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Outcome,
    Payload,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
    TransferOutcome,
    TransferWork,
)
from ringrift.engine.config import BOARDS
from ringrift.wire.job import ENDLESS_GAMES
from ringrift.wire.panels import TaskResult

MAX_FILE_BYTES: Final = 1 << 30
"""The largest shard or model that a node reads or transfers."""
MAX_SHARD_DECISIONS: Final = 1 << 25
"""A shard decompresses to at most 1 GiB, and each decision takes more than 32 bytes."""
MAX_DECISIONS_PER_CELL: Final = 100
MAX_STEPS_PER_CELL: Final = 1_000
"""Limits on a game's length. Every turn uses up a cell or a ring, so games stay far below them."""
MAX_SURPLUS_GAMES: Final = 1_000
"""A job's last step can finish its whole batch, plus new games that end during their opening."""
MAX_GAME_NUMBER: Final = 2**32 - 1
MAX_TRAINING_ROWS: Final = 1 << 40
"""More samples than the largest window holds, or than a job draws from it."""
MAX_JOB_S: Final = 30 * 86_400
"""Far above the longest timeout, because a job's clock also runs while its machine is paused."""
MIN_JOB_S: Final = 1e-9
"""The resolution of a job's clock. Dividing by a shorter duration could overflow."""
MAX_LOSS: Final = 1_000_000
MAX_REUSE: Final = 100
MAX_MATCH_OPENINGS: Final = 1_000_000
"""The largest opening number that a job and a panel's terms accept."""
MAX_SIMULATIONS: Final = 4_096
MAX_ELO: Final = 1_000_000
MAX_GFLOPS: Final = 10**9
"""An exaflop, which is hundreds of times the speed of any single GPU."""
BASELINES: Final = ("random-1", "heuristic-1", "heuristic-2", "heuristic-3")
ANCHORS: Final = ("anchor-2", "anchor-8", "anchor-32", "anchor-128")
"""Further baselines, which only evaluation matches use."""
_BUILTIN_BASELINE: Final = re.compile("builtin-[0-9a-f]{12}")

_ROUNDING: Final = 1 + 1e-9
"""Allows for the rounding error of a ratio that a job computed."""
_SHA256_DIGITS: Final = frozenset("0123456789abcdef")


class Violation(NamedTuple):
    """A field whose value is impossible, and the values that were expected."""

    field: str
    value: str
    expected: str

    @property
    def reason(self) -> Message:
        """The reason to store for the attempt that reported the value."""
        return Message.of("report_invalid", **self._asdict())

    @property
    def refusal(self) -> Refused:
        """The refusal of a command that belongs to no attempt."""
        return Refused.of("value_invalid", **self._asdict())

    def __str__(self) -> str:
        return f"{self.field} is {self.value}, expected {self.expected}"


_Checks = Iterator[Violation | None]


def check_outcome(item: Item, outcome: Outcome) -> Violation | None:
    """Return the first impossible value in an item's outcome.

    An outcome of the wrong kind has no violation, because the state machine refuses it anyway.
    """
    match item.payload, outcome:
        case SelfplayWork() as work, SelfplayOutcome():
            checks = _check_selfplay(item.config, work, outcome)
        case TrainingWork() as work, TrainingOutcome():
            checks = _check_training(work, outcome)
        case TransferWork(), TransferOutcome():
            checks = [check_file_size(outcome.bytes)]
        case EvaluationWork() as work, EvaluationOutcome() if work.task is UNSET:
            checks = _check_match(item.config, outcome, work.openings, MAX_JOB_S)
        case EvaluationWork(task=task), TaskResult() if task is not UNSET:
            checks = _check_task(item.config, task.games, outcome)
        case _:
            return None
    return _first(checks) or _check_names("outcome", outcome)


def check_shard(facts: ShardFacts, work: Payload | None = None) -> Violation | None:
    """Return the first impossible value in a shard's metadata. `work` requested it, if known."""
    max_games = work.games_per_shard if isinstance(work, SelfplayWork) else ENDLESS_GAMES
    return _check_names("shard", facts) or _first(_check_shard(facts, max_games))


def check_request(command: c.Command, state_format: int) -> Violation | None:
    """Return the first impossible value in a command that does not report on a work item."""
    match command:
        case c.AddWork(by=str()):
            return _check_names("command", command) or check_payload(command.payload, state_format)
        case c.ImportNetwork():
            return check_file_size(command.bytes) or _check_names("command", command)
        case c.JoinMember():
            return _check_names("command", command) or _check_speeds(command.boot_record.abilities)
        case c.SetConfigMode() | c.ReturnWork():
            return _check_names("command", command)
        case _:
            return None


def check_payload(payload: Payload, state_format: int) -> Violation | None:
    """Return the first value in a payload with which no job can run."""
    return _first(_check_payload(payload, state_format)) or _check_names("payload", payload)


def check_coverage(work: TrainingWork, totals: Totals) -> Violation | None:
    """Return a violation if a training item claims to cover games that do not exist."""
    games = _check_range("games_seen", work.games_seen, 0, totals.games)
    return games or _check_range("rows_seen", work.rows_seen, 0, totals.full_rows)


def check_opening_range(work: EvaluationWork) -> Violation | None:
    """Return a violation if a chunk would make its match too long."""
    last = MAX_MATCH_OPENINGS - work.openings
    return _check_range("first_opening", work.first_opening or 0, 0, last)


def check_match_total(config: str, total: EvaluationOutcome) -> Violation | None:
    """Return the first impossible value in the sum of a match's chunks."""
    max_s = MAX_JOB_S * sum(total.histogram)
    return _first(_check_match(config, total, MAX_MATCH_OPENINGS, max_s))


def check_training_metrics(outcome: TrainingOutcome) -> list[Violation]:
    """Return every metric that is impossible for any training job."""
    checks = (
        check_file_size(outcome.bytes),
        _check_range("rows", outcome.rows, 0, MAX_TRAINING_ROWS),
        _check_range("rows_drawn", outcome.rows_drawn, 0, MAX_TRAINING_ROWS),
        _check_range("steps", outcome.steps, 0, MAX_TRAINING_ROWS),
        _check_range("loss_spikes", outcome.loss_spikes or 0, 0, MAX_TRAINING_ROWS),
        _check_range("reuse", outcome.reuse, 0, MAX_REUSE),
        _check_range("policy_loss", outcome.policy_loss, 0, MAX_LOSS),
        _check_range("value_loss", outcome.value_loss, 0, MAX_LOSS),
        _check_range("holdout_policy_loss", outcome.holdout_policy_loss or 0, 0, MAX_LOSS),
        _check_range("holdout_target_entropy", outcome.holdout_target_entropy or 0, 0, MAX_LOSS),
        _check_range("holdout_value_loss", outcome.holdout_value_loss or 0, 0, MAX_LOSS),
        _check_duration(outcome.seconds, MAX_JOB_S),
    )
    return [violation for violation in checks if violation is not None]


def check_file_size(size: int) -> Violation | None:
    """Return a violation if a model's file is too large for any node to read."""
    return _check_range("bytes", size, 0, MAX_FILE_BYTES)


def check_shard_totals(config: str, totals: Totals) -> Violation | None:
    """Return the first sum that valid shards cannot add up to."""
    return _first(_check_totals(config, totals))


def _check_selfplay(config: str, work: SelfplayWork, outcome: SelfplayOutcome) -> _Checks:
    max_games = work.games + work.parallel_games + MAX_SURPLUS_GAMES
    yield _check_range("games", outcome.games, 0, max_games)
    max_decisions = outcome.games * MAX_DECISIONS_PER_CELL * _count_cells(config)
    yield _check_range("decisions", outcome.decisions, 0, max_decisions)
    yield _check_duration(outcome.seconds, MAX_JOB_S)


def _check_training(work: TrainingWork, outcome: TrainingOutcome) -> _Checks:
    yield from check_training_metrics(outcome)
    max_drawn = work.max_reuse * max(work.new_rows, work.window_rows)
    yield _check_range("rows_drawn", outcome.rows_drawn, 0, max_drawn)
    yield _check_range("steps", outcome.steps, 0, max_drawn)
    yield _check_range("loss_spikes", outcome.loss_spikes or 0, 0, outcome.steps)
    if outcome.reuse > work.max_reuse * _ROUNDING:
        yield _check_range("reuse", outcome.reuse, 0, work.max_reuse)


def _check_match(config: str, outcome: EvaluationOutcome, max_openings: int, max_s: int) -> _Checks:
    openings = sum(outcome.histogram)
    seats = count_players(config)
    yield _check_range("len(histogram)", len(outcome.histogram), seats + 1, seats + 1)
    yield _check_range("sum(histogram)", openings, 1, max_openings)
    yield _check_range("distinct_openings", outcome.distinct_openings, 0, openings)
    yield _check_range("distinct_games", outcome.distinct_games, 0, openings * seats)
    yield _check_duration(outcome.seconds, max_s)


def _check_task(config: str, games: tuple[int, ...], result: TaskResult) -> _Checks:
    openings = {game // count_players(config) for game in games}
    yield _check_range("len(wins)", len(result.wins), len(games), len(games))
    yield _check_range("distinct_openings", result.distinct_openings, 0, len(openings))
    yield _check_range("distinct_games", result.distinct_games, 0, len(games))


def _check_shard(facts: ShardFacts, max_games: int) -> _Checks:
    yield _check_range("games", facts.games, 1, max_games)
    yield _check_range("first_game", facts.first_game, 0, MAX_GAME_NUMBER - facts.games)
    yield from _check_totals(facts.config, Totals().plus(facts))
    if (quality := facts.quality) is not UNSET:
        yield _check_range("quality.simulations", quality.simulations or 0, 0, MAX_SIMULATIONS)
        yield _check_range("quality.repeated", quality.repeated, 0, facts.decisions)
    if (stats := facts.stats) is not UNSET:
        seats = count_players(facts.config)
        yield _check_range("len(stats.seat_wins)", len(stats.seat_wins), seats, seats)
        yield _check_range("sum(stats.seat_wins)", sum(stats.seat_wins), 0, facts.games)
        yield _check_range("sum(stats.victories)", sum(stats.victories), 0, facts.games)
        yield _check_range("stats.moves", stats.moves or 0, 0, facts.steps)


def _check_totals(config: str, totals: Totals) -> _Checks:
    cells = totals.games * _count_cells(config)
    max_decisions = min(cells * MAX_DECISIONS_PER_CELL, totals.shards * MAX_SHARD_DECISIONS)
    max_bytes = totals.shards * MAX_FILE_BYTES
    yield _check_range("bytes", totals.bytes, 0, max_bytes)
    yield _check_range("decisions", totals.decisions, 0, max_decisions)
    yield _check_range("full_rows", totals.full_rows, 0, totals.decisions)
    yield _check_range("steps", totals.steps, 0, min(cells * MAX_STEPS_PER_CELL, max_bytes))


def _check_payload(payload: Payload, state_format: int) -> _Checks:
    match payload:
        case SelfplayWork(options=options):
            yield _check_positive("full_fraction", payload.full_fraction, 1)
            if options is not UNSET and options.opponent is not None:
                yield _check_opponent(options.opponent)
        case TrainingWork():
            yield _check_range("new_rows", payload.new_rows, 0, MAX_TRAINING_ROWS)
            yield _check_range("learning_rate", payload.learning_rate, 0, 1)
            yield _check_positive("max_reuse", payload.max_reuse, MAX_REUSE)
            for _, elo in payload.source_elos or ():
                yield _check_range("source_elos", elo, -MAX_ELO, MAX_ELO)
        case EvaluationWork() if payload.opponent not in ANCHORS:
            if state_format < BUILTIN_OPPONENT or not _BUILTIN_BASELINE.fullmatch(payload.opponent):
                yield _check_opponent(payload.opponent)
        case _:
            pass


def _check_opponent(name: str) -> Violation | None:
    if name in BASELINES or (len(name) == 64 and _SHA256_DIGITS.issuperset(name)):
        return None
    return Violation("opponent", ascii(name), f"a model hash or one of {', '.join(BASELINES)}")


def _check_speeds(abilities: Abilities) -> Violation | None:
    core = _check_range("core_gflops", abilities.core_gflops or 1, 1, MAX_GFLOPS)
    return core or _check_range("gpu_gflops", abilities.gpu_gflops or 1, 1, MAX_GFLOPS)


def _check_names(field: str, value: object) -> Violation | None:
    """Find a name or hash that ends in a line break, which the `$` of its pattern lets through."""
    if isinstance(value, str):
        if value.endswith("\n") and field != "reason":
            return Violation(field, ascii(value[-80:]), "no trailing line break")
    elif isinstance(value, tuple):
        return _first(_check_names(field, each) for each in cast("tuple[object, ...]", value))
    elif isinstance(value, msgspec.Struct):
        return _first(_check_names(name, getattr(value, name)) for name in value.__struct_fields__)
    return None


def _check_duration(seconds: float, maximum: int) -> Violation | None:
    if 0 < seconds < MIN_JOB_S:
        return _check_range("seconds", seconds, MIN_JOB_S, maximum)
    return _check_range("seconds", seconds, 0, maximum)


def _check_positive(field: str, value: float, maximum: int) -> Violation | None:
    if 0 < value <= maximum:
        return None
    return Violation(field, str(value), f"more than 0 and at most {maximum}")


def _check_range(field: str, value: float, minimum: float, maximum: float) -> Violation | None:
    # NaN fails every comparison, so it is never in range.
    if minimum <= value <= maximum:
        return None
    expected = str(minimum) if minimum == maximum else f"{minimum} to {maximum}"
    return Violation(field, str(value), expected)


def _first(checks: Iterable[Violation | None]) -> Violation | None:
    return next((violation for violation in checks if violation is not None), None)


def _count_cells(config: str) -> int:
    return BOARDS[config.partition("_")[0]].cells
