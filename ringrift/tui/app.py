"""The application: asks its node again and again, draws what it answered, carries out actions."""

import asyncio
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partialmethod
from inspect import isawaitable
from typing import Any, ClassVar, TextIO

import msgspec
from rich.segment import Segment
from rich.style import Style
from textual import on
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.driver import Driver
from textual.drivers.linux_driver import LinuxDriver
from textual.events import Event, InputEvent, Key
from textual.filter import Monochrome
from textual.widgets import ContentSwitcher, Input

from ringrift.client import AsyncClient, ClientError, InvalidResponseError, RefusedError
from ringrift.tui import causes, targets
from ringrift.tui import settings as shared
from ringrift.tui.actions import ACTIONS, BY_VERB, Action, Subject, allowed
from ringrift.tui.bars import FIRST, Followed, Footer, Header
from ringrift.tui.columns import Cell
from ringrift.tui.dialogs import Change, Confirm, Describe, Menu
from ringrift.tui.frame import ScreenName
from ringrift.tui.health import key_of
from ringrift.tui.listing import ListingView
from ringrift.tui.screens import SCREENS, EventsPane
from ringrift.tui.seen import Seen, changes
from ringrift.wire.impact import action_warnings
from ringrift.wire.views import ProblemView

LOOK_INTERVAL_S = 1.0
UNTOUCHED_S = 60.0
"""After so long without a key the dashboard looks less often, so many times, and draws events with
its next look, or a screen that nobody watches would take a tenth of a core; a key has it look at
once, and so do these events."""
RESTING = 15
AT_ONCE = ("PROBLEM_BEGAN", "PROBLEM_ENDED")
LISTS_OF_CONFIGS = {"overview": "configs", "learning": "ages"}
DAY_INTERVAL_S = 60.0
CATCH_UP_EVENTS = 500
TYPING_S = 0.25
"""Whoever has typed nothing for so long has typed all words of a filter."""
QUESTION_ON_QUIT = (
    "Leave, and stop the node that this command started? Its children hand in what they have."
)


class _Greys(Monochrome):
    """Greys for NO_COLOR, also of text without a style: charts have it, Textual's own fails."""

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        styled = [Segment(text, style or Style.null()) for text, style, _ in segments]
        return super().apply(styled, background)


class _Screen:
    """The terminal as a file that takes everything, and calls `gone` once when it is closed.

    Textual writes in a thread, which an error ends; whoever hands it more would wait for ever.
    """

    def __init__(self, file: TextIO, gone: Callable[[], object]) -> None:
        self._file = file
        self._gone = gone
        self._open = True

    def write(self, text: str) -> None:
        self._try(lambda: self._file.write(text))

    def flush(self) -> None:
        self._try(self._file.flush)

    def fileno(self) -> int:
        return self._file.fileno()

    def _try(self, do: Callable[[], object]) -> None:
        if self._open:
            try:
                do()
            except OSError:
                self._open = False
                self._gone()


class Terminal(LinuxDriver):
    """Textual's driver, for terminals that are closed in the middle of a picture."""

    def __init__(self, app: App[Any], **options: Any) -> None:
        super().__init__(app, **options)  # pyright: ignore[reportUnknownMemberType]
        self._file: Any = _Screen(self._file, lambda: app.call_later(app.exit))


