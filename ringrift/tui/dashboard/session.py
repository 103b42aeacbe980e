"""Navigation and key handling, without I/O. Keys that need the application return an intent."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Literal

from ringrift.tui.dashboard import chrome
from ringrift.tui.dashboard.actions import (
    ACTIONS_BY_COMMAND,
    GLOBAL_ACTIONS,
    Action,
    explain_unavailable,
    is_applicable,
)
from ringrift.tui.dashboard.page import Frame, Page, PageState, Route
from ringrift.tui.dashboard.panels.configs import CONFIG_TABLE
from ringrift.tui.dashboard.panels.join_requests import draw_join_banner
from ringrift.tui.dashboard.panels.problems import PROBLEM_TABLE, draw_problem_banner, find_cause
from ringrift.tui.dashboard.queries import MODELS, Query
from ringrift.tui.dashboard.screens import PAGES, SCREENS
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Line, Link, fit, join, pad, warn
from ringrift.tui.draw.table import TableState, TableView

DETAIL_PAGES: Final = {"work": "work-item", "model": "model", "opponent": "model", "node": "node"}
"""The page that `enter` opens for each kind of subject, in order of preference."""


@dataclass(frozen=True, slots=True)
class RunAction:
    """Confirm and submit an action. `value` prefills the setting editor."""

    action: Action
    subjects: Sequence[str]
    value: str = ""


@dataclass(frozen=True, slots=True)
class CopyText:
    """Copy text to the clipboard."""

    text: str


@dataclass(frozen=True, slots=True)
class ShowObstacle:
    """Explain why a key's action is unavailable."""

    message: str


Intent = RunAction | ShowObstacle | CopyText | Literal["filter", "palette", "help", "quit"]


@dataclass(frozen=True, slots=True)
class Binding:
    """A key that applies now. It appears in the footer if `hint` is set."""

    keys: tuple[str, ...]
    hint: str
    label: str
    run: Callable[[], Intent | None]
    uses_table: bool = False


