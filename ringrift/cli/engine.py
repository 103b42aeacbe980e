"""`ringrift engine` and `ringrift play`: test the rules engine and play in the terminal."""

import os
import secrets
import shutil
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.base.bounded import UnsuitableFileError
from ringrift.cli.shared.target import LOCAL_NODE, AsJson, Target, fail, flag, number, print_json
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.engine.trace import Trace
    from ringrift.engine.verify import Report
    from ringrift.play.session import Session

app = App(name="engine")

_PROGRESS_INTERVAL_S = 5.0


@app.command
def verify(
    *files: Annotated[Path, Parameter(help="JSON Lines files, optionally gzipped.")],
    as_json: AsJson = False,
) -> None:
    """Replay recorded games and test vectors, checking legal moves, states and results.

    Exits 0 if everything matches, 1 if there are differences and 2 if a file is unusable.
    """
    from ringrift.engine.config import EngineError
    from ringrift.engine.verify import verify_file

    if not files:
        fail("Expected at least one file of recorded games or test vectors.", 2)
    reports: list[Report] = []
    for path in files:
        started = time.monotonic()
        last_report = started

        def report_progress(report: "Report") -> None:
            nonlocal last_report
            now = time.monotonic()
            if now - last_report >= _PROGRESS_INTERVAL_S:
                last_report = now
                line = f"  {report.games} games, {report.steps} steps, "
                print(line + f"{report.differences} differences so far", file=sys.stderr)

        try:
            report = verify_file(path, report_progress)
        except EngineError as error:
            fail(str(error), 2)
        seconds = time.monotonic() - started
        reports.append(report)
        if not as_json:
            print("\n".join(map(printable, _format_report(report, seconds))))
    if as_json:
        print_json(reports)
    raise SystemExit(1 if any(report.differences for report in reports) else 0)


def _format_report(report: "Report", seconds: float) -> list[str]:
    lines = [f"{report.path}: {report.differences} differences in {seconds:.1f} s"]
    if report.games:
        lines.append(
            f"  {report.games} games, {report.steps} steps ({report.steps / seconds:.0f}/s), "
            f"{report.choices} legal moves"
        )
    if report.vectors_held + report.vectors_refused + report.vectors_skipped:
        lines.append(
            f"  {report.vectors_held} vectors passed, {report.vectors_refused} rejected as "
            f"illegal, {report.vectors_skipped} skipped as unusable"
        )
    lines += [f"  {example}" for example in report.examples]
    left = report.differences - len(report.examples)
    return [*lines, f"  and {left} more"] if left > 0 else lines


@app.command
def bench(
    *configs: Annotated[str, Parameter(help="Game configurations, such as hex8_2p. Default: all.")],
    seconds: Annotated[float, Parameter(help="CPU time for each configuration.")] = 3.0,
    seed: Annotated[int, Parameter(help="Random seed.")] = 1,
    as_json: AsJson = False,
) -> None:
    """Benchmark the engine on one core: time per decision and random-play throughput.

    Exits 2 if a game configuration is unknown.
    """
    from ringrift.engine.bench import measure
    from ringrift.engine.config import CONFIGS, Config, EngineError

    try:
        selected = [Config.parse(name.lower()) for name in configs] or list(CONFIGS)
        if not 0 < seconds < 3600:
            raise EngineError(f"--seconds must be above 0 and below 3600, got {seconds:g}.")
    except EngineError as error:
        fail(str(error), 2)
    if as_json:
        print_json([measure(config, seconds, seed) for config in selected])
        return
    print("CPU time on one core. A decision applies a move and forced steps, lists legal moves and")
    print("encodes input planes. The reference engine was timed once, on a development machine.")
    header = f"{'':13} {'decision':>9} {'no planes':>9}  {'moves/s':>9} {'games/s':>8}"
    print(f"{header} {'choices/s':>11}  speedup over reference")
    for config in selected:
        result = measure(config, seconds, seed)
        print(
            f"{result.config:13} {result.decision_us:6.2f} us {result.listing_us:6.2f} us  "
            f"{result.moves_per_s:9,.0f} {result.games_per_s:8,.0f} "
            f"{result.choices_per_s:11,.0f}  x {result.ratio:,.0f}",
            flush=True,
        )


@app.command
def show(
    state: Annotated[str, Parameter(help="Position in RR1|... notation. Quote it for the shell.")],
    *,
    legal: Annotated[bool, Parameter(help="Also list the legal moves.")] = False,
    as_json: AsJson = False,
) -> None:
    """Render a position and show which seat is to move."""
    from ringrift.base.text import normalize_input
    from ringrift.engine.config import EngineError
    from ringrift.engine.kernels import new_scratch
    from ringrift.engine.notation import format_legal_moves, parse_state
    from ringrift.play.board import Position, render_position, to_ansi, to_plain_text
    from ringrift.play.session import build_prompt

    state = "".join(normalize_input(state).split())
    try:
        tables, row = parse_state(state)
    except EngineError as error:
        fail(str(error), 2)
    choices = list(format_legal_moves(tables, row, new_scratch(tables)))
    position = Position.read(state)
    if as_json:
        winner = int(position.winner) if position.winner.isdigit() else None
        turn = {"seat": position.seat or None, "phase": position.phase, "winner": winner}
        print_json({"state": state, **turn, "legal_moves": choices})
        return
    coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    columns = shutil.get_terminal_size((120, 40)).columns
    for line in render_position(state, tables, ("",) * tables.players, columns):
        print(to_ansi(line, True) if coloured else to_plain_text(line))
    if choices:
        print(
            f"seat {position.seat}, {position.phase}: "
            f"{build_prompt(position.phase, position.pending, choices)}"
        )
    else:
        print(f"game over: seat {position.winner} won")
    print(f"{len(choices)} legal moves")
    if legal:
        print("\n".join(choices))


