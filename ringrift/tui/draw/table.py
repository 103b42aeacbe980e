"""Tables that sort, filter, fold and mark rows. Only the visible rows are formatted."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    COLUMN_GAP,
    Content,
    Line,
    Link,
    Span,
    accent,
    dim,
    fit,
    join,
    measure,
    rule,
    separate,
    to_plain,
    with_background,
)

SortValue = float | str | None


@dataclass(frozen=True)
class Column[T]:
    """A table column.

    Attributes:
        title: The heading. A column without one cannot be sorted.
        cell: Formats a row's cell.
        sort: Returns a row's sort value. Defaults to the cell's text. None sorts last.
        right: Whether to align the column to the right. Such columns sort in descending order.
        flex: If positive, the column takes the remaining width, and needs at least this much.
        drop: If positive, the column is hidden when the table is too narrow, highest first.
    """

    title: str
    cell: Callable[[T], Content]
    sort: Callable[[T], SortValue] | None = None
    right: bool = False
    flex: int = 0
    drop: int = 0

    def get_sort_value(self, row: T) -> SortValue:
        return self.sort(row) if self.sort else to_plain(join(self.cell(row))).casefold()


@dataclass(frozen=True)
class Folding[T]:
    """Replaces similar rows with one summary row, unless the table is sorted or filtered.

    Attributes:
        group: Returns a row's group, or None if the row is always shown.
        keep: The number of rows of each group to show.
        summarize: Describes the hidden rows of a group.
    """

    group: Callable[[T], str | None]
    keep: int
    summarize: Callable[[Sequence[T]], Content]


@dataclass(frozen=True)
class Table[T]:
    """A table's definition and its rows in their default order.

    Attributes:
        name: Identifies the table's state within its screen.
        title: The panel heading.
        columns: The columns.
        rows: The rows.
        key: Returns a row's unique key, which the cursor and marks follow.
        note: The summary at the right of the heading.
        empty: The text shown when there are no rows.
        subjects: Maps a row to the objects that actions apply to, by kind.
        search: Returns the text that filters match. Defaults to all cells, which is slower.
        is_fault: Selects the rows that remain when only faults are shown.
        folding: How to fold similar rows.
        to_text: Returns the text that copying a row yields. Defaults to its cells.
        headings: Whether to show the column headings.
        follow: Whether the cursor stays on the last row until it is moved.
    """

    name: str
    title: str
    columns: Sequence[Column[T]]
    rows: Sequence[T]
    key: Callable[[T], str]
    note: Content = ""
    empty: str = "None"
    subjects: Callable[[T], Mapping[str, str]] = lambda _: {}
    search: Callable[[T], str] | None = None
    is_fault: Callable[[T], bool] | None = None
    folding: Folding[T] | None = None
    to_text: Callable[[T], str] | None = None
    headings: bool = True
    follow: bool = False

    def format_row(self, row: T) -> str:
        """Return a row as plain text."""
        if self.to_text is not None:
            return self.to_text(row)
        cells = [column.cell(row) for column in self.columns]
        return "  ".join(to_plain(join(cell)).strip() for cell in cells).strip()


@dataclass(slots=True)
class TableState:
    """The part of a table that the user controls. `cursor` is None until it is moved."""

    cursor: str | None = None
    index: int = 0
    offset: int = 0
    sort: str | None = None
    reverse: bool = False
    filter: str = ""
    faults_only: bool = False
    marks: set[str] = field(default_factory=set[str])
    unfolded: set[str] = field(default_factory=set[str])


class FoldedRows(NamedTuple):
    """The summary row of a folded group."""

    group: str
    rows: Sequence[Any]


class TableView[T]:
    """A table arranged according to its state, with the operations that change that state."""

    def __init__(self, table: Table[T], state: TableState) -> None:
        self.table, self.state = table, state
        self.matching = self._sort(self._filter())
        self.entries = self._fold(self.matching)
        self.page_rows = 1
        self._shown_columns = list(table.columns)
        self._restore_cursor()

    def _filter(self) -> Sequence[T]:
        table, rows = self.table, self.table.rows
        if self.state.faults_only and table.is_fault is not None:
            rows = [row for row in rows if table.is_fault(row)]
        if not (words := self.state.filter.casefold().split()):
            return rows
        found = [(row, (table.search or table.format_row)(row).casefold()) for row in rows]
        for word in words:
            if word.startswith("!") and len(word) > 1:
                found = [pair for pair in found if word[1:] not in pair[1]]
            else:
                found = [pair for pair in found if word in pair[1]]
        return [row for row, _ in found]

    def _sort(self, rows: Sequence[T]) -> Sequence[T]:
        column = next((c for c in self.table.columns if c.title == self.state.sort), None)
        if column is None:
            return rows[::-1] if self.state.reverse else rows
        pairs: list[tuple[Any, T]] = [(column.get_sort_value(row), row) for row in rows]
        known = [pair for pair in pairs if pair[0] is not None]
        known.sort(key=lambda pair: pair[0], reverse=column.right != self.state.reverse)
        return [row for _, row in known] + [row for value, row in pairs if value is None]

    def _fold(self, rows: Sequence[T]) -> Sequence[T | FoldedRows]:
        folding, state = self.table.folding, self.state
        if folding is None or state.filter or state.sort:
            return rows
        entries: list[T | FoldedRows] = []
        shown: defaultdict[str, int] = defaultdict(int)
        hidden: dict[str, list[T]] = {}
        for row in rows:
            group = folding.group(row)
            if group is None or group in state.unfolded:
                entries.append(row)
            elif shown[group] < folding.keep:
                shown[group] += 1
                entries.append(row)
            elif group in hidden:
                hidden[group].append(row)
            else:
                hidden[group] = [row]
                entries.append(FoldedRows(group, hidden[group]))
        return entries

    def _get_key(self, entry: T | FoldedRows) -> str:
        return f"+{entry.group}" if isinstance(entry, FoldedRows) else self.table.key(entry)

    def _restore_cursor(self) -> None:
        """Keep the cursor on its row, or at its position if the row has disappeared."""
        state, last = self.state, max(0, len(self.entries) - 1)
        if state.cursor is None:
            state.index = last if self.table.follow else 0
        elif self.entries:
            state.index = min(state.index, last)
            if self._get_key(self.entries[state.index]) != state.cursor:
                self.select(state.cursor)

    @property
    def current(self) -> T | None:
        """The row under the cursor, unless it is a folded group."""
        entry = self.entries[self.state.index] if self.entries else None
        return None if isinstance(entry, FoldedRows) else entry

    @property
    def current_fold(self) -> FoldedRows | None:
        """The folded group under the cursor, if any."""
        entry = self.entries[self.state.index] if self.entries else None
        return entry if isinstance(entry, FoldedRows) else None

    @property
    def marked(self) -> list[T]:
        """The marked rows, including those that the filter hides."""
        marks = self.state.marks
        return [row for row in self.table.rows if self.table.key(row) in marks] if marks else []

    @property
    def selection(self) -> list[T]:
        """The marked rows or, without any, the row under the cursor."""
        return self.marked or ([] if self.current is None else [self.current])

    def select(self, key: str) -> None:
        """Move the cursor to the row with `key`, if there is one."""
        found = (n for n, entry in enumerate(self.entries) if self._get_key(entry) == key)
        self.state.index = next(found, self.state.index)
        if self.entries:
            self.state.cursor = self._get_key(self.entries[self.state.index])

    def move(self, rows: int) -> None:
        """Move the cursor, stopping at the first or last row."""
        if not self.entries:
            return
        state, last = self.state, len(self.entries) - 1
        state.index = max(0, min(last, state.index + rows))
        is_following = self.table.follow and state.index == last
        state.cursor = None if is_following else self._get_key(self.entries[state.index])

    def toggle_mark(self) -> None:
        """Mark or unmark the row or folded group under the cursor, and move down."""
        rows = self.current_fold.rows if self.current_fold else [self.current]
        self._toggle_marks([row for row in rows if row is not None])
        self.move(1)

    def toggle_all_marks(self) -> None:
        """Mark all rows that match the filter, or unmark them if they are all marked."""
        self._toggle_marks(self.matching)

    def _toggle_marks(self, rows: Sequence[T]) -> None:
        keys, marks = set(map(self.table.key, rows)), self.state.marks
        self.state.marks = marks - keys if keys <= marks else marks | keys

    def sort_by(self, title: str | None) -> None:
        """Sort by a column, or restore the default order, and move to the first row."""
        self.state.sort, self.state.reverse, self.state.cursor = title, False, None

    def sort_by_next_column(self) -> None:
        """Cycle through the visible columns and then the default order."""
        order = [None, *(column.title for column in self._shown_columns if column.title)]
        current = order.index(self.state.sort) if self.state.sort in order else 0
        self.sort_by(order[(current + 1) % len(order)])

    @property
    def natural_height(self) -> int:
        """The number of lines needed to show every row."""
        if not self.entries:
            return 2
        return 1 + self.table.headings + len(self.entries)

    def draw(self, width: int, height: int, *, focused: bool) -> list[Line]:
        """Draw the heading and as many rows as fit, scrolling to keep the cursor visible."""
        table, state = self.table, self.state
        self.page_rows = max(1, height - 1 - table.headings)
        state.offset = min(state.offset, state.index, max(0, len(self.entries) - self.page_rows))
        state.offset = max(state.offset, state.index - self.page_rows + 1)
        visible = self.entries[state.offset : state.offset + self.page_rows]
        lines = [self._draw_rule(width, len(visible), focused=focused)]
        if not visible:
            is_filtered = table.rows and (state.filter or state.faults_only)
            return [*lines, join(" ", dim("No matching rows" if is_filtered else table.empty))]
        headings = [self._format_heading(column) for column in table.columns]
        cells = [
            [] if isinstance(entry, FoldedRows) else [join(c.cell(entry)) for c in table.columns]
            for entry in visible
        ]
        measured = [headings] * table.headings + [row for row in cells if row]
        widths = _fit_columns(table.columns, measured, width - 2)
        self._shown_columns = [table.columns[index] for index in widths]
        if table.headings:
            lines.append(join(" ", self._lay_out(headings, widths) if any(cells) else ""))
        for index, (entry, row) in enumerate(zip(visible, cells, strict=True), state.offset):
            has_cursor = focused and index == state.index
            lines.append(self._draw_entry(entry, row, widths, width, has_cursor=has_cursor))
        return lines

    def _format_heading(self, column: Column[T]) -> Line:
        link = Link("column", column.title, self.table.name) if column.title else None
        if column.title != self.state.sort:
            return [Span(column.title, theme.DIM, link)]
        arrow = "▼" if column.right != self.state.reverse else "▲"
        return [Span(f"{column.title} {arrow}", theme.ACCENT, link)]

    def _lay_out(self, cells: Sequence[Line], widths: Mapping[int, int]) -> Line:
        line: Line = []
        for index, width in widths.items():
            if line:
                line.append(Span(" " * COLUMN_GAP))
            line += fit(cells[index], width, right=self.table.columns[index].right)
        return line

    def _draw_entry(
        self,
        entry: T | FoldedRows,
        cells: Sequence[Line],
        widths: Mapping[int, int],
        width: int,
        *,
        has_cursor: bool,
    ) -> Line:
        table, key = self.table, self._get_key(entry)
        if isinstance(entry, FoldedRows):
            assert table.folding is not None
            content = join(table.folding.summarize(entry.rows), dim("  ▸ enter expands"))
            is_marked = table.key(entry.rows[0]) in self.state.marks
        else:
            content = self._lay_out(cells, widths)
            is_marked = key in self.state.marks
        gutter = Span("+", theme.FOCUS) if is_marked else accent("▌" if has_cursor else " ")
        link = Link("row", key, table.name)
        line = [Span(span.text, span.style, link) for span in fit(join(gutter, content), width)]
        return _highlight(line) if has_cursor else line

    def _draw_rule(self, width: int, visible: int, *, focused: bool) -> Line:
        state, marked = self.state, len(self.marked)
        is_scrolled = visible < len(self.entries)
        status: list[Content] = [
            accent(f"/{state.filter}") if state.filter else "",
            accent("faults only") if state.faults_only else "",
            accent(f"{marked:,} marked") if marked else "",
            accent(f"by {state.sort.lower()}") if state.sort and not self.table.headings else "",
            dim(f"{state.offset + 1:,}–{state.offset + visible:,} of {len(self.entries):,}")
            if is_scrolled
            else "",
        ]
        note = self.table.note
        full = separate([dim(note) if isinstance(note, str) else note, *status])
        fits = measure(full) + len(self.table.title) + 6 <= width
        return rule(self.table.title, width, full if fits else separate(status), focused=focused)


def _highlight(line: Line) -> Line:
    """Give a line the cursor's background, on which dim text needs more contrast."""
    lifted = [
        span._replace(style=theme.MUTED) if span.style == theme.DIM else span for span in line
    ]
    return with_background(lifted, theme.CURSOR_BACKGROUND)


def _fit_columns[T](
    columns: Sequence[Column[T]], rows: Sequence[Sequence[Line]], width: int
) -> dict[int, int]:
    """Return the width of each column that fits, by column index."""
    natural = [max((measure(row[n]) for row in rows), default=0) for n in range(len(columns))]
    widths = {
        n: min(natural[n], column.flex or natural[n])
        for n, column in enumerate(columns)
        if natural[n]
    }

    def find_spare() -> int:
        return width - sum(widths.values()) - COLUMN_GAP * (len(widths) - 1)

    for n in sorted(widths, key=lambda n: -columns[n].drop):
        if columns[n].drop and find_spare() < 0:
            del widths[n]
    flexible = [n for n in widths if columns[n].flex]
    for n in flexible:
        wanted = find_spare() if n == flexible[-1] else min(find_spare(), natural[n] - widths[n])
        widths[n] = max(1, widths[n] + wanted)
    return widths
