"""The interface between screens and the dashboard: pages, their state and the frames they draw."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from ringrift.tui.dashboard.queries import Query, query_model
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Line, stack
from ringrift.tui.draw.table import Table, TableState, TableView
from ringrift.wire.games import GameSummaryView
from ringrift.wire.views import ModelView

WIDE_COLUMNS: Final = 110
VERY_WIDE_COLUMNS: Final = 170
TALL_LINES: Final = 28


class Route(NamedTuple):
    """A page and what it shows, such as a node ID. `problem` is the problem that led to it."""

    page: str
    argument: str = ""
    problem: str = ""


@dataclass(slots=True)
class PageState:
    """What the user has selected on a page.

    Attributes:
        tables: The state of each table, by name.
        focus: The name of the table that receives keys. Defaults to the first table.
        alternate: Whether the page shows its alternative view, such as all events.
        axis: The index of the Elo curve's horizontal axis.
        game: The game shown on the Games screen.
        step: The number of moves shown, or None until the user changes it.
        playing: Whether the game advances automatically.
    """

    tables: dict[str, TableState] = field(default_factory=dict[str, TableState])
    focus: str | None = None
    alternate: bool = False
    axis: int = 0
    game: GameSummaryView | None = None
    step: int | None = None
    playing: bool = False


@dataclass(slots=True)
class Frame:
    """The inputs for drawing a page once. It records the tables and queries that the page uses.

    Attributes:
        data: The cluster data.
        route: The page and its argument.
        state: The page's state.
        width: The available columns.
        height: The available lines.
        config: The selected game configuration, which all screens share.
        plain: Whether the output is a text report, in which tables show all of their rows.
        subjects: The objects that actions apply to when the selected row has none, by kind.
    """

    data: ClusterData
    route: Route
    state: PageState
    width: int
    height: int
    config: str
    plain: bool = False
    subjects: dict[str, str] = field(default_factory=dict[str, str])
    tables: dict[str, TableView[Any]] = field(default_factory=dict[str, TableView[Any]])
    queries: list[Query[Any]] = field(default_factory=list[Query[Any]])

    @property
    def is_wide(self) -> bool:
        """Whether there is room for two columns of panels."""
        return self.width >= WIDE_COLUMNS

    @property
    def is_very_wide(self) -> bool:
        """Whether there is room for three columns of panels."""
        return self.width >= VERY_WIDE_COLUMNS

    @property
    def is_tall(self) -> bool:
        """Whether there is room for secondary panels."""
        return self.height >= TALL_LINES

    @property
    def gap(self) -> int:
        """The number of blank lines between panels."""
        return int(self.is_tall)

    @property
    def focused(self) -> TableView[Any] | None:
        """The table that receives keys."""
        return self.tables.get(self.state.focus or "") or next(iter(self.tables.values()), None)

    def fetch[T](self, query: Query[T]) -> T | None:
        """Return a query's latest result, and keep it updated while the page uses it."""
        self.queries.append(query)
        return self.data.get(query)

    def fetch_details(self, model: ModelView) -> ModelView | None:
        """Return a listed model with its checks and panel, or None until they are loaded."""
        if model.sha256 in self.data.models.detailed:
            return model
        view = self.fetch(query_model(model.sha256))
        models = () if view is None else view.models
        return next((each for each in models if each.sha256 == model.sha256), None)

    def arrange[T](self, table: Table[T]) -> TableView[T]:
        """Apply the user's sorting, filter and cursor to a table, and add it to the tab order."""
        view = TableView(table, self.state.tables.setdefault(table.name, TableState()))
        self.tables[table.name] = view
        return view

    def draw(self, view: TableView[Any], width: int, height: int) -> list[Line]:
        """Draw an arranged table in at most `height` lines."""
        if self.plain:
            return view.draw(width, view.natural_height, focused=False)
        return view.draw(width, height, focused=view is self.focused)

    def draw_stacked(self, views: Sequence[TableView[Any]], width: int, height: int) -> list[Line]:
        """Draw tables below each other, shortening the longest until they fit."""
        heights = [min(view.natural_height, height) for view in views]
        while sum(heights) + self.gap * (len(views) - 1) > height and max(heights) > 3:
            heights[heights.index(max(heights))] -= 1
        blocks = (self.draw(view, width, h) for view, h in zip(views, heights, strict=True))
        return stack(*blocks, gap=self.gap)

    def list_subjects(self, kind: str) -> list[str]:
        """Return the selected objects of a kind: the marked rows, the cursor row or the page's."""
        view = self.focused
        rows = [] if view is None else [view.table.subjects(row) for row in view.selection]
        found = list(dict.fromkeys(row[kind] for row in rows if kind in row))
        return found or ([self.subjects[kind]] if kind in self.subjects else [])


@dataclass(frozen=True, slots=True)
class PageKey:
    """A key that changes a page's own state.

    Attributes:
        keys: Textual key names.
        hint: The key as shown in the footer, or an empty string to omit it.
        label: What the key does.
        run: Changes the frame's `state` or `config`.
        applies: Whether the key has an effect now.
    """

    keys: tuple[str, ...]
    hint: str
    label: str
    run: Callable[[Frame], None]
    applies: Callable[[Frame], bool] = lambda _: True


@dataclass(frozen=True, slots=True)
class Page:
    """A screen or detail page.

    Attributes:
        name: The name in routes and in `--screen`.
        title: The tab label.
        draw: Returns the page's lines.
        actions: The commands of the actions that the page offers by key.
        rare_actions: Further commands, which the footer shows only if there is room.
        keys: The page's own keys, which take precedence over table keys.
        short_title: The tab label on narrow terminals, if different.
        parent: For a detail page, the screen that it belongs to.
        animate: Advances the page by one step while `PageState.playing` is set.
        json: The client calls whose results `--once --json` prints, by field name.
    """

    name: str
    title: str
    draw: Callable[[Frame], list[Line]]
    actions: Sequence[str] = ()
    rare_actions: Sequence[str] = ()
    keys: Sequence[PageKey] = ()
    short_title: str = ""
    parent: str = ""
    animate: Callable[[Frame], None] | None = None
    json: Sequence[str] = ("status",)


def toggle_alternate(key: str, label: str) -> PageKey:
    """Return a key that switches between a page's two views."""

    def toggle(frame: Frame) -> None:
        frame.state.alternate = not frame.state.alternate

    return PageKey((key,), key, label, toggle)
