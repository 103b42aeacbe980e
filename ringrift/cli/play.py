"""`ringrift play`: play or watch a game in the terminal.

ringrift play --level 3
ringrift play --seats human,heuristic
ringrift play --seats human,champion --simulations 256
ringrift play --load games.shard --game 3
"""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.bounded import UnsuitableFileError
from ringrift.base.errors import UserError, as_user_error
from ringrift.cli.shared.options import flag, number
from ringrift.cli.shared.output import Console
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.streams import exit_without_cleanup
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS
from ringrift.player.levels import MAX_LEVEL, MIN_LEVEL
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.play.session import Session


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
            "(builtin, champion, latest, a generation, a hash prefix or a file). Omit human to "
            "watch."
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
    simulations = simulations or DEFAULT_SIMULATIONS
    from ringrift.ops.models import announce_compilation

    announce_compilation(Console())
    from ringrift.engine.config import EngineError
    from ringrift.engine.trace import load as load_trace
    from ringrift.ops.play import create_session, is_shard, load_shard_game

    with as_user_error(EngineError):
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
            session = create_session(
                trace, config, swap, seats, seed, simulations, registry, saved_in, level
            )
    if load is not None and not from_shard:
        session.own_files.add(load.resolve())
    _run_session(session)


def _run_session(session: "Session") -> None:
    from ringrift.base.text import read_input_lines
    from ringrift.engine.config import EngineError
    from ringrift.play.screen import run_full_screen, run_line_mode

    try:
        if sys.stdin.isatty() and sys.stdout.isatty():
            run_full_screen(session, not os.environ.get("NO_COLOR"))
            if session.models:
                exit_without_cleanup(0)
        else:
            run_line_mode(session, map(printable, read_input_lines(sys.stdin.buffer)), sys.stdout)
    except UnsuitableFileError as error:
        raise UserError(f"Cannot read moves from standard input: {error}") from error
    except EngineError as error:
        raise UserError(str(error)) from error
