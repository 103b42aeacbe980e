"""`ringrift engine`: test the rules engine.

ringrift engine verify game.jsonl
ringrift engine bench hex8_2p
ringrift engine show --legal 'RR1|hex8|n=2|ph=ring_placement|p=1|hand=18,18|elim=0,0|terr=0,0|S=|M=|C=|must=-|pend=-|rec=0|act=0|lps=1:1-:0:0|swap=0|win=-'
"""  # noqa: E501

import os
import shutil
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import plural
from ringrift.cli.shared.options import AsJson, parse_config_name
from ringrift.cli.shared.output import Console, print_json
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.engine.verify import Report

app = App(name="engine", help="Verify or benchmark the game engine, or show a position.")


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
        raise UserError("Expected at least one file of recorded games or test vectors.")
    console = Console()

    def report_progress(report: Report) -> None:
        counts = f"{plural(report.games, 'game')}, {plural(report.steps, 'step')}"
        console.progress(f"{counts}, {report.differences} differences so far")

    reports: list[Report] = []
    for path in files:
        started = time.monotonic()
        with console, as_user_error(EngineError):
            report = verify_file(path, report_progress)
        seconds = time.monotonic() - started
        reports.append(report)
        if not as_json:
            print("\n".join(map(printable, _format_report(report, seconds))))
    if as_json:
        print_json(reports)
    raise SystemExit(1 if any(report.differences for report in reports) else 0)


def _format_report(report: Report, seconds: float) -> list[str]:
    lines = [f"{report.path}: {report.differences} differences in {seconds:.1f} s"]
    if report.games:
        lines.append(
            f"  {plural(report.games, 'game')}, {plural(report.steps, 'step')} "
            f"({report.steps / seconds:.0f}/s), "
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
    from ringrift.engine.config import CONFIGS, Config

    selected = [Config.parse(parse_config_name(name)) for name in configs] or list(CONFIGS)
    if not 0 < seconds < 3600:
        raise UserError(f"--seconds must be above 0 and below 3600, got {seconds:g}.")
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
    from ringrift.tui.play.board import render_position, to_ansi, to_plain_text
    from ringrift.tui.play.move_text import build_prompt
    from ringrift.tui.play.position import Position

    state = "".join(normalize_input(state).split())
    with as_user_error(EngineError):
        tables, row = parse_state(state)
    choices = list(format_legal_moves(tables, row, new_scratch(tables)))
    position = Position.read(state)
    if as_json:
        winner = int(position.winner) if position.winner.isdigit() else None
        turn = {"seat": position.seat or None, "phase": position.phase, "winner": winner}
        print_json({"state": state, **turn, "legal_moves": choices})
        return
    colored = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    columns = shutil.get_terminal_size((120, 40)).columns
    for line in render_position(state, tables, ("",) * tables.players, columns):
        print(to_ansi(line) if colored else to_plain_text(line))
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