def play(
    *,
    config: Annotated[
        str | None,
        Parameter(help="Game configuration. Default: the model's, or hex8 for the given seats."),
    ] = None,
    seats: Annotated[
        str | None,
        Parameter(
            help="Player in each seat, such as human,builtin: human, a baseline or a model "
            "(builtin, champion, latest, a generation, a hash prefix or a file). Omit human to "
            "watch."
        ),
    ] = None,
    simulations: Annotated[
        int,
        number("Strength of models: search budget per move. 1 is weakest.", 1, MAX_SIMULATIONS),
    ] = DEFAULT_SIMULATIONS,
    seed: Annotated[int | None, Parameter(help="Random seed for computer players.")] = None,
    load: Annotated[
        Path | None, Parameter(help="Resume a saved game, or replay a game from a shard.")
    ] = None,
    game: Annotated[
        int | None, number("Position of the game in the --load file. Default: 1.", 1, 10**9)
    ] = None,
    swap: Annotated[bool, flag("Enable the pie rule.")] = False,
    moves: Annotated[bool, flag("Print the moves in the --load file and exit.")] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Play or watch a game, in full screen on a terminal or line by line otherwise."""
    if load is None and (moves or game is not None):
        fail(f"{'--moves' if moves else '--game'} requires --load FILE.", 2)
    if load is not None and (config is not None or swap):
        fail("--load cannot be combined with --config or --swap: the saved game sets both.", 2)
    announce_compilation()
    from ringrift.engine.config import EngineError
    from ringrift.engine.trace import load as load_trace
    from ringrift.ops.play import is_shard, load_shard_game

    try:
        trace, from_shard = None, load is not None and is_shard(load)
        if load is not None:
            trace = load_shard_game(load, game) if from_shard else load_trace(load, game or 1)
        if moves and trace is not None:
            sys.stdout.write("".join(printable(move) + "\n" for move in trace.moves))
            return
        session = _create_session(trace, config, swap, seats, seed, simulations, target)
    except EngineError as error:
        fail(str(error), 2)
    if load is not None and not from_shard:
        session.own_files.add(load.resolve())
    _run_session(session)


def _create_session(
    trace: "Trace | None",
    config: str | None,
    swap: bool,
    seats: str | None,
    seed: int | None,
    simulations: int,
    target: Target,
) -> "Session":
    """Resolve the players, and start a new game unless `trace` is given. Raises EngineError."""
    from ringrift.engine.config import EngineError
    from ringrift.engine.trace import Trace, new_start
    from ringrift.ops.play import ModelAdvisor, choose_default_config, resolve_models
    from ringrift.play.session import (
        BUILT_IN_PLAYERS,
        RECORDED,
        Session,
        parse_seats,
        split_seats,
    )
    from ringrift.player.positions import check_position
    from ringrift.registry import is_model_reference

    if trace is not None:
        config = trace.start.game().config
        seats = trace.seats if seats is None else seats
        seed = trace.seed if seed is None else seed
    names = () if seats is None else split_seats(seats, is_model_reference)
    if RECORDED in names and (trace is None or set(names) != {RECORDED}):
        raise EngineError(f"The player {RECORDED} requires --load FILE and must be in every seat.")
    references = [name for name in dict.fromkeys(names) if name not in BUILT_IN_PLAYERS]
    models = resolve_models(references, config, len(names), target) if references else {}
    if trace is None:
        default = choose_default_config(len(names))
        config = next((model.config for model in models.values()), config or default)
        trace = Trace(new_start(config.lower(), swap), (), None, None)
    start = trace.start.game()
    players = parse_seats(seats, start.tables.players, is_model_reference)
    for model in models.values():
        check_position(start, model.config)
    advisors = {name: ModelAdvisor(model) for name, model in models.items()}
    seed = secrets.randbits(31) if seed is None else seed
    return Session(trace.start, trace.moves, players, seed, advisors, simulations)


def _run_session(session: "Session") -> None:
    from ringrift.base.text import read_input_lines
    from ringrift.engine.config import EngineError
    from ringrift.ops.play import exit_without_cleanup
    from ringrift.play.screen import run_full_screen, run_line_mode

    try:
        if sys.stdin.isatty() and sys.stdout.isatty():
            run_full_screen(session, not os.environ.get("NO_COLOR"))
            if session.models:
                exit_without_cleanup(0)
        else:
            run_line_mode(session, map(printable, read_input_lines(sys.stdin.buffer)), sys.stdout)
    except UnsuitableFileError as error:
        fail(f"Cannot read moves from standard input: {error}", 2)
    except EngineError as error:
        fail(str(error), 2)


def announce_compilation() -> None:
    """Print a compilation notice if the game engine's kernels are not cached yet."""
    from ringrift.engine.jit import has_cached_kernels

    if not has_cached_kernels():
        print("Compiling the game engine (first run only).", file=sys.stderr)
