"""The small elements that the screens share."""

from ringrift.present.board import SEAT_SYMBOLS
from ringrift.tui.draw import theme
from ringrift.tui.draw.board import SEAT_COLORS
from ringrift.tui.draw.lines import Content, Line, Link, Span, join, measure, wrap


def with_link(content: Content, link: Link) -> Line:
    return [span._replace(link=link) for span in join(content)]


def draw_key(shown: str, label: str, key: str = "", kind: str = "key") -> Line:
    """Draw a key and its purpose. A click presses `key` or, with the kind `answer`, submits it."""
    return with_link([Span(shown, theme.FOCUS), Span(f" {label}")], Link(kind, key or shown))


def draw_seat(seat: int, text: str) -> Span:
    """Draw text after the symbol of a seat, which starts at 1."""
    return Span(f"{SEAT_SYMBOLS[seat - 1]} {text}", f"bold {SEAT_COLORS[seat - 1]}")


def draw_entry(label: Content, text: str, width: int, style: str = theme.PLAIN) -> list[Line]:
    """Wrap text beside a styled label."""
    indent = measure(join(label))
    return [
        join(" " * indent if number else label, line)
        for number, line in enumerate(wrap(text, width - indent, style))
    ]


def center(lines: list[Line], width: int) -> list[Line]:
    margin = " " * ((width - max(map(measure, lines), default=0)) // 2)
    return [join(margin, line) for line in lines]
