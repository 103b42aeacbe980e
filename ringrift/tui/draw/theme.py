"""The dashboard's colors and text styles.

Styles are Rich style definitions. Color always repeats a symbol or word, so screens remain legible
without it.
"""

from typing import Final

BACKGROUND: Final = "#0e131b"
BAR_BACKGROUND: Final = "#161d29"
CURSOR_BACKGROUND: Final = "#20344f"
TAB_BACKGROUND: Final = "#2b4a73"
WHITE: Final = "#f2f5f9"
RED: Final = "#ff7a6b"
AMBER: Final = "#ffb454"
GOLD: Final = "#ffd866"

PLAIN: Final = "#c3ccd9"
MUTED: Final = "#8794a8"
DIM: Final = "#707d91"
RULE: Final = "#35435a"
ACCENT: Final = "#6cb8ff"
GOOD: Final = "#5fd0b8"
STRONG: Final = f"bold {WHITE}"
FOCUS: Final = f"bold {ACCENT}"
CHAMPION: Final = f"bold {GOLD}"
WARN: Final = f"bold {AMBER}"
BAD: Final = f"bold {RED}"
ACTIVE_TAB: Final = f"{STRONG} on {TAB_BACKGROUND}"
BADGES: Final = {
    "good": f"{BACKGROUND} on {GOOD}",
    "warn": f"bold {BACKGROUND} on {AMBER}",
    "bad": f"bold {BACKGROUND} on {RED}",
}
AGE_RAMP: Final = ("#44546c", "#4f7396", "#78a3ad", "#d3be6a", AMBER)
"""From recent to nearly overdue."""
LOAD_RAMP: Final = ("#28535f", "#2f7480", "#3c9a97", GOOD, "#b4f5e0")
"""From idle to busy. High load is desirable, so it is bright rather than a warning color."""

_SUBSTITUTES: Final = {
    BACKGROUND: (233, 0),
    BAR_BACKGROUND: (235, 0),
    CURSOR_BACKGROUND: (237, 4),
    TAB_BACKGROUND: (24, 4),
    WHITE: (255, 15),
    PLAIN: (252, 7),
    MUTED: (246, 7),
    DIM: (244, 8),
    RULE: (239, 8),
    ACCENT: (75, 12),
    GOOD: (79, 6),
    GOLD: (221, 11),
    AMBER: (215, 11),
    RED: (209, 9),
    AGE_RAMP[0]: (240, 8),
    AGE_RAMP[1]: (67, 8),
    AGE_RAMP[2]: (109, 7),
    AGE_RAMP[3]: (179, 3),
    LOAD_RAMP[0]: (23, 6),
    LOAD_RAMP[1]: (30, 6),
    LOAD_RAMP[2]: (37, 6),
    LOAD_RAMP[4]: (158, 14),
}
"""The 256-color and 16-color substitutes. Automatic conversion turns the dark blues into black."""


def adapt_style(style: str, color_system: str | None) -> str:
    """Replace a style's colors with their substitutes for a Rich color system."""
    if color_system not in ("256", "standard"):
        return style
    choice = 0 if color_system == "256" else 1
    return " ".join(
        f"color({_SUBSTITUTES[word][choice]})" if word in _SUBSTITUTES else word
        for word in style.split()
    )
