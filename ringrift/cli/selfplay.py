"""`ringrift selfplay`: run a self-play job without a node."""

import hashlib
import secrets
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Annotated, TextIO

import msgspec
from cyclopts import Parameter

from ringrift.base.bounded import UnsuitableFileError, read_bounded
from ringrift.cli.shared.models import MODEL_HELP, ModelName, load_model
from ringrift.cli.shared.target import LOCAL_NODE, AsJson, Target, fail, print_json
from ringrift.present import text
from ringrift.train.base.context import JobContext, StopFlag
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

_PROGRESS_INTERVAL_S = 10.0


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
        float, Parameter(help="Fraction of games that include --opponent.")
    ] = 0.1,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Generate games, showing progress on stderr, and print a summary."""
    from ringrift.train.base.process import limit_cpu_usage

    if (games is None) == (minutes is None):
        fail("Specify either --games N or --minutes M.", 2)
    if minutes is not None and not 0 < minutes <= 1_000_000:
        fail(f"--minutes must be above 0 and at most 1,000,000, got {minutes:g}.", 2)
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
        "opponent_share": 0.0 if opponent is None else opponent_share,
    }
    if model is None:
        weights, config = None, "hex8_2p" if config is None else config.lower()
    else:
        weights, config = load_model("--model", model, config, target)
    job = _build_job(config, out, weights, seed, options)
    view = ProgressDisplay(job, sys.stderr, time.monotonic, live=sys.stderr.isatty())
    with _stop_on_signals() as stop:
        end = _run_selfplay_job(job, view, stop, None if minutes is None else 60 * minutes)
    view.close()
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
    """A progress line, redrawn on a terminal or printed every ten seconds otherwise.

    Attributes:
        ends_at: The time on `clock` at which self-play stops, if there is a time limit.
    """

    def __init__(
        self, job: SelfplayJob, stream: TextIO, clock: Callable[[], float], *, live: bool
    ) -> None:
        self._job = job
        self._stream = stream
        self._clock = clock
        self._live = live
        self._last_shown: float | None = None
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

    def close(self) -> None:
        """End the progress line, if one is displayed."""
        if self._live and self._last_shown is not None:
            self._stream.write("\n")
            self._stream.flush()

    def summary(self, end: Finished, seed: int) -> Summary:
        """Summarize the finished job."""
        done = end.result
        assert isinstance(done, SelfplayDone)
        return Summary(
            config=self._job.config,
            run_id=self._job.run_id,
            seed=seed,
            source="untrained" if self._job.weights is None else self._job.weights.sha256,
            opponent=self._job.opponent,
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
        total, left = f" of {text.count(line.total)}", None
        if self.ends_at is not None:
            total, left = "", max(0.0, self.ends_at - self._clock())
        elif line.rate:
            left = (line.total - line.done) / line.rate
        speeds = {"games": line.rate} | {
            name: line.figures.get(f"{name}_per_s") for name in ("decisions", "evaluations")
        }
        return "  ".join(
            [
                f"{self._job.config}  {text.count(line.done)}{total} games",
                *(text.rate(speed, f" {name}") for name, speed in speeds.items()),
                f"ETA {text.age(left)}",
            ]
        )

    def _show(self, line: str) -> None:
        now = self._clock()
        if self._live:
            columns = shutil.get_terminal_size((100, 24)).columns
            self._stream.write(f"\r\x1b[2K{line[: columns - 1]}")
        elif self._last_shown is None or now - self._last_shown >= _PROGRESS_INTERVAL_S:
            self._stream.write(line + "\n")
        else:
            return
        self._last_shown = now
        self._stream.flush()


def _build_job(
    config: str, out: Path, weights: Weights | None, seed: int, options: dict[str, object]
) -> SelfplayJob:
    from ringrift.engine.config import Config, EngineError
    from ringrift.train.data.run_ids import derive_run_id

    try:
        Config.parse(config)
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
    except EngineError as error:
        fail(str(error), 2)
    except msgspec.ValidationError as error:
        problem, _, field = str(error).partition(" - at `$.")
        option = {"parallel_games": "parallel", "full_simulations": "simulations"}
        name = field.rstrip("`")
        fail(f"--{option.get(name, name)}: {problem[:1].lower() + problem[1:]}.", 2)
    except UnsuitableFileError as error:
        fail(f"Cannot resume unfinished games from {error}. Move it or choose another --out.", 2)
    except OSError as error:
        fail(f"--out: cannot write to {out} ({error.strerror}).", 2)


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
    job: SelfplayJob, view: ProgressDisplay, stop: StopFlag, seconds: float | None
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
    try:
        return run_job(job, context)
    except ValueError as error:
        view.close()
        fail(str(error), 2)


@contextmanager
def _stop_on_signals() -> Generator[StopFlag]:
    # The first signal requests a graceful stop. The second interrupts immediately.
    stop = StopFlag()

    def on_signal(number: int, _frame: FrameType | None) -> None:
        if stop.is_set():
            raise KeyboardInterrupt
        stop.set()

    before = {n: signal.signal(n, on_signal) for n in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield stop
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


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
