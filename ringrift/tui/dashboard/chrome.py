"""The header and footer that surround every page."""

from collections.abc import Sequence
from typing import Final

from ringrift.present import text
from ringrift.present.nodes import count_up
from ringrift.present.problems import summarize_health
from ringrift.tui.dashboard.panels.nodes import describe_quorum, format_voter_symbol
from ringrift.tui.dashboard.screens import SCREENS
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Link,
    Span,
    accent,
    bad,
    dim,
    fit,
    good,
    join,
    measure,
    separate,
    spread,
    strong,
    warn,
    with_background,
)
from ringrift.wire.impact import is_unreachable

SPACED_LINES: Final = 32
"""The terminal height from which a blank line follows the header."""
FULL_TABS_COLUMNS: Final = 100
ALWAYS_SHOWN: Final = ("?", "q")


def draw_header(data: ClusterData, screen: str, width: int, *, spaced: bool) -> list[Line]:
    """Draw the tabs and the cluster summary."""
    lines = [_draw_tabs(data, screen, width), _draw_summary(data, width)]
    return [*lines, []] if spaced else lines


def _draw_tabs(data: ClusterData, current: str, width: int) -> Line:
    is_roomy = width >= FULL_TABS_COLUMNS
    tabs = join(" " * is_roomy)
    for number, page in enumerate(SCREENS, 1):
        title, link = (
            page.title if is_roomy else page.short_title or page.title,
            Link("tab", page.name),
        )
        if page.name == current:
            tabs.append(Span(f"[{number} {title}]", theme.ACTIVE_TAB, link))
        else:
            tabs.append(Span(f" {number} ", theme.ACCENT, link))
            tabs.append(Span(title + " " * is_roomy, theme.MUTED, link))
    name = data.get_name(data.status.node_id)
    attached = warn(f"via {name} ") if data.failed_over else Span(f"{name} ", theme.MUTED)
    return with_background(spread(tabs, attached, width), theme.BAR_BACKGROUND)


def _draw_summary(data: ClusterData, width: int) -> Line:
    status = data.status
    if data.disconnected:
        badge = Span(f" ▲ Disconnected for {text.age(data.stale_s)} ", theme.BADGES["bad"])
        return fit(join(" ", badge, " ", bad("Showing old data. "), data.disconnected), width)
    first, *others = summarize_health(status)
    verdict = join(" ", Span(f" {first.text} ", theme.BADGES[first.level]))
    verdict += [(dim if it.level == "note" else warn)(f"  {it.text}") for it in others]
    health = text.health(status.health)
    is_degraded = any(map(is_unreachable, status.nodes))
    nodes = join(
        (bad if is_degraded else strong)(f"{count_up(status)}"), f"/{len(status.nodes)} nodes"
    )
    voters = [format_voter_symbol(data, voter) for voter in status.voters]
    speed = join(strong(text.hourly(status.games_per_s)), " games/h")
    clock = text.time_of_day(status.at)
    via = warn(f"via {data.get_name(status.node_id)} ") if data.failed_over else ""
    layouts: list[tuple[list[Content], Line]] = [
        (
            [
                join("health ", (strong if first.level == "good" else warn)(health)),
                nodes,
                join(voters, " ", describe_quorum(data)),
                speed,
            ],
            join(good("◉"), dim(f" live {clock} ")),
        ),
        (
            [join("health ", strong(health)), nodes, voters, speed],
            join(via or dim(f"{clock[:5]} ")),
        ),
        ([nodes, voters, speed], join(via or dim(f"{clock[:5]} "))),
    ]
    line: Line = []
    for (parts, right), gap in zip(layouts, ("   ", "  ", "  "), strict=True):
        line = join(verdict, "  ", separate(parts, gap))
        if measure(line) + measure(right) < width:
            return spread(line, right, width)
    return fit(line, width)


def draw_footer(data: ClusterData, hints: Sequence[tuple[str, str]], width: int) -> Line:
    """Draw as many key hints as fit. Help and quit are always shown."""
    formatted = {key: join(accent(key), Span(f" {label}  ", theme.MUTED)) for key, label in hints}
    last = join(*(formatted.pop(key) for key in ALWAYS_SHOWN))
    mode = join() if data.access.actions else join(dim("read-only "))
    line = join(" ")
    for hint in formatted.values():
        if measure(line) + measure(hint) + measure(last) + measure(mode) >= width:
            break
        line += hint
    right = mode or join(dim(f"ringrift {data.status.version} "))
    return with_background(spread(line + last, right, width), theme.BAR_BACKGROUND)


def draw_waiting_screen(message: str, width: int, height: int) -> list[Line]:
    """Draw the terminal before the first status has arrived."""
    lines: list[Line] = [[] for _ in range(height)]
    lines[min(1, height - 1)] = join(" ", warn("◌ Connecting… "), message)
    lines[-1] = with_background(fit(join(" ", accent("q"), " quit"), width), theme.BAR_BACKGROUND)
    return [fit(line, width) for line in lines]
