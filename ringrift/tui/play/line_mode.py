"""The line-based interface to a game session, for pipes and scripts."""

from collections.abc import Iterable
from typing import TextIO

from ringrift.base.text import normalize_input
from ringrift.tui.play.board import render_position, to_plain_text
from ringrift.tui.play.move_text import build_prompt
from ringrift.tui.play.position import Position
from ringrift.tui.play.session import Session, format_estimate, format_step


def run_line_mode(session: Session, lines: Iterable[str], out: TextIO) -> None:
    """Run a session in line mode, reading commands from `lines` and printing to `out`."""

    def print_lines(*texts: str) -> None:
        for text in texts:
            out.write(text + "\n")
        out.flush()

    def draw() -> None:
        game = session.game
        print_lines(*map(to_plain_text, render_position(game.state, game.tables, session.players)))

    commands = iter(lines)
    seen = (0, "")
    while not session.left:
        while session.waiting_for in ("forced", "computer"):
            print_lines(format_step(session.step()))
        now = (session.game.turn, session.result_text)
        if now != seen:
            seen = now
            draw()
        if not session.asking_for_file:
            if session.pending_question is not None:
                session.think()
                if session.estimate is not None:
                    print_lines(format_estimate(session.estimate))
            p = Position.read(session.game.state)
            prompt = f"seat {p.seat}, {p.phase}: {build_prompt(p.phase, p.pending, session.legal)}"
            print_lines(
                session.result_text
                or f"{prompt}. {len(session.listed_moves)} moves; type ? for help"
            )
        line = next(commands, None)
        if line is None:
            return
        if normalize_input(line).strip().lower() == "b":
            draw()
        else:
            print_lines(*session.run_command(line))
