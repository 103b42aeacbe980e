"""The Textual application, which connects the controller to the terminal and to threads."""

import asyncio
import gc
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from textual import events
from textual.app import ComposeResult
from textual.timer import Timer

from ringrift.base.format import format_duration
from ringrift.engine import moves
from ringrift.engine.game import Game
from ringrift.engine.kernels import fill_region, new_scratch
from ringrift.tui.canvas import Canvas
from ringrift.tui.draw.lines import Line, fit, warn
from ringrift.tui.play.advisors import Job
from ringrift.tui.play.controller import Controller, refuse_builtin
from ringrift.tui.play.double_click import Click
from ringrift.tui.play.draw.screen import draw_screen
from ringrift.tui.play.new_game import OpenBuiltin
from ringrift.tui.play.session import Session
from ringrift.tui.terminal import TerminalApp
from ringrift.wire.text import printable

BUSY_NOTICE_S: Final = 0.5
PROGRESS_INTERVAL_S: Final = 1.0
SWITCH_INTERVAL_S: Final = 0.001
"""A key passes through four threads, and each may wait this long for the search's GIL."""
_RIGHT_BUTTON: Final = 3
_KEY_NAMES: Final = {"escape": "esc", "pageup": "pgup", "pagedown": "pgdn", "ctrl+q": "ctrl-c"}
_WHEEL_OFFSETS: Final[dict[type[events.MouseEvent], tuple[int, int]]] = {
    events.MouseScrollUp: (0, -1),
    events.MouseScrollDown: (0, 1),
    events.MouseScrollLeft: (-1, 0),
    events.MouseScrollRight: (1, 0),
}


