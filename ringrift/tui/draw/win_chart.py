"""Chart each seat's probability of winning over the course of a game."""

from collections.abc import Sequence

from ringrift.tui.draw import theme
from ringrift.tui.draw.board import SEAT_COLORS
from ringrift.tui.draw.charts import Series, draw_lines
from ringrift.tui.draw.lines import Line


def draw_win_chart(
    estimates: Sequence[tuple[int, Sequence[float]]],
    seats: Sequence[int],
    current: int,
    last: int,
    size: tuple[int, int],
) -> list[Line]:
    """Draw a line for each of `seats`, which start at 0.

    Args:
        estimates: Step numbers in ascending order, each with every seat's probability.
        seats: The seats to draw.
        current: The step after which the lines are dim.
        last: The game's last step.
        size: The chart's columns and lines.
    """
    earlier = [each for each in estimates if each[0] <= current]
    later = [each for each in estimates if each[0] > current]
    series = [
        Series([(n, 100 * values[seat]) for n, values in points], color or SEAT_COLORS[seat])
        for points, color in ((earlier[-1:] + later, theme.RULE), (earlier, ""))
        for seat in seats
    ]
    return draw_lines(
        series, *size, x_range=(1, max(2, last)), y_range=(0, 100), y_format="{:.0f} %"
    )
