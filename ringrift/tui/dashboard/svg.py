"""Make Textual's SVG screenshots render correctly in viewers other than browsers."""

import html
import re
from typing import Final

from rich.cells import cell_len

CELL_WIDTH: Final = 12.2
_TEXT: Final = re.compile(
    r'<text (class="[^"]*") x="([\d.]+)" (y="[\d.]+") textLength="[\d.]+"[^>]*>([^<]*)</text>'
)
_RUN: Final = re.compile(r"[\u2800-\u28ff]|[^\s\u2800-\u28ff]+(?:\s[^\s\u2800-\u28ff]+)*")


def position_text(svg: str) -> str:
    """Give each phrase and each braille character its own position.

    librsvg ignores leading spaces and `textLength`, and fallback fonts draw braille too wide.
    """

    def split(element: re.Match[str]) -> str:
        style, x, y, escaped = element.groups()
        content = html.unescape(escaped)
        return "".join(
            f'<text {style} x="{float(x) + CELL_WIDTH * cell_len(content[: run.start()]):.1f}" {y} '
            f'textLength="{CELL_WIDTH * cell_len(run[0]):.1f}">{html.escape(run[0])}</text>'
            for run in _RUN.finditer(content)
        )

    return _TEXT.sub(split, svg)