class Dashboard(App[None]):
    """Shows one node; with `owns_node` leaving ends that too, and is asked about."""

    CSS_PATH = "dashboard.tcss"
    TITLE = "ringrift"
    ENABLE_COMMAND_PALETTE = False
    HORIZONTAL_BREAKPOINTS = [  # noqa: RUF012 (declared by Textual without ClassVar)
        (0, "-narrow"),
        (64, "-medium"),
        (116, "-wide"),
    ]
    VERTICAL_BREAKPOINTS = [  # noqa: RUF012
        (0, "-flat"),
        (20, "-middling"),
        (36, "-tall"),
    ]
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+c,ctrl+q", "run('quit')", "quit", show=False, priority=True),
        *(Binding(action.key, f"run('{action.verb}')", action.title) for action in ACTIONS),
    ]

    def __init__(
        self,
        node: AsyncClient,
        *,
        readonly: bool = False,
        owns_node: bool = False,
        first_screen: ScreenName = "overview",
        look_interval_s: float = LOOK_INTERVAL_S,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__()
        self._filters = [_Greys() if type(f) is Monochrome else f for f in self._filters]
        self.seen = Seen()
        self.settled = asyncio.Event()  # the first look and the first events are on the screen
        self._node = node
        self._readonly = readonly
        self._owns_node = owns_node
        self._current: ScreenName = first_screen
        self._look_interval_s = look_interval_s
        self._now = now
        self._farewell: Confirm | None = None
        self._came_from: tuple[ScreenName, str] = first_screen, ""
        self._day_again_at = 0.0
        self._touched_at = now()
        self._at_once = asyncio.Event()

    def compose(self) -> ComposeResult:
        yield Header(readonly=self._readonly)
        yield Followed(id="followed", markup=False)
        with ContentSwitcher(initial=self._current):  # others are composed when first shown
            yield SCREENS[self._current][1](id=self._current)
        yield Footer(readonly=self._readonly)

    def get_driver_class(self) -> type[Driver]:
        usual = super().get_driver_class()
        return Terminal if usual is LinuxDriver else usual

    async def on_mount(self) -> None:
        await self._switch(self._current)
        self.run_worker(self._keep_looking(), name="look")
        self.run_worker(self._keep_following(), name="follow")
        if not self.is_headless:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                asyncio.get_running_loop().add_signal_handler(number, self.exit)

    async def on_event(self, event: Event) -> None:
        if isinstance(event, InputEvent):
            if self._rests():
                self._at_once.set()
            self._touched_at = self._now()
        if isinstance(event, Key) and await self._open_prompt(event):
            return
        await super().on_event(event)

    async def _open_prompt(self, event: Key) -> bool:
        """Open and focus the command prompt if `event` is its key, and return whether it was.

        A binding would run only after the keys typed ahead had been sent to the previous widget.
        """
        is_typing = len(self.screen_stack) > 1 or isinstance(self.focused, Input)
        if event.key != BY_VERB["command"].key or event.is_forwarded or is_typing:
            return False
        prompt = Menu(typing=True, readonly=self._readonly)
        await self.push_screen(prompt, self._chosen)
        prompt.set_focus(prompt.query_one(Input))
        return True

    # Looking

    async def look(self) -> None:
        """Ask the node for its state once, draw it, and say what changed."""
        try:
            status = await self._node.status()
            models = await self._node.models()
        except ClientError as error:
            self.seen = replace(self.seen, problem=str(error))
        else:
            before = self.seen.status
            self.seen = replace(self.seen.with_status(status, self._now()), models=models)
            for notice in changes(before, status) if before is not None else []:
                self._say(notice)
            if self._current == "settings":
                await self._look_at_settings()
            if self._now() >= self._day_again_at:
                await self._look_at_day()
            if self.seen.search.silent:
                await self._search_all()
        self._draw()

    async def _look_at_day(self) -> None:
        """Ask for the last 24 hours, which change slowly; nodes of earlier versions have none."""
        self._day_again_at = self._now() + DAY_INTERVAL_S
        with suppress(ClientError):
            self.seen = replace(self.seen, day=await self._node.day())

    async def _look_at_settings(self) -> None:
        try:
            settings = await self._node.settings()
        except (RefusedError, InvalidResponseError) as error:
            told = f"This node does not tell the settings of its cluster: {error}"
            self.seen = replace(self.seen, settings=None, no_settings=told)
        except ClientError as error:
            self.seen = replace(self.seen, problem=str(error))
        else:
            self.seen = replace(self.seen, settings=settings, no_settings="")

    async def catch_up(self) -> None:
        """Fetch the recorded events that have not been seen yet."""
        try:
            new = await self._node.recent_events(CATCH_UP_EVENTS, self.seen.last_seq)
        except ClientError as error:
            self.seen = replace(self.seen, problem=str(error))
        else:
            self.seen = self.seen.with_events(new)
        self._draw()

    @on(Input.Changed, "#filter")
    def _filter(self, typed: Input.Changed) -> None:
        self.run_worker(self._search(typed.value.strip()), group="search", exclusive=True)

    async def _search(self, words: str) -> None:
        """Filter the events once nobody types any more: those at hand, then all of the node."""
        await asyncio.sleep(TYPING_S if words else 0)
        self.seen = self.seen.searching(words)
        self._draw()
        if words:
            await self._search_all()
            self._draw()

    async def _search_all(self) -> None:
        search = self.seen.search
        try:
            found = await self._node.recent_events(CATCH_UP_EVENTS, match=search.words)
        except ClientError as error:
            told = f"△ only the newest {len(self.seen.events)} events were searched. {error}"
            answered = replace(self.seen.search, told=told, silent=True)
        else:
            answered = self.seen.search.answered(found, CATCH_UP_EVENTS)
        if self.seen.search.words == search.words:
            self.seen = replace(self.seen, search=answered)

    async def _keep_looking(self) -> None:
        await self.look()
        await self.catch_up()
        self.settled.set()
        while True:
            times = RESTING if self._rests() else 1
            with suppress(TimeoutError):
                await asyncio.wait_for(self._at_once.wait(), times * self._look_interval_s)
            self._at_once.clear()
            await self.look()

    def _rests(self) -> bool:
        """Whether nobody has touched it for a while, and its node answers."""
        return self.seen.problem is None and self._now() - self._touched_at > UNTOUCHED_S

    async def _keep_following(self) -> None:
        await self.settled.wait()
        while True:
            try:
                async for event in self._node.events():
                    last = self.seen.last_seq
                    if last is not None and event.seq > last + 1:
                        await self.catch_up()
                    self.seen = self.seen.with_events((event,))
                    if event.name in AT_ONCE:
                        self._at_once.set()
                    if not self._rests():
                        self._draw()
            except ClientError as error:
                self.seen = replace(self.seen, problem=str(error))
                self._at_once.set()
            await asyncio.sleep(self._look_interval_s)
            await self.catch_up()

    def _draw(self) -> None:
        silent = self.seen.silent_for(self._now())
        self.query_one(Header).show(self.seen, silent, self._current)
        self.query_one(Followed).show(causes.explained(self.seen, readonly=self._readonly))
        self.query_one(ContentSwitcher).update_classes(
            {
                "-stale": self.seen.problem is not None,
                "-following": self.seen.followed is not None,
            }
        )
        self.query_one(SCREENS[self._current][1]).show(self.seen)

    def _say(self, notice: Cell) -> None:
        self.notify(
            notice.text,
            severity="information" if notice.tone == "good" else "warning",
            markup=False,
        )

    # Acting

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        if action == "run":
            return allowed(BY_VERB[str(parameters[0])], readonly=self._readonly)
        return True

    async def action_run(self, verb: str, name: str = "") -> None:
        action = BY_VERB[verb]
        if name and action.target in ("none", "circuits"):
            self._refuse(f"{verb} takes no name; {name!r} was typed after it")
        elif action.request is not None:
            self.run_worker(self._ask(action, name), name=verb)
        else:
            doing = getattr(self, f"do_{verb}")()
            if isawaitable(doing):
                await doing

    def _refuse(self, sentence: str) -> None:
        self.notify(sentence, severity="warning", markup=False)

    async def _ask(self, action: Action, name: str) -> None:
        """Ask about what was named, else about what is selected; then have it decided."""
        if action.target in FIRST["settings"] and self._current != "settings":
            await self._look_at_settings()
        if name:
            subject = targets.named(self.seen, action, name)
        else:
            focused = self.focused and self.focused.id
            subject = targets.selected(self.seen, action, self._current, self._cursor, focused)
        if isinstance(subject, str):
            self._refuse(subject)
        elif action.valued:
            await self._change(action, subject)
        elif await self._confirmed(action, subject):
            try:
                await self._decide(action, subject)
            except ClientError as error:
                self.notify(str(error), severity="error", markup=False, timeout=10)

    async def _confirmed(self, action: Action, subject: Subject) -> bool:
        question = f"{action.confirm.format(target=subject.name)} {subject.note}".rstrip()
        warnings = ()
        if self.seen.status is not None and action.request is not None:
            warnings = action_warnings(self.seen.status, action.request(subject))
        question = "\n\n".join([*(f"▲ {warning.message}" for warning in warnings), question])
        typed = subject.name if action.typed else ""
        asked = Confirm(question, action.title, danger=action.danger, typed=typed)
        self.clear_notifications()  # they would lie over the question
        if not await self.push_screen_wait(asked):
            return False
        if action.target == "champion":  # A rollback rejects whichever model is champion now.
            await self.look()
            if targets.named(self.seen, action, subject.key) != subject:
                self._refuse("The champion has changed, so nothing was rolled back.")
                return False
        return True

    async def _change(self, action: Action, subject: Subject) -> None:
        """Ask for a value until the node takes it, or the operator leaves it."""
        question, refused = action.confirm.format(target=subject.name), ""
        self.clear_notifications()
        typed: str | None = subject.value
        while self.seen.settings is not None:
            setting = next(s for s in self.seen.settings.settings if s.name == subject.key)
            typed = await self.push_screen_wait(Change(question, setting, typed, refused))
            if typed is None:
                return
            try:
                value = shared.as_json(typed, setting.value)
                await self._decide(action, replace(subject, value=value))
                return
            except ClientError as error:
                refused = str(error)

    async def _decide(self, action: Action, subject: Subject) -> None:
        assert action.request is not None
        nodes, told = (subject.key, *subject.also), ""
        try:
            for done, node in enumerate(nodes, 1):
                reply = await self._node.act(action.request(replace(subject, key=node)))
                told = f"{reply.text} (log #{reply.index})"
                if subject.also:
                    told = f"{action.title}: {done} of {len(nodes)} nodes (log #{reply.index})"
        finally:  # also what was done before one of them failed
            if told:
                self.notify(told, markup=False)
        await self.look()

    def _cursor(self, listing: str) -> str | None:
        shown = self.query(f"#{listing}").results(ListingView)
        row = next((view.selected for view in shown), None)
        return None if row is None else row.key

    def do_help(self) -> None:
        self.push_screen(Menu(typing=False, readonly=self._readonly), self._chosen)

    def do_command(self) -> None:
        self.push_screen(Menu(typing=True, readonly=self._readonly), self._chosen)

    async def _chosen(self, command: tuple[str, str] | None) -> None:
        if command is not None:
            await self.action_run(*command)

    async def _switch(self, name: ScreenName, followed: ProblemView | None = None) -> None:
        config = self._config()
        self.seen = replace(self.seen, followed=followed)
        _, pane, first = SCREENS[name]
        panes = self.query_one(ContentSwitcher)
        with self.batch_update():
            if not panes.query(pane):
                await panes.mount(pane(id=name))
            panes.current = name
        self._current = name
        self.query_one(first).focus()
        self.query_one(Footer).show(name)
        self.action_choose(config)

    def action_choose(self, config: str) -> None:
        """Select a configuration, on every screen that has them."""
        self.seen = replace(self.seen, config=config)
        self._draw()
        for listing in LISTS_OF_CONFIGS.values():
            for shown in self.query(f"#{listing}").results(ListingView):
                shown.select(config)

    def _config(self) -> str:
        """The configuration that is selected now: a cursor may have moved since it was chosen."""
        listing = LISTS_OF_CONFIGS.get(self._current)
        return (listing and self._cursor(listing)) or self.seen.config

    def _choose_beside(self, step: int) -> None:
        names = [] if self.seen.status is None else [it.name for it in self.seen.status.configs]
        if names:
            self.action_choose(names[(names.index(self._config()) + step) % len(names)])

    do_before = partialmethod(_choose_beside, -1)
    do_after = partialmethod(_choose_beside, 1)

    do_overview = partialmethod(_switch, "overview")
    do_models = partialmethod(_switch, "models")
    do_events = partialmethod(_switch, "events")
    do_members = partialmethod(_switch, "members")
    do_health = partialmethod(_switch, "health")
    do_learning = partialmethod(_switch, "learning")

    async def do_worst(self) -> None:
        """Go to the worst problem; from one or from its cause to the next, and round again."""
        followed = self.seen.followed
        there = self._current == "health" and self.focused and self.focused.id == "causes"
        if not there:
            await self._switch("health")
        problems = self.query_one("#causes", ListingView)
        if followed is not None:
            problems.select(key_of(followed))
        if there or followed is not None:
            problems.action_round()
        else:
            problems.action_to_end(last=False)

    async def _follow(self, problem: ProblemView) -> None:
        """Go to where the cause of a problem is seen, and keep the problem in sight."""
        if self.seen.status is None or self.focused is None:
            return
        self._came_from = self._current, f"#{self.focused.id}"
        screen, listing, key = causes.place(self.seen.status, problem)
        await self._switch(screen, problem)
        if screen == "events":
            self.query_one(EventsPane).open_filter(key)
        shown = self.query_one(f"#{listing}", ListingView)
        shown.focus()
        for item in self.seen.status.work:
            if problem.subject == "work" and str(item.id) == problem.about:
                self.action_choose(item.config)
        shown.select(key)
        self.call_after_refresh(shown.scroll_visible, animate=False)

    async def do_settings(self) -> None:
        await self._switch("settings")
        self.run_worker(self.look(), name="settings")

    async def do_filter(self) -> None:
        if self._current != "events":
            await self._switch("events")
        self.query_one(EventsPane).open_filter()

    async def do_clear(self) -> None:
        if self._current == "events":
            self.query_one(EventsPane).clear_filter()
        if self.seen.followed is not None:
            screen, problems = self._came_from
            await self._switch(screen)
            listing = self.query_one(problems, ListingView)
            if listing.selected is not None:  # without problems the overview has no such list
                listing.focus()
            return
        self.seen = replace(self.seen, faults_only=False)
        self._draw()

    def do_faults(self) -> None:
        self.seen = replace(self.seen, faults_only=not self.seen.faults_only)
        self.notify("only what is failing" if self.seen.faults_only else "everything")
        self._draw()

    async def do_describe(self) -> None:
        view = self.focused.view if isinstance(self.focused, ListingView) else None
        if isinstance(view, ProblemView):
            await self._follow(view)
        elif isinstance(view, msgspec.Struct):
            self.push_screen(Describe(view))

    def do_quit(self) -> None:
        asked = self._farewell is not None and self.screen is self._farewell
        if not self._owns_node or asked:  # ctrl+c twice is a yes
            self.exit()
            return
        self._farewell = Confirm(QUESTION_ON_QUIT, "stop and leave", danger=True)
        self.push_screen(self._farewell, self._leave)

    def _leave(self, yes: bool | None) -> None:
        if yes:
            self.exit()
