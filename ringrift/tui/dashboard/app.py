"""The Textual application, which connects the session, the poller and the terminal."""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from textual import events
from textual.app import ComposeResult
from textual.containers import Horizontal
from textual.screen import Screen
from textual.widgets import Input, Label

from ringrift.tui.canvas import Canvas
from ringrift.tui.dashboard import chrome, queries
from ringrift.tui.dashboard.changes import describe_changes
from ringrift.tui.dashboard.commands import (
    CommandError,
    Suggestion,
    parse_command,
    suggest_commands,
)
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.help import build_help
from ringrift.tui.dashboard.page import Route
from ringrift.tui.dashboard.poller import Poller
from ringrift.tui.dashboard.runner import ERROR_TIMEOUT_S, ActionRunner
from ringrift.tui.dashboard.screens import SCREENS
from ringrift.tui.dashboard.session import CopyText, Intent, RunAction, Session, ShowObstacle
from ringrift.tui.dashboard.widgets.dialogs import ConfirmDialog, HelpDialog
from ringrift.tui.dashboard.widgets.palette import Palette
from ringrift.tui.draw.lines import to_plain
from ringrift.tui.terminal import TerminalApp
from ringrift.wire.views import StatusView

ANIMATION_INTERVAL_S: Final = 0.4
MAX_LOADING_WAIT_S: Final = 2.0
"""How long a typed-ahead command or early key waits for the data that it needs."""
SCROLL_ROWS: Final = 3


