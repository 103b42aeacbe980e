"""`ringrift engine` and `ringrift play`: the rules at the command line, and a game."""

import os
import secrets
import shutil
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.bounded import UnsuitableFileError
from ringrift.cli.target import fail, flag
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.engine.verify import Report

app = App(name="engine")

_SECONDS_BETWEEN_LINES = 5.0


@app.command
def verify(*files: Path) -> None:
    """Replay recorded games and test vectors, and compare every legal set, state and result.

    Exits 0 when nothing differs, 1 when something does, 2 when a file cannot be used.

    Parameters
    ----------
    files
        JSON-lines files, plain or gzip-compressed.
    """
    from ringrift.engine.config import EngineError
    from ringrift.engine.verify import verify_file

    if not files:
        fail("verify needs at least one FILE of recorded games or vectors.", 2)
    differences = 0
    for path in files:
        started = time.monotonic()
        told = started

        def progress(report: "Report") -> None:
            nonlocal told
            now = time.monotonic()
            if now - told >= _SECONDS_BETWEEN_LINES:
                told = now
                line = f"  {report.games} games, {report.steps} steps, "
                print(line + f"{report.differences} differences so far", file=sys.stderr)

        try:
            report = verify_file(path, progress)
        except EngineError as error:
            fail(str(error), 2)
        seconds = time.monotonic() - started
        differences += report.differences
        print("\n".join(map(printable, _summary(report, seconds))))
    raise SystemExit(1 if differences else 0)


def _summary(report: "Report", seconds: float) -> list[str]:
    lines = [f"{report.path}: {report.differences} differences in {seconds:.1f} s"]
    if report.games:
        lines.append(
            f"  {report.games} games, {report.steps} steps ({report.steps / seconds:.0f}/s), "
            f"{report.choices} legal choices"
        )
    if report.vectors_held + report.vectors_refused + report.vectors_skipped:
        lines.append(
            f"  {report.vectors_held} vectors hold, {report.vectors_refused} illegal ones refused, "
            f"{report.vectors_skipped} unusable skipped"
        )
    lines += [f"  {example}" for example in report.examples]
    left = report.differences - len(report.examples)
    return [*lines, f"  and {left} more"] if left > 0 else lines


@app.command
def bench(*configs: str, seconds: float = 3.0, seed: int = 1) -> None:
    """Measure the rules on one core: a decision, and random play with every legal choice listed.

    Exits 2 when a config is unknown.

    Parameters
    ----------
    configs
        Such as hex8_2p; all twelve when none is named.
    seconds
        CPU time for each.
    seed
        Of the random play.
    """
    from ringrift.engine.bench import measure
    from ringrift.engine.config import CONFIGS, Config, EngineError

    try:
        wanted = [Config.parse(name.lower()) for name in configs] or list(CONFIGS)
        if not 0 < seconds < 3600:
            raise EngineError(f"--seconds is {seconds:g}; it must be above 0 and below 3600.")
    except EngineError as error:
        fail(str(error), 2)
    print("one core, CPU time; a decision: choose, fold forced steps, list, encode as planes;")
    print("the reference engine was measured once, on the machine that ringrift was developed on")
    heads = f"{'':13} {'decision':>9} {'no planes':>9}  {'moves/s':>9} {'games/s':>8}"
    print(f"{heads} {'choices/s':>11}  over the reference engine")
    for config in wanted:
        found = measure(config, seconds, seed)
        print(
            f"{found.config:13} {found.decision_us:6.2f} us {found.listing_us:6.2f} us  "
            f"{found.moves_per_s:9,.0f} {found.games_per_s:8,.0f} "
            f"{found.choices_per_s:11,.0f}  x {found.ratio:,.0f}",
            flush=True,
        )


@app.command
def show(state: str, *, legal: bool = False) -> None:
    """Draw a position and say who is to act.

    Parameters
    ----------
    state
        A state text (RR1|...), in quotes.
    legal
        Also list every legal choice.
    """
    from ringrift.engine.config import EngineError
    from ringrift.engine.kernels import new_scratch
    from ringrift.engine.notation import format_legal_moves, parse_state
    from ringrift.engine.terminal.board import Position, render_position, to_ansi, to_plain_text
    from ringrift.engine.terminal.session import build_prompt
    from ringrift.engine.terminal.textfile import normalize_input

    state = "".join(normalize_input(state).split())
    try:
        tables, row = parse_state(state)
    except EngineError as error:
        fail(str(error), 2)
    coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    columns = shutil.get_terminal_size((120, 40)).columns
    for line in render_position(state, tables, ("",) * tables.players, columns):
        print(to_ansi(line, True) if coloured else to_plain_text(line))
    choices, p = list(format_legal_moves(tables, row, new_scratch(tables))), Position.read(state)
    if choices:
        print(f"seat {p.seat}, {p.phase}: {build_prompt(p.phase, p.pending, choices)}")
    else:
        print(f"over: seat {p.winner} won")
    print(f"{len(choices)} legal choices")
    if legal:
        print("\n".join(choices))


_DEFAULT_CONFIG = "hex8_2p"


def play(
    *,
    config: Annotated[str | None, Parameter(help="Board and seats; hex8_2p.")] = None,
    seats: Annotated[
        str | None, Parameter(help="Who plays, e.g. human,heuristic; without a human you watch.")
    ] = None,
    seed: Annotated[int | None, Parameter(help="Of the computer's players.")] = None,
    load: Annotated[Path | None, Parameter(help="Go on with a recorded game.")] = None,
    swap: Annotated[bool, flag("With the pie rule.")] = False,
    moves: Annotated[bool, flag("Print the moves of --load, and leave.")] = False,
) -> None:
    """Play or watch a game; through a pipe by plain lines, where `?` tells the commands."""
    if load is None and moves:
        fail("--moves needs --load FILE.", 2)
    if load is not None and (config is not None or swap):
        fail("--load brings its own --config and --swap; leave them out.", 2)
    announce_compilation()
    from ringrift.engine.config import EngineError
    from ringrift.engine.terminal.screen import run_full_screen, run_line_mode
    from ringrift.engine.terminal.session import Session, parse_seats
    from ringrift.engine.terminal.textfile import read_input_lines
    from ringrift.engine.terminal.trace import Trace, new_start
    from ringrift.engine.terminal.trace import load as load_trace

    try:
        if load is not None:
            trace = load_trace(load)
        else:
            trace = Trace(new_start((config or _DEFAULT_CONFIG).lower(), swap), (), None, None)
        if moves:
            sys.stdout.write("".join(printable(move) + "\n" for move in trace.moves))
            return
        players = parse_seats(
            trace.seats if seats is None else seats, trace.start.game().tables.players
        )
    except EngineError as error:
        fail(str(error), 2)
    if seed is None:
        seed = secrets.randbits(31) if trace.seed is None else trace.seed
    session = Session(trace.start, trace.moves, players, seed)
    if load is not None:
        session.own_files.add(load.resolve())
    if sys.stdin.isatty() and sys.stdout.isatty():
        run_full_screen(session, not os.environ.get("NO_COLOR"))
    else:
        try:
            run_line_mode(session, map(printable, read_input_lines(sys.stdin.buffer)), sys.stdout)
        except UnsuitableFileError as error:
            fail(f"Cannot read moves from standard input: {error}", 2)


def announce_compilation() -> None:
    """Explain the delay if the kernels have not been compiled yet."""
    from ringrift.engine.jit import has_cached_kernels

    if not has_cached_kernels():
        print("The rules are compiled, once on this machine.", file=sys.stderr)
