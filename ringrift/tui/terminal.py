"""Adapt Textual's terminal handling to redirected streams, closed terminals and NO_COLOR."""

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final, TextIO

from rich.segment import Segment
from rich.style import Style
from textual.app import App
from textual.color import Color
from textual.driver import Driver
from textual.drivers.linux_driver import LinuxDriver
from textual.filter import LineFilter, Monochrome
from textual.theme import Theme

from ringrift.tui.draw import theme

TERMINAL_CHECK_INTERVAL_S: Final = 1.0

THEME: Final = Theme(
    name="ringrift",
    primary=theme.ACCENT,
    accent=theme.ACCENT,
    foreground=theme.PLAIN,
    background=theme.BACKGROUND,
    surface=theme.CURSOR_BACKGROUND,
    panel=theme.BAR_BACKGROUND,
    success=theme.GOOD,
    warning=theme.AMBER,
    error=theme.RED,
)


class SafeMonochrome(Monochrome):
    """The NO_COLOR filter, extended to segments without a style, on which Textual's fails."""

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        styled = [Segment(text, style or Style.null()) for text, style, _ in segments]
        return super().apply(styled, background)


class _TerminalOutput:
    """A stream that discards output after a write error, and calls `on_closed` once.

    Textual writes from a thread. An exception would end it and block all later writes.
    """

    def __init__(self, stream: TextIO, on_closed: Callable[[], object]) -> None:
        self._stream, self._on_closed = stream, on_closed
        self._is_open = True

    def write(self, text: str) -> None:
        self._try(lambda: self._stream.write(text))

    def flush(self) -> None:
        self._try(self._stream.flush)

    def fileno(self) -> int:
        return self._stream.fileno()

    def _try(self, operation: Callable[[], object]) -> None:
        if self._is_open:
            try:
                operation()
            except OSError:
                self._is_open = False
                self._on_closed()


class TerminalDriver(LinuxDriver):
    """Draws on standard output instead of standard error, and exits if the terminal closes."""

    def __init__(self, app: App[Any], **options: Any) -> None:
        stderr = sys.__stderr__
        assert sys.__stdout__ is not None
        output = _TerminalOutput(sys.__stdout__, lambda: app.call_later(app.exit))
        # The driver has no parameter for its stream, and keeps the `sys.__stderr__` that it finds.
        sys.__stderr__ = output  # pyright: ignore[reportAttributeAccessIssue]
        try:
            super().__init__(app, **options)  # pyright: ignore[reportUnknownMemberType]
        finally:
            sys.__stderr__ = stderr  # pyright: ignore[reportAttributeAccessIssue]


class TerminalApp(App[None]):
    """An application in ringrift's theme that exits on a signal or when its terminal closes."""

    def __init__(self, *, color: bool = True) -> None:
        super().__init__()
        self._monochrome = [] if color and not self.no_color else [SafeMonochrome()]
        self.register_theme(THEME)
        self.theme = THEME.name

    def get_line_filters(self) -> Sequence[LineFilter]:
        others = [each for each in super().get_line_filters() if type(each) is not Monochrome]
        return [*others, *self._monochrome]

    def get_driver_class(self) -> type[Driver]:
        default = super().get_driver_class()
        return TerminalDriver if default is LinuxDriver else default

    def on_mount(self) -> None:
        if not self.is_headless:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                asyncio.get_running_loop().add_signal_handler(number, self.exit_on_signal, number)
            if os.isatty(1):
                self.set_interval(TERMINAL_CHECK_INTERVAL_S, self._exit_if_terminal_closed)

    def _exit_if_terminal_closed(self) -> None:
        """Detect a closed terminal when there is no SIGHUP and nothing to draw."""
        if not os.isatty(1):
            self.exit()

    def exit_on_signal(self, number: int) -> None:
        self.exit()
