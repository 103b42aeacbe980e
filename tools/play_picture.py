"""Regenerate the picture of `ringrift play` in the docs: `python -m tools.play_picture`."""

from pathlib import Path

from textual.pilot import Pilot

from ringrift import builtin
from ringrift.engine.trace import new_start
from ringrift.tui.dashboard.svg import position_text
from ringrift.tui.play.app import PlayApp
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.seats import HUMAN, choose_fair_seat
from ringrift.tui.play.session import Session
from ringrift.tui.play.startup import open_builtin

PICTURE = Path(__file__).parents[1] / "docs/pictures/play-hex8.svg"
LEVEL = 3
"""The README shows the picture below `ringrift play --level 3`."""


def play_opening(config: str, players: int, turns: int) -> Controller:
    """Let the built-in model play every seat, until the human is about to move a stack."""
    own = choose_fair_seat(players)
    seats = tuple(HUMAN if seat == own else builtin.NAME for seat in range(1, players + 1))
    models = {builtin.NAME: open_builtin(config)}
    session = Session(new_start(config, False), (), seats, 5, models, level=LEVEL)
    game = session.game
    while session.legal:
        advice = session.think()
        if game.turn > turns and session.waiting_for == "person" and game.phase == "movement":
            break
        if session.waiting_for == "person":
            advice = models[builtin.NAME].advise(game, session.strength, session.seed)
        session.play_or_narrow([advice.move])
    return Controller(session, open_builtin)


def take_screenshot(controller: Controller, size: tuple[int, int], *, color: bool = True) -> str:
    """Return the screen as an SVG image."""
    app = PlayApp(controller, color=color, color_system="truecolor")
    images: list[str] = []

    async def capture(pilot: Pilot[object]) -> None:
        await pilot.pause(0.1)
        images.append(position_text(app.export_screenshot()))
        app.exit()

    app.run(headless=True, size=size, auto_pilot=capture)
    return images[0]


if __name__ == "__main__":
    image = take_screenshot(play_opening("hex8_2p", 2, 8), (140, 43))
    PICTURE.write_text(image, encoding="utf-8")