class Dashboard(TerminalApp):
    """The dashboard application.

    Args:
        connection: The connection to the cluster.
        readonly: Whether to disable all actions.
        owns_node: Whether quitting also stops the node, which then needs confirmation.
        session: The initial screen and selections.
        clock: Returns monotonic seconds.
        color_system: The Rich color system to draw with. Defaults to the terminal's.
    """

    CSS_PATH = "dashboard.tcss"
    TITLE = "ringrift"
    AUTO_FOCUS = ".dialog Input, .dialog Button, #help"
    ENABLE_COMMAND_PALETTE = False  # The session opens the palette, in order with other keys.

    def __init__(
        self,
        connection: Connection,
        *,
        readonly: bool = False,
        owns_node: bool = False,
        session: Session | None = None,
        clock: Callable[[], float] = time.monotonic,
        color_system: str | None = None,
    ) -> None:
        super().__init__()
        self.session = session or Session()
        self.poller = Poller(connection, self._on_data, readonly=readonly, clock=clock)
        self.canvas = Canvas(color_system or self.console.color_system)
        self._runner = ActionRunner(self, connection, self.poller, self._open_dialog)
        self._filter_field = Input(placeholder="filter", compact=True, select_on_focus=False)
        self._filter_bar = Horizontal(Label("/"), self._filter_field, id="filter")
        self._owns_node = owns_node
        self._quit_dialog: ConfirmDialog | None = None
        self._shown_status: StatusView | None = None
        self._discard_keys_until = 0.0
        self._is_animating = self._is_running_command = False

    def compose(self) -> ComposeResult:
        yield self.canvas
        yield self._filter_bar

    def on_mount(self) -> None:
        self.run_worker(self.poller.run(), name="poller")

    def on_resize(self, event: events.Resize) -> None:
        self.call_next(self.redraw)

    # Drawing.

    def redraw(self) -> None:
        """Draw the current page, and request the data that it uses."""
        data, (width, height) = self.poller.data, self.size
        if data is None:
            self.canvas.show(chrome.draw_waiting_screen(self.poller.error, width, max(2, height)))
            return
        self.canvas.show(self.session.render(data, width, height))
        wanted = list(self.session.queries)
        if self._is_running_command or isinstance(self.screen, Palette):
            wanted += [queries.SETTINGS, queries.WORK]  # Commands can name these on any page.
        self.poller.want(wanted)
        if self.session.state.playing and not self._is_animating:
            self._is_animating = True
            self.set_timer(ANIMATION_INTERVAL_S, self._animate_page)

    def _on_data(self) -> None:
        data = self.poller.data
        if data is not None and data.status is not self._shown_status:
            before, self._shown_status = self._shown_status, data.status
            for notice in [] if before is None else describe_changes(before, data.status):
                self.notify(notice, markup=False)
        if self.is_running and not self._exit:
            self.redraw()

    def _animate_page(self) -> None:
        self._is_animating = False
        frame, animate = self.session.frame, self.session.page.animate
        if frame is not None and animate is not None and frame.state.playing:
            animate(frame)
            self.redraw()

    async def wait_until_loaded(self, timeout_s: float = MAX_LOADING_WAIT_S) -> None:
        """Wait until every query of the current page has a response or an error."""
        deadline = time.monotonic() + timeout_s
        while self.poller.is_loading and time.monotonic() < deadline:
            await asyncio.sleep(0.01)

    # Input.

    async def on_event(self, event: events.Event) -> None:
        if isinstance(event, events.InputEvent) and not isinstance(event, events.MouseMove):
            self.poller.note_input()
        if isinstance(event, events.Key) and not event.is_forwarded:
            await self._dispatch_key(event)
        else:
            await super().on_event(event)

    async def _dispatch_key(self, event: events.Key) -> None:
        """Handle a key completely before the next one.

        Textual queues keys for the focused widget, so keys typed ahead of a change of focus would
        reach the wrong widget.
        """
        field = self.focused if isinstance(self.focused, Input) else None
        is_filtering = field is self._filter_field
        if event.key in ("ctrl+c", "ctrl+q"):
            await self._quit()
        elif event.time < self._discard_keys_until:
            return
        elif is_filtering and event.key in ("enter", "escape", "down", "up", "tab"):
            self._close_filter(keep=event.key != "escape")
        elif field is not None and event.is_printable and event.character:
            field.replace(event.character, *field.selection)
        elif field is not None or len(self.screen_stack) > 1:
            if (active := self.screen.active_bindings.get(event.key)) is not None:
                await self.run_action(active.binding.action, active.node)
        else:
            if not self.session.is_bound(event.key):  # It may apply once the page has loaded.
                await self._wait_for_typed_key()
            await self._perform(self.session.handle_key(event.key))
        if is_filtering:
            self._apply_filter()
        if len(self.screen_stack) == 1:
            self.redraw()

    async def _wait_for_typed_key(self) -> None:
        """Wait for the page to load. If it does not, discard the keys typed in the meantime.

        Otherwise the rest of a typed command or filter would run as single-key actions.
        """
        await self.wait_until_loaded()
        if self.poller.data is None or self.poller.is_loading:
            self._discard_keys_until = time.monotonic()

    def on_click(self, event: events.Click) -> None:
        link = self.canvas.find_link(event.screen_x, event.screen_y)
        if link is not None and len(self.screen_stack) == 1:
            self.session.handle_click(link)
            self.redraw()
            if event.chain == 2 and link.kind == "row":
                self.post_message(events.Key("enter", None))

    def on_mouse_scroll_down(self) -> None:
        self._scroll("down")

    def on_mouse_scroll_up(self) -> None:
        self._scroll("up")

    def _scroll(self, key: str) -> None:
        if len(self.screen_stack) == 1:
            for _ in range(SCROLL_ROWS):
                self.session.handle_key(key)
            self.redraw()

    async def _perform(self, intent: Intent | Route | None) -> None:
        match intent:
            case Route() if any(intent.page == page.name for page in SCREENS):
                self.session.show_screen(intent.page)
            case Route():
                self.session.open(intent)
            case RunAction():
                await self._runner.confirm(intent, partial(self.session.clear_marks, intent))
            case ShowObstacle(message=message):
                self.notify(message, severity="warning", markup=False, timeout=ERROR_TIMEOUT_S)
            case CopyText(text=text):
                self.copy_to_clipboard(text)
                self.notify("Sent to the terminal's clipboard.")
            case "filter":
                self._open_filter()
            case "palette":
                run = partial(self.call_next, self._run_command)
                await self._open_dialog(Palette(self._suggest, run))
                self.redraw()
            case "help":
                can_act = self.poller.data is not None and self.poller.data.access.actions
                text = "\n".join(map(to_plain, self.canvas.lines))
                sections = build_help(self.session.page, text, can_act=can_act)
                await self._open_dialog(HelpDialog(sections))
            case "quit":
                await self._quit()
            case None:
                pass

    async def _open_dialog[T](
        self, dialog: Screen[T], on_result: Callable[[T | None], None] | None = None
    ) -> None:
        """Show a dialog and focus it before the next key is handled."""
        self.clear_notifications()
        await self.push_screen(dialog, on_result)
        if controls := dialog.query("Input, Button, #help"):
            dialog.set_focus(controls.first())
            if isinstance(field := dialog.focused, Input):
                field.select_all()

    # The filter field.

    def _open_filter(self) -> None:
        self._filter_field.value = self.session.table_filter
        self._filter_field.action_end()
        self._filter_bar.display = True
        self.screen.set_focus(self._filter_field)

    def _close_filter(self, *, keep: bool) -> None:
        if not keep:
            self._filter_field.value = ""
        self.screen.set_focus(None)
        self._filter_bar.display = False

    def _apply_filter(self) -> None:
        self.session.table_filter = self._filter_field.value.strip()

    def on_input_changed(self, event: Input.Changed) -> None:
        """Apply pasted text. Typed keys have already been applied."""
        is_open = event.input is self._filter_field is self.focused
        if is_open and self._filter_field.value.strip() != self.session.table_filter:
            self._apply_filter()
            self.redraw()

    # Commands.

    def _suggest(self, typed: str) -> list[Suggestion]:
        frame = self.session.frame
        return [] if frame is None else suggest_commands(typed, frame)

    async def _run_command(self, typed: str) -> None:
        self._is_running_command = True
        self.redraw()
        await self.wait_until_loaded()
        assert self.session.frame is not None
        try:
            await self._perform(parse_command(typed, self.session.frame))
        except CommandError as error:
            self.notify(str(error), severity="warning", markup=False)
        self._is_running_command = False
        self.redraw()

    async def _quit(self) -> None:
        if not self._owns_node or self.screen is self._quit_dialog:  # A second ctrl+c confirms.
            self.exit()
            return
        self._quit_dialog = ConfirmDialog(
            "Quit and stop the node?",
            "Running jobs save their results. Run the same command again to resume.",
            "stop and quit",
            dangerous=True,
        )
        await self._open_dialog(
            self._quit_dialog, lambda confirmed: self.exit() if confirmed else None
        )
