"""`ringrift play`: play or watch a game in the terminal.

ringrift play --level 3
ringrift play --seats human,heuristic
ringrift play --seats human,champion --simulations 256
ringrift play --load games.shard --game 3
"""

import gc
import os
import sys
import threading
import time
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.bounded import UnsuitableFileError
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import format_duration
from ringrift.cli.shared.options import flag, number
from ringrift.cli.shared.output import Console
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.streams import discard_output, exit_without_cleanup
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry
from ringrift.engine.config import EngineError
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS
from ringrift.player.levels import MAX_LEVEL, MIN_LEVEL
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.tui.play.session import Session


def play(
    *,
    config: Annotated[
        str | None,
        Parameter(help="Game configuration. Default: the model's, or hex8 for the given seats."),
    ] = None,
    seats: Annotated[
        NameOrPath | None,
        Parameter(
            help="Player in each seat, such as human,builtin: human, a baseline or a model "
            "(builtin, champion, cpu-champion, latest, a generation, a hash prefix or a file). "
            "Omit human to watch."
        ),
    ] = None,
    level: Annotated[
        int | None,
        number(
            "Difficulty of models, from 1 (a beginner can win) to 10. Without --seats, you play "
            "against the built-in model.",
            MIN_LEVEL,
            MAX_LEVEL,
        ),
    ] = None,
    simulations: Annotated[
        int | None,
        number(
            f"Search budget per move, instead of --level. Default: {DEFAULT_SIMULATIONS}.",
            1,
            MAX_SIMULATIONS,
        ),
    ] = None,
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
    """Play or watch a game in the terminal.

    Without a terminal, reads commands line by line. Enter ? to list them.
    """
    if load is None and (moves or game is not None):
        raise UserError(f"{'--moves' if moves else '--game'} requires --load FILE.")
    if load is not None and (config is not None or swap):
        raise UserError(
            "--load cannot be combined with --config or --swap: the saved game sets both."
        )
    if level is not None and simulations is not None:
        raise UserError("--level cannot be combined with --simulations: a level sets the budget.")
    is_interactive = sys.stdin.isatty() and sys.stdout.isatty() and not moves
    with _starting_up(is_interactive), as_user_error(EngineError):
        from ringrift.engine.trace import load as load_trace
        from ringrift.tui.play.startup import (
            create_session,
            is_shard,
            load_shard_game,
            restore_session,
        )

        trace = None
        from_shard = load is not None and is_shard(load)
        if load is not None:
            trace = (
                load_shard_game(load, game, Console())
                if from_shard
                else load_trace(load, game or 1)
            )
        if moves and trace is not None:
            sys.stdout.write("".join(printable(move) + "\n" for move in trace.moves))
            return
        with open_registry(target) as registry:
            saved_in = Path() if load is None else load.parent
            budget = simulations or DEFAULT_SIMULATIONS
            session = create_session(
                trace,
                config,
                swap,
                seats,
                seed,
                budget,
                registry,
                saved_in,
                level,
                is_interactive=is_interactive,
            )
        if load is not None and not from_shard:
            has_strength = level is not None or simulations is not None
            restore_session(session, load, game or 1, Console(), keep_strength=has_strength)
    with as_user_error(EngineError):
        (_run_full_screen if is_interactive else _run_line_mode)(session)


@contextmanager
def _starting_up(is_interactive: bool) -> Generator[None]:
    """Report the engine's compilation, with the elapsed time if a person is waiting."""
    if is_interactive:
        gc.disable()  # Imports leave little garbage. The screen enables it again.
    from ringrift.engine.compiler.jit import has_cached_kernels
    from ringrift.ops.models import announce_compilation
    from ringrift.tui.play.startup import compile_moves

    if not is_interactive or has_cached_kernels():
        announce_compilation(Console())
        yield
        return
    gc.enable()
    finished = threading.Event()
    thread = threading.Thread(target=_report_compilation, args=(finished,))
    thread.start()
    try:
        yield
        compile_moves()
    finally:
        finished.set()
        thread.join()


def _report_compilation(finished: threading.Event) -> None:
    started = time.monotonic()
    with Console() as console:
        while not finished.is_set():
            elapsed = format_duration(time.monotonic() - started)
            console.progress(f"Compiling the game engine (first run only): {elapsed}")
            finished.wait(1.0)


def _run_full_screen(session: Session) -> None:
    from ringrift.tui.play.app import run_full_screen
    from ringrift.tui.play.startup import open_builtin

    code = run_full_screen(session, not os.environ.get("NO_COLOR"), open_builtin)
    if not sys.stdout.isatty():  # The terminal was closed.
        discard_output()
    exit_without_cleanup(code)


def _run_line_mode(session: Session) -> None:
    from ringrift.base.text import read_input_lines
    from ringrift.tui.play.line_mode import run_line_mode

    if session.speed_warning:
        Console().warn(session.speed_warning)
    try:
        run_line_mode(session, map(printable, read_input_lines(sys.stdin.buffer)), sys.stdout)
    except UnsuitableFileError as error:
        raise UserError(f"Cannot read moves from standard input: {error}") from error
