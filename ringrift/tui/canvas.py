"""The widget that displays a drawn page."""

from functools import lru_cache

from rich.cells import cell_len
from rich.segment import Segment
from rich.style import Style
from textual.geometry import Region
from textual.strip import Strip
from textual.widget import Widget

from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, Link


@lru_cache(maxsize=512)
def _parse_style(style: str, color_system: str | None) -> Style:
    complete = style if " on " in style else f"{style} on {theme.BACKGROUND}"
    return Style.parse(theme.adapt_style(complete, color_system))


class Canvas(Widget):
    """Displays lines of the widget's exact width, repainting only those that changed."""

    ALLOW_SELECT = False

    def __init__(self, color_system: str | None) -> None:
        super().__init__()
        self._color_system = color_system
        self.lines: list[Line] = []

    def show(self, lines: list[Line]) -> None:
        previous, self.lines = self.lines, lines
        if len(previous) != len(lines):
            self.refresh()
            return
        changed = [
            y for y, (old, new) in enumerate(zip(previous, lines, strict=True)) if old != new
        ]
        if changed:
            self.refresh(*(Region(0, y, self.size.width, 1) for y in changed))

    def render_line(self, y: int) -> Strip:
        segments: list[Segment] = []
        for text, style, _ in self.lines[y] if y < len(self.lines) else ():
            parsed = _parse_style(style, self._color_system)
            # Merging spaces into the previous segment reduces the output by about half.
            if (
                segments
                and (last := segments[-1]).style is not None
                and (
                    last.style is parsed
                    or (text.isspace() and last.style.bgcolor == parsed.bgcolor)
                )
            ):
                segments[-1] = Segment(last.text + text, last.style)
            elif text:
                segments.append(Segment(text, parsed))
        return Strip(segments)

    def find_link(self, x: int, y: int) -> Link | None:
        """Return what a click at a position selects."""
        for span in self.lines[y] if y < len(self.lines) else ():
            x -= cell_len(span.text)
            if x < 0:
                return span.link
        return None
