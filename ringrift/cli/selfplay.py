"""`ringrift selfplay`: run a self-play job without a node.

ringrift selfplay --games 100 --out games
"""

import hashlib
import os
import secrets
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from ringrift.base.bounded import UnsuitableFileError, read_bounded
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.signals import defer_interrupts
from ringrift.cli.shared.options import MODEL_HELP, AsJson, ModelName, parse_config_name
from ringrift.cli.shared.output import Console, print_json
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry
from ringrift.present import text
from ringrift.train.base.context import JobContext
from ringrift.wire.decoding import convert
from ringrift.wire.job import (
    ENDLESS_GAMES,
    Finished,
    JobLine,
    Progress,
    SelfplayDone,
    SelfplayJob,
    ShardWritten,
    Weights,
)


def selfplay(
    *,
    out: Annotated[Path, Parameter(help="Directory for shards and unfinished games.")],
    config: Annotated[
        str | None,
        Parameter(help="Game configuration. Default: the model's, or hex8_2p without --model."),
    ] = None,
    games: Annotated[int | None, Parameter(help="Number of games to complete.")] = None,
    minutes: Annotated[float | None, Parameter(help="Time limit, instead of --games.")] = None,
    model: Annotated[
        ModelName | None, Parameter(help=f"Model: {MODEL_HELP}. Default: an untrained model.")
    ] = None,
    seed: Annotated[int | None, Parameter(help="Random seed.")] = None,
    parallel: Annotated[int, Parameter(help="Number of concurrent games.")] = 64,
    simulations: Annotated[
        int,
        Parameter(
            help="Simulations per full search, which is used for a quarter of the moves. Other "
            "moves use a quarter as many simulations."
        ),
    ] = 32,
    opponent: Annotated[
        str | None, Parameter(help="Baseline that takes one seat in some games.")
    ] = None,
    opponent_share: Annotated[
        float | None, Parameter(help="Fraction of games that include --opponent. Default: 0.1.")
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Generate self-play games without a node.

    Ctrl-C or SIGTERM saves both finished and unfinished games; run it again with the same --out to
    resume. The first run compiles the game engine, which takes up to two minutes.
    """
    from ringrift.settings.variables import explain_unused_variables
    from ringrift.train.base.process import limit_cpu_usage

    if (games is None) == (minutes is None):
        raise UserError("Specify either --games N or --minutes M.")
    if minutes is not None and not 0 < minutes <= 1_000_000:
        raise UserError(f"--minutes must be above 0 and at most 1,000,000, got {minutes:g}.")
    if opponent is None and opponent_share is not None:
        raise UserError("--opponent-share needs --opponent.")
    if opponent_share is None:
        opponent_share = 0.0 if opponent is None else 0.1
    if unused := explain_unused_variables(os.environ, "selfplay"):
        Console().warn(unused)
    limit_cpu_usage(threads=1)
    seed = secrets.randbits(31) if seed is None else seed
    options: dict[str, object] = {
        "games": ENDLESS_GAMES if games is None else games,
        "parallel_games": parallel,
        "full_simulations": simulations,
        "full_considered": min(16, simulations),
        "cheap_simulations": max(2, simulations // 4),
        "cheap_considered": min(8, max(2, simulations // 4)),
        "opponent": opponent,
        "opponent_share": opponent_share,
    }
    if model is None:
        weights = None
        config = "hex8_2p" if config is None else parse_config_name(config)
    else:
        from ringrift.ops.models import load_model

        with open_registry(target) as registry:
            weights, config = load_model(registry, "--model", model, config, Console())
    job = _build_job(config, out, weights, seed, options)
    with Console() as console, defer_interrupts() as stop:
        view = ProgressDisplay(job, console.progress, time.monotonic)
        end = _run_selfplay_job(job, view, stop, None if minutes is None else 60 * minutes)
    summary = view.summary(end, seed)
    if as_json:
        print_json(summary)
    else:
        print(_format_summary(summary, out))


class Summary(msgspec.Struct, frozen=True):
    """The result of one invocation, as printed by `--json`.

    Attributes:
        source: The model's hash, or "untrained".
        opponent: The baseline that took one seat in some games, if any.
        full_rows: The number of samples from a full search.
        unfinished: The number of games saved for the next invocation.
    """

    config: str
    run_id: str
    seed: int
    source: str
    opponent: str | None
    games: int
    decisions: int
    full_rows: int
    shards: int
    seconds: float
    unfinished: int


class ProgressDisplay:
    """Describes a job's progress, and counts its shards for the summary.

    Attributes:
        ends_at: The time on `clock` at which self-play stops, if there is a time limit.
    """

    def __init__(
        self, job: SelfplayJob, show: Callable[[str], None], clock: Callable[[], float]
    ) -> None:
        self._job = job
        self._show = show
        self._clock = clock
        self._shards = 0
        self._full_rows = 0
        self.ends_at: float | None = None

    def update(self, line: JobLine) -> None:
        """Handle a job message: count a shard or show progress."""
        if isinstance(line, ShardWritten):
            self._shards += 1
            self._full_rows += line.full_rows
        elif isinstance(line, Progress):
            self._show(self._format_progress(line))

    def summary(self, end: Finished, seed: int) -> Summary:
        """Summarize the finished job."""
        done = end.result
        assert isinstance(done, SelfplayDone)
        return Summary(
            config=self._job.config,
            run_id=self._job.run_id,
            seed=seed,
            source="untrained" if self._job.weights is None else self._job.weights.sha256,
            opponent=self._job.opponent_name,
            games=done.games,
            decisions=done.decisions,
            full_rows=self._full_rows,
            shards=self._shards,
            seconds=round(done.seconds, 3),
            unfinished=done.carried,
        )

    def _format_progress(self, line: Progress) -> str:
        if line.unit != "games":
            return f"compiling the game engine (first run only): {line.done} of {line.total} parts"
        total = f" of {text.count(line.total)}"
        left = None
        if self.ends_at is not None:
            total = ""
            left = max(0.0, self.ends_at - self._clock())
        elif line.rate:
            left = (line.total - line.done) / line.rate
        speeds = {"games": line.rate} | {
            name: line.metrics.get(f"{name}_per_s") for name in ("decisions", "evaluations")
        }
        return "  ".join(
            [
                f"{self._job.config}  {text.count(line.done)}{total} games",
                *(text.rate(speed, f" {name}") for name, speed in speeds.items()),
                f"ETA {text.age(left)}",
            ]
        )


def _build_job(
    config: str, out: Path, weights: Weights | None, seed: int, options: dict[str, object]
) -> SelfplayJob:
    from ringrift.train.data.run_ids import derive_run_id

    try:
        job = convert(
            {
                "kind": "selfplay",
                "config": config,
                "run_id": _derive_seed(out, config, seed),
                "out_dir": str(out),
                "carry": str(_unfinished_games_path(out, config)),
                "weights": weights,
                **options,
            },
            SelfplayJob,
        )
        out.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=out):
            return msgspec.structs.replace(job, run_id=derive_run_id(job), seed=job.run_id)
    except msgspec.ValidationError as error:
        problem, _, field = str(error).partition(" - at `$.")
        option = {"parallel_games": "parallel", "full_simulations": "simulations"}
        name = field.rstrip("`")
        raise UserError(
            f"--{option.get(name, name)}: {problem[:1].lower() + problem[1:]}."
        ) from error
    except UnsuitableFileError as error:
        raise UserError(
            f"Cannot resume unfinished games from {error}. Move it or choose another --out."
        ) from error
    except OSError as error:
        raise UserError(f"--out: cannot write to {out} ({error.strerror}).") from error


def _unfinished_games_path(out: Path, config: str) -> Path:
    return out / f"unfinished-{config}.carry"


def _derive_seed(out: Path, config: str, seed: int) -> str:
    from ringrift.train.base.artifacts import MAX_SEALED_BYTES

    # Include the directory's contents so that another run does not repeat the same games.
    contents = sorted(path.name for path in out.glob("*.shard"))
    carry = _unfinished_games_path(out, config)
    if carry.exists():
        contents.append(hashlib.sha256(read_bounded(carry, MAX_SEALED_BYTES)).hexdigest())
    return hashlib.sha256("\0".join([str(seed), config, *contents]).encode()).hexdigest()[:32]


def _run_selfplay_job(
    job: SelfplayJob, view: ProgressDisplay, stop: threading.Event, seconds: float | None
) -> Finished:
    from ringrift.train.job import run_job
    from ringrift.train.runner.precompile import compile_kernels, required_kernels

    def should_stop() -> bool:
        # The first call comes when play starts, so the time limit excludes compilation.
        now = time.monotonic()
        if seconds is not None and view.ends_at is None:
            view.ends_at = now + seconds
        return stop.is_set() or (view.ends_at is not None and now >= view.ends_at)

    compile_kernels(
        JobContext(time.monotonic, view.update, stop.is_set), time.sleep, required_kernels(job)
    )
    context = JobContext(time.monotonic, view.update, should_stop)
    with as_user_error(ValueError):
        return run_job(job, context)


def _format_summary(summary: Summary, out: Path) -> str:
    players = text.player(summary.source)
    if summary.opponent is not None:
        players += f" and {summary.opponent}"
    line = (
        f"{summary.config}: {text.count(summary.games)} games with {text.count(summary.decisions)} "
        f"decisions, {text.count(summary.full_rows)} of them searched fully, in {summary.shards} "
        "new "
        f"shards in {out} ({text.age(summary.seconds)}, model {players}, "
        f"seed {summary.seed})."
    )
    if summary.unfinished == 0:
        return line
    return (
        f"{line}\nSaved {summary.unfinished} unfinished games. Use the same --out to resume them."
    )
