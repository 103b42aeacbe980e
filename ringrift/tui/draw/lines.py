"""Styled lines of text and their layout. Text is never interpreted as markup."""

import textwrap
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from rich.cells import cell_len, set_cell_size

from ringrift.tui.draw import theme

COLUMN_GAP = 2


class Link(NamedTuple):
    """What a mouse click selects, such as a `tab`, a table's `row` or a board's `cell`."""

    kind: str
    key: str
    table: str = ""


class Span(NamedTuple):
    """A run of text in one style."""

    text: str
    style: str = theme.PLAIN
    link: Link | None = None


Line = list[Span]
Content = str | Span | Line
"""Anything that `join` can turn into a line."""


def dim(text: str) -> Span:
    return Span(text, theme.DIM)


def strong(text: str) -> Span:
    return Span(text, theme.STRONG)


def accent(text: str) -> Span:
    return Span(text, theme.ACCENT)


def good(text: str) -> Span:
    return Span(text, theme.GOOD)


def warn(text: str) -> Span:
    return Span(text, theme.WARN)


def bad(text: str) -> Span:
    return Span(text, theme.BAD)


def join(*parts: Content) -> Line:
    """Concatenate strings, spans and lines."""
    line: Line = []
    for part in parts:
        if isinstance(part, str):
            line.append(Span(part))
        elif isinstance(part, Span):
            line.append(part)
        else:
            line += part
    return line


def separate(parts: Iterable[Content], separator: str = " · ") -> Line:
    """Concatenate the non-empty parts with a dim separator between them."""
    line: Line = []
    for part in parts:
        if to_plain(spans := join(part)):
            line += [dim(separator), *spans] if line else spans
    return line


def to_plain(line: Line) -> str:
    """Return a line's text without styles."""
    return "".join([span.text for span in line])


def _measure_text(text: str) -> int:
    return len(text) if text.isascii() else cell_len(text)


def measure(line: Line) -> int:
    """Return a line's width in terminal cells."""
    return sum([_measure_text(span.text) for span in line])


def fit(content: Content, width: int, *, right: bool = False) -> Line:
    """Pad content to exactly `width` cells, or truncate it with an ellipsis."""
    line = join(content)
    spare = width - measure(line)
    if spare >= 0:
        padding = [Span(" " * spare)] if spare else []
        return padding + line if right else line + padding
    kept: Line = []
    room = width - 1
    for span in line if width > 0 else ():
        needed = _measure_text(span.text)
        if needed > room:
            kept.append(span._replace(text=set_cell_size(span.text, room) + "…"))
            break
        kept.append(span)
        room -= needed
    return kept


def spread(left: Content, right: Content, width: int) -> Line:
    """Align content to both edges. The right part is dropped if both do not fit."""
    first, last = join(left), join(right)
    gap = width - measure(first) - measure(last)
    return fit(first, width) if gap < 1 else [*first, Span(" " * gap), *last]


def with_background(line: Line, color: str) -> Line:
    """Set the background of every span that has none."""
    return [
        span if " on " in span.style else Span(span.text, f"{span.style} on {color}", span.link)
        for span in line
    ]


def rule(title: str, width: int, note: Content = "", *, focused: bool = False) -> Line:
    """Draw a panel's heading. It is heavy when the panel has the focus."""
    dash, style = ("━", theme.ACCENT) if focused else ("─", theme.RULE)
    head = join(Span(dash, style), Span(f" {title} ", theme.FOCUS if focused else theme.STRONG))
    note = join(dim(note) if isinstance(note, str) else note)
    tail = join(" ", note, " ", Span(dash, style)) if measure(note) else []
    if measure(head) + measure(tail) > width:
        tail = []
    return fit([*head, Span(dash * (width - measure(head) - measure(tail)), style), *tail], width)


def panel(
    title: str, body: Sequence[Content], width: int, note: Content = "", height: int | None = None
) -> list[Line]:
    """Draw a heading and an indented body. Lines beyond `height` are counted instead of shown."""
    lines = [join(" ", content) for content in body]
    if height is not None and len(lines) > height - 1:
        shown = max(0, height - 2)
        lines = [*lines[:shown], join(dim(f" + {len(lines) - shown} more lines"))][: height - 1]
    return [rule(title, width, note), *lines]


def wrap(text: str, width: int, style: str = theme.PLAIN, label: str = "") -> list[Line]:
    """Wrap text at spaces, with a dim label before the first line and a matching indent after."""
    parts = textwrap.wrap(text, max(8, width - len(label)), break_on_hyphens=False)
    return [
        [dim(" " * len(label) if number else label), Span(part, style)]
        for number, part in enumerate(parts)
    ]


def align(rows: Sequence[Sequence[Content]]) -> list[Line]:
    """Left-align rows of cells in columns."""
    cells = [[join(cell) for cell in row] for row in rows]
    widths = [max(map(measure, column)) + COLUMN_GAP for column in zip(*cells, strict=True)]
    return [
        join(*(fit(cell, width) for cell, width in zip(row[:-1], widths, strict=False)), row[-1])
        for row in cells
    ]


def pad(lines: list[Line], height: int) -> list[Line]:
    """Add blank lines until there are at least `height`."""
    return lines + [[] for _ in range(height - len(lines))]


def stack(*blocks: list[Line], gap: int = 1) -> list[Line]:
    """Place the non-empty blocks below each other."""
    lines: list[Line] = []
    for block in blocks:
        if block:
            lines = [*pad(lines, len(lines) + gap), *block] if lines else list(block)
    return lines


def beside(*blocks: tuple[list[Line], int]) -> list[Line]:
    """Place blocks, each given with its width, next to each other."""
    height = max(len(lines) for lines, _ in blocks)
    rows: list[Line] = [[] for _ in range(height)]
    for number, (lines, width) in enumerate(blocks):
        for row, line in zip(rows, pad(lines, height), strict=True):
            row += join(" " * COLUMN_GAP if number else "", fit(line, width))
    return rows


def split_width(width: int, *shares: float) -> list[int]:
    """Divide a width into columns for `beside`, in proportion to `shares`."""
    room = width - COLUMN_GAP * (len(shares) - 1)
    widths = [int(room * share / sum(shares)) for share in shares[:-1]]
    return [*widths, room - sum(widths)]