class PlayApp(TerminalApp):
    """Applies input, timers and finished jobs to a controller, one at a time and in order.

    Args:
        controller: The state of the interface.
        color: Whether to draw in color.
        color_system: The Rich color system to draw with. Defaults to the terminal's.
    """

    TITLE = "ringrift play"
    ENABLE_COMMAND_PALETTE = False

    def __init__(
        self, controller: Controller, *, color: bool = True, color_system: str | None = None
    ) -> None:
        super().__init__(color=color)
        controller.session.is_async = True
        self.controller = controller
        self.canvas = Canvas(color_system or self.console.color_system)
        self._move_timer: Timer | None = None
        self._job_started: float | None = None
        self._has_kernels = False
        self._last_click: Click | None = None
        self._held_click: Click | None = None

    def compose(self) -> ComposeResult:
        yield self.canvas

    def on_mount(self) -> None:
        self.canvas.show(draw_screen(self.controller, *self.size))
        self.set_interval(PROGRESS_INTERVAL_S, partial(self.call_later, self._show_progress))
        self.call_after_refresh(self.call_later, self._start_kernels)

    def on_resize(self) -> None:
        self.call_later(self._apply)

    def exit_on_signal(self, number: int) -> None:
        self.exit(return_code=128 + number)

    async def on_event(self, event: events.Event) -> None:
        if isinstance(event, events.Key):
            name = _KEY_NAMES.get(event.key, event.key.replace("+", "-"))
            if event.character == "\n":
                name = "enter"
            elif event.is_printable and event.character:
                name = event.character
            await self._apply(partial(self.controller.handle_key, name))
        elif isinstance(event, events.Paste):
            await self._apply(partial(self.controller.handle_paste, event.text))
        elif isinstance(event, events.MouseEvent):
            await self._handle_mouse(event)
        else:
            await super().on_event(event)

    async def _handle_mouse(self, event: events.MouseEvent) -> None:
        controller = self.controller
        link = self.canvas.find_link(event.screen_x, event.screen_y)
        if offset := _WHEEL_OFFSETS.get(type(event)):
            across, down = offset[::-1] if event.shift or event.ctrl else offset
            await self._apply(partial(controller.handle_wheel, link, across, down))
        elif isinstance(event, events.MouseDown) and event.button == _RIGHT_BUTTON:
            await self._apply(partial(controller.handle_key, "esc"))
        elif isinstance(event, events.MouseDown) and link is not None:
            state = controller.session.game.state
            click = Click(event.screen_x, event.screen_y, event.time, link, state)
            if self._last_click is None or not click.is_slip_after(self._last_click):
                self._last_click = click
                self._held_click = click
                await self._apply(partial(controller.handle_click, link))
        elif isinstance(event, events.MouseUp):
            click = self._held_click
            self._held_click = None
            if click and link and click.state == controller.session.game.state:
                await self._apply(partial(controller.handle_drop, click.link, link))
        elif link != controller.hovered and self._is_last_motion(event):
            await self._apply(partial(controller.handle_hover, link))

    def _is_last_motion(self, event: events.MouseEvent) -> bool:
        """Skip the cells that a fast pointer crosses, which would delay the click after them."""
        return isinstance(event, events.MouseMove) and not self.message_queue_size

    async def _apply(self, change: Callable[[], None] = lambda: None) -> None:
        """Change the controller, redraw, and start whatever is due next.

        Saving or replaying a long game takes seconds, so the change runs in a thread. Call this
        only from the message queue, which holds back later input and exits until it returns.
        """
        controller = self.controller
        if controller.session.left:
            return
        width, height = self.size
        progress = self._format_progress()

        def update() -> list[Line]:
            change()
            while controller.key_timeout == 0:
                controller.tick()
            return draw_screen(controller, width, height, progress)

        busy = [*self.canvas.lines[:-1], fit(warn(" Working…"), width)]
        notice = asyncio.get_running_loop().call_later(BUSY_NOTICE_S, self.canvas.show, busy)
        try:
            self.canvas.show(await asyncio.to_thread(update))
        finally:
            notice.cancel()
        if controller.session.left:
            self.exit()
        else:
            self._start_due_work()

    def _start_due_work(self) -> None:
        delay = self.controller.key_timeout
        if self._move_timer is None and delay is not None:
            self._move_timer = self.set_timer(delay, partial(self.call_later, self._play_due_move))
        if self._has_kernels and self._job_started is None and (job := self.controller.next_job()):
            self._start_job(job)

    async def _play_due_move(self) -> None:
        self._move_timer = None
        if self.controller.key_timeout is not None:
            await self._apply(self.controller.tick)

    def _start_kernels(self) -> None:
        gc.enable()

        def finish(_: None) -> None:
            self._has_kernels = True

        self._start_job(Job(_load_kernels, finish, _raise))

    def _start_job(self, job: Job[Any]) -> None:
        loop = asyncio.get_running_loop()
        self._job_started = loop.time()

        def run() -> None:
            try:
                finish = job.run()
            except Exception as error:  # noqa: BLE001 - raised again by the application
                finish = partial(_raise, error)
            with suppress(RuntimeError):  # The user has quit, and the loop is closed.
                loop.call_soon_threadsafe(self.call_later, self._finish_job, finish)

        # Quitting must not wait for a search or for the compiler.
        threading.Thread(target=run, daemon=True).start()

    async def _finish_job(self, finish: Callable[[], None]) -> None:
        self._job_started = None
        await self._apply(finish)

    async def _show_progress(self) -> None:
        if self._format_progress():
            await self._apply()

    def _format_progress(self) -> str:
        if self._job_started is None:
            return ""
        elapsed = asyncio.get_running_loop().time() - self._job_started
        if elapsed < PROGRESS_INTERVAL_S:
            return ""
        models = self.controller.session.models.values()
        is_loaded = bool(models) and all(model.is_loaded for model in models)
        activity = "thinking" if is_loaded else "loading (first use compiles)"
        return f"{activity} {format_duration(elapsed)}"


def _raise(error: Exception) -> None:
    raise error


def _load_kernels() -> None:
    """Call each kernel that input needs, before a model occupies the compiler for minutes."""
    game = Game.new("hex8_2p")
    fill_region(game.tables, game.row, moves.REGION, new_scratch(game.tables))
    for read_field in (moves.field_a, moves.field_b, moves.field_c, moves.field_d):
        read_field(0)
    while legal := game.legal():
        game.play(legal[-1])
    assert game.result is not None  # This ranks the players.


def run_full_screen(
    session: Session, color: bool, open_builtin: OpenBuiltin = refuse_builtin
) -> int:
    """Run a session in full-screen mode until the user quits, and return the exit code.

    Computer players think in a daemon thread, which may still be running on return.

    Raises:
        EngineError: A model failed. This is raised only after the user has quit.
    """
    # A full garbage collection would delay input. Exclude the imported modules from it.
    gc.freeze()
    gc.set_threshold(10_000)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    controller = Controller(session, open_builtin)
    controller.message = session.speed_warning
    app = PlayApp(controller, color=color)
    app.run()
    session = controller.session
    if session.left:
        print(session.result_text or f"Exited on turn {session.game.turn}.")
        if controller.message:
            print(printable(controller.message))
        if controller.error is not None:
            raise controller.error
    return app.return_code or 0