class Session:
    """The user's position in the dashboard: the open pages and their selections."""

    def __init__(self, screen: str = "overview") -> None:
        self.frame: Frame | None = None
        """The latest frame, which determines what keys do."""
        self._routes = [Route(screen)]
        self._states: dict[tuple[str, str], PageState] = {}
        self._config = ""

    @property
    def route(self) -> Route:
        return self._routes[-1]

    @property
    def page(self) -> Page:
        return PAGES[self.route.page]

    @property
    def _screen(self) -> str:
        """The highlighted tab. The log viewer belongs to the page that opened it."""
        page = next(PAGES[route.page] for route in reversed(self._routes) if route.page != "logs")
        return page.parent or page.name

    @property
    def state(self) -> PageState:
        return self._states.setdefault((self.route.page, self.route.argument), PageState())

    @property
    def queries(self) -> list[Query[Any]]:
        """The queries that the latest frame used."""
        return [] if self.frame is None else self.frame.queries

    @property
    def _table_state(self) -> TableState:
        view = None if self.frame is None else self.frame.focused
        return TableState() if view is None else view.state

    @property
    def table_filter(self) -> str:
        """The filter of the focused table."""
        return self._table_state.filter

    @table_filter.setter
    def table_filter(self, words: str) -> None:
        state = self._table_state
        if words != state.filter:
            state.filter, state.cursor = words, None

    def clear_marks(self, intent: RunAction) -> None:
        """Unmark the rows of the focused table if an action was applied to them."""
        if self.frame and self.frame.list_subjects(intent.action.subject) == intent.subjects:
            self._table_state.marks.clear()

    def render(self, data: ClusterData, width: int, height: int) -> list[Line]:
        """Draw the whole terminal: header, page and footer."""
        header = chrome.draw_header(data, self._screen, width, spaced=height >= chrome.SPACED_LINES)
        header += draw_join_banner(data)
        header += draw_problem_banner(data, self.route.problem, width, (height - 4) // 3)
        room = max(1, height - len(header) - 1)
        body = self.draw_page(data, width, room)[:room]
        hints = [(binding.hint, binding.label) for binding in self.list_bindings() if binding.hint]
        if error := data.find_stale_error([MODELS, *self.queries]):
            body = [*pad(body, room)[:-1], join(warn(" △ Some data is out of date: "), error)]
        lines = [*header, *pad(body, room), chrome.draw_footer(data, hints, width)]
        return [fit(line, width) for line in lines[:height]]

    def draw_page(
        self, data: ClusterData, width: int, height: int, *, plain: bool = False
    ) -> list[Line]:
        """Draw the current page without the header and footer."""
        if self._config not in data.configs:
            names = sorted(data.configs, key=lambda name: not data.configs[name].is_scheduled)
            self._config = next(iter(names), "")
        self.state.tables.setdefault(CONFIG_TABLE, TableState()).cursor = self._config
        self.frame = Frame(data, self.route, self.state, width, height, self._config, plain)
        lines = self.page.draw(self.frame)
        self._read_selected_config(self.frame)
        if self._config != self.frame.config:  # A filter has hidden the selected configuration.
            return self.draw_page(data, width, height, plain=plain)
        if self.route.problem:
            self.frame.subjects["problem"] = self.route.problem
        if (code := data.next_join_request) is not None:
            self.frame.subjects["request"] = code
        return lines

    # Navigation.

    def show_screen(self, name: str) -> None:
        """Switch to a screen, closing any detail pages."""
        self._routes = [Route(name)]
        self._states = {key: state for key, state in self._states.items() if not key[1]}

    def open(self, route: Route) -> None:
        """Open a page, from which `esc` returns."""
        if route in self._routes:
            del self._routes[self._routes.index(route) + 1 :]
        else:
            self._routes.append(route)

    def _go_back(self) -> None:
        route = self._routes.pop()
        if route.argument:
            self._states.pop((route.page, route.argument), None)

    def _open_cause(self, data: ClusterData, key: str) -> None:
        problem = data.problems[key]
        if problem.subject == "config":
            self._config = problem.about
        self.open(find_cause(data, problem))

    def _select_next_problem(self, data: ClusterData) -> None:
        """Select the worst problem on the Overview, or the next one if a problem is selected."""
        keys, frame = list(data.problems), self.frame
        selected = frame.list_subjects("problem") if frame and self._has_visited_problems else []
        position = keys.index(selected[0]) + 1 if selected and selected[0] in keys else 0
        self.show_screen("overview")
        self.state.focus = PROBLEM_TABLE
        self.state.tables[PROBLEM_TABLE] = TableState(cursor=keys[position % len(keys)])

    def _leave_problems(self) -> None:
        self.state.focus = CONFIG_TABLE

    @property
    def _has_visited_problems(self) -> bool:
        is_focused = self.route.page == "overview" and self.state.focus == PROBLEM_TABLE
        return is_focused or bool(self.route.problem)

    # Input.

    def is_bound(self, key: str) -> bool:
        """Return whether a key has an effect on the current frame."""
        is_pending_filter = key == "slash" and self.frame is not None and not self.frame.tables
        return not is_pending_filter and any(key in each.keys for each in self.list_bindings())

    def handle_key(self, key: str) -> Intent | None:
        """Apply a key. Call `render` afterwards, before the next key."""
        binding = next((each for each in self.list_bindings() if key in each.keys), None)
        if binding is None:
            return None
        frame, config = self.frame, self._config
        if frame is not None and frame.focused is not None and binding.uses_table:
            frame.state.focus = frame.focused.table.name  # A new panel must not take the focus.
        intent = binding.run()
        if frame is not None and self._config == config:
            self._read_selected_config(frame)
        return intent

    def handle_click(self, link: Link) -> None:
        """Select a tab or row, or sort by a column."""
        if link.kind == "tab":
            self.show_screen(link.key)
        elif self.frame is not None and (view := self.frame.tables.get(link.table)):
            self.state.focus = link.table
            if link.kind == "row":
                view.select(link.key)
            elif view.state.sort == link.key:
                view.state.reverse = not view.state.reverse
            else:
                view.sort_by(link.key)
            self._read_selected_config(self.frame)

    def _read_selected_config(self, frame: Frame) -> None:
        view = frame.tables.get(CONFIG_TABLE)
        row = None if view is None else view.current
        self._config = frame.config if view is None or row is None else view.table.key(row)

    def list_bindings(self) -> list[Binding]:
        """Return the keys that apply now, in footer order. The first match handles a key."""
        frame, bindings = self.frame, list[Binding]()
        if frame is not None:
            bindings += self._bind_navigation(frame)
            bindings += _bind_actions(frame, (*GLOBAL_ACTIONS, *self.page.actions))
            bindings += [
                Binding(key.keys, key.hint, key.label, partial(key.run, frame))
                for key in self.page.keys
                if key.applies(frame)
            ]
            bindings += self._bind_escape(frame)
            if frame.data.problems:
                select = partial(self._select_next_problem, frame.data)
                bindings.append(Binding(("exclamation_mark",), "!", "problems", select))
            if frame.focused is not None:
                bindings += _bind_table(frame, frame.focused)
            else:  # The field absorbs the typed words, which must not run as actions.
                bindings.append(Binding(("slash",), "", "filter", lambda: "filter"))
            bindings.append(Binding(("colon", "ctrl+p"), ":", "command", lambda: "palette"))
            bindings += _bind_actions(frame, self.page.rare_actions)
        return [
            *bindings,
            *(
                Binding((str(number),), "", page.title, partial(self.show_screen, page.name))
                for number, page in enumerate(SCREENS, 1)
            ),
            Binding(("question_mark",), "?", "help", lambda: "help"),
            Binding(("q",), "q", "quit", lambda: "quit"),
        ]

    def _bind_navigation(self, frame: Frame) -> list[Binding]:
        bindings: list[Binding] = []
        view = frame.focused
        row: Mapping[str, str] = {}
        if view is not None and view.current is not None:
            row = view.table.subjects(view.current)
        if view is not None and (fold := view.current_fold) is not None:
            expand = partial(view.state.unfolded.add, fold.group)
            bindings.append(Binding(("enter",), "enter", "expand", expand))
        elif row.get("problem") in frame.data.problems:
            cause = partial(self._open_cause, frame.data, row["problem"])
            bindings.append(Binding(("enter",), "enter", "cause", cause))
        elif route := self._find_detail_route(row):
            bindings.append(Binding(("enter",), "enter", "open", lambda: self.open(route)))
        log = _find_log_route(frame, {**frame.subjects, **row})
        if log is not None and self.route.page != "logs":
            # Without a selected node or job, the key opens the attached node's log.
            hint = "l" if {"node", "work"} & {*frame.subjects, *row} else ""
            bindings.append(Binding(("l",), hint, "logs", lambda: self.open(log)))
        return bindings

    def _find_detail_route(self, subjects: Mapping[str, str]) -> Route | None:
        routes = [Route(page, subjects[k]) for k, page in DETAIL_PAGES.items() if k in subjects]
        if "config" in subjects:
            routes.append(Route("models" if self.route.page == "learning" else "learning"))
        return next((route for route in routes if route[:2] != self.route[:2]), None)

    def _bind_escape(self, frame: Frame) -> list[Binding]:
        """Bind `esc` to the innermost thing that can be undone."""
        state = self._table_state

        def clear_filter() -> None:
            state.filter, state.faults_only = "", False

        if state.filter or state.faults_only:
            return [Binding(("escape",), "esc", "clear filter", clear_filter)]
        if frame.focused is not None and frame.focused.marked:
            return [Binding(("escape",), "esc", "unmark", state.marks.clear)]
        if len(self._routes) > 1:
            return [Binding(("escape", "minus"), "esc", "back", self._go_back)]
        if self.route.page == "overview" and self.state.focus == PROBLEM_TABLE:
            return [Binding(("escape",), "esc", "back", self._leave_problems)]
        if state.unfolded:
            return [Binding(("escape",), "esc", "collapse", state.unfolded.clear)]
        return []


def _bind_actions(frame: Frame, commands: Sequence[str]) -> list[Binding]:
    bindings: list[Binding] = []
    for action in (ACTIONS_BY_COMMAND[command] for command in commands):
        subjects = frame.list_subjects(action.subject)
        if not is_applicable(action, frame.data, subjects):
            continue
        if reason := explain_unavailable(action, frame.data):
            explain = partial(ShowObstacle, f"Cannot run {action.command}: {reason}.")
            bindings.append(Binding((action.key,), "", action.label, explain))
        else:
            run = partial(RunAction, action, subjects)
            bindings.append(Binding((action.key,), action.key, action.label, run))
    return bindings


def _find_log_route(frame: Frame, subjects: dict[str, str]) -> Route | None:
    """Return the log of the selected work item or node, or else of the attached node."""
    data = frame.data
    if not data.access.logs:
        return None
    if "work" in subjects:
        item = data.work.get(subjects["work"])
        never_ran = item is not None and not (item.attempts or item.node or item.last_node)
        return None if never_ran else Route("logs", f"#{subjects['work']}")
    return Route("logs", subjects.get("node", data.status.node_id))


def _bind_table(frame: Frame, view: TableView[Any]) -> list[Binding]:
    state, rows, names = view.state, len(view.entries), list(frame.tables)

    def reverse() -> None:
        state.reverse, state.cursor = not state.reverse, None

    def toggle_faults() -> None:
        state.faults_only, state.cursor = not state.faults_only, None

    def focus(step: int) -> None:
        frame.state.focus = names[(names.index(view.table.name) + step) % len(names)]

    def copy() -> CopyText:
        return CopyText("\n".join(map(view.table.format_row, view.selection)))

    bindings = [
        Binding(("down", "j"), "", "next row", lambda: view.move(1)),
        Binding(("up", "k"), "", "previous row", lambda: view.move(-1)),
        Binding(("pagedown", "ctrl+f"), "", "next page", lambda: view.move(view.page_rows)),
        Binding(("pageup", "ctrl+b"), "", "previous page", lambda: view.move(-view.page_rows)),
        Binding(("g", "home"), "", "first row", lambda: view.move(-rows)),
        Binding(("G", "end"), "", "last row", lambda: view.move(rows)),
        Binding(("slash",), "/", "filter", lambda: "filter"),
    ]
    if rows:
        bindings += [
            Binding(("space",), "space", "mark", view.toggle_mark),
            Binding(("ctrl+a",), "", "mark all", view.toggle_all_marks),
            Binding(("s",), "s", "sort", view.sort_by_next_column),
            Binding(("S",), "", "reverse", reverse),
        ]
    if len(names) > 1:
        bindings.append(Binding(("tab",), "tab", "next panel", lambda: focus(1)))
        bindings.append(Binding(("shift+tab",), "", "previous panel", lambda: focus(-1)))
    if view.table.is_fault is not None:
        bindings.append(Binding(("f",), "f", "faults", toggle_faults))
    if view.selection:
        bindings.append(Binding(("y",), "y", "copy", copy))
    return [replace(binding, uses_table=True) for binding in bindings]
